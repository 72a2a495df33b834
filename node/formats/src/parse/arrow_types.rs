//! Converts Arrow's types to columns' types: other programs send values in any width, unit and encoding.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, LargeStringArray, StringArray, StructArray, make_array, new_null_array};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{
    ArrowPrimitiveType, DECIMAL128_MAX_PRECISION, DataType, Date32Type, Date64Type, Field, FieldRef, Float64Type,
    IntervalMonthDayNanoType, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType,
    TimestampSecondType, UInt64Type,
};
use arrow::error::ArrowError;
use raftduck_model::ColumnType;
use raftduck_rows::arrow_schema::{self, TYPE_KEY, UUID_EXTENSION, item_type};

use super::cell::Cell;
use super::column::Column;
use super::interval::is_representable;
use super::{ROWS_BYTES, rows};
use crate::options::UnknownFields;

/// Whether a column accepts values of an Arrow type: the same kind of value in any width, unit or encoding, and any
/// text that would also be accepted in JSON.
pub(crate) fn fits(from: &DataType, kind: &ColumnType, unknown: UnknownFields) -> bool {
    match (kind, from) {
        (_, DataType::Null) => true,
        (_, DataType::Dictionary(_, value)) => !value.is_nested() && fits(value, kind, unknown),
        (_, from) if is_text(from) => true,
        (ColumnType::Boolean, from) => *from == DataType::Boolean,
        (ColumnType::Float | ColumnType::Double | ColumnType::Decimal { .. }, from) => is_number(from),
        (ColumnType::Blob, from) => is_binary(from),
        // Parquet's older writers, such as Impala, do not mark text as such.
        (ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_), from) if is_bytes(from) => true,
        (ColumnType::Varchar, from) => from.is_integer() || is_empty_struct(from),
        (ColumnType::Time, from) => matches!(from, DataType::Time32(_) | DataType::Time64(_)),
        (ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz | ColumnType::TimestampNs, from) => {
            matches!(from, DataType::Timestamp(..) | DataType::Date32 | DataType::Date64)
        }
        (ColumnType::Interval, from) => matches!(from, DataType::Interval(_) | DataType::Duration(_)),
        (ColumnType::Uuid, from) => *from == DataType::FixedSizeBinary(16),
        (
            _,
            DataType::List(field)
            | DataType::LargeList(field)
            | DataType::FixedSizeList(field, _)
            | DataType::Map(field, _),
        ) => item_type(kind).is_some_and(|item| fits(field.data_type(), &item, unknown)),
        (ColumnType::Struct(kinds), DataType::Struct(fields)) => {
            let mut names = HashSet::new();
            fields.iter().all(|field| {
                let known = kinds.iter().find(|(name, _)| name.eq_ignore_ascii_case(field.name()));
                let Some((_, kind)) = known else { return unknown == UnknownFields::Ignored };
                names.insert(field.name().to_ascii_lowercase()) && fits(field.data_type(), kind, unknown)
            })
        }
        (kind, from) => kind.is_integer() && is_number(from),
    }
}

/// Like [`fits`], but parts without values may have any type, since programs have to guess theirs.
pub(super) fn values_fit(array: &ArrayRef, kind: &ColumnType, unknown: UnknownFields) -> bool {
    if has_no_values(array) || fits(array.data_type(), kind, unknown) {
        return true;
    }
    if let (ColumnType::Struct(kinds), Some(rows)) = (kind, array.as_struct_opt()) {
        let mut names = HashSet::new();
        return rows.fields().iter().zip(rows.columns()).all(|(field, values)| {
            let known = kinds.iter().find(|(name, _)| name.eq_ignore_ascii_case(field.name()));
            if known.is_none() && unknown == UnknownFields::Ignored {
                return true;
            }
            names.insert(field.name().to_ascii_lowercase())
                && known.map_or_else(|| has_no_values(values), |(_, kind)| values_fit(values, kind, unknown))
        });
    }
    item_type(kind)
        .is_some_and(|item| arrow_schema::to_list(array).is_ok_and(|list| values_fit(list.values(), &item, unknown)))
}

fn has_no_values(array: &ArrayRef) -> bool {
    array.logical_null_count() == array.len()
}

