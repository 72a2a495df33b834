//! Converts rows from the form in which they are written to the one in which DuckDB returns them. Queries take tables
//! in that form.

use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, AsArray, RecordBatch, StringArray, make_array};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use raftduck_model::Table;

use crate::arrow_schema;

/// The inverse of [`arrow_schema::conform`], for all of the table's columns.
pub fn rows(columns: &[ArrayRef], table: &Table) -> Result<RecordBatch, ArrowError> {
    let schema = arrow_schema::of_answer(table);
    let columns = columns.iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| convert(column.to_data(), field.data_type()).map(make_array));
    RecordBatch::try_new(schema.clone(), columns.collect::<Result<_, _>>()?)
}

fn convert(data: ArrayData, kind: &DataType) -> Result<ArrayData, ArrowError> {
    let fields = match kind {
        _ if data.data_type() == kind => return Ok(data),
        DataType::List(_) if matches!(data.data_type(), DataType::FixedSizeList(..)) => {
            return convert(arrow_schema::to_list(&make_array(data))?.into_data(), kind);
        }
        DataType::List(item) | DataType::FixedSizeList(item, _) | DataType::Map(item, _) => vec![item.clone()],
        DataType::Struct(fields) => fields.to_vec(),
        _ => return Ok(uuids_as_text(&make_array(data)).to_data()),
    };
    let children = data.child_data().iter().zip(fields).map(|(child, field)| convert(child.clone(), field.data_type()));
    let children = children.collect::<Result<_, _>>()?;
    data.into_builder().data_type(kind.clone()).child_data(children).build()
}

/// Returns other columns unchanged.
pub(crate) fn uuids_as_text(column: &ArrayRef) -> ArrayRef {
    let Some(uuids) = column.as_fixed_size_binary_opt() else { return column.clone() };
    let text = |bytes: Option<&[u8]>| {
        let mut text = format!("{:032x}", u128::from_be_bytes(bytes?.try_into().ok()?));
        for at in [20, 16, 12, 8] {
            text.insert(at, '-');
        }
        Some(text)
    };
    Arc::new(uuids.iter().map(text).collect::<StringArray>())
}
