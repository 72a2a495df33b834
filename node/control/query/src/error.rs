//! The errors of statements, by what the client can do about them.

use std::time::Duration;

use raftduck_cluster::catalog::{CatalogStaleness, CatalogUnavailable, ChangeError};
use raftduck_cluster::route::SplitError;
use raftduck_cluster::scratch::NoFreeProcess;
use raftduck_cluster::write_error::WriteError;
use raftduck_duckdb::{CreateError, Fault, ParseError, ProcessError, QueryError, ScratchError};
use raftduck_model::PartitionId;
use raftduck_model::access::AccessError;
use raftduck_model::meta::MetaError;
use raftduck_request::answer::{ResultError, TimeLimit, without_echo};
use raftduck_sql::{BindError, CheckError, HeadError, PlanError, TreeError};

use crate::hidden_columns;

mod offset;
mod problem;

/// Why a statement failed. Except after [`StatementError::Write`], it has written nothing. `offset` is the error's
/// place in the request's SQL, in bytes, if it is known.
#[derive(Debug, thiserror::Error)]
pub enum StatementError {
    /// The request is invalid, apart from the statement itself.
    #[error("{0}")]
    Request(String),
    /// The caller lacks a right, or cannot change rights in this way.
    #[error(transparent)]
    Forbidden(raftduck_request::problem::Problem),
    /// COPY cannot read or write its files. It says if some were written.
    #[error(transparent)]
    Files(raftduck_request::problem::Problem),
    /// An error that needs no further handling, not even another attempt with a newer catalog.
    #[error(transparent)]
    Final(raftduck_request::problem::Problem),
    /// The statement is wrong, as DuckDB or this gateway says.
    #[error("{detail}")]
    Statement { detail: String, offset: Option<usize> },
    /// Valid SQL that is not supported.
    #[error("{what}")]
    Refused { what: String, advice: String, offset: Option<usize> },
    /// The statement exceeds a limit on its size or complexity.
    #[error("{detail}")]
    TooLarge { detail: String, offset: Option<usize> },
    #[error("there is no table {name:?}")]
    NoSuchTable { name: String, offset: Option<usize> },
    #[error("table {table:?} has no column {column:?}")]
    NoSuchColumn { table: String, column: String },
    /// A table that the statement reads was altered or dropped after the statement was checked.
    #[error("{0}")]
    CatalogChanged(String),
    /// A value that its column does not accept.
    #[error("{detail}")]
    Value {
        detail: String,
        /// The row of VALUES, counted from 1, if it is known.
        row: Option<u64>,
        /// All such rows, if several are known.
        rows: Vec<u64>,
        column: Option<String>,
    },
    #[error("row {row}, column {column:?}: NULL, but the column is NOT NULL")]
    Null { row: u64, column: String },
    #[error("row {row}: CHECK constraint failed on table {table:?}: {sql}")]
    Check { row: u64, rows: Vec<u64>, table: String, sql: String },
    /// The catalog was not changed, or may not have been.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The rows of an INSERT cannot be split by their keys.
    #[error(transparent)]
    Split(#[from] SplitError),
    /// Not all rows of an INSERT are known to be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("{0}")]
    SnapshotTooOld(String),
    /// No store can answer for some partition at the moment.
    #[error("{0}")]
    NoQuorum(String),
    #[error("this gateway knows of no cluster yet")]
    NotReady,
    #[error("{} of {total} partitions are unavailable", missing.len())]
    Partial { missing: Vec<PartitionId>, total: u32 },
    /// The statement needs more memory than it may have, or too many others run at the same time.
    #[error("{0}")]
    Resources(String),
    /// The statement's query process ended, mostly for lack of memory.
    #[error("{0}")]
    Killed(String),
    #[error("too many statements wait for their turn")]
    Busy,
    #[error("this token may run {most} statements at once, and none of them ended in time")]
    NoTurn { most: usize },
    #[error("a store ended while it ran this statement, so no store runs it for a while: {why}")]
    StoreEnded {
        why: String,
        /// The time after which the statement may be sent again.
        again: Duration,
    },
    #[error("the statement was given up after {millis} ms")]
    Timeout { millis: u64, limit: TimeLimit },
    #[error("the statement was cancelled before it wrote anything")]
    Cancelled,
    #[error("{0}")]
    Internal(String),
}

impl StatementError {
    pub(crate) fn offset(&self) -> Option<usize> {
        match self {
            Self::Statement { offset, .. } | Self::Refused { offset, .. } => *offset,
            Self::TooLarge { offset, .. } | Self::NoSuchTable { offset, .. } => *offset,
            _ => None,
        }
    }