/// The field, with the entries of maps called `key` and `value` like those of a MAP. Arrow prescribes no names, and some
/// programs write `keys` and `values`.
pub(crate) fn with_entry_names(field: &FieldRef) -> FieldRef {
    let kind = match field.data_type() {
        DataType::List(item) => DataType::List(with_entry_names(item)),
        DataType::LargeList(item) => DataType::LargeList(with_entry_names(item)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(with_entry_names(item), *size),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(with_entry_names).collect()),
        DataType::Map(entries, sorted) => {
            let entries = with_entry_names(entries);
            let DataType::Struct(fields) = entries.data_type() else { return Arc::clone(field) };
            let named = fields.iter().enumerate().map(|(place, field)| match ["key", "value"].get(place) {
                Some(name) => Field::clone(field).with_name(*name),
                None => Field::clone(field),
            });
            let kind = DataType::Struct(named.collect());
            DataType::Map(Arc::new(Field::clone(&entries).with_data_type(kind)), *sorted)
        }
        _ => return Arc::clone(field),
    };
    Arc::new(Field::clone(field).with_data_type(kind))
}

fn is_text(from: &DataType) -> bool {
    matches!(from, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View)
}

fn is_binary(from: &DataType) -> bool {
    is_bytes(from) || matches!(from, DataType::FixedSizeBinary(_))
}

/// Whether the values are bytes of any length, and so may be text.
pub(super) fn is_bytes(from: &DataType) -> bool {
    matches!(from, DataType::Binary | DataType::LargeBinary | DataType::BinaryView)
}

fn is_empty_struct(from: &DataType) -> bool {
    matches!(from, DataType::Struct(fields) if fields.is_empty())
}

fn is_number(from: &DataType) -> bool {
    from.is_integer() || from.is_floating() || from.is_decimal()
}

/// The type that a result states for a column, if a new table gets it. A file always results in the same table, at any
/// level of the cluster.
pub(super) fn stated_type(text: &str) -> Option<ColumnType> {
    text.parse().ok().filter(|kind: &ColumnType| !kind.is_extended())
}

/// The column type that holds all values of an Arrow field without loss.
pub(crate) fn column_type(field: &Field) -> Option<ColumnType> {
    // The Arrow results of this gateway contain the original column types.
    let said = field.metadata().get(TYPE_KEY).and_then(|kind| stated_type(kind));
    if let Some(kind) = said.filter(|kind| fits(field.data_type(), kind, UnknownFields::Refused)) {
        return Some(kind);
    }
    Some(match field.data_type() {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int8 => ColumnType::TinyInt,
        DataType::Int16 => ColumnType::SmallInt,
        DataType::Int32 => ColumnType::Integer,
        DataType::Int64 => ColumnType::BigInt,
        DataType::UInt8 => ColumnType::UTinyInt,
        DataType::UInt16 => ColumnType::USmallInt,
        DataType::UInt32 => ColumnType::UInteger,
        DataType::UInt64 => ColumnType::UBigInt,
        DataType::Float16 | DataType::Float32 => ColumnType::Float,
        DataType::Float64 => ColumnType::Double,
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale)
        | DataType::Decimal256(precision, scale)
            if *precision <= DECIMAL128_MAX_PRECISION =>
        {
            ColumnType::Decimal { precision: *precision, scale: u8::try_from(*scale).ok()? }
        }
        DataType::Null | DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => ColumnType::Varchar,
        DataType::FixedSizeBinary(16) if field.extension_type_name() == Some(UUID_EXTENSION) => ColumnType::Uuid,
        kind if is_binary(kind) => ColumnType::Blob,
        DataType::Date32 | DataType::Date64 => ColumnType::Date,
        DataType::Time32(_) | DataType::Time64(_) => ColumnType::Time,
        DataType::Timestamp(..) => ColumnType::Timestamp,
        DataType::Interval(_) | DataType::Duration(_) => ColumnType::Interval,
        DataType::Dictionary(_, value) if !value.is_nested() => {
            return column_type(&Field::new(field.name(), value.as_ref().clone(), true));
        }
        // A MAP is stored as a list of its entries.
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => ColumnType::List(Box::new(column_type(item)?)),
        // DuckDB has no STRUCT without fields.
        kind if is_empty_struct(kind) => ColumnType::Varchar,
        DataType::Struct(fields) => ColumnType::Struct(
            fields.iter().map(|field| Some((field.name().clone(), column_type(field)?))).collect::<Option<_>>()?,
        ),
        _ => return None,
    })
}

