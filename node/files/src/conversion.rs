//! Gives a file's values the type that their column has in other files. Unlike in a load, nobody has chosen that type, so
//! it must not change any of them.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit, TimestampNanosecondType};
use arrow::error::ArrowError;
use raftduck_formats::convert;
use raftduck_model::ColumnType;
use raftduck_rows::arrow_schema::{item_type, to_list};

pub(crate) fn convert_exactly(values: &ArrayRef, kind: &ColumnType) -> Result<ArrayRef, ArrowError> {
    let converted = convert(values, kind)?;
    if is_exact(values, kind)? {
        return Ok(converted);
    }
    Err(ArrowError::CastError(format!("a value of {} would change", values.data_type())))
}

/// For values that can be converted.
fn is_exact(values: &ArrayRef, kind: &ColumnType) -> Result<bool, ArrowError> {
    use ColumnType::{Date, Decimal, Double, Float, Struct, Timestamp, TimestampTz};
    let converts_back = || {
        let converted = convert(values, kind)?;
        Ok(cast(&converted, values.data_type()).is_ok_and(|back| back.as_ref() == values.as_ref()))
    };
    match (values.data_type(), kind) {
        _ if values.logical_null_count() == values.len() => Ok(true),
        (DataType::Struct(fields), Struct(kinds)) => {
            fields.iter().zip(values.as_struct().columns()).try_fold(true, |are_exact, (field, values)| {
                let known = kinds.iter().find(|(name, _)| name.eq_ignore_ascii_case(field.name()));
                Ok(are_exact && known.map_or(Ok(true), |(_, kind)| is_exact(values, kind))?)
            })
        }
        (DataType::List(_) | DataType::Map(..), _) => {
            item_type(kind).map_or(Ok(false), |item| is_exact(to_list(values)?.values(), &item))
        }
        // These are the types that such columns have in their own files.
        (DataType::Decimal256(..), Double) | (DataType::Timestamp(_, Some(_)), TimestampTz) => Ok(true),
        (DataType::Timestamp(TimeUnit::Nanosecond, _), Date | Timestamp | TimestampTz) => {
            let is_kept = |nanos: i64| nanos % 1_000 == 0 || nanos.unsigned_abs() == i64::MAX as u64;
            Ok(values.as_primitive::<TimestampNanosecondType>().iter().flatten().all(is_kept))
        }
        (DataType::Utf8, _) | (_, Float | Double | Decimal { .. }) => converts_back(),
        // All other conversions fail for a value that does not fit.
        _ => Ok(true),
    }
}
