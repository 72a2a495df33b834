//! Writes the values of a column as text and JSON, without an intermediate representation.

use std::io::Write;
use std::ops::Range;

use arrow::array::{
    Array, ArrayRef, AsArray, Float32Array, Float64Array, ListArray, MapArray, RecordBatch, StringArray,
};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type,
    IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type, UInt32Type,
    UInt64Type,
};
use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::text::{self, MOST_BYTES, put, separated};
use super::{Numbers, RenderError};

/// A column of a batch, downcast once for all of its rows.
pub(super) struct Column {
    array: ArrayRef,
    kind: Kind,
}

enum Kind {
    Null,
    /// Unquoted in JSON.
    Bare(Written),
    /// An integer of 64 bits, which not every JSON parser represents exactly.
    Long(Written),
    /// Quoted in JSON. Its text contains nothing that has to be escaped.
    Quoted(Written),
    Float32(Float32Array),
    Float64(Float64Array),
    Text(StringArray),
    List(ListArray, Box<Column>),
    Struct(Vec<(String, Column)>),
    Map(MapArray, Box<Column>, Box<Column>),
}

/// Writes the value of a row as text. The value must not be NULL.
type Written = Box<dyn Fn(usize, &mut Vec<u8>)>;

/// Writes the values of an Arrow type with `write`.
fn each<T: ArrowPrimitiveType>(array: &ArrayRef, write: impl Fn(T::Native, &mut Vec<u8>) + 'static) -> Written {
    let values = array.as_primitive::<T>().clone();
    Box::new(move |row, out| write(values.value(row), out))
}

fn integers<T: ArrowPrimitiveType<Native: itoa::Integer>>(array: &ArrayRef) -> Written {
    each::<T>(array, |value, out| text::integer(value, 0, out))
}

impl Column {
    /// The column `name`, which error messages mention.
    pub(crate) fn new(name: &str, given: &ArrayRef) -> Result<Self, RenderError> {
        let array = normalised(given)?;
        let kind = match array.data_type() {
            DataType::Null => Kind::Null,
            DataType::Boolean => {
                let values = array.as_boolean().clone();
                Kind::Bare(Box::new(move |row, out| put!(out, "{}", values.value(row))))
            }
            DataType::Int8 => Kind::Bare(integers::<Int8Type>(&array)),
            DataType::Int16 => Kind::Bare(integers::<Int16Type>(&array)),
            DataType::Int32 => Kind::Bare(integers::<Int32Type>(&array)),
            DataType::Int64 => Kind::Long(integers::<Int64Type>(&array)),
            DataType::UInt8 => Kind::Bare(integers::<UInt8Type>(&array)),
            DataType::UInt16 => Kind::Bare(integers::<UInt16Type>(&array)),
            DataType::UInt32 => Kind::Bare(integers::<UInt32Type>(&array)),
            DataType::UInt64 => Kind::Long(integers::<UInt64Type>(&array)),
            DataType::Float32 => Kind::Float32(array.as_primitive().clone()),
            DataType::Float64 => Kind::Float64(array.as_primitive().clone()),
            DataType::Decimal128(_, scale) => {
                let scale = *scale;
                Kind::Quoted(each::<Decimal128Type>(&array, move |value, out| text::decimal(value, scale, out)))
            }
            DataType::Utf8 => Kind::Text(array.as_string().clone()),
            DataType::Binary => {
                let values = array.as_binary::<i32>().clone();
                Kind::Quoted(Box::new(move |row, out| {
                    out.extend(BASE64_STANDARD.encode(values.value(row)).into_bytes())
                }))
            }
            DataType::FixedSizeBinary(16) => {
                let values = array.as_fixed_size_binary().clone();
                Kind::Quoted(Box::new(move |row, out| {
                    let uuid = uuid::Uuid::from_slice(values.value(row)).unwrap_or_default();
                    out.extend(uuid.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()).as_bytes());
                }))
            }
            DataType::Date32 => Kind::Quoted(each::<Date32Type>(&array, text::date)),
            DataType::Time64(TimeUnit::Microsecond) => Kind::Quoted(each::<Time64MicrosecondType>(&array, text::time)),
            // An instant does not depend on the time zone. Not all seconds and milliseconds can be represented in
            // microseconds.
            DataType::Timestamp(unit, _) => Kind::Quoted(match unit {
                TimeUnit::Second => each::<TimestampSecondType>(&array, |count, out| text::timestamp(count, 1, out)),
                TimeUnit::Millisecond => {
                    each::<TimestampMillisecondType>(&array, |count, out| text::timestamp(count, 1_000, out))
                }
                TimeUnit::Microsecond => {
                    each::<TimestampMicrosecondType>(&array, |count, out| text::timestamp(count, 1_000_000, out))
                }
                TimeUnit::Nanosecond => each::<TimestampNanosecondType>(&array, text::timestamp_nanos),
            }),
            DataType::Interval(IntervalUnit::MonthDayNano) => {
                Kind::Quoted(each::<IntervalMonthDayNanoType>(&array, text::interval))
            }
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                Kind::List(list.clone(), Box::new(Self::new(name, list.values())?))
            }
            DataType::Struct(fields) => {
                let columns = fields.iter().zip(array.as_struct().columns());
                let columns = columns.map(|(field, column)| Ok((field.name().clone(), Self::new(name, column)?)));
                Kind::Struct(columns.collect::<Result<_, RenderError>>()?)
            }
            DataType::Map(_, _) => {
                let map = array.as_map();
                let (keys, values) = (Self::new(name, map.keys())?, Self::new(name, map.values())?);
                Kind::Map(map.clone(), Box::new(keys), Box::new(values))
            }
            _ => return Err(RenderError::Type { column: name.to_owned(), kind: given.data_type().to_string() }),
        };
        Ok(Self { array, kind })
    }

    pub(crate) fn is_null(&self, row: usize) -> bool {
        matches!(self.kind, Kind::Null) || self.array.is_null(row)
    }

    pub(crate) fn json(&self, row: usize, numbers: Numbers, out: &mut Vec<u8>) {
        if self.is_null(row) {
            return out.extend(b"null");
        }
        match &self.kind {
            Kind::Text(array) => quoted(array.value(row), out),
            Kind::List(list, items) => {
                out.push(b'[');
                separated(range(list.value_offsets(), row), out, |item, out| items.json(item, numbers, out));
                out.push(b']');
            }
            Kind::Struct(fields) => {
                out.push(b'{');
                separated(fields, out, |(name, column), out| {
                    quoted(name, out);
                    out.push(b':');
                    column.json(row, numbers, out);
                });
                out.push(b'}');
            }
            Kind::Map(map, keys, values) => {
                out.push(b'{');
                separated(range(map.value_offsets(), row), out, |entry, out| {
                    // Keys are always text in JSON.
                    quoted(&keys.string(entry), out);
                    out.push(b':');
                    values.json(entry, numbers, out);
                });
                out.push(b'}');
            }
            _ => {
                let quotes = if self.is_quoted(row, numbers) { b"\"".as_slice() } else { b"" };
                out.extend(quotes);
                self.scalar(row, out);
                out.extend(quotes);
            }
        }
    }

    /// Writes a row's value as unquoted text for CSV. Nested values are written as JSON.
    pub(crate) fn text(&self, row: usize, out: &mut Vec<u8>) {
        match &self.kind {
            _ if self.is_null(row) => {}
            Kind::Text(array) => out.extend(array.value(row).as_bytes()),
            Kind::List(..) | Kind::Struct(_) | Kind::Map(..) => self.json(row, Numbers::Number, out),
            _ => self.scalar(row, out),
        }
    }

    pub(crate) fn string(&self, row: usize) -> String {
        let mut text = Vec::new();
        self.text(row, &mut text);
        // Everything that is written is UTF-8.
        String::from_utf8(text).unwrap_or_default()
    }

    fn is_quoted(&self, row: usize, numbers: Numbers) -> bool {
        match &self.kind {
            Kind::Bare(_) => false,
            Kind::Long(_) => numbers == Numbers::String,
            Kind::Float32(array) => !array.value(row).is_finite(),
            Kind::Float64(array) => !array.value(row).is_finite(),
            _ => true,
        }
    }

    fn scalar(&self, row: usize, out: &mut Vec<u8>) {
        match &self.kind {
            Kind::Bare(write) | Kind::Long(write) | Kind::Quoted(write) => write(row, out),
            Kind::Float32(array) => text::float(array.value(row), out),
            Kind::Float64(array) => text::float(array.value(row), out),
            // These are written by the callers.
            Kind::Null | Kind::Text(_) | Kind::List(..) | Kind::Struct(_) | Kind::Map(..) => {}
        }
    }
}

