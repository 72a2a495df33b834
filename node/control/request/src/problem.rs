//! Errors as clients see them. One table has the status of every code, and every error type is converted to a code.

use std::time::Duration;

use raftduck_formats::render::ResultFormat;
use raftduck_model::{PartitionId, error_chain, limits};
use raftduck_wire::http;

mod backup;
mod from;
mod sqlstate;

/// Longer texts of a problem are cut off after this many bytes. Some quote names of the request, which may be as long
/// as its body, and no memory is reserved for a problem until its client has read it.
const TEXT_BYTES: usize = 8 << 10;
/// The usual delay before a retry, for conditions that end by themselves.
pub const SOON: Duration = Duration::from_secs(1);

raftduck_wire::codes! {
    /// The request is invalid, or its parts contradict each other.
    BadRequest = 400 "bad_request",
    /// The body does not follow its format.
    BadBody = 400 "bad_body",
    /// The statement cannot be parsed or bound.
    BadStatement = 400 "bad_statement",
    /// A statement or clause that is not supported.
    NotSupported = 400 "not_supported",
    /// No token, or one that is not known.
    Unauthorized = 401 "unauthorized",
    /// A token without the role, or one for other keys and queues.
    Forbidden = 403 "forbidden",
    /// No such path.
    NotFound = 404 "not_found",
    /// No such table.
    NoSuchTable = 404 "no_such_table",
    /// No such key.
    NoSuchKey = 404 "no_such_key",
    /// No such query, or it has finished.
    NoSuchQuery = 404 "no_such_query",
    /// No such prepared statement.
    NoSuchStatement = 404 "no_such_statement",
    /// No such job, or it was removed after its end.
    NoSuchJob = 404 "no_such_job",
    /// No such schedule.
    NoSuchSchedule = 404 "no_such_schedule",
    /// No such backup, or none with a restore point up to that time.
    NoSuchBackup = 404 "no_such_backup",
    /// No such operation on backups, or it was cancelled.
    NoSuchOperation = 404 "no_such_operation",
    /// The path does not support the method.
    MethodNotAllowed = 405 "method_not_allowed",
    /// No response in any of the requested media types.
    NotAcceptable = 406 "not_acceptable",
    /// The body did not come in time.
    RequestTimeout = 408 "request_timeout",
    /// A table with this name exists already.
    TableExists = 409 "table_exists",
    /// A column with this name exists already.
    ColumnExists = 409 "column_exists",
    /// The table was dropped or altered meanwhile: nothing was written.
    TableDropped = 409 "table_dropped",
    /// The statement was cancelled: nothing was written.
    Cancelled = 409 "cancelled",
    /// A row has the primary key or a unique value of another: nothing was written.
    DuplicateKey = 409 "duplicate_key",
    /// Another transaction has changed the same rows, or this one was ended: run it again.
    Conflict = 409 "conflict",
    /// Transactions wait for each other, and this one gives way: run it again.
    Deadlock = 409 "deadlock",
    /// The statement has written all of its rows, but its RETURNING clause has no result.
    NotReturned = 409 "not_returned",
    /// The lease no longer holds the job.
    LeaseOver = 409 "lease_over",
    /// The queue is being drained.
    QueueDraining = 409 "queue_draining",
    /// The cluster's content, another backup or another operation is in the way of a backup or restore.
    BackupConflict = 409 "backup_conflict",
    /// The history no longer has the changes right after the revision.
    RevisionGone = 410 "revision_gone",
    /// A table's history does not reach back to the snapshot, time or position.
    SnapshotTooOld = 410 "snapshot_too_old",
    /// A key does not meet the request's conditions.
    ConditionFailed = 412 "condition_failed",
    /// The body, or what it holds, is beyond a limit.
    TooLarge = 413 "too_large",
    /// The body's media type or encoding is not supported.
    UnsupportedMediaType = 415 "unsupported_media_type",
    /// A value that its column does not accept.
    BadValue = 422 "bad_value",
    /// A file can be read in several ways: `option` and `choices` say what decides.
    AmbiguousFile = 422 "ambiguous_file",
    /// A column that the table does not have.
    NoSuchColumn = 422 "no_such_column",
    /// The table's definition is invalid.
    BadTable = 422 "bad_table",
    /// The key was used for another body.
    KeyReused = 422 "idempotency_key_reused",
    /// A worker crashed while it ran the statement, which is quarantined for a while.
    StoreEnded = 422 "store_ended",
    /// A file of the backup is damaged or missing.
    BackupDamaged = 422 "backup_damaged",
    /// Too much is in progress: nothing happened.
    Busy = 429 "busy",
    /// An internal error of the server.
    Internal = 500 "internal",
    /// A bucket or directory cannot be reached.
    LocationUnavailable = 502 "location_unavailable",
    /// The gateway does not know the cluster yet, the cluster was not bootstrapped yet, or an upgrade has to end first.
    NotReady = 503 "not_ready",
    /// A group that is needed has no leader: nothing happened.
    NoLeader = 503 "no_leader",
    /// Partitions did not respond.
    PartitionsMissing = 503 "partitions_missing",
    /// Some partitions' rows are in and others' are not.
    PartlyWritten = 504 "partly_written",
    /// The time was up before all was known to be done, an earlier attempt was cut short, or the table was dropped.
    OutcomeUnknown = 504 "outcome_unknown",
    /// The statement exceeded its timeout: nothing was written.
    StatementTimeout = 504 "statement_timeout",
    /// The statement exceeded its memory limit.
    OutOfMemory = 507 "out_of_memory",
    /// The workers have no memory for more keys or jobs.
    MemoryFull = 507 "memory_full",
    /// A volume is too full for more rows.
    DiskFull = 507 "disk_full",
}

