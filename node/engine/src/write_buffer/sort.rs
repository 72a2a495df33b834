//! Sorts a run before DuckDB gets it. DuckDB's own sort would copy every column twice, on threads of low priority.
//!
//! The order differs from DuckDB's for a few types, such as ENUM. Equal values still lie together, and no result depends
//! on it.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array};
use arrow::compute::{SortOptions, concat, interleave_record_batch};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};

const BATCH_ROWS: usize = 8_192;

/// Sorts rows by the columns at these positions. Equal ones keep their order.
pub(super) fn sort(batches: &[RecordBatch], key: &[usize]) -> Result<Vec<RecordBatch>, ArrowError> {
    if key.is_empty() {
        return Ok(batches.to_vec());
    }
    let columns = key.iter().map(|place| comparable(batches, *place)).collect::<Result<Vec<_>, _>>()?;
    let options = SortOptions { descending: false, nulls_first: false };
    let fields = columns.iter().map(|column| SortField::new_with_options(column.data_type().clone(), options));
    let keys = RowConverter::new(fields.collect())?.convert_columns(&columns)?;
    let places = batches.iter().enumerate().flat_map(|(batch, rows)| (0..rows.num_rows()).map(move |row| (batch, row)));
    let mut rows: Vec<_> = keys.iter().map(|key| key.data()).zip(places).collect();
    rows.sort_by_key(|(key, _)| *key);
    let order: Vec<(usize, usize)> = rows.into_iter().map(|(_, place)| place).collect();
    let batches: Vec<&RecordBatch> = batches.iter().collect();
    order.chunks(BATCH_ROWS).map(|order| interleave_record_batch(&batches, order)).collect()
}

/// Values in the order of a column's. Texts of a key tend to be long and to repeat, so their ranks stand for them.
fn comparable(batches: &[RecordBatch], place: usize) -> Result<ArrayRef, ArrowError> {
    let arrays: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(place).as_ref()).collect();
    let Some(texts) = arrays.iter().map(|array| array.as_string_opt()).collect::<Option<Vec<&StringArray>>>() else {
        return concat(&arrays);
    };
    let mut numbers: HashMap<&str, usize> = HashMap::new();
    let mut number_of = |text| {
        let next = numbers.len();
        *numbers.entry(text).or_insert(next)
    };
    let rows: Vec<Option<usize>> = texts.into_iter().flatten().map(|text| text.map(&mut number_of)).collect();
    let mut distinct = Vec::from_iter(numbers);
    distinct.sort_unstable();
    let mut ranks = vec![0; distinct.len()];
    distinct.into_iter().zip(0..).for_each(|((_, number), rank)| ranks[number] = rank);
    Ok(Arc::new(UInt32Array::from_iter(rows.into_iter().map(|number| number.map(|number| ranks[number])))))
}

#[cfg(test)]
mod tests {
    use arrow::array::Int32Array;
    use arrow::datatypes::Int32Type;

    use super::*;

    #[test]
    fn rows_of_all_batches_are_sorted_by_each_column_with_nulls_last() {
        let batch = |rows: &[(Option<&str>, i32)]| {
            let texts: ArrayRef = Arc::new(StringArray::from_iter(rows.iter().map(|row| row.0)));
            let numbers: ArrayRef = Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| row.1)));
            RecordBatch::try_from_iter_with_nullable([("text", texts, true), ("number", numbers, true)]).unwrap()
        };
        let batches = [batch(&[(None, 5), (Some("b"), 4), (Some(""), 1)]), batch(&[(Some("b"), -3), (Some("ab"), 2)])];
        let sorted = sort(&batches, &[0, 1]).unwrap();
        assert_eq!(sorted[0].column(1).as_primitive::<Int32Type>().values(), &[1, 2, -3, 4, 5]);
    }
}
