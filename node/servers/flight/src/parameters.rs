//! Prepared statements and the values of their parameters.

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use prost::Message;
use raftduck_control::{Param, Params};
use raftduck_formats::render::type_name;
use tonic::Status;

use crate::status;

/// The most values in one parameter. NULLs and dictionary keys take far less room in Arrow than as text.
const LIST_ITEMS: usize = 100_000;
const TEXT_BYTES: usize = 16 << 20;

/// A prepared statement. The client keeps it, so it is valid on every gateway and costs them nothing.
#[derive(Clone, Message)]
pub(crate) struct Handle {
    #[prost(string, tag = "1")]
    pub sql: String,
    #[prost(message, repeated, tag = "2")]
    pub values: Vec<Value>,
}

#[derive(Clone, Message)]
pub(crate) struct Value {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(string, optional, tag = "2")]
    kind: Option<String>,
}

pub(crate) fn params(values: Vec<Value>) -> Params {
    Params::typed(values.into_iter().map(|Value { text, kind }| Param { text, kind }).collect())
}

pub(crate) fn of_row(batch: &RecordBatch, row: usize) -> Result<Vec<Value>, Status> {
    let columns = batch.schema_ref().fields().iter().zip(batch.columns());
    let values = columns.map(|(field, column)| Ok(Value { text: text(&column.slice(row, 1))?, kind: kind(field) }));
    values.collect::<Result<_, ArrowError>>().map_err(status::invalid)
}

/// None for what is written as a bare literal, and so takes the type of its place.
fn kind(field: &Field) -> Option<String> {
    match field.data_type() {
        DataType::Duration(_) => Some("INTERVAL".to_owned()),
        _ => Some(type_name(field)).filter(|name| name != "VARCHAR" && !name.starts_with("\"NULL\"")),
    }
}

/// The array's only value, as text that DuckDB casts to the same value.
fn text(value: &dyn Array) -> Result<Option<String>, ArrowError> {
    if value.logical_null_count() > 0 {
        return Ok(None);
    }
    Ok(Some(match value.data_type() {
        DataType::Dictionary(_, values) => return text(&cast(value, values)?),
        // A UUID.
        DataType::FixedSizeBinary(16) => display(value)?,
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            cast(value, &DataType::Binary)?
                .as_binary::<i32>()
                .value(0)
                .iter()
                .map(|byte| format!("\\x{byte:02X}"))
                .collect()
        }
        DataType::Timestamp(unit, Some(_)) => {
            display(&cast(&cast(value, &DataType::Int64)?, &DataType::Timestamp(*unit, None))?)? + "+00"
        }
        DataType::Duration(unit) => {
            let count = cast(value, &DataType::Int64)?.as_primitive::<Int64Type>().value(0);
            match unit {
                TimeUnit::Second => format!("{count} seconds"),
                TimeUnit::Millisecond => format!("{count} milliseconds"),
                TimeUnit::Microsecond => format!("{count} microseconds"),
                TimeUnit::Nanosecond => microseconds(count)?,
            }
        }
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            let interval = value.as_primitive::<IntervalMonthDayNanoType>().value(0);
            format!("{} months {} days {}", interval.months, interval.days, microseconds(interval.nanoseconds)?)
        }
        DataType::List(_) => list(&value.as_list::<i32>().value(0))?,
        DataType::LargeList(_) => list(&value.as_list::<i64>().value(0))?,
        DataType::FixedSizeList(..) => list(&value.as_fixed_size_list().value(0))?,
        kind if kind.is_nested() => {
            return Err(refused(format!("a {kind} is no parameter: send JSON text, and cast it")));
        }
        _ => display(value)?,
    }))
}

fn display(value: &dyn Array) -> Result<String, ArrowError> {
    ArrayFormatter::try_new(value, &FormatOptions::default())?.value(0).try_to_string()
}

fn microseconds(nanoseconds: i64) -> Result<String, ArrowError> {
    match nanoseconds % 1_000 {
        0 => Ok(format!("{} microseconds", nanoseconds / 1_000)),
        _ => Err(refused("an INTERVAL has no nanoseconds".to_owned())),
    }
}

fn list(items: &dyn Array) -> Result<String, ArrowError> {
    let mut list = String::from("[");
    for position in 0..items.len() {
        if position == LIST_ITEMS || list.len() > TEXT_BYTES {
            return Err(refused("a list is too long for a parameter: ingest it into a temporary table".to_owned()));
        }
        list += if position == 0 { "" } else { ", " };
        list += &match text(&items.slice(position, 1))? {
            None => "NULL".to_owned(),
            Some(item) if items.data_type().is_nested() => item,
            Some(item) => format!("'{}'", item.replace('\\', "\\\\").replace('\'', "\\'")),
        };
    }
    Ok(list + "]")
}

fn refused(reason: String) -> ArrowError {
    ArrowError::InvalidArgumentError(reason)
}
