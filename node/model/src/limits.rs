//! The limits of everything that can grow through input or the network. They are in bytes unless the name says
//! otherwise.

use std::time::Duration;

/// The data of one log entry, and so the rows in one proposal. Larger entries increase the latency and not the
/// throughput, according to Ongaro's thesis §10.2 and our measurements.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Flow control lets writes up to this size pass a load. Larger ones may wait for seconds.
pub const SMALL_WRITE_BYTES: usize = 64 << 10;
/// The number of rows that one log entry removes. Every store has to find all of them while it applies the entry.
pub const REWRITTEN_ROWS: usize = 1 << 18;
/// A log entry that removes rows: the ids of these rows, and the new rows.
pub const REWRITE_BYTES: usize = 3 << 19;
/// The rows of one request for one partition, in memory, decompressed and with their hidden columns. Gateways split
/// requests far below this limit, but a single row may come close.
pub const PART_BYTES: usize = 64 << 20;
/// A frame between stores: entries that were appended just under their limit, and headers.
pub const FRAME_BYTES: usize = 4 << 20;
/// The body of a request, as it was sent.
pub const BODY_BYTES: usize = 64 << 20;
/// The body of a request, after decompression.
pub const INFLATED_BODY_BYTES: usize = 256 << 20;
/// The time of a statement without a limit: the most days whose milliseconds fit the 32 bits of a call to a store.
pub const STATEMENT_TIME: Duration = Duration::from_secs(49 * 24 * 60 * 60);
/// The time of one step of the cluster's own work, for which no user sets a timeout. It keeps that from waiting for ever.
pub const INTERNAL_TIME: Duration = Duration::from_secs(600);
/// The text of one SQL statement.
pub const STATEMENT_BYTES: usize = 1 << 20;
/// The number of columns of a table.
pub const COLUMNS: usize = 1_600;
/// The number of versions of a table. What is recorded under an idempotency key has 12 bits for the version.
pub const TABLE_VERSIONS: u32 = 4_095;
/// The nesting depth of JSON.
pub const JSON_DEPTH: usize = 64;
/// An `Idempotency-Key` header.
pub const KEY_BYTES: usize = 255;
/// A key of `/v1/kv`.
pub const KV_KEY_BYTES: usize = 1 << 10;
/// The value of a key.
pub const KV_VALUE_BYTES: usize = 1 << 20;
/// All keys and values of one transaction. They fit into one log entry with the transaction's other fields.
pub const TRANSACTION_BYTES: usize = 3 << 19;
/// The number of conditions and changes of one transaction.
pub const TRANSACTION_PARTS: usize = 128;
/// The number of idempotency keys that a partition remembers. The one with the lowest log index is removed first.
pub const KEYS_PER_PARTITION: usize = 100_000;
/// How long a partition remembers an idempotency key, in log time.
pub const KEY_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// The number of partitions of a cluster: eight times as many as the design is made for.
pub const PARTITIONS: u32 = 4_096;
/// The number of tables of a cluster. Every store gets the whole catalog.
pub const TABLES: usize = 4_096;
/// The number of schemas, views, macros, sequences and types of a cluster, all together.
pub const OBJECTS: usize = 8_192;
/// The number of dropped tables that can be brought back.
pub const DROPPED_TABLES: usize = 256;
/// The definition of a table, which is written to partitions' logs in one entry.
pub(crate) const DEFINITION_BYTES: usize = ENTRY_BYTES;
/// The definitions of all tables.
pub const CATALOG_BYTES: usize = 16 << 20;
/// The changes of the catalog in all open transactions, as JSON.
pub const DRAFT_BYTES: usize = 8 << 20;
/// The name of a table or column.
pub const NAME_BYTES: usize = 255;
/// All roles, grants and policies, as JSON.
pub const ACCESS_BYTES: usize = 8 << 20;
/// The number of a user's API tokens that have not expired.
pub const TOKENS_PER_ROLE: usize = 100;
