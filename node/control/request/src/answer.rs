//! The result of a query: its schema and coverage, which are known at the beginning, and the stream of its rows.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use raftduck_model::PartitionId;

use crate::problem::{Code, Problem};

/// The result of a query. Its partitions are final, but reading its rows may still fail.
pub struct Answer {
    pub schema: SchemaRef,
    pub coverage: Coverage,
    /// The rows. They are valid only if a [`ResultItem::End`] follows. A stream without it has failed.
    pub pieces: ResultStream,
}

/// The stores and partitions that have answered. A store that is down does not make an answer partial if others have
/// its partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Coverage {
    /// Registered stores.
    pub total_nodes: u32,
    /// Connected stores.
    pub responding_nodes: u32,
    /// The partitions whose rows are not in the answer, in order.
    pub missing: Vec<PartitionId>,
}

impl Coverage {
    pub fn is_partial(&self) -> bool {
        !self.missing.is_empty()
    }
}

impl Answer {
    /// The rows. If the stream ends without an error, they are complete.
    pub fn batches(self) -> BoxStream<'static, Result<RecordBatch, Problem>> {
        let next = |mut pieces: ResultStream| async move {
            match pieces.try_next().await? {
                Some(ResultItem::Rows(rows)) => Ok(Some((rows, pieces))),
                Some(ResultItem::End { .. }) => Ok(None),
                None => Err(ResultError::Lost("the result has no end".to_owned())),
            }
        };
        stream::try_unfold(self.pieces, next).map_err(Problem::from).boxed()
    }

    /// Keeps a value until the last row was read, for example a place in a queue.
    pub fn with_guard(self, held: impl Send + 'static) -> Self {
        let pieces = self.pieces.inspect(move |_| {
            let _ = &held;
        });
        Self { pieces: pieces.boxed(), ..self }
    }

    /// An answer from rows that are already complete.
    pub fn of(batch: RecordBatch, coverage: Coverage, max_rows: Option<u64>) -> Self {
        let wanted = max_rows.and_then(|rows| usize::try_from(rows).ok()).unwrap_or(usize::MAX);
        let truncated = batch.num_rows() > wanted;
        let schema = batch.schema();
        let rows = batch.slice(0, batch.num_rows().min(wanted));
        let pieces = stream::iter([Ok(ResultItem::Rows(rows)), Ok(ResultItem::End { truncated })]).boxed();
        Self { schema, coverage, pieces }
    }
}

pub type ResultStream = BoxStream<'static, Result<ResultItem, ResultError>>;

#[derive(Clone, Debug)]
pub enum ResultItem {
    Rows(RecordBatch),
    /// The end of the result. It is `truncated` if `max_rows` cut it short.
    End {
        truncated: bool,
    },
}

/// The result failed after its first bytes may have been sent.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ResultError {
    /// The connection to the process that ran the query was lost. Another one may succeed.
    #[error("the result was cut off: {0}")]
    Lost(String),
    /// The statement fails in the same way wherever it runs.
    #[error("the result was cut off: {0}")]
    Statement(String),
    /// The statement exceeds its memory limit or another resource limit.
    #[error("the result was cut off: {0}")]
    Resources(String),
    /// It needs moved rows, which cannot be read.
    #[error("the result was cut off: {0}")]
    Location(String),
    #[error("the result was cut off after {millis} ms")]
    Timeout { millis: u64, limit: TimeLimit },
    #[error("the result was cut off: the query was cancelled")]
    Cancelled,
}

/// What has set a statement's timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimeLimit {
    Request,
    /// The session's `statement_timeout`, which may be the user's default.
    Setting,
    /// A role's `max_time`, or a token's `time=`.
    Quota,
}

impl From<ResultError> for Problem {
    fn from(error: ResultError) -> Self {
        match error {
            ResultError::Lost(why) => Self::no_leader(format!("the rows did not all come: {why}")),
            ResultError::Statement(why) => Self::new(Code::BadStatement, without_echo(&why)),
            ResultError::Resources(why) => Self::out_of_memory(why),
            ResultError::Location(why) => Self::new(Code::LocationUnavailable, why)
                .hint("a query whose condition excludes the moved rows by their time does not need their location"),
            ResultError::Timeout { millis, limit } => {
                let (which, hint) = match limit {
                    TimeLimit::Request => (
                        "the timeout of its request",
                        "ask for less, or give it more time: timeout_ms, or raftduck sql --timeout; 0 means no limit",
                    ),
                    TimeLimit::Setting => (
                        "its statement_timeout",
                        "ask for less, or give it more time: SET statement_timeout = '1h', or timeout_ms; 0 means no limit",
                    ),
                    TimeLimit::Quota => (
                        "the most that its role or token allows",
                        "ask for less, or have an admin raise the role's max_time, or the token's time=",
                    ),
                };
                Self::new(Code::StatementTimeout, format!("the statement was given up after {millis} ms, {which}"))
                    .hint(hint)
            }
            ResultError::Cancelled => {
                Self::new(Code::Cancelled, "the statement was cancelled before it wrote anything")
            }
        }
    }
}

/// Removes the excerpt of the statement from DuckDB's message, as this gateway may have rewritten the statement.
pub fn without_echo(message: &str) -> &str {
    message.split("\n\nLINE ").next().unwrap_or(message).trim_end()
}

/// The rows of an answer that the gateway makes itself, from its columns and their names.
pub fn record_batch(columns: Vec<(&str, ArrayRef)>) -> Result<RecordBatch, ArrowError> {
    let columns = columns.into_iter().map(|(name, values)| (name, values, true));
    RecordBatch::try_from_iter_with_nullable(columns)
}

pub fn string_array<T: AsRef<str>>(values: impl IntoIterator<Item = T>) -> ArrayRef {
    Arc::new(StringArray::from_iter_values(values))
}
