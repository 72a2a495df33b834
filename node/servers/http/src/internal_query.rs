//! Queries that the API runs to answer other requests.

use arrow::array::{Array, AsArray};
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use futures::StreamExt;
use raftduck_control::answer::{Coverage, ResultItem};
use raftduck_control::{Code, Options, Outcome, Params, Problem, SOON, Statement};
use raftduck_formats::{MemoryReserver, ReserveError};
use raftduck_model::StoreId;
use raftduck_rows::batch::value_bytes;
use serde_json::Value;

use super::RequestOrigin;

/// The result is in memory three times: as Arrow, as JSON values, and as text.
const COPIES: usize = 3;

/// A small query result. Its columns are DOUBLE, BIGINT and VARCHAR.
#[derive(Default)]
pub struct Rows {
    pub names: Vec<String>,
    pub rows: Vec<Vec<Value>>,
    pub coverage: Coverage,
    /// The memory that is reserved for the rows.
    _room: Option<MemoryReserver>,
}

impl Rows {
    /// Refuses a result with more rows than an answer may have, since a shortened answer would look complete. The query
    /// itself asks for one more row.
    pub fn up_to(self, most: u64) -> Result<Self, Problem> {
        if self.rows.len() as u64 > most {
            return Err(too_large(format!("the result would have more than {most} values or groups")));
        }
        Ok(self)
    }
}

/// Refuses a result that lacks some partitions, for endpoints whose answers cannot state that they are partial.
pub fn require_complete(coverage: &Coverage) -> Result<(), Problem> {
    if !coverage.is_partial() {
        return Ok(());
    }
    let missing = coverage.missing.iter().copied();
    Err(Problem::new(Code::PartitionsMissing, "partitions did not respond").partitions(&[], missing).retry_after(SOON))
}

/// Runs a query over all partitions, or over those that one store leads.
pub async fn run_query(
    sender: RequestOrigin,
    sql: String,
    params: Vec<Value>,
    led_by: Option<StoreId>,
) -> Result<Rows, Problem> {
    let RequestOrigin { session, meter } = sender;
    let room = session.reserve()?;
    // The answers that are made from the result state whether it is partial.
    let options = Options { allows_partial: true, led_by, meter, ..Options::default() };
    let (statement, params) = (Statement::parse(&sql)?, Params::from_value(&params.into())?);
    let Outcome::Answer(mut answer) = session.execute(&statement, params, options).await? else {
        return Err(Problem::new(Code::Internal, "a query gave no rows"));
    };
    let names = answer.schema.fields().iter().map(|field| field.name().clone()).collect();
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let failed = |broken| match Problem::from(broken) {
        lost if lost.code() == Code::NoLeader => {
            Problem::new(Code::PartitionsMissing, lost.to_string()).retry_after(SOON)
        }
        // These would fail again, so they must not become an error after which proxies repeat a request.
        problem => problem,
    };
    while let Some(piece) = answer.pieces.next().await {
        match piece.map_err(failed)? {
            ResultItem::Rows(batch) => {
                bytes += value_bytes(&batch) + batch.num_rows() * batch.num_columns() * size_of::<Value>();
                room(COPIES * bytes).map_err(refused)?;
                rows.extend(
                    (0..batch.num_rows()).map(|row| batch.columns().iter().map(|column| value(column, row)).collect()),
                );
            }
            ResultItem::End { .. } => return Ok(Rows { names, rows, coverage: answer.coverage, _room: Some(room) }),
        }
    }
    Err(Problem::new(Code::PartitionsMissing, "the result was cut off"))
}

fn refused(no_room: ReserveError) -> Problem {
    match no_room {
        ReserveError::Busy => Problem::busy("too many results are being computed"),
        ReserveError::TooLarge => too_large("the result takes more memory than is available"),
    }
}

fn too_large(detail: impl Into<String>) -> Problem {
    Problem::new(Code::TooLarge, detail).hint(
        "ask for fewer values or groups, such as with a limit or longer windows, or for them by SQL, whose results are \
         sent as they come",
    )
}

fn value(column: &dyn Array, row: usize) -> Value {
    if column.is_null(row) {
        return Value::Null;
    }
    match column.data_type() {
        DataType::Float64 => column.as_primitive::<Float64Type>().value(row).into(),
        DataType::Int64 => column.as_primitive::<Int64Type>().value(row).into(),
        DataType::Utf8 => column.as_string::<i32>().value(row).into(),
        _ => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::PartitionId;

    use super::*;

    #[test]
    fn a_partial_result_is_refused_with_its_missing_partitions() {
        let without = |missing| require_complete(&Coverage { missing, ..Coverage::default() }).err();
        assert_eq!(without(Vec::new()), None);
        let problem = without(vec![PartitionId(2)]);
        assert_eq!(problem.as_ref().map(Problem::code), Some(Code::PartitionsMissing));
        assert_eq!(problem.map(|problem| problem.body().failed_partitions.clone()), Some(vec![2]));

        let rows = |most| Rows { rows: vec![Vec::new(); 3], ..Rows::default() }.up_to(most);
        assert_eq!(rows(3).map(|rows| rows.rows.len()), Ok(3));
        assert_eq!(rows(2).err().map(|problem| problem.code()), Some(Code::TooLarge));
    }
}
