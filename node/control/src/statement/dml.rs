//! Statements that write rows: INSERT, UPDATE, DELETE and CREATE TABLE … AS.

pub(super) mod change;
mod columns;
pub(super) mod defaults;
mod idempotency;
pub(super) mod insert;
pub(super) mod insert_select;
pub(super) mod locks;
mod replace;