    /// Whether the error may only mean that this gateway's catalog is out of date.
    pub fn staleness(&self) -> CatalogStaleness {
        match self {
            Self::CatalogChanged(_) | Self::Write(WriteError::Outdated) | Self::Change(ChangeError::Outdated) => {
                CatalogStaleness::Certain
            }
            Self::Write(WriteError::Unwritten(error) | WriteError::Append { error, .. })
                if error.is_of_a_dropped_table() || error.is_outdated() && !error.may_have_rows() =>
            {
                CatalogStaleness::Certain
            }
            // A schema or a table macro may be new.
            Self::Refused { offset: Some(_), .. }
            | Self::Change(ChangeError::Refused(MetaError::NoSuchSchema { .. })) => CatalogStaleness::Possible,
            Self::NoSuchTable { .. } => CatalogStaleness::Missing,
            Self::Statement { .. } | Self::Value { .. } | Self::NoSuchColumn { .. } => CatalogStaleness::Possible,
            Self::Null { .. } | Self::Check { .. } | Self::Write(WriteError::NotUnique { .. }) => {
                CatalogStaleness::Possible
            }
            _ => CatalogStaleness::None,
        }
    }

    /// Whether the same statement may succeed with another plan.
    pub(crate) fn may_be_due_to_plan(&self) -> bool {
        matches!(self, Self::Statement { .. } | Self::TooLarge { .. } | Self::Resources(_) | Self::Internal(_))
    }

    /// Adjusts the offset of an error in a text that begins `by` bytes into the request's SQL.
    pub fn shifted(self, by: usize) -> Self {
        self.map_offset(|offset| Some(offset.saturating_add(by)))
    }

    /// Translates the error's offset into one in the request's SQL. If `map` returns none, the error has no offset.
    pub fn map_offset(mut self, map: impl FnOnce(usize) -> Option<usize>) -> Self {
        if let Self::Statement { offset, .. }
        | Self::Refused { offset, .. }
        | Self::TooLarge { offset, .. }
        | Self::NoSuchTable { offset, .. } = &mut self
        {
            *offset = offset.and_then(map);
        }
        self
    }

    /// Removes the names that DuckDB suggests in place of an unknown one.
    pub(crate) fn without_suggestions(mut self) -> Self {
        if let Self::Statement { detail, .. } = &mut self {
            let labels = ["Candidate bindings", "Candidate Entries", "Did you mean"];
            let end = labels.into_iter().filter_map(|label| detail.find(label)).min().unwrap_or(detail.len());
            detail.truncate(end);
            detail.truncate(detail.trim_end().len());
        }
        self
    }

    /// Removes the key under which the client could repeat the statement.
    pub fn without_key(self) -> Self {
        match self {
            Self::Write(WriteError::Append { error, created, .. }) => {
                WriteError::Append { error, key: None, created }.into()
            }
            error => error,
        }
    }

