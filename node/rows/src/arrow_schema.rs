//! Maps column types to the Arrow types in which rows are sent and logged.
//!
//! These are the types that the `duckdb` crate passes without loss. A HUGEINT is sent as `Decimal128(38, 0)`, so its
//! magnitude is below 10^38. A UUID is sent as sixteen big-endian bytes under Arrow's `arrow.uuid` extension. JSON and
//! ENUM are sent as text, and their fields have the type under [`TYPE_KEY`].

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, FixedSizeBinaryBuilder, FixedSizeListArray, Int32Builder, ListArray, MapArray,
    StructArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::{cast, take};
use arrow::datatypes::{
    DataType, Field, FieldRef, IntervalUnit, Schema, SchemaRef, TimeUnit, TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use raftduck_model::{ColumnType, Table};

/// The key in a field's metadata for the SQL type of a result's column, as DuckDB writes it.
pub const TYPE_KEY: &str = "raftduck:type";
/// The key of Arrow's extension name in a field's metadata.
pub const EXTENSION_NAME: &str = "ARROW:extension:name";
/// Its value for UUIDs.
pub const UUID_EXTENSION: &str = "arrow.uuid";

pub fn data_type(kind: &ColumnType) -> DataType {
    match kind {
        ColumnType::Boolean => DataType::Boolean,
        ColumnType::TinyInt => DataType::Int8,
        ColumnType::SmallInt => DataType::Int16,
        ColumnType::Integer => DataType::Int32,
        ColumnType::BigInt => DataType::Int64,
        ColumnType::HugeInt => DataType::Decimal128(38, 0),
        ColumnType::UTinyInt => DataType::UInt8,
        ColumnType::USmallInt => DataType::UInt16,
        ColumnType::UInteger => DataType::UInt32,
        ColumnType::UBigInt => DataType::UInt64,
        ColumnType::Float => DataType::Float32,
        ColumnType::Double => DataType::Float64,
        ColumnType::Decimal { precision, scale } => DataType::Decimal128(*precision, *scale as i8),
        ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_) => DataType::Utf8,
        ColumnType::Blob => DataType::Binary,
        ColumnType::Date => DataType::Date32,
        ColumnType::Time => DataType::Time64(TimeUnit::Microsecond),
        ColumnType::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
        ColumnType::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into())),
        ColumnType::TimestampNs => DataType::Timestamp(TimeUnit::Nanosecond, None),
        ColumnType::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
        ColumnType::Uuid => DataType::FixedSizeBinary(16),
        ColumnType::List(item) => DataType::List(Arc::new(field("item", item))),
        ColumnType::Array(item, length) => DataType::FixedSizeList(Arc::new(field("item", item)), *length as i32),
        ColumnType::Map(key, value) => DataType::Map(entries_field(key, value), false),
        ColumnType::Struct(fields) => {
            DataType::Struct(fields.iter().map(|(name, kind)| Arc::new(field(name, kind))).collect())
        }
    }
}

fn entries_field(key: &ColumnType, value: &ColumnType) -> FieldRef {
    Arc::new(Field::new_struct("entries", vec![field("key", key).with_nullable(false), field("value", value)], false))
}

/// The type of the items if a value is seen as a list: for a MAP, its entries. None for other types than lists, arrays
/// and maps.
pub fn item_type(kind: &ColumnType) -> Option<Cow<'_, ColumnType>> {
    match kind {
        ColumnType::List(item) | ColumnType::Array(item, _) => Some(Cow::Borrowed(item)),
        ColumnType::Map(key, value) => {
            let fields =
                [("key", key), ("value", value)].map(|(name, kind)| (name.to_owned(), ColumnType::clone(kind)));
            Some(Cow::Owned(ColumnType::Struct(fields.into())))
        }
        _ => None,
    }
}

/// Any of Arrow's lists, or a map, as a list that has only its own items: those of a slice are the whole array's.
pub fn to_list(array: &dyn Array) -> Result<ListArray, ArrowError> {
    let list: ListArray = match array.data_type() {
        DataType::Map(..) => array.as_map().clone().into(),
        DataType::List(_) => array.as_list::<i32>().clone(),
        DataType::LargeList(field) | DataType::FixedSizeList(field, _) => {
            cast(array, &DataType::List(FieldRef::clone(field)))?.as_list::<i32>().clone()
        }
        other => return Err(ArrowError::CastError(format!("{other} is not a list"))),
    };
    let (field, offsets, items, nulls) = list.into_parts();
    let items = items.slice(offsets.first() as usize, (offsets.last() - offsets.first()) as usize);
    ListArray::try_new(field, OffsetBuffer::from_lengths(offsets.lengths()), items, nulls)
}

