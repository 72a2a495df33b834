//! The error response of a write that is not known to be complete: one code for the whole write, the outcome of every
//! partition, and the key under which to repeat it.

use std::collections::BTreeMap;
use std::time::Duration;

use raftduck_model::PartitionId;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{WriteOutcome, WriteState};

use super::WriteError;
use crate::catalog::error::ChangeError;
use crate::route::{AppendError, Failure, NotWrittenReason, PermanentFailure, SplitError};

impl From<WriteError> for Problem {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotReady => Self::not_ready(),
            WriteError::Create(error @ (ChangeError::Unknown | ChangeError::Unsettled(_))) => {
                Self::from(error).hint("no row was written: send the same request again")
            }
            WriteError::Create(error) => error.into(),
            WriteError::Catalog(error) => error.into(),
            WriteError::Unwritten(error) => Self::from(&error),
            WriteError::Query(problem) => problem,
            WriteError::NotUnique { .. } => Self::new(Code::DuplicateKey, error.to_string()),
            WriteError::Split(error) => error.into(),
            WriteError::KeyReused | WriteError::KeyOfEarlierLevel => key_reused(&error.to_string()),
            WriteError::Conflict | WriteError::Replaced { .. } | WriteError::Aborted => {
                Self::new(Code::Conflict, error.to_string()).hint("run the transaction again")
            }
            WriteError::Killed => Self::new(Code::Conflict, error.to_string()),
            WriteError::Deadlock { .. } => {
                Self::new(Code::Deadlock, error.to_string()).hint("run the transaction again")
            }
            WriteError::Blocked { .. } => Self::new(Code::StatementTimeout, error.to_string())
                .hint("nothing was written; the table raftduck.transactions lists the open ones"),
            WriteError::LockTimeout { .. } => Self::new(Code::Conflict, error.to_string()).with_sqlstate("55P03"),
            WriteError::Outdated => Self::new(Code::TableDropped, error.to_string()).hint("run the transaction again"),
            WriteError::CommitUnknown { ref key } => {
                Self::new(Code::OutcomeUnknown, error.to_string()).repeat_under(Some(key.clone()))
            }
            WriteError::SplitDifferently | WriteError::Altered => Self::new(Code::KeyReused, error.to_string())
                .hint("nothing more was written: check which of its rows exist before you send them under a new key"),
            WriteError::Unfinished => Self::new(Code::OutcomeUnknown, error.to_string()).cut_short().hint(
                "check what was done, and send the rest under a new key; if that attempt is still running, retry it",
            ),
            WriteError::Interrupted { ref key, .. } => {
                Self::new(Code::PartlyWritten, error.to_string()).repeat_under(key.clone())
            }
            WriteError::NotReturned { .. } => {
                Self::new(Code::NotReturned, error.to_string()).hint("do not send it again: query the rows")
            }
            WriteError::Append { error, key, created } => {
                let mut problem = Self::from(&error);
                if created {
                    let detail = format!("{problem}; the table was created for these rows, and stays");
                    problem = problem.detail(detail);
                }
                // Without the table or the key, the write cannot be completed.
                let lasting = matches!(problem.code(), Code::TableDropped | Code::KeyReused);
                let is_incompatible = |why: &Failure| matches!(why, Failure::Final(PermanentFailure::Incompatible(_)));
                if error.may_have_rows() && !lasting && !error.failed.values().any(is_incompatible) {
                    problem = problem.repeat_under(key);
                }
                problem
            }
        }
    }
}

/// The code is that of the worst failure: an unknown outcome comes before a refusal, and a refusal before a timeout.
/// Rows of a table that was dropped may have been read before the drop, so their outcome is unknown, too.
impl From<&AppendError> for Problem {
    fn from(error: &AppendError) -> Self {
        let refusal = error.failed.iter().find_map(|(partition, failure)| match failure {
            Failure::Final(reason) => Some((*partition, reason)),
            Failure::NotWritten(_) | Failure::Unknown => None,
        });
        let problem = if error.is_of_a_dropped_table() {
            Self::new(Code::TableDropped, "the table was dropped meanwhile")
        } else if error.table_was_dropped() {
            Self::new(Code::OutcomeUnknown, "the table was dropped while the rows were written to it")
        } else if error.failed.values().any(|failure| *failure == Failure::Unknown) {
            Self::new(Code::OutcomeUnknown, format!("{error}; others may have them, too: the time was up"))
        } else if let Some((partition, reason)) = refusal {
            refused(error, partition, reason)
        } else if error.may_have_rows() {
            Self::new(Code::PartlyWritten, error.to_string())
        } else {
            not_written(error)
        };
        problem.partitions(&error.written, error.failed.keys().copied()).outcomes(outcomes(error))
    }
}