/// The least memory of an array after conversion to its column's type, in bytes. Dictionaries and views may refer to
/// one long value a million times, and an item of one bit may become a struct of a thousand fields.
pub(super) fn converted_bytes(array: &dyn Array, kind: &ColumnType) -> usize {
    let each = |kind: &ColumnType| array.len().saturating_mul(rows::width(&arrow_schema::data_type(kind)));
    let sum = |parts: &mut dyn Iterator<Item = usize>| parts.fold(0_usize, usize::saturating_add);
    // An array of fixed length has room for its items even if it is NULL.
    let least = if matches!(kind, ColumnType::Array(..)) { each(kind) } else { 0 };
    let items =
        |items: &dyn Array| item_type(kind).map_or_else(|| each(kind), |item| converted_bytes(items, &item).max(least));
    match (kind, array.data_type()) {
        (_, DataType::List(_)) => items(array.as_list::<i32>().values()),
        (_, DataType::LargeList(_)) => items(array.as_list::<i64>().values()),
        (_, DataType::FixedSizeList(..)) => items(array.as_fixed_size_list().values()),
        (_, DataType::Map(..)) => items(array.as_map().entries()),
        (ColumnType::Struct(kinds), DataType::Struct(fields)) => {
            let columns = array.as_struct().columns();
            sum(&mut kinds.iter().map(|(name, kind)| {
                let place = fields.iter().position(|field| field.name().eq_ignore_ascii_case(name));
                place
                    .and_then(|place| columns.get(place))
                    .map_or_else(|| each(kind), |column| converted_bytes(column, kind))
            }))
        }
        (_, DataType::Utf8View) => each(kind).max(sum(&mut array.as_string_view().views().iter().map(view_length))),
        (_, DataType::BinaryView) => each(kind).max(sum(&mut array.as_binary_view().views().iter().map(view_length))),
        (_, DataType::Dictionary(..)) => {
            let dictionary = array.as_any_dictionary();
            let sizes = lengths(dictionary.values());
            let Ok(keys) = cast(dictionary.keys(), &DataType::UInt64) else { return usize::MAX };
            let size = |key: u64| usize::try_from(key).ok().and_then(|key| sizes.get(key)).copied();
            let keys = keys.as_primitive::<UInt64Type>();
            each(kind).max(sum(&mut keys.iter().flatten().map(|key| size(key).unwrap_or_default())))
        }
        _ => each(kind),
    }
}

/// The length of a view's value, which is in the view's lowest four bytes.
fn view_length(view: &u128) -> usize {
    *view as u32 as usize
}

/// The size in bytes of each value of a dictionary.
fn lengths(values: &ArrayRef) -> Vec<usize> {
    let of = |kind: DataType| cast(values, &kind).ok();
    let offsets = match values.data_type() {
        kind if is_text(kind) => of(DataType::LargeUtf8).map(|text| text.as_string::<i64>().offsets().clone()),
        kind if is_binary(kind) => of(DataType::LargeBinary).map(|bytes| bytes.as_binary::<i64>().offsets().clone()),
        _ => None,
    };
    offsets.map_or_else(|| vec![16; values.len()], |offsets| offsets.lengths().collect())
}

/// Converts an array to a column's type, if the column accepts its values. Fields that a STRUCT lacks are left out.
pub fn convert(array: &ArrayRef, kind: &ColumnType) -> Result<ArrayRef, ArrowError> {
    if !values_fit(array, kind, UnknownFields::Ignored) {
        return Err(ArrowError::CastError(format!("{} is no {kind}", array.data_type())));
    }
    converted(array, kind, UnknownFields::Ignored)
}

