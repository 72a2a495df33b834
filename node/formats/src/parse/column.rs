//! Builds one column, value by value.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, BooleanBufferBuilder, BooleanBuilder, FixedSizeBinaryBuilder, PrimitiveBuilder,
    StringBuilder, StructArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    ArrowPrimitiveType, Date32Type, Decimal128Type, Fields, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type,
    Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, Time64MicrosecondType, TimestampMicrosecondType,
    TimestampNanosecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow::error::ArrowError;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use raftduck_model::ColumnType;
use raftduck_rows::arrow_schema::{data_type, field, from_items, item_type};

use super::cell::Cell;
use super::interval::{Interval, interval, is_representable};
use super::notation::Notation;
use super::number::{self, ExtraDigits};
use super::{json, local_time, notation, time};
use crate::options::UnknownFields;

mod name_lookup;

pub(super) use name_lookup::NameLookup;

/// The values of a column so far, in the Arrow type of written rows.
pub(super) enum Column {
    Boolean(BooleanBuilder),
    Text(StringBuilder),
    Uuid(FixedSizeBinaryBuilder),
    Blob(BinaryBuilder),
    Primitive(Box<dyn Primitives>),
    /// Also arrays and maps. `item` is the type of `items`.
    List {
        kind: ColumnType,
        item: ColumnType,
        ends: Vec<i32>,
        valid: BooleanBufferBuilder,
        items: Box<Column>,
    },
    Struct {
        fields: Fields,
        valid: BooleanBufferBuilder,
        columns: Vec<Column>,
        places: NameLookup,
        unknown: UnknownFields,
    },
}

/// Numbers and times of one type.
pub(super) trait Primitives {
    /// Parses the text and adds the value. Returns `None` if the text is not valid.
    fn push(&mut self, text: &str) -> Option<()>;
    fn push_null(&mut self);
    fn finish(&mut self) -> ArrayRef;
}

/// The builder, and the parser of its values.
impl<T: ArrowPrimitiveType, F: Fn(&str) -> Option<T::Native>> Primitives for (PrimitiveBuilder<T>, F) {
    fn push(&mut self, text: &str) -> Option<()> {
        self.0.append_value((self.1)(text)?);
        Some(())
    }

    fn push_null(&mut self) {
        self.0.append_null();
    }

    fn finish(&mut self) -> ArrayRef {
        Arc::new(self.0.finish())
    }
}