/// An error as a client gets it, through any protocol.
#[must_use]
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", body.detail)]
pub struct Problem {
    /// The SQLSTATE, if it does not follow from the code and the text.
    sqlstate: Option<&'static str>,
    code: Code,
    pub retry_after: Option<Duration>,
    is_cut_short: bool,
    body: Box<http::Problem>,
}

impl Problem {
    /// A problem with this code. `detail` says what happened, and names the offending part.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let status = code.status();
        let body = http::Problem {
            kind: "about:blank".to_owned(),
            title: status.canonical_reason().unwrap_or("Error").to_owned(),
            status: status.as_u16(),
            code: code.as_str().to_owned(),
            detail: detail.into(),
            ..http::Problem::default()
        };
        Self { sqlstate: None, code, retry_after: None, is_cut_short: false, body: Box::new(body) }
    }

    /// An internal error. The client only learns that there is one; the log has the details.
    pub fn internal(error: &dyn std::error::Error) -> Self {
        // Logged as a quoted string: the error may contain a client's values, and these may contain line breaks.
        tracing::error!(error = error_chain(error), "a request failed with an internal error");
        Self::new(Code::Internal, "the server failed; its log says why")
    }

    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.body.detail = detail.into();
        self
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.body.hint = Some(hint.into());
        self
    }

    /// Adds the number of the offending row, from 1.
    pub fn row(mut self, row: u64) -> Self {
        self.body.row = (row > 0).then_some(row);
        self
    }

    /// Adds the numbers of all offending rows, from 1.
    pub fn refused_rows(mut self, rows: Vec<u64>) -> Self {
        self.body.refused_rows = rows;
        self
    }

    pub fn column(mut self, column: impl Into<String>) -> Self {
        self.body.column = Some(column.into());
        self
    }

    /// Adds the query parameter that decides how a file is read, and its values that fit.
    fn choices(mut self, option: &str, choices: Vec<String>) -> Self {
        (self.body.option, self.body.choices) = (Some(option.to_owned()), choices);
        self
    }

    /// Adds the byte offset of the error in the request's SQL.
    pub fn offset(mut self, offset: Option<usize>) -> Self {
        self.body.offset = offset.map(|offset| offset as u64);
        self
    }

    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.retry_after = Some(wait);
        self
    }

    /// Says that an earlier attempt under the same key has begun to write, and has not ended.
    pub fn cut_short(self) -> Self {
        Self { is_cut_short: true, ..self }
    }

    pub fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    /// Adds a hint how to complete a write of which some rows may be written.
    pub fn repeat_under(mut self, key: Option<String>) -> Self {
        let first = self.body.hint.take().map(|hint| format!("{hint}; then ")).unwrap_or_default();
        let advice = match &key {
            Some(key) => {
                format!("send the same request again with the header `Idempotency-Key: {key}`: no row is written twice")
            }
            None => "check what was done before you send it again: another attempt would find or create other rows, \
                     so no key can identify them"
                .to_owned(),
        };
        self.body.idempotency_key = key;
        self.hint(first + &advice)
    }

    /// Adds what has become of the rows of each partition.
    pub fn outcomes(mut self, outcomes: Vec<http::WriteOutcome>) -> Self {
        self.body.outcomes = outcomes;
        self
    }

    /// Adds the partitions whose rows are written, and those whose rows are not, or perhaps not.
    pub fn partitions(mut self, written: &[PartitionId], failed: impl IntoIterator<Item = PartitionId>) -> Self {
        self.body.written_partitions = written.iter().map(|partition| partition.0).collect();
        self.body.failed_partitions = failed.into_iter().map(|partition| partition.0).collect();
        self
    }

    pub fn code(&self) -> Code {
        self.code
    }

    pub fn body(&self) -> &http::Problem {
        &self.body
    }

    /// When the request is worth repeating, if it is.
    pub fn retry_delay(&self) -> Option<Duration> {
        self.retry_after
    }

    /// Cuts off long texts, before the problem is sent.
    pub fn abridged(mut self) -> Self {
        let http::Problem { detail, hint, column, .. } = &mut *self.body;
        [Some(detail), hint.as_mut(), column.as_mut()].into_iter().flatten().for_each(cut_off);
        self
    }

    /// The body is too large, either as it was sent or after decompression.
    pub fn too_large(limit: usize, what: &str) -> Self {
        Self::new(Code::TooLarge, format!("{what} has more than {limit} bytes"))
            .hint("send less at once: rows and jobs may come in several requests, each with its own Idempotency-Key")
    }

    /// Too many requests are in progress.
    pub fn busy(detail: impl Into<String>) -> Self {
        // An earlier attempt may have written something.
        Self::new(Code::Busy, detail).retry_after(SOON).hint("this attempt did nothing: send it again")
    }

    /// A statement needs more memory than it may have.
    pub fn out_of_memory(detail: impl Into<String>) -> Self {
        Self::new(Code::OutOfMemory, detail).hint("ask for fewer rows or columns, or try again later")
    }

    /// No leader of a partition answers.
    pub fn no_leader(detail: impl Into<String>) -> Self {
        Self::new(Code::NoLeader, detail)
            .retry_after(SOON)
            .hint("this attempt did nothing: send it again; a majority of every partition's stores must be up")
    }

    pub fn no_such_table(name: &str) -> Self {
        let ending = name.rsplit_once('.').map(|(_, ending)| ending.to_ascii_lowercase()).unwrap_or_default();
        // DuckDB's own shell reads files in this way.
        let is_file = ResultFormat::of_extension(&ending).is_some() || matches!(ending.as_str(), "gz" | "zst");
        Self::new(Code::NoSuchTable, format!("there is no table {:?}", shortened(name))).hint(if is_file {
            "statements read only tables: `raftduck ingest FILE --table NAME --create` makes one of a file"
        } else {
            "SHOW TABLES lists them; CREATE TABLE, or ?create=true with the rows, makes one"
        })
    }

    /// The table does not have this column.
    pub fn no_such_column(detail: String, column: String) -> Self {
        let problem = Self::new(Code::NoSuchColumn, detail).column(column);
        problem.hint("leave it out, or add it with ALTER TABLE … ADD COLUMN")
    }

    /// The gateway does not know the cluster yet.
    pub fn not_ready() -> Self {
        Self::new(Code::NotReady, "this gateway knows of no cluster yet").retry_after(SOON).hint(
            "start the workers, see that the gateway's `--stores` names them, and run `raftduck bootstrap` once for a \
             new cluster",
        )
    }
}

/// The name as error messages quote it: a long name is cut.
fn shortened(name: &str) -> String {
    let mut text: String = name.chars().take(limits::NAME_BYTES).collect();
    if text.len() < name.len() {
        text.push('…');
    }
    text
}

fn cut_off(text: &mut String) {
    if text.len() > TEXT_BYTES {
        text.truncate(text.floor_char_boundary(TEXT_BYTES));
        text.push('…');
    }
}

#[cfg(test)]
mod tests;