/// Builds the lists, arrays or maps of type `kind` from `items`, which have its [`item_type`].
pub fn from_items(
    kind: &ColumnType,
    offsets: OffsetBuffer<i32>,
    items: ArrayRef,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, ArrowError> {
    Ok(match data_type(kind) {
        DataType::List(field) => Arc::new(ListArray::try_new(field, offsets, items, nulls)?),
        DataType::FixedSizeList(field, length) => {
            let is_there = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
            let mut places = Int32Builder::new();
            for (row, (start, found)) in offsets.iter().zip(offsets.lengths()).enumerate() {
                if !is_there(row) {
                    places.append_nulls(length as usize);
                } else if found == length as usize {
                    places.extend((*start..start + length).map(Some));
                } else {
                    return Err(ArrowError::CastError(format!("{found} values are no {kind}")));
                }
            }
            Arc::new(FixedSizeListArray::try_new(field, length, take(&items, &places.finish(), None)?, nulls)?)
        }
        DataType::Map(field, _) => {
            let (DataType::Struct(fields), Some(entries)) = (field.data_type(), items.as_struct_opt()) else {
                return Err(mismatch(&items, kind));
            };
            let entries = StructArray::try_new(fields.clone(), entries.columns().to_vec(), entries.nulls().cloned())?;
            Arc::new(MapArray::try_new(field, offsets, entries, nulls, false)?)
        }
        _ => return Err(mismatch(&items, kind)),
    })
}

/// A nullable field of a column type. Arrow's own flag is not used for NOT NULL: the writer checks it, with a message
/// that names the row, and it is checked again when the entry is decoded.
pub fn field(name: &str, kind: &ColumnType) -> Field {
    let field = Field::new(name, data_type(kind), true);
    match kind {
        ColumnType::Uuid => {
            field.with_metadata(HashMap::from([(EXTENSION_NAME.to_owned(), UUID_EXTENSION.to_owned())]))
        }
        ColumnType::Json | ColumnType::Enum(_) => {
            field.with_metadata(HashMap::from([(TYPE_KEY.to_owned(), kind.to_string())]))
        }
        _ => field,
    }
}

/// The schema of a table's rows at the version of its definition, without hidden columns.
pub fn of_table(table: &Table) -> SchemaRef {
    Arc::new(Schema::new(table.columns.iter().map(|column| field(&column.name, &column.kind)).collect::<Vec<_>>()))
}

/// The schema of a table's rows as DuckDB returns them: the same as written, but with UUIDs as text.
pub fn of_answer(table: &Table) -> SchemaRef {
    let columns = table.columns.iter().map(|column| Field::new(&column.name, answered(&column.kind), true));
    Arc::new(Schema::new(columns.collect::<Vec<_>>()))
}

fn answered(kind: &ColumnType) -> DataType {
    // A column with an ENUM is cast for the answer, and its arrays become lists then.
    let is_cast = kind.contains(&|kind| matches!(kind, ColumnType::Enum(_)));
    data_type(&kind.transform(&|kind| match kind {
        ColumnType::Uuid | ColumnType::Json | ColumnType::Enum(_) => ColumnType::Varchar,
        ColumnType::Array(item, _) if is_cast => ColumnType::List(item),
        kind => kind,
    }))
}

/// Converts an array that DuckDB returned to the form in which the column type is written. DuckDB returns UUIDs as
/// text, and uses names of its own for the fields of nested types.
pub fn conform(array: &ArrayRef, kind: &ColumnType) -> Result<ArrayRef, ArrowError> {
    if let Some(item) = item_type(kind) {
        let (_, offsets, items, nulls) = to_list(array)?.into_parts();
        return from_items(kind, offsets, conform(&items, &item)?, nulls);
    }
    match kind {
        ColumnType::Uuid if array.data_type() == &DataType::Utf8 => {
            let mut bytes = FixedSizeBinaryBuilder::with_capacity(array.len(), 16);
            for text in array.as_string::<i32>() {
                match text {
                    None => bytes.append_null(),
                    Some(text) => bytes.append_value(
                        uuid_bytes(text).ok_or_else(|| ArrowError::CastError(format!("{text:?} is no UUID")))?,
                    )?,
                }
            }
            Ok(Arc::new(bytes.finish()))
        }
        ColumnType::Struct(fields) => {
            let rows = array.as_struct_opt().ok_or_else(|| mismatch(array, kind))?;
            if rows.num_columns() != fields.len() {
                return Err(mismatch(array, kind));
            }
            let columns = fields.iter().zip(rows.columns()).map(|((_, kind), column)| conform(column, kind));
            let columns = columns.collect::<Result<Vec<_>, _>>()?;
            let fields = fields.iter().map(|(name, kind)| Arc::new(field(name, kind))).collect();
            Ok(Arc::new(StructArray::try_new(fields, columns, rows.nulls().cloned())?))
        }
        // The zone is only a label, which is that of the session.
        ColumnType::TimestampTz => {
            let instants = array.as_primitive_opt::<TimestampMicrosecondType>().ok_or_else(|| mismatch(array, kind))?;
            Ok(Arc::new(instants.clone().with_data_type(data_type(kind))))
        }
        _ => match data_type(kind) {
            wanted if array.data_type() == &wanted => Ok(Arc::clone(array)),
            wanted => cast(array, &wanted),
        },
    }
}

fn mismatch(array: &ArrayRef, kind: &ColumnType) -> ArrowError {
    ArrowError::CastError(format!("{} is no {kind}", array.data_type()))
}

fn uuid_bytes(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.chars().filter(|char| *char != '-').collect();
    (digits.len() == 32).then(|| u128::from_str_radix(&digits, 16).ok()).flatten().map(u128::to_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_uuids_keep_their_extension() {
        let kind = ColumnType::List(Box::new(ColumnType::Struct(vec![("id".into(), ColumnType::Uuid)])));
        let DataType::List(item) = data_type(&kind) else { unreachable!("a list") };
        let DataType::Struct(fields) = item.data_type() else { unreachable!("a struct") };
        assert_eq!(fields[0].metadata().get(EXTENSION_NAME).map(String::as_str), Some(UUID_EXTENSION));
    }
}