impl Column {
    /// An empty column.
    pub(super) fn new(kind: &ColumnType, unknown: UnknownFields) -> Self {
        match kind {
            ColumnType::Boolean => Self::Boolean(BooleanBuilder::new()),
            ColumnType::TinyInt => Self::integers::<Int8Type>(kind),
            ColumnType::SmallInt => Self::integers::<Int16Type>(kind),
            ColumnType::Integer => Self::integers::<Int32Type>(kind),
            ColumnType::BigInt => Self::integers::<Int64Type>(kind),
            ColumnType::UTinyInt => Self::integers::<UInt8Type>(kind),
            ColumnType::USmallInt => Self::integers::<UInt16Type>(kind),
            ColumnType::UInteger => Self::integers::<UInt32Type>(kind),
            ColumnType::UBigInt => Self::integers::<UInt64Type>(kind),
            ColumnType::Float => Self::primitives::<Float32Type>(kind, |text| {
                text.parse().ok().filter(|value: &f32| is_finite_or_infinity_text(value.is_infinite(), text))
            }),
            ColumnType::Double => Self::primitives::<Float64Type>(kind, |text| {
                text.parse().ok().filter(|value: &f64| is_finite_or_infinity_text(value.is_infinite(), text))
            }),
            // A decimal in Arrow, but an integer for clients: a fraction is refused, not rounded.
            ColumnType::HugeInt => Self::primitives::<Decimal128Type>(kind, |text| {
                number::scaled(text, 0, ExtraDigits::Refused).filter(|value| value.unsigned_abs() < 10_u128.pow(38))
            }),
            ColumnType::Decimal { precision, scale } => {
                let (precision, scale) = (*precision, *scale);
                Self::primitives::<Decimal128Type>(kind, move |text| number::decimal(text, precision, scale))
            }
            ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_) => Self::Text(StringBuilder::new()),
            ColumnType::Uuid => Self::Uuid(FixedSizeBinaryBuilder::new(16)),
            ColumnType::Blob => Self::Blob(BinaryBuilder::new()),
            ColumnType::Date => Self::primitives::<Date32Type>(kind, local_time::date),
            ColumnType::Time => Self::primitives::<Time64MicrosecondType>(kind, local_time::time),
            ColumnType::TimestampNs => Self::primitives::<TimestampNanosecondType>(kind, local_time::timestamp_nanos),
            ColumnType::Timestamp | ColumnType::TimestampTz => {
                Self::primitives::<TimestampMicrosecondType>(kind, local_time::timestamp)
            }
            ColumnType::Interval => Self::primitives::<IntervalMonthDayNanoType>(kind, |text| {
                let Interval { months, days, micros } = interval(text)?;
                let nanoseconds = micros.checked_mul(1_000).filter(|nanoseconds| is_representable(*nanoseconds))?;
                Some(IntervalMonthDayNano { months, days, nanoseconds })
            }),
            ColumnType::List(item) | ColumnType::Array(item, _) | ColumnType::Map(_, item) => {
                let item = item_type(kind).as_deref().unwrap_or(item).clone();
                let items = Box::new(Self::new(&item, unknown));
                Self::List { kind: kind.clone(), item, ends: vec![0], valid: BooleanBufferBuilder::new(0), items }
            }
            ColumnType::Struct(kinds) => Self::Struct {
                fields: kinds.iter().map(|(name, kind)| field(name, kind)).collect(),
                valid: BooleanBufferBuilder::new(0),
                columns: kinds.iter().map(|(_, kind)| Self::new(kind, unknown)).collect(),
                places: NameLookup::default(),
                unknown,
            },
        }
    }

    fn integers<T: ArrowPrimitiveType<Native: TryFrom<i128>>>(kind: &ColumnType) -> Self {
        Self::primitives::<T>(kind, |text| T::Native::try_from(number::scaled(text, 0, ExtraDigits::Refused)?).ok())
    }

    fn primitives<T: ArrowPrimitiveType>(
        kind: &ColumnType,
        read: impl Fn(&str) -> Option<T::Native> + 'static,
    ) -> Self {
        Self::Primitive(Box::new((PrimitiveBuilder::<T>::new().with_data_type(data_type(kind)), read)))
    }

    /// Adds a value. The error contains the value and the expected type. After an error, the column may contain half a
    /// row, and can only be used to check further values.
    pub(super) fn push(&mut self, cell: Cell<'_>, kind: &ColumnType) -> Result<(), String> {
        self.push_with(cell, kind, None)
    }

    /// The same for a value that has times within it in this notation.
    pub(super) fn push_with(
        &mut self,
        cell: Cell<'_>,
        kind: &ColumnType,
        times: Option<Notation<'_>>,
    ) -> Result<(), String> {
        if cell == Cell::Null {
            self.push_null();
            return Ok(());
        }
        match (&mut *self, cell) {
            (Self::List { item, ends, valid, items, .. }, Cell::Json(text) | Cell::Text(text)) => {
                let mut count = 0_i32;
                if matches!(kind, ColumnType::Map(..)) || is_map(item) && text.trim_start().starts_with('{') {
                    json::each_field(text, |name, cell| {
                        count += 1;
                        items.push_entry(name, cell, item, times)
                    })?;
                } else {
                    json::each_item(text, |cell| {
                        count += 1;
                        items.push_nested(cell, item, times)
                    })?;
                }
                if matches!(kind, ColumnType::Array(_, length) if *length != count as u32) {
                    return Err(format!("{}: it has {count} values", mismatch(cell, kind)));
                }
                let end = ends.last().copied().unwrap_or(0).checked_add(count).ok_or("too many list items")?;
                ends.push(end);
                valid.append(true);
            }
            (Self::Struct { columns, valid, places, unknown, .. }, Cell::Json(text) | Cell::Text(text)) => {
                let ColumnType::Struct(kinds) = kind else { return Err(mismatch(cell, kind)) };
                push_struct(text, columns, kinds, places, *unknown, times)?;
                valid.append(true);
            }
            (Self::Text(builder), Cell::Text(text) | Cell::Number(text) | Cell::Json(text)) => {
                builder.append_value(text)
            }
            (Self::Text(builder), Cell::Bool(value)) => builder.append_value(if value { "true" } else { "false" }),
            (Self::Boolean(builder), Cell::Bool(value)) => builder.append_value(value),
            (_, Cell::Text(text) | Cell::Number(text)) => self.push_scalar(text).ok_or_else(|| mismatch(cell, kind))?,
            _ => return Err(mismatch(cell, kind)),
        }
        Ok(())
    }

    /// Numbers and words for NULL have JSON's notation there.
    fn push_nested(&mut self, cell: Cell<'_>, kind: &ColumnType, times: Option<Notation<'_>>) -> Result<(), String> {
        match times.filter(|_| kind.is_timestamp() || matches!(kind, ColumnType::Date | ColumnType::Time)) {
            Some(times) => self.push(times.standard(cell, kind, &mut String::new())?, kind),
            None => self.push_with(cell, kind, times),
        }
    }

    /// Adds an entry of a map, which JSON writes as a member of an object.
    fn push_entry(
        &mut self,
        key: &str,
        value: Cell<'_>,
        kind: &ColumnType,
        times: Option<Notation<'_>>,
    ) -> Result<(), String> {
        let (Self::Struct { columns, valid, .. }, ColumnType::Struct(kinds)) = (self, kind) else {
            return Err(mismatch(value, kind));
        };
        for ((column, (name, kind)), cell) in columns.iter_mut().zip(kinds).zip([Cell::Text(key), value]) {
            column.push_nested(cell, kind, times).map_err(|reason| format!("field {name:?}: {reason}"))?;
        }
        valid.append(true);
        Ok(())
    }

    /// Adds a number, time or other scalar. JSON numbers, JSON strings and CSV cells are parsed in the same way.
    fn push_scalar(&mut self, text: &str) -> Option<()> {
        match self {
            Self::Primitive(values) => values.push(text)?,
            Self::Uuid(builder) => builder.append_value(uuid::Uuid::parse_str(text).ok()?.as_bytes()).ok()?,
            Self::Blob(builder) => builder.append_value(BASE64_STANDARD.decode(text).ok()?),
            Self::Boolean(builder) => builder.append_value(notation::boolean(text)?),
            Self::Text(_) | Self::List { .. } | Self::Struct { .. } => return None,
        }
        Some(())
    }

    pub(super) fn push_null(&mut self) {
        match self {
            Self::Boolean(builder) => builder.append_null(),
            Self::Text(builder) => builder.append_null(),
            Self::Uuid(builder) => builder.append_null(),
            Self::Blob(builder) => builder.append_null(),
            Self::Primitive(values) => values.push_null(),
            Self::List { ends, valid, .. } => {
                ends.push(ends.last().copied().unwrap_or(0));
                valid.append(false);
            }
            Self::Struct { columns, valid, .. } => {
                columns.iter_mut().for_each(Self::push_null);
                valid.append(false);
            }
        }
    }

    pub(super) fn finish(self) -> Result<ArrayRef, ArrowError> {
        Ok(match self {
            Self::Boolean(mut builder) => Arc::new(builder.finish()),
            Self::Text(mut builder) => Arc::new(builder.finish()),
            Self::Uuid(mut builder) => Arc::new(builder.finish()),
            Self::Blob(mut builder) => Arc::new(builder.finish()),
            Self::Primitive(mut values) => values.finish(),
            Self::List { kind, ends, mut valid, items, .. } => {
                let nulls = NullBuffer::new(valid.finish());
                from_items(&kind, OffsetBuffer::new(ends.into()), items.finish()?, Some(nulls))?
            }
            Self::Struct { fields, mut valid, columns, .. } => {
                let nulls = NullBuffer::new(valid.finish());
                let arrays = columns.into_iter().map(Self::finish).collect::<Result<_, _>>()?;
                Arc::new(StructArray::try_new(fields, arrays, Some(nulls))?)
            }
        })
    }
}