/// The error of a partition that refused its rows for good.
fn refused(error: &AppendError, partition: PartitionId, reason: &PermanentFailure) -> Problem {
    let written = if error.may_have_rows() { error.to_string() } else { "this attempt wrote nothing".to_owned() };
    let detail = format!("{written}; partition {partition}: {reason}");
    match reason {
        PermanentFailure::KeyReused { .. } if error.may_have_rows() => Problem::new(Code::KeyReused, detail)
            .hint("check which rows exist before you send any again under another key"),
        PermanentFailure::KeyReused { .. } => key_reused("the Idempotency-Key was used for another body"),
        PermanentFailure::DuplicateKey { .. } if error.may_have_rows() => Problem::new(Code::PartlyWritten, detail),
        PermanentFailure::DuplicateKey { .. } => Problem::new(Code::DuplicateKey, reason.to_string())
            .hint("nothing was written: to replace or skip such rows, use ON CONFLICT, or on_conflict for uploads"),
        PermanentFailure::TableDropped | PermanentFailure::Outdated => Problem::new(Code::TableDropped, detail),
        PermanentFailure::Incompatible(_) if error.may_have_rows() => Problem::new(Code::PartlyWritten, detail)
            .hint("check which rows exist, correct the others, and send them under a new key"),
        PermanentFailure::Incompatible(_) => {
            Problem::new(Code::BadValue, detail).hint("correct the rows, and send them under a new key")
        }
        PermanentFailure::Overtaken
        | PermanentFailure::Moved
        | PermanentFailure::Blocked(_)
        | PermanentFailure::Queued
            if error.may_have_rows() =>
        {
            Problem::new(Code::PartlyWritten, detail)
        }
        PermanentFailure::Overtaken
        | PermanentFailure::Moved
        | PermanentFailure::Blocked(_)
        | PermanentFailure::Queued => Problem::busy(detail),
        PermanentFailure::DiskFull(_) => Problem::new(Code::DiskFull, detail)
            .hint("wait a few seconds for a store with more space to take over, or give the workers larger volumes"),
        PermanentFailure::MemoryFull(_) => Problem::new(Code::MemoryFull, detail),
        PermanentFailure::Location(_) => Problem::new(Code::LocationUnavailable, detail),
        PermanentFailure::KeyUnknown | PermanentFailure::TxnEnded | PermanentFailure::Invalid(_) => {
            Problem::internal(anyhow::Error::msg(detail).as_ref())
        }
    }
}

fn key_reused(detail: &str) -> Problem {
    Problem::new(Code::KeyReused, detail)
        .hint("nothing was written: retry the first body under this key, or take a new key for new rows")
}

/// The error of a write of which nothing was written before the deadline.
fn not_written(error: &AppendError) -> Problem {
    let busy = error.failed.iter().find_map(|(partition, failure)| match failure {
        Failure::NotWritten(NotWrittenReason::Busy { why, retry_after_ms }) => {
            Some((format!("partition {partition}: {why}"), *retry_after_ms))
        }
        _ => None,
    });
    let is_unsent = |failure: &Failure| *failure == Failure::NotWritten(NotWrittenReason::Unsent);
    match busy {
        Some((why, wait)) => Problem::busy(why).retry_after(Duration::from_millis(wait.into())),
        None if error.failed.values().all(is_unsent) => {
            Problem::busy("the time was up before any rows were sent: allow more time, or send fewer at once")
        }
        None => Problem::no_leader("a partition's leader did not respond before the time was up"),
    }
}

/// The outcome of every partition. Partitions with the same outcome are grouped, and the worst outcome comes first.
fn outcomes(error: &AppendError) -> Vec<WriteOutcome> {
    let mut groups: BTreeMap<(WriteState, Option<String>), Vec<u32>> = BTreeMap::new();
    for (partition, failure) in &error.failed {
        let (state, detail) = match failure {
            Failure::Unknown => (WriteState::Unknown, "it was not confirmed in time".to_owned()),
            Failure::Final(reason) => (WriteState::Refused, reason.to_string()),
            Failure::NotWritten(reason) => (WriteState::NotWritten, reason.to_string()),
        };
        let partly = state != WriteState::Unknown && error.partly.contains(partition);
        let state = if partly { WriteState::PartlyWritten } else { state };
        groups.entry((state, Some(detail))).or_default().push(partition.0);
    }
    if !error.written.is_empty() {
        let written = error.written.iter().map(|partition| partition.0).collect();
        groups.insert((WriteState::Written, None), written);
    }
    groups.into_iter().map(|((outcome, detail), partitions)| WriteOutcome { outcome, detail, partitions }).collect()
}

impl From<WriteError> for ChangeError {
    fn from(error: WriteError) -> Self {
        if let WriteError::Outdated = error { Self::Outdated } else { Self::Transaction(error.into()) }
    }
}

impl From<SplitError> for Problem {
    fn from(error: SplitError) -> Self {
        match &error {
            SplitError::RowTooLarge { row, .. } => {
                Self::new(Code::TooLarge, error.to_string()).row(*row).hint("split the row's long values")
            }
            SplitError::DuplicateKey { row, .. } => Self::new(Code::DuplicateKey, error.to_string()).row(*row),
            SplitError::NoKey(column) => Self::new(Code::BadTable, error.to_string()).column(column),
            SplitError::Encode(_) | SplitError::Take(_) => Self::internal(&error),
        }
    }
}

#[cfg(test)]
mod tests;