/// Converts an array to its column's type. The error does not name the row.
pub(super) fn converted(array: &ArrayRef, kind: &ColumnType, unknown: UnknownFields) -> Result<ArrayRef, ArrowError> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let target = arrow_schema::data_type(kind);
    match (kind, array.data_type()) {
        _ if has_no_values(array) => Ok(new_null_array(&target, array.len())),
        (_, DataType::Dictionary(_, value)) => converted(&cast_with_options(array, value, &strict)?, kind, unknown),
        (ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_), from) if is_bytes(from) => {
            // The cast of a slice would check the bytes of all rows.
            let bytes = cast(array, &DataType::LargeBinary)?;
            let texts = bytes.as_binary::<i64>().iter().map(|bytes| bytes.map(str::from_utf8).transpose());
            let texts = texts.collect::<Result<LargeStringArray, _>>().map_err(|_| mismatch(kind))?;
            converted(&(Arc::new(texts) as ArrayRef), kind, unknown)
        }
        (ColumnType::Varchar, from) if is_empty_struct(from) => {
            Ok(Arc::new((0..array.len()).map(|row| array.is_valid(row).then_some("{}")).collect::<StringArray>()))
        }
        (ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_), _) => cast_with_options(array, &target, &strict),
        (_, from) if is_text(from) => {
            parsed(&cast_with_options(array, &DataType::Utf8, &strict)?, kind, &target, unknown)
        }
        (ColumnType::TimestampTz, _) => {
            arrow_schema::conform(&converted(array, &ColumnType::Timestamp, unknown)?, kind)
        }
        (ColumnType::TimestampNs, DataType::Timestamp(TimeUnit::Nanosecond, _)) => {
            Ok(Arc::new(array.as_primitive::<TimestampNanosecondType>().clone().with_data_type(target)))
        }
        (ColumnType::TimestampNs, _) => {
            let nanos = |micros: i64| {
                if micros.unsigned_abs() == i64::MAX as u64 {
                    Ok(micros)
                } else {
                    micros.checked_mul(1_000).ok_or_else(|| mismatch(kind))
                }
            };
            let micros = converted(array, &ColumnType::Timestamp, unknown)?;
            Ok(Arc::new(
                micros.as_primitive::<TimestampMicrosecondType>().try_unary::<_, TimestampNanosecondType, _>(nanos)?,
            ))
        }
        (ColumnType::Timestamp, DataType::Timestamp(unit, Some(_))) => {
            // Arrow's timestamps are in UTC whatever their time zone is. Its cast would convert them to local time.
            let utc = DataType::Timestamp(*unit, None);
            let utc = make_array(array.to_data().into_builder().data_type(utc).build()?);
            converted(&utc, kind, unknown)
        }
        (ColumnType::Timestamp, DataType::Timestamp(TimeUnit::Nanosecond, None)) => {
            // Digits below a microsecond are cut off as in text, also before 1970. The smallest and the largest value
            // mean infinity.
            let micros =
                |nanos: i64| if nanos.unsigned_abs() == i64::MAX as u64 { nanos } else { nanos.div_euclid(1_000) };
            let nanos = array.as_primitive::<TimestampNanosecondType>();
            Ok(Arc::new(nanos.unary::<_, TimestampMicrosecondType>(micros)))
        }
        (ColumnType::Timestamp, DataType::Timestamp(TimeUnit::Millisecond, None)) => {
            in_micros::<TimestampMillisecondType>(array, i64::MAX, 1_000)
        }
        (ColumnType::Timestamp, DataType::Timestamp(TimeUnit::Second, None)) => {
            in_micros::<TimestampSecondType>(array, i64::MAX, 1_000_000)
        }
        (ColumnType::Timestamp, DataType::Date32) => in_micros::<Date32Type>(array, i32::MAX.into(), 86_400_000_000),
        (ColumnType::Date, DataType::Date64) => {
            // JavaScript's dates include a time of day, which Arrow's cast would round towards 1970.
            let day = |millis: i64| i32::try_from(millis.div_euclid(86_400_000)).map_err(|_| mismatch(kind));
            Ok(Arc::new(array.as_primitive::<Date64Type>().try_unary::<_, Date32Type, _>(day)?))
        }
        (ColumnType::Date, DataType::Timestamp(..)) => {
            // Data frames store dates as timestamps at midnight.
            let day = |micros: i64| {
                let day = i32::try_from(micros / 86_400_000_000).ok().filter(|_| micros % 86_400_000_000 == 0);
                day.ok_or_else(|| mismatch(kind))
            };
            let micros = converted(array, &ColumnType::Timestamp, unknown)?;
            Ok(Arc::new(micros.as_primitive::<TimestampMicrosecondType>().try_unary::<_, Date32Type, _>(day)?))
        }
        (ColumnType::Interval, _) => {
            let intervals = cast_with_options(array, &target, &strict)?;
            let values = intervals.as_primitive::<IntervalMonthDayNanoType>();
            let are_carried = values.iter().flatten().all(|value| is_representable(value.nanoseconds));
            if are_carried { Ok(intervals) } else { Err(mismatch(kind)) }
        }
        (kind, from) if kind.is_integer() && from.is_floating() => {
            // Data frames store integer columns with missing values as floats.
            let floats = cast(array, &DataType::Float64)?;
            match floats.as_primitive::<Float64Type>().iter().flatten().find(|float| float.fract() != 0.0) {
                Some(float) => Err(ArrowError::CastError(format!("{float} is not an integer"))),
                None => cast_with_options(&floats, &target, &strict),
            }
        }
        // Arrow's cast would cut off or round the fraction.
        (ColumnType::HugeInt, from) if from.is_decimal() => {
            let whole = cast_with_options(array, &target, &strict)?;
            let is_whole = cast_with_options(&whole, from, &strict)?.as_ref() == array.as_ref();
            if is_whole { Ok(whole) } else { Err(ArrowError::CastError(format!("a value is not {kind}"))) }
        }
        (kind, from) if kind.is_integer() && from.is_decimal() => {
            converted(&cast_with_options(array, &DataType::Utf8, &strict)?, kind, unknown)
        }
        (ColumnType::Float, from) if is_number(from) => {
            let wide = cast_with_options(array, &DataType::Float64, &strict)?;
            let is_lost = |float: &f64| float.is_finite() && (*float as f32).is_infinite();
            match wide.as_primitive::<Float64Type>().iter().flatten().find(is_lost) {
                Some(float) => Err(ArrowError::CastError(format!("{float} is beyond {kind}"))),
                None => cast_with_options(array, &target, &strict),
            }
        }
        (ColumnType::List(_) | ColumnType::Array(..) | ColumnType::Map(..), _) => list(array, kind, unknown),
        (ColumnType::Struct(kinds), DataType::Struct(fields)) => {
            let rows = array.as_struct();
            let column = |(name, kind): &(String, ColumnType)| {
                let place = fields.iter().position(|field| field.name().eq_ignore_ascii_case(name));
                let absent = || Ok(new_null_array(&arrow_schema::data_type(kind), rows.len()));
                place.map_or_else(absent, |place| converted(rows.column(place), kind, unknown))
            };
            let columns = kinds.iter().map(column).collect::<Result<Vec<_>, _>>()?;
            let DataType::Struct(fields) = target else { return Err(mismatch(kind)) };
            Ok(Arc::new(StructArray::try_new(fields, columns, rows.nulls().cloned())?))
        }
        _ => cast_with_options(array, &target, &strict),
    }
}