/// The positions of a row's items among those of all rows.
fn range(offsets: &[i32], row: usize) -> Range<usize> {
    let range = offsets.get(row).zip(offsets.get(row + 1));
    range.map_or(0..0, |(start, end)| *start as usize..*end as usize)
}

/// Converts the array to one of the types above, if Arrow has several for the same values.
fn normalised(array: &ArrayRef) -> Result<ArrayRef, RenderError> {
    let to = match array.data_type() {
        DataType::Utf8View | DataType::LargeUtf8 => DataType::Utf8,
        DataType::BinaryView | DataType::LargeBinary => DataType::Binary,
        DataType::FixedSizeBinary(width) if *width != 16 => DataType::Binary,
        DataType::Float16 => DataType::Float32,
        DataType::Decimal32(precision, scale) | DataType::Decimal64(precision, scale) => {
            DataType::Decimal128(*precision, *scale)
        }
        DataType::Decimal256(..) => DataType::Utf8,
        DataType::Duration(_) | DataType::Interval(IntervalUnit::YearMonth | IntervalUnit::DayTime) => {
            DataType::Interval(IntervalUnit::MonthDayNano)
        }
        DataType::Date64 => DataType::Date32,
        DataType::Time32(_) | DataType::Time64(TimeUnit::Nanosecond) => DataType::Time64(TimeUnit::Microsecond),
        DataType::LargeList(item) | DataType::FixedSizeList(item, _) => DataType::List(item.clone()),
        DataType::Dictionary(_, value) => return normalised(&cast(array, value)?),
        _ => return Ok(array.clone()),
    };
    // A value that does not fit is an error, and does not become NULL.
    Ok(cast_with_options(array, &to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// Writes text as a JSON string.
pub(super) fn quoted(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    let mut plain = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escape: &[u8] = match byte {
            b'"' => b"\\\"",
            b'\\' => b"\\\\",
            b'\n' => b"\\n",
            b'\r' => b"\\r",
            b'\t' => b"\\t",
            0x00..=0x1f => b"",
            _ => continue,
        };
        if out.len() > MOST_BYTES {
            // The row is refused, so the rest of it does not matter.
            return;
        }
        out.extend(text.as_bytes().get(plain..at).unwrap_or_default());
        match escape {
            b"" => put!(out, "\\u{byte:04x}"),
            escape => out.extend(escape),
        }
        plain = at + 1;
    }
    out.extend(text.as_bytes().get(plain..).unwrap_or_default());
    out.push(b'"');
}

/// The columns of a batch, downcast once.
pub(super) fn columns(rows: &RecordBatch) -> Result<Vec<Column>, RenderError> {
    let schema = rows.schema();
    schema.fields().iter().zip(rows.columns()).map(|(field, array)| Column::new(field.name(), array)).collect()
}
