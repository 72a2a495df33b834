//! Reads the values of Arrow arrays.

use arrow::array::{Array, AsArray, GenericListArray, OffsetSizeTrait};
use arrow::datatypes::{self as types, ArrowPrimitiveType, DataType, IntervalUnit, TimeUnit};

use super::Value;
use crate::error::{Error, Result};

/// Returns the value in a row of an array that was downcast once.
pub type Reader<'a> = Box<dyn Fn(usize) -> Value<'a> + 'a>;

pub fn reader<'a>(array: &'a dyn Array) -> Result<Reader<'a>> {
    let read = valid_values(array)?;
    Ok(match array.nulls() {
        Some(nulls) => Box::new(move |row| if nulls.is_null(row) { Value::Null } else { read(row) }),
        None => read,
    })
}

fn valid_values<'a>(array: &'a dyn Array) -> Result<Reader<'a>> {
    macro_rules! each {
        ($variant:ident, $array:expr) => {{
            let values = $array;
            Box::new(move |row| Value::$variant(values.value(row).into()))
        }};
    }
    Ok(match array.data_type() {
        DataType::Null => Box::new(|_| Value::Null),
        DataType::Boolean => each!(Bool, array.as_boolean()),
        DataType::Int8 => integers::<types::Int8Type>(array),
        DataType::Int16 => integers::<types::Int16Type>(array),
        DataType::Int32 => integers::<types::Int32Type>(array),
        DataType::Int64 => integers::<types::Int64Type>(array),
        DataType::UInt8 => integers::<types::UInt8Type>(array),
        DataType::UInt16 => integers::<types::UInt16Type>(array),
        DataType::UInt32 => integers::<types::UInt32Type>(array),
        DataType::UInt64 => decimals::<types::UInt64Type>(array, 0),
        DataType::Float32 => primitives::<types::Float32Type>(array, Value::Float4),
        DataType::Float64 => primitives::<types::Float64Type>(array, Value::Float8),
        DataType::Decimal32(_, scale @ 0..) => decimals::<types::Decimal32Type>(array, *scale),
        DataType::Decimal64(_, scale @ 0..) => decimals::<types::Decimal64Type>(array, *scale),
        DataType::Decimal128(_, scale @ 0..) => decimals::<types::Decimal128Type>(array, *scale),
        DataType::Utf8 => each!(Text, array.as_string::<i32>()),
        DataType::LargeUtf8 => each!(Text, array.as_string::<i64>()),
        DataType::Utf8View => each!(Text, array.as_string_view()),
        DataType::Binary => each!(Bytes, array.as_binary::<i32>()),
        DataType::LargeBinary => each!(Bytes, array.as_binary::<i64>()),
        DataType::BinaryView => each!(Bytes, array.as_binary_view()),
        DataType::FixedSizeBinary(16) => {
            let values = array.as_fixed_size_binary();
            Box::new(|row| {
                Value::Text(uuid::Uuid::from_slice(values.value(row)).unwrap_or_default().to_string().into())
            })
        }
        DataType::Date32 => primitives::<types::Date32Type>(array, |days| Value::Date { days }),
        DataType::Time64(TimeUnit::Microsecond) => {
            primitives::<types::Time64MicrosecondType>(array, |micros| Value::Time { micros })
        }
        DataType::Time64(_) => {
            primitives::<types::Time64NanosecondType>(array, |nanos| Value::Time { micros: nanos / 1_000 })
        }
        DataType::Timestamp(unit, zone) => timestamps(array, *unit, zone.is_some())?,
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            primitives::<types::IntervalMonthDayNanoType>(array, |value| Value::Interval {
                months: value.months,
                days: value.days,
                micros: value.nanoseconds / 1_000,
            })
        }
        DataType::List(_) => lists(array.as_list::<i32>())?,
        DataType::LargeList(_) => lists(array.as_list::<i64>())?,
        DataType::FixedSizeList(_, size) => {
            let (item, size) = (reader(array.as_fixed_size_list().values())?, *size as usize);
            Box::new(move |row| Value::List((row * size..(row + 1) * size).map(&item).collect()))
        }
        DataType::Struct(fields) => {
            let columns =
                array.as_struct().columns().iter().map(|column| reader(column)).collect::<Result<Vec<_>>>()?;
            Box::new(move |row| {
                let names = fields.iter().map(|field| Value::Text(field.name().into()));
                Value::Object(names.zip(columns.iter().map(|read| read(row))).collect())
            })
        }
        DataType::Map(..) => {
            let map = array.as_map();
            let (key, value, offsets) = (reader(map.keys())?, reader(map.values())?, map.value_offsets());
            Box::new(move |row| {
                let entries = offsets[row] as usize..offsets[row + 1] as usize;
                Value::Object(entries.map(|entry| (key(entry), value(entry))).collect())
            })
        }
        DataType::Dictionary(..) => {
            let dictionary = array.as_any_dictionary();
            let (key, value) = (reader(dictionary.keys())?, reader(dictionary.values())?);
            Box::new(move |row| if let Value::Int(key) = key(row) { value(key as usize) } else { Value::Null })
        }
        other => {
            return Err(Error::unsupported(format!("values of type {other} cannot be sent: cast them to VARCHAR")));
        }
    })
}

fn primitives<'a, T: ArrowPrimitiveType>(
    array: &'a dyn Array,
    value: impl Fn(T::Native) -> Value<'a> + 'a,
) -> Reader<'a> {
    let values = array.as_primitive::<T>();
    Box::new(move |row| value(values.value(row)))
}

fn integers<T: ArrowPrimitiveType<Native: Into<i64>>>(array: &dyn Array) -> Reader<'_> {
    primitives::<T>(array, |value| Value::Int(value.into()))
}

fn decimals<T: ArrowPrimitiveType<Native: Into<i128>>>(array: &dyn Array, scale: i8) -> Reader<'_> {
    primitives::<T>(array, move |value| Value::Decimal { unscaled: value.into(), scale: scale.unsigned_abs() })
}

fn timestamps(array: &dyn Array, unit: TimeUnit, has_zone: bool) -> Result<Reader<'_>> {
    let (counts, factor, divisor) = match unit {
        TimeUnit::Second => (array.as_primitive::<types::TimestampSecondType>().values(), 1_000_000, 1),
        TimeUnit::Millisecond => (array.as_primitive::<types::TimestampMillisecondType>().values(), 1_000, 1),
        TimeUnit::Microsecond => (array.as_primitive::<types::TimestampMicrosecondType>().values(), 1, 1),
        TimeUnit::Nanosecond => (array.as_primitive::<types::TimestampNanosecondType>().values(), 1, 1_000),
    };
    let micros = move |count: i64| {
        if count.saturating_abs() == i64::MAX { Some(count) } else { count.div_euclid(divisor).checked_mul(factor) }
    };
    if factor > 1 && (0..array.len()).any(|row| array.is_valid(row) && micros(counts[row]).is_none()) {
        return Err(Error::unsupported("a timestamp is beyond PostgreSQL's range: cast it to VARCHAR"));
    }
    Ok(Box::new(move |row| {
        let micros = micros(counts[row]).unwrap_or_default();
        if has_zone { Value::TimestampTz { micros } } else { Value::Timestamp { micros } }
    }))
}

fn lists<O: OffsetSizeTrait>(list: &GenericListArray<O>) -> Result<Reader<'_>> {
    let (item, offsets) = (reader(list.values())?, list.value_offsets());
    Ok(Box::new(move |row| Value::List((offsets[row].as_usize()..offsets[row + 1].as_usize()).map(&item).collect())))
}
