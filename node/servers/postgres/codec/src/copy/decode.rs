//! Turns the data of COPY FROM into Arrow batches. The core converts those to the table's types.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, BooleanBuilder, Date32Builder, Float64Builder, Int64Builder, RecordBatch, StringBuilder,
    TimestampMicrosecondBuilder,
};
use bytes::BytesMut;
use jiff::tz::TimeZone;
use pgwire::api::Type;
use raftduck_model::limits;

use super::fields::{self, Field, Next, Stops};
use super::{Format, Header, Options, malformed};
use crate::error::{Error, Result, sqlstate};
use crate::types::Column;
use crate::value::{Value, check_size, native, utf8};

/// Takes data in pieces that may end anywhere.
pub struct Decoder {
    options: Options,
    stops: Stops,
    columns: Vec<Column>,
    force_null: Vec<bool>,
    force_not_null: Vec<bool>,
    zone: TimeZone,
    /// What was pushed and not yet decoded.
    pending: Vec<u8>,
    /// The number of rows so far, with the header line.
    lines: u64,
    expects_header: bool,
    has_ended: bool,
}

impl Decoder {
    pub fn new(options: Options, columns: Vec<Column>, zone: TimeZone) -> Result<Self> {
        Ok(Self {
            force_null: options.force_null.resolve(&columns)?,
            force_not_null: options.force_not_null.resolve(&columns)?,
            expects_header: options.format == Format::Binary || options.header != Header::Absent,
            stops: Stops::new(&options),
            options,
            columns,
            zone,
            pending: Vec::new(),
            lines: 0,
            has_ended: false,
        })
    }

    pub fn push(&mut self, data: &[u8]) {
        self.pending.extend_from_slice(data);
    }

    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// Decodes all complete rows. With `is_last`, nothing may remain.
    pub fn decode(&mut self, is_last: bool) -> Result<RecordBatch> {
        let mut input = std::mem::take(&mut self.pending);
        if is_last && self.options.format != Format::Binary && input.last().is_some_and(|byte| *byte != b'\n') {
            input.push(b'\n');
        }
        let mut builders: Vec<_> =
            self.columns.iter().map(|column| Builder::new(&column.ty, self.options.format)).collect();
        let rest = self.rows(&input, &mut builders).and_then(|rest| match rest.len() {
            // pg_restore sends empty lines.
            _ if self.has_ended && rest.trim_ascii().is_empty() => Ok(0),
            1.. if self.has_ended => Err(malformed("there is data after the end marker")),
            1.. if is_last => Err(malformed("the data ends within a row or a quoted value")),
            length if length > limits::PART_BYTES => {
                Err(Error::limit(format!("a row takes more than {} MiB", limits::PART_BYTES >> 20)))
            }
            length => Ok(length),
        });
        let rest = rest.map_err(|error| error.context(format!("COPY, line {}", self.lines + 1)))?;
        input.drain(..input.len() - rest);
        self.pending = input;
        let arrays = self.columns.iter().zip(builders).map(|(column, builder)| (&column.name, builder.finish(), true));
        RecordBatch::try_from_iter_with_nullable(arrays).map_err(Error::internal)
    }

