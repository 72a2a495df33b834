//! Writes a request of a load: one whose idempotency key is derived from a file, and not chosen by a user.
//!
//! Such a key means that the rows are to be in the table once, so it must not outlive them. If the table has been empty
//! since the key was used, another key takes its place. Otherwise the rows of the earlier run are counted. Missing ones
//! are reported and not written, since they may have been updated or deleted on purpose.

use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::WriteMode;
use raftduck_legacy::WritePath;
use raftduck_model::{BodyDigest, OnConflict, Table};
use raftduck_query::{StatementRequest, StoredRows, WrittenRows};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{EarlierRows, RowsAnswer};
use raftduck_write::rows::{Target, Write, remember};
use raftduck_write::truncation::Truncation;

use super::Upload;

/// Stands for a run that has used a key without recording its id. No id becomes this number, or 0.
const UNKNOWN_RUN: u64 = 1;

pub(super) struct Load<'a> {
    pub upload: &'a Upload<'a>,
    pub control: &'a Control,
    pub path: WritePath,
    pub table: &'a Arc<Table>,
    pub on_conflict: OnConflict,
    /// The same for all attempts of one run.
    pub id: BodyDigest,
    pub notes: &'a Mutex<Vec<String>>,
}

impl Load<'_> {
    pub(super) async fn write(self, key: &str) -> Result<RowsAnswer, Problem> {
        let (gateway, control, deadline) = (self.upload.session.gateway(), self.control, self.upload.deadline);
        let mut asked = StatementRequest::background(&gateway.bodies)?;
        (asked.timeout, asked.deadline) = (deadline.saturating_duration_since(self.upload.meter.arrived()), deadline);
        let stored = StoredRows { control, statements: &gateway.statements, asked: &asked, table: self.table };

        let known = Truncation::read(control, self.table, deadline).await?;
        let outcome = self.attempt(key, known.as_ref(), stored).await;
        let may_be_outdated = match &outcome {
            Ok(answer) => answer.earlier.is_some_and(|earlier| earlier.missing > 0),
            Err(problem) => problem.code() == Code::KeyReused,
        };
        if !may_be_outdated {
            return outcome;
        }
        // A DELETE with a condition leaves no record, even if it empties the table.
        Truncation::record_if_empty(stored, known.as_ref()).await?;
        match Truncation::read(control, self.table, deadline).await? {
            Some(newer) if known.as_ref().is_none_or(|known| known.revision != newer.revision) => {
                self.attempt(key, Some(&newer), stored).await
            }
            _ => outcome,
        }
    }

    async fn attempt(
        &self,
        key: &str,
        truncation: Option<&Truncation>,
        stored: StoredRows<'_>,
    ) -> Result<RowsAnswer, Problem> {
        let (key, is_used) = self.current_key(key, truncation).await?;
        let (written, is_first_run) = tokio::join!(self.send(Some(&key)), self.is_first_run(&key, is_used));
        let (answer, duplicates) = match written {
            // The file or `on_conflict` differs from that of the earlier run.
            Err(problem) if problem.code() == Code::KeyReused && self.is_idempotent() => {
                return Ok(as_new(self.send(None).await?.0));
            }
            written => written?,
        };
        if is_first_run || !answer.duplicate {
            return Ok(as_new(answer));
        }
        let is_idempotent = self.is_idempotent();
        // The rows that were in the way may be gone.
        let wanted = duplicates.iter().map(|part| part.rows + if is_idempotent { part.ignored } else { 0 });
        let missing = wanted.sum::<u64>().saturating_sub(stored.count(&duplicates).await?);
        if missing > 0 && is_idempotent {
            return Ok(as_new(self.send(None).await?.0));
        }
        let rows = if duplicates.is_empty() { answer.rows } else { duplicates.iter().map(|part| part.rows).sum() };
        Ok(RowsAnswer { earlier: Some(EarlierRows { rows, missing }), ..answer })
    }

    /// The key to write under, and whether a request has used it. The client's own is preferred, since gateways of
    /// earlier releases know no other.
    async fn current_key(&self, key: &str, truncation: Option<&Truncation>) -> Result<(String, bool), Problem> {
        let (control, deadline) = (self.control, self.upload.deadline);
        let Some(truncation) = truncation else {
            return Ok((
                key.to_owned(),
                self.path.registering_entry(control, self.table, key, deadline).await?.is_some(),
            ));
        };
        let successor = format!("{key}-after-{}", truncation.revision);
        // It outlasts the key that it has replaced.
        if self.path.registering_entry(control, self.table, &successor, deadline).await?.is_some() {
            return Ok((successor, true));
        }
        Ok(match self.path.registering_entry(control, self.table, key, deadline).await? {
            Some((partition, index)) if truncation.follows(partition, index) => (successor, false),
            entry => (key.to_owned(), entry.is_some()),
        })
    }

    /// Whether this run was the first to send this body under the key. Duplicates are then its own retries.
    async fn is_first_run(&self, key: &str, is_used: bool) -> bool {
        let Upload { digest, deadline, .. } = *self.upload;
        let (name, own) = (format!("load {:x}", digest.0), self.id.0.max(UNKNOWN_RUN + 1));
        let proposed = if is_used { UNKNOWN_RUN } else { own };
        remember(self.control, self.table, key, &name, proposed, deadline).await.unwrap_or(proposed) == own
    }

    /// Whether the rows can be written again without a key, since their primary keys keep them from being doubled.
    fn is_idempotent(&self) -> bool {
        let is_computed =
            |position: &usize| self.table.columns.get(*position).is_some_and(|column| column.is_computed());
        self.on_conflict != OnConflict::Fail && !self.table.primary_key_positions().iter().any(is_computed)
    }

    async fn send(&self, key: Option<&str>) -> Result<(RowsAnswer, Vec<WrittenRows>), Problem> {
        let Upload { digest, deadline, .. } = *self.upload;
        let (target, meter) = (Target::Table(self.table.clone()), self.upload.meter.clone());
        let mode = WriteMode { alone: true, ..self.on_conflict.into() };
        let read = |splitter| self.upload.parse_and_split(self.control, splitter, self.notes).boxed();
        let statements = &self.upload.session.gateway().statements;
        let write = Write { target, key, within: None, digest, meter, deadline };
        self.path.write_rows(self.control, statements, write, mode, &read).await
    }
}

/// The answer for rows that this run has written.
fn as_new(answer: RowsAnswer) -> RowsAnswer {
    RowsAnswer { duplicate: false, earlier: Some(EarlierRows::default()), ..answer }
}
