//! Refuses values that Arrow's types can hold and DuckDB's cannot. They must not reach the log, since appending one
//! would fail on every store, or store another value.

use std::collections::HashSet;

use arrow::array::{Array, AsArray, MapArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Field, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
    TimestampNanosecondType,
};
use arrow::record_batch::RecordBatch;
use arrow::row::{RowConverter, SortField};
use raftduck_model::ColumnType;

use crate::arrow_schema::{TYPE_KEY, to_list};
use crate::json;

/// 24:00:00, which DuckDB accepts.
const DAY_MICROS: i64 = 86_400_000_000;
/// 290309-12-22 (BC) 00:00:00, DuckDB's first timestamp (`Timestamp::TIMESTAMP_MIN`). Below it, only minus infinity is
/// valid.
const FIRST_MICROS: i64 = -9_223_372_022_400_000_000;
/// Minus infinity, as a timestamp and as a date. Numbers below these are invalid.
const BEFORE_MICROS: i64 = -i64::MAX;
const BEFORE_DAYS: i32 = -i32::MAX;
/// How much of a text an error quotes.
const EXCERPT_CHARS: usize = 60;

/// The first invalid value of some rows.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("row {row}, column {column:?}: {what}")]
pub struct ValueError {
    /// The row, from 1.
    pub row: u64,
    pub column: String,
    pub what: String,
}

/// Checks that a store can append all of the rows.
///
/// # Errors
/// The first invalid value of the first column that has one.
pub fn check(rows: &RecordBatch) -> Result<(), ValueError> {
    for (field, column) in rows.schema().fields().iter().zip(rows.columns()) {
        if let Some((row, what)) = first_invalid(field, column, None) {
            return Err(ValueError { row: row as u64 + 1, column: field.name().clone(), what });
        }
    }
    Ok(())
}

/// The position of the first invalid value, and what is wrong with it. Values under a NULL of the parent do not count.
pub fn first_invalid(field: &Field, array: &dyn Array, parent: Option<&NullBuffer>) -> Option<(usize, String)> {
    let nulls = NullBuffer::union(array.nulls(), parent);
    let there = |place: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(place));
    match array.data_type() {
        DataType::Decimal128(precision, _) => {
            let limit = 10_u128.checked_pow(u32::from(*precision)).unwrap_or(u128::MAX);
            let values = array.as_primitive::<Decimal128Type>().values();
            let place =
                values.iter().zip(0..).position(|(value, place)| value.unsigned_abs() >= limit && there(place))?;
            Some((place, format!("it has more than {precision} digits")))
        }
        DataType::Time64(TimeUnit::Microsecond) => {
            let values = array.as_primitive::<Time64MicrosecondType>().values();
            let bad = |value: &i64| !(0..=DAY_MICROS).contains(value);
            let place = values.iter().zip(0..).position(|(value, place)| bad(value) && there(place))?;
            Some((place, "it is not a time between 00:00:00 and 24:00:00".to_owned()))
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            let values = array.as_primitive::<TimestampMicrosecondType>().values();
            let bad = |value: i64| value < FIRST_MICROS && value != BEFORE_MICROS;
            let place = values.iter().zip(0..).position(|(value, place)| bad(*value) && there(place))?;
            Some((place, "it is before the first timestamp, in the year 290309 BC".to_owned()))
        }
        DataType::Date32 => {
            let values = array.as_primitive::<Date32Type>().values();
            let place = values.iter().zip(0..).position(|(value, place)| *value < BEFORE_DAYS && there(place))?;
            Some((place, "it is before the first date, in the year 5877642 BC".to_owned()))
        }
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            let values = array.as_primitive::<TimestampNanosecondType>().values();
            let place = values.iter().zip(0..).position(|(value, place)| *value == i64::MIN && there(place))?;
            Some((place, "it is before the first timestamp, in the year 1677".to_owned()))
        }
        DataType::Utf8 => {
            let texts = array.as_string::<i32>();
            let first = |is_valid: &dyn Fn(&str) -> bool, what: &str| {
                let place = (0..texts.len()).find(|place| there(*place) && !is_valid(texts.value(*place)))?;
                let excerpt: String = texts.value(place).chars().take(EXCERPT_CHARS).collect();
                Some((place, format!("{excerpt:?} is not {what}")))
            };
            match field.metadata().get(TYPE_KEY)?.parse().ok()? {
                ColumnType::Json => first(&json::is_valid, "the text of a JSON value"),
                ColumnType::Enum(labels) => {
                    let labels: HashSet<String> = labels.into_iter().collect();
                    first(&|text| labels.contains(text), "one of the labels")
                }
                _ => None,
            }
        }
        DataType::Struct(fields) => {
            let columns = fields.iter().zip(array.as_struct().columns());
            columns
                .filter_map(|(field, column)| first_invalid(field, column, nulls.as_ref()))
                .min_by_key(|(place, _)| *place)
        }
        DataType::List(item) | DataType::FixedSizeList(item, _) | DataType::Map(item, _) => {
            if let Some(place) = array.as_map_opt().and_then(first_with_equal_keys) {
                return Some((place, "it has a key twice".to_owned()));
            }
            let list = to_list(array).ok()?;
            // The items of a NULL list count too, since they are appended with the others.
            let (place, what) = first_invalid(item, list.values(), None)?;
            Some((list.offsets().iter().skip(1).take_while(|end| **end as usize <= place).count(), what))
        }
        _ => None,
    }
}

fn first_with_equal_keys(maps: &MapArray) -> Option<usize> {
    let converter = RowConverter::new(vec![SortField::new(maps.key_type().clone())]).ok()?;
    let mut keys = converter.empty_rows(0, 0);
    maps.offsets().iter().zip(maps.offsets().lengths()).position(|(start, count)| {
        keys.clear();
        count > 1
            && converter.append(&mut keys, &[maps.keys().slice(*start as usize, count)]).is_ok()
            && keys.iter().collect::<HashSet<_>>().len() < count
    })
}