    /// Returns what follows the last complete row.
    fn rows<'a>(&mut self, mut input: &'a [u8], builders: &mut [Builder]) -> Result<&'a [u8]> {
        if self.expects_header && self.options.format == Format::Binary {
            let Some(rest) = fields::binary_header(input)? else { return Ok(input) };
            (input, self.expects_header) = (rest, false);
        }
        let mut row = Vec::new();
        while !self.has_ended {
            match fields::next_row(input, &self.options, &self.stops, &mut row)? {
                Next::Incomplete => break,
                Next::End(rest) => (input, self.has_ended) = (rest, true),
                Next::Row(rest) => {
                    if std::mem::take(&mut self.expects_header) {
                        self.check_header(&row)?;
                    } else {
                        self.append(&row, builders)?;
                    }
                    (input, self.lines) = (rest, self.lines + 1);
                }
            }
        }
        Ok(input)
    }

    fn check_header(&self, row: &[Field<'_>]) -> Result<()> {
        let names: Vec<_> = self.columns.iter().map(|column| column.name.as_str()).collect();
        let matches = row.iter().map(Option::as_deref).eq(names.iter().map(|name| Some(name.as_bytes())));
        if self.options.header == Header::Match && !matches {
            return Err(malformed(format!("the header does not match the columns {}", names.join(", "))));
        }
        Ok(())
    }

    fn append(&self, row: &[Field<'_>], builders: &mut [Builder]) -> Result<()> {
        if row.len() != self.columns.len() {
            return Err(malformed(format!("the row has {} values for {} columns", row.len(), self.columns.len())));
        }
        let (format, null) = (self.options.value_format(), self.options.null.as_slice());
        for (index, ((field, column), builder)) in row.iter().zip(&self.columns).zip(builders).enumerate() {
            let field = match field.as_deref() {
                None => self.force_not_null[index].then_some(null),
                field => field.filter(|field| !self.force_null[index] || *field != null),
            };
            if self.options.format != Format::Binary
                && field.is_some_and(|text| builder.append_plain(text, &column.ty).is_some())
            {
                continue;
            }
            let value = field.map_or(Ok(Value::Null), |field| format.decode(field, &column.ty, &self.zone));
            value
                .and_then(|value| builder.append(&value))
                .map_err(|error| error.context(format!("column {}", column.name)))?;
        }
        Ok(())
    }
}

/// The common types stay in binary form. All others pass as text.
enum Builder {
    Bool(BooleanBuilder),
    Int(Int64Builder),
    Float(Float64Builder),
    Bytes(BinaryBuilder),
    Date(Date32Builder),
    Timestamp(TimestampMicrosecondBuilder),
    Text(StringBuilder),
}

impl Builder {
    fn new(ty: &Type, format: Format) -> Self {
        match (ty, format) {
            (&Type::BOOL, _) => Self::Bool(BooleanBuilder::new()),
            (&Type::INT2 | &Type::INT4 | &Type::INT8, _) => Self::Int(Int64Builder::new()),
            (&Type::BYTEA, _) => Self::Bytes(BinaryBuilder::new()),
            (&Type::FLOAT4, Format::Binary) | (&Type::FLOAT8, _) => Self::Float(Float64Builder::new()),
            (&Type::DATE, Format::Binary) => Self::Date(Date32Builder::new()),
            (&Type::TIMESTAMP, Format::Binary) => Self::Timestamp(TimestampMicrosecondBuilder::new()),
            (&Type::TIMESTAMPTZ, Format::Binary) => {
                Self::Timestamp(TimestampMicrosecondBuilder::new().with_timezone("+00:00"))
            }
            _ => Self::Text(StringBuilder::new()),
        }
    }

    /// Appends a number or a text in its usual form, without the detour of a [`Value`].
    fn append_plain(&mut self, text: &[u8], ty: &Type) -> Option<()> {
        match self {
            Self::Int(builder) => builder.append_value(natural(text)?),
            Self::Float(builder) => builder.append_value(double(str::from_utf8(text).ok()?)?),
            Self::Text(builder) if *ty == Type::TEXT => builder.append_value(str::from_utf8(text).ok()?),
            _ => return None,
        }
        Some(())
    }

    fn append(&mut self, value: &Value<'_>) -> Result<()> {
        match (self, value) {
            (Self::Bool(builder), Value::Bool(value)) => builder.append_value(*value),
            (Self::Int(builder), Value::Int(value)) => builder.append_value(*value),
            (Self::Float(builder), Value::Float4(value)) => builder.append_value((*value).into()),
            (Self::Float(builder), Value::Float8(value)) => builder.append_value(*value),
            (Self::Float(builder), Value::Text(text)) => builder.append_value(double(text).ok_or_else(|| {
                Error::new(
                    sqlstate::INVALID_TEXT_REPRESENTATION,
                    format!("\"{text:.60}\" is not a value of type float8"),
                )
            })?),
            (Self::Bytes(builder), Value::Bytes(bytes)) => builder.append_value(bytes),
            (Self::Date(builder), Value::Date { days }) => builder.append_value(*days),
            (Self::Timestamp(builder), Value::Timestamp { micros } | Value::TimestampTz { micros }) => {
                builder.append_value(*micros);
            }
            (Self::Text(builder), Value::Text(text)) => builder.append_value(text),
            (Self::Bool(builder), Value::Null) => builder.append_null(),
            (Self::Int(builder), Value::Null) => builder.append_null(),
            (Self::Float(builder), Value::Null) => builder.append_null(),
            (Self::Bytes(builder), Value::Null) => builder.append_null(),
            (Self::Date(builder), Value::Null) => builder.append_null(),
            (Self::Timestamp(builder), Value::Null) => builder.append_null(),
            (Self::Text(builder), Value::Null) => builder.append_null(),
            (Self::Text(builder), value) => {
                let mut text = BytesMut::new();
                native::cell(value, &mut text);
                check_size(&text)?;
                builder.append_value(utf8(&text)?);
            }
            _ => return Err(Error::internal("a value was decoded as another type than its column has")),
        }
        Ok(())
    }

    fn finish(self) -> ArrayRef {
        match self {
            Self::Bool(mut builder) => Arc::new(builder.finish()),
            Self::Int(mut builder) => Arc::new(builder.finish()),
            Self::Float(mut builder) => Arc::new(builder.finish()),
            Self::Bytes(mut builder) => Arc::new(builder.finish()),
            Self::Date(mut builder) => Arc::new(builder.finish()),
            Self::Timestamp(mut builder) => Arc::new(builder.finish()),
            Self::Text(mut builder) => Arc::new(builder.finish()),
        }
    }
}

/// Reads digits that are too few to overflow.
fn natural(digits: &[u8]) -> Option<i64> {
    let add = |number: i64, digit: &u8| digit.is_ascii_digit().then(|| number * 10 + i64::from(digit - b'0'));
    if (1..=18).contains(&digits.len()) { digits.iter().try_fold(0, add) } else { None }
}

/// A number that is too large is not infinity.
fn double(text: &str) -> Option<f64> {
    text.parse().ok().filter(|value: &f64| value.is_finite() || !text.contains(|char: char| char.is_ascii_digit()))
}
