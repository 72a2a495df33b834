//! The keys that gateways write for themselves.

/// The prefix of the keys with the texts of prepared statements.
pub const STATEMENT_KEYS: &str = "statements/";
/// The prefix of the keys with rows that jobs are about to write to several partitions. A release that changes their
/// format has to use another one.
pub const INSERT_KEYS: &str = "inserts/";
