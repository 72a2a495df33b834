//! Statements that write rows: INSERT, UPDATE, DELETE, MERGE, COPY and CREATE TABLE … AS.

use super::parsed::parameters_in;
use super::{StatementError, StatementRequest};
use crate::write::WriteError;

mod assignments;
pub(super) mod change;
mod columns;
pub(super) mod copy;
pub(super) mod defaults;
mod found;
mod idempotency;
pub(super) mod insert;
pub(super) mod insert_select;
mod load;
pub(super) mod locks;
mod on_conflict;
mod points;
mod replace;
pub(super) mod returning;
mod spool;
pub(super) mod upsert;

impl StatementRequest {
    /// The request for a query that has only some of the statement's parameters.
    pub(super) fn for_part(&self, sql: &str) -> Self {
        Self { params: self.params.clone().only(&parameters_in(sql)), ..self.clone() }
    }

    fn may_go_on(&self) -> bool {
        !self.time_left().is_zero() && !self.call.cancelled.is_cancelled()
    }
}

impl StatementError {
    /// The error of a statement that this one has ended after some of its writes. A retry under `key` completes it.
    fn interrupting(self, key: Option<String>) -> Self {
        let (cause, key) = match self {
            Self::Write(WriteError::Append { error, .. } | WriteError::KeyNotRegistered(error)) => {
                match error.refusal() {
                    Some(reason) => (reason.to_string(), key.filter(|_| error.duplicate_key().is_none())),
                    None => ("its time was up".to_owned(), key),
                }
            }
            Self::Cancelled => ("it was cancelled".to_owned(), None),
            Self::Write(_)
            | Self::Split(_)
            | Self::Value { .. }
            | Self::Null { .. }
            | Self::Check { .. }
            | Self::Statement { .. } => (self.to_string(), None),
            error => (error.to_string(), key),
        };
        WriteError::Interrupted { cause, key }.into()
    }

    fn after_writing(self, rows: u64, key: Option<String>) -> Self {
        if rows == 0 { self } else { self.interrupting(key) }
    }
}
