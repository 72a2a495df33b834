//! Changes tables and their rows.
//!
//! `dml` runs the statements that write rows, and `ddl` and `alter` those that change the catalog. New rows are completed
//! by `computed`, and sent by `rows`. `atomic` makes the writes of a request one transaction. `loader` runs in
//! workers, and writes the rows of large queries for a gateway.

pub mod alter;
mod atomic;
pub mod batch;
pub mod computed;
pub mod ddl;
pub mod definition;
pub mod dml;
mod enclosing;
pub mod held;
pub mod key;
pub mod loader;
pub mod row_changes;
pub mod rows;
pub mod truncation;
mod unique;