/// Whether a list of such items represents a MAP.
fn is_map(item: &ColumnType) -> bool {
    matches!(item, ColumnType::Struct(fields) if matches!(fields.as_slice(), [(key, _), (value, _)] if key == "key" && value == "value"))
}

fn push_struct(
    text: &str,
    columns: &mut [Column],
    kinds: &[(String, ColumnType)],
    places: &mut NameLookup,
    unknown: UnknownFields,
    times: Option<Notation<'_>>,
) -> Result<(), String> {
    let mut given = vec![false; columns.len()];
    json::each_field(text, |name, cell| {
        let found = places.find(name, kinds, |(field, _)| field);
        let Some((place, (column, (_, kind)))) =
            found.and_then(|place| Some((place, columns.get_mut(place).zip(kinds.get(place))?)))
        else {
            return match unknown {
                UnknownFields::Ignored => Ok(()),
                UnknownFields::Refused => {
                    Err(format!("the STRUCT has no field {name:?}; `ignore_unknown=true` leaves it out"))
                }
            };
        };
        match given.get_mut(place) {
            Some(given) if !*given => *given = true,
            _ => return Err(format!("field {name:?} is given twice")),
        }
        column.push_nested(cell, kind, times).map_err(|reason| format!("field {name:?}: {reason}"))
    })?;
    columns.iter_mut().zip(given).filter(|(_, given)| !given).for_each(|(column, _)| column.push_null());
    Ok(())
}