/// Converts numbers to timestamps, at `micros` microseconds per unit. `end` and `-end` mean infinity.
fn in_micros<T: ArrowPrimitiveType<Native: Into<i64>>>(
    array: &ArrayRef,
    end: i64,
    micros: i64,
) -> Result<ArrayRef, ArrowError> {
    let timestamp = |count: T::Native| {
        let count: i64 = count.into();
        match count {
            _ if count == end => Ok(i64::MAX),
            _ if count == -end => Ok(-i64::MAX),
            _ => count.checked_mul(micros).ok_or_else(|| mismatch(&ColumnType::Timestamp)),
        }
    };
    Ok(Arc::new(array.as_primitive::<T>().try_unary::<_, TimestampMicrosecondType, _>(timestamp)?))
}

fn mismatch(kind: &ColumnType) -> ArrowError {
    ArrowError::CastError(format!("it is not a value of type {kind}"))
}

/// Parses text as any other column type, as in JSON.
fn parsed(
    array: &ArrayRef,
    kind: &ColumnType,
    target: &DataType,
    unknown: UnknownFields,
) -> Result<ArrayRef, ArrowError> {
    let mut column = Column::new(kind, unknown);
    let texts = array.as_string::<i32>();
    if target.is_nested() {
        // As in JSON, `[{},{},…]` can grow to a thousand times its text. `value_data` would contain more than a slice's
        // text.
        let commas = texts.iter().flatten().flat_map(str::bytes).filter(|byte| *byte == b',').count();
        let values = commas + texts.len();
        if values.saturating_mul(rows::item_width(target)) > ROWS_BYTES {
            return Err(ArrowError::MemoryError(format!("as {kind} it takes more than {ROWS_BYTES} bytes")));
        }
    }
    for text in texts {
        column.push(text.map_or(Cell::Null, Cell::Text), kind).map_err(ArrowError::CastError)?;
    }
    column.finish()
}

fn list(array: &ArrayRef, kind: &ColumnType, unknown: UnknownFields) -> Result<ArrayRef, ArrowError> {
    let item = item_type(kind).ok_or_else(|| mismatch(kind))?;
    let (_, offsets, items, nulls) = arrow_schema::to_list(array)?.into_parts();
    arrow_schema::from_items(kind, offsets, converted(&items, &item, unknown)?, nulls)
}