    /// The error of a statement that this one has ended after some of its writes. A retry under `key` completes it.
    pub fn interrupting(self, key: Option<String>) -> Self {
        let (cause, key) = match self {
            Self::Write(WriteError::Append { error, .. } | WriteError::Unwritten(error)) => match error.refusal() {
                Some(reason) => (reason.to_string(), key.filter(|_| error.duplicate_key().is_none())),
                None => ("its time was up".to_owned(), key),
            },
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

    pub fn after_writing(self, rows: u64, key: Option<String>) -> Self {
        if rows == 0 { self } else { self.interrupting(key) }
    }

    pub fn statement(detail: impl Into<String>) -> Self {
        Self::Statement { detail: hidden_columns::remove_from_candidates(without_echo(&detail.into())), offset: None }
    }

    pub fn refused(what: impl Into<String>, advice: &str) -> Self {
        Self::Refused { what: what.into(), advice: advice.to_owned(), offset: None }
    }
}

impl From<ResultError> for StatementError {
    fn from(broken: ResultError) -> Self {
        match broken {
            ResultError::Lost(why) => Self::NoQuorum(format!("the rows did not all come: {why}")),
            ResultError::Statement(why) => Self::statement(why),
            ResultError::Resources(why) => Self::Resources(why),
            error @ ResultError::Location(_) => Self::Final(error.into()),
            ResultError::Timeout { millis, limit } => Self::Timeout { millis, limit },
            ResultError::Cancelled => Self::Cancelled,
        }
    }
}

/// The error for a failure that should never happen.
pub fn internal(error: impl std::error::Error) -> StatementError {
    StatementError::Internal(error.to_string())
}

impl From<HeadError> for StatementError {
    fn from(error: HeadError) -> Self {
        let offset = error.offset();
        match error {
            HeadError::Refused { what, advice, .. } => {
                Self::Refused { what: format!("{what} is not supported"), advice: advice.to_owned(), offset }
            }
            HeadError::TooLong(_) | HeadError::TooMany(_) | HeadError::TooDeep(_) => {
                Self::TooLarge { detail: error.to_string(), offset }
            }
            error => Self::Statement { detail: error.to_string(), offset },
        }
    }
}

impl From<TreeError> for StatementError {
    fn from(error: TreeError) -> Self {
        match error {
            TreeError::Statement(detail, offset) => Self::Statement { detail, offset },
            TreeError::Deep | TreeError::Memory => Self::TooLarge { detail: error.to_string(), offset: None },
            error => Self::Statement { detail: error.to_string(), offset: None },
        }
    }
}

impl From<MetaError> for StatementError {
    fn from(error: MetaError) -> Self {
        ChangeError::Refused(error).into()
    }
}

impl From<AccessError> for StatementError {
    fn from(error: AccessError) -> Self {
        Self::Forbidden(error.into())
    }
}

impl From<CheckError> for StatementError {
    fn from(error: CheckError) -> Self {
        let offset = error.offset();
        match error {
            CheckError::Access(error) => error.into(),
            CheckError::NoSuchTable(name, offset) => Self::NoSuchTable { name, offset },
            CheckError::Invalid(detail, offset) => Self::Statement { detail, offset },
            CheckError::TooLarge { .. } => Self::TooLarge { detail: error.to_string(), offset },
            CheckError::Unsupported { what, advice, .. } => Self::Refused {
                what: format!("{what} is not supported"),
                advice: advice.trim_start_matches([':', ' ']).to_owned(),
                offset,
            },
            error => Self::Refused { what: error.to_string(), advice: String::new(), offset },
        }
    }
}

impl From<BindError> for StatementError {
    fn from(error: BindError) -> Self {
        match error {
            BindError::Offset(_, offset) => Self::Refused {
                what: error.to_string(),
                advice: "write TIMESTAMPTZ '…' for a time, or '…'::VARCHAR for a text".to_owned(),
                offset,
            },
            error => Self::Request(error.to_string()),
        }
    }
}

impl From<PlanError> for StatementError {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::NoPartitions => Self::NotReady,
            PlanError::Unavailable | PlanError::TableGone => Self::NoQuorum(error.to_string()),
        }
    }
}

impl From<CatalogUnavailable> for StatementError {
    fn from(error: CatalogUnavailable) -> Self {
        match error {
            CatalogUnavailable::NoCluster => Self::NotReady,
            CatalogUnavailable::Late => Self::NoQuorum(error.to_string()),
        }
    }
}

impl From<raftduck_objects::Error> for StatementError {
    fn from(error: raftduck_objects::Error) -> Self {
        Self::Files(error.into())
    }
}

impl From<NoFreeProcess> for StatementError {
    fn from(_: NoFreeProcess) -> Self {
        Self::Busy
    }
}

impl From<ScratchError> for StatementError {
    fn from(error: ScratchError) -> Self {
        let too_large = |detail: String| {
            let advice = "do less in one statement, or retry it in a minute if the server was busy";
            Self::TooLarge { detail: format!("{detail}: {advice}"), offset: None }
        };
        match error.0 {
            Fault::Memory(detail) => too_large(detail),
            Fault::Interrupted => too_large("it takes too long to read and plan".to_owned()),
            fault => QueryError::from(fault).into(),
        }
    }
}

impl From<ParseError> for StatementError {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::Statement(detail) => Self::statement(detail),
            ParseError::Scratch(error) => error.into(),
        }
    }
}

impl From<CreateError> for StatementError {
    fn from(error: CreateError) -> Self {
        match error {
            CreateError::Statement(detail) => Self::statement(detail),
            CreateError::Refused { what, advice } => Self::refused(format!("{what} is not supported"), &advice),
            CreateError::Scratch(error) => error.into(),
        }
    }
}

impl From<QueryError> for StatementError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Statement(_) | QueryError::NotOneSelect(_) => Self::statement(error.to_string()),
            QueryError::Busy | QueryError::Timeout | QueryError::Memory(_) | QueryError::Unread => {
                Self::Resources(error.to_string())
            }
            QueryError::Location(why) => ResultError::Location(why).into(),
            QueryError::Altered(_) => Self::CatalogChanged(error.to_string()),
            QueryError::Closing | QueryError::Store(_) => Self::Internal(error.to_string()),
        }
    }
}

impl From<ProcessError> for StatementError {
    fn from(error: ProcessError) -> Self {
        match error {
            ProcessError::Statement(detail) => Self::statement(detail),
            ProcessError::Killed(_) => Self::Killed(error.to_string()),
            ProcessError::Timeout => Self::Resources(error.to_string()),
            ProcessError::Io(source) => Self::Internal(format!("the query process failed: {source}")),
            ProcessError::Broken(_) => Self::Internal(error.to_string()),
        }
    }
}