/// Refuses a number that is too large for a float, which Rust parses as infinity. Only the word itself means infinity.
fn is_finite_or_infinity_text(infinite: bool, text: &str) -> bool {
    !infinite || text.trim_start_matches(['-', '+']).starts_with(['i', 'I'])
}

fn mismatch(cell: Cell<'_>, kind: &ColumnType) -> String {
    let value = cell.excerpt();
    match (kind, cell) {
        (
            ColumnType::Timestamp | ColumnType::TimestampTz | ColumnType::TimestampNs | ColumnType::Date,
            Cell::Number(text) | Cell::Text(text),
        ) if text.parse::<f64>().is_ok() => {
            format!("{value} is not {kind}: {}", time::EPOCH_ADVICE)
        }
        (ColumnType::Date, Cell::Text(text)) if local_time::timestamp(text).is_some() => {
            format!("{value} is not {kind}: it has a time of day")
        }
        (ColumnType::TimestampNs, Cell::Text(text)) if local_time::timestamp(text).is_some() => {
            format!("{value} is not {kind}, which reaches from 1677 to 2262")
        }
        (
            ColumnType::Timestamp
            | ColumnType::TimestampTz
            | ColumnType::TimestampNs
            | ColumnType::Date
            | ColumnType::Time,
            Cell::Text(text),
        ) if text.contains(|digit: char| digit.is_ascii_digit()) => {
            format!(
                "{value} is not {kind}: for another notation, set `{}_format=PATTERN`",
                if kind.is_timestamp() { "timestamp".to_owned() } else { kind.to_string().to_lowercase() }
            )
        }
        (ColumnType::Blob, _) => format!("{value} is not base64, as a BLOB is written"),
        _ => format!("{value} is not {kind}"),
    }
}
