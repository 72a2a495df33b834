//! How rows are written below level 9, where partitions know no transactions. Each decides alone, so a request may be
//! cut short, and a retry under its key has to complete it. A retry of such a request also comes here after the upgrade.
//!
//! Requests enter through [`WritePath`], which chooses between this crate and `raftduck-write`. That one does not know
//! of this.

mod change;
mod idempotency;
mod insert;
mod insert_select;
mod load;
mod on_conflict;
mod path;
mod points;
mod replace;
mod rows;
mod statement;

pub use path::WritePath;
pub use rows::probe;
