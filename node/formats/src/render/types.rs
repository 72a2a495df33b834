//! The names of result types in DuckDB.
//!
//! The process that ran a statement stores each column's type in the metadata of its field. Without them, as from a
//! store of an earlier release, the name is that of the Arrow type.

use arrow::datatypes::{DataType, Field, IntervalUnit, TimeUnit};
use raftduck_model::ident::quote;
use raftduck_rows::arrow_schema::{TYPE_KEY, UUID_EXTENSION};

/// The column's type, as DuckDB writes it.
pub fn name(field: &Field) -> String {
    if let Some(known) = field.metadata().get(TYPE_KEY) {
        return known.clone();
    }
    match field.extension_type_name() {
        Some(UUID_EXTENSION) => "UUID".to_owned(),
        Some("arrow.json") => "JSON".to_owned(),
        _ => of(field.data_type()),
    }
}

fn of(kind: &DataType) -> String {
    match kind {
        DataType::Null => "\"NULL\"",
        DataType::Boolean => "BOOLEAN",
        DataType::Int8 => "TINYINT",
        DataType::Int16 => "SMALLINT",
        DataType::Int32 => "INTEGER",
        DataType::Int64 => "BIGINT",
        DataType::UInt8 => "UTINYINT",
        DataType::UInt16 => "USMALLINT",
        DataType::UInt32 => "UINTEGER",
        DataType::UInt64 => "UBIGINT",
        DataType::Float16 | DataType::Float32 => "FLOAT",
        DataType::Float64 => "DOUBLE",
        DataType::Decimal128(38, 0) => "HUGEINT",
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale) => return format!("DECIMAL({precision},{scale})"),
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => "VARCHAR",
        DataType::FixedSizeBinary(16) => "UUID",
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => "BLOB",
        DataType::Date32 | DataType::Date64 => "DATE",
        DataType::Time32(_) | DataType::Time64(TimeUnit::Microsecond) => "TIME",
        DataType::Time64(_) => "TIME_NS",
        DataType::Timestamp(_, Some(_)) => "TIMESTAMP WITH TIME ZONE",
        DataType::Timestamp(TimeUnit::Second, None) => "TIMESTAMP_S",
        DataType::Timestamp(TimeUnit::Millisecond, None) => "TIMESTAMP_MS",
        DataType::Timestamp(TimeUnit::Microsecond, None) => "TIMESTAMP",
        DataType::Timestamp(TimeUnit::Nanosecond, None) => "TIMESTAMP_NS",
        DataType::Interval(IntervalUnit::MonthDayNano) => "INTERVAL",
        DataType::List(item) | DataType::LargeList(item) => return format!("{}[]", name(item)),
        DataType::FixedSizeList(item, length) => return format!("{}[{length}]", name(item)),
        DataType::Struct(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|field| format!("{} {}", quote(field.name()), name(field))).collect();
            return format!("STRUCT({})", fields.join(", "));
        }
        DataType::Map(entries, _) => {
            let DataType::Struct(fields) = entries.data_type() else { return "MAP".to_owned() };
            let sides: Vec<String> = fields.iter().map(|field| name(field)).collect();
            return format!("MAP({})", sides.join(", "));
        }
        DataType::Dictionary(_, value) => return of(value),
        other => return other.to_string().to_uppercase(),
    }
    .to_owned()
}
