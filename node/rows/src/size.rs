//! The sizes of values.

use std::ops::Range;

use arrow::array::{Array, AsArray};
use arrow::datatypes::DataType;

/// The approximate size of the values at these positions, including those inside lists and structs.
pub fn bytes_of(column: &dyn Array, places: Range<usize>) -> usize {
    let within = |offsets: &[i32]| {
        let offset = |place| offsets.get(place).copied().unwrap_or_default() as usize;
        offset(places.start)..offset(places.end)
    };
    match column.data_type() {
        DataType::Utf8 => within(column.as_string::<i32>().value_offsets()).len(),
        DataType::Binary => within(column.as_binary::<i32>().value_offsets()).len(),
        DataType::List(_) => {
            let list = column.as_list::<i32>();
            bytes_of(list.values(), within(list.value_offsets()))
        }
        DataType::Map(..) => bytes_of(column.as_map().entries(), within(column.as_map().value_offsets())),
        // Padding rows would take as much.
        DataType::FixedSizeList(item, _) if item.data_type().is_primitive() => 0,
        DataType::FixedSizeList(_, length) => {
            let length = *length as usize;
            bytes_of(column.as_fixed_size_list().values(), places.start * length..places.end * length)
        }
        DataType::Struct(_) => column.as_struct().columns().iter().map(|field| bytes_of(field, places.clone())).sum(),
        kind => places.len() * kind.primitive_width().unwrap_or(1),
    }
}
