//! Sorts a run before DuckDB gets it. DuckDB's own sort would copy every column twice, on threads of low priority.
//!
//! The order differs from DuckDB's for a few types, such as ENUM. Equal values still lie together, and no result depends
//! on it.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, UInt32Array};
use arrow::compute::{SortOptions, concat, interleave_record_batch};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const BATCH_ROWS: usize = 8_192;

/// Sorts rows by the columns at these positions. Equal ones keep their order.
pub(super) fn sort(batches: &[RecordBatch], key: &[usize]) -> Result<Vec<RecordBatch>, ArrowError> {
    if key.is_empty() {
        return Ok(batches.to_vec());
    }
    let arrays = |place: &usize| Vec::from_iter(batches.iter().map(|batch| batch.column(*place).as_ref()));
    let (mut columns, mut leading) = (Vec::<ArrayRef>::new(), Vec::<UInt32Array>::new());
    for arrays in key.iter().map(arrays) {
        let ranks = ranks(&arrays);
        if leading.len() == columns.len() {
            leading.extend(ranks.clone());
        }
        columns.push(ranks.map_or_else(|| concat(&arrays), |ranks| Ok(Arc::new(ranks) as ArrayRef))?);
    }
    let options = SortOptions { descending: false, nulls_first: false };
    let fields = columns.iter().map(|column| SortField::new_with_options(column.data_type().clone(), options));
    let keys = RowConverter::new(fields.collect())?.convert_columns(&columns)?;
    // The samples of a series arrive in the order of their times. Once they are together, one pass finds them sorted.
    let mut order = Vec::from_iter(0..keys.num_rows());
    for ranks in leading.iter().rev() {
        order = counting_sort(&order, ranks.values());
    }
    let mut rows = Vec::from_iter(order.into_iter().map(|row| (keys.row(row).data(), row)));
    rows.sort_by_key(|(key, _)| *key);
    let places = batches.iter().enumerate().flat_map(|(batch, rows)| (0..rows.num_rows()).map(move |row| (batch, row)));
    let places = Vec::from_iter(places);
    let order = Vec::from_iter(rows.into_iter().map(|(_, row)| places[row]));
    let batches: Vec<&RecordBatch> = batches.iter().collect();
    order.chunks(BATCH_ROWS).map(|order| interleave_record_batch(&batches, order)).collect()
}

/// Texts of a key tend to be long and to repeat, so their ranks stand for them. NULL has the last. None for other types.
fn ranks(arrays: &[&dyn Array]) -> Option<UInt32Array> {
    let texts = arrays.iter().map(|array| array.as_string_opt()).collect::<Option<Vec<&StringArray>>>()?;
    // Clients choose the texts, and must not know which collide.
    let seed = RandomState::new().hash_one(0_u8);
    let hash = |text: Option<&str>| xxh3_64_with_seed(text.unwrap_or_default().as_bytes(), seed);
    let mut numbers: HashTable<(Option<&str>, usize)> = HashTable::new();
    let mut rows = Vec::with_capacity(texts.iter().map(|texts| texts.len()).sum());
    for text in texts.into_iter().flatten() {
        let next = numbers.len();
        let entry = numbers.entry(hash(text), |known| known.0 == text, |known| hash(known.0));
        rows.push(entry.or_insert((text, next)).get().1);
    }
    let mut distinct = Vec::from_iter(numbers);
    distinct.sort_unstable_by_key(|(text, _)| (text.is_none(), *text));
    let mut ranks = vec![0_u32; distinct.len()];
    distinct.into_iter().zip(0..).for_each(|((_, number), rank)| ranks[number] = rank);
    Some(UInt32Array::from_iter_values(rows.into_iter().map(|number| ranks[number])))
}

/// Sorts row numbers by the ranks of their rows. Equal ones keep their order.
fn counting_sort(rows: &[usize], ranks: &[u32]) -> Vec<usize> {
    let mut ends = vec![0_usize; ranks.iter().max().map_or(0, |last| *last as usize + 1)];
    ranks.iter().for_each(|rank| ends[*rank as usize] += 1);
    for rank in 1..ends.len() {
        ends[rank] += ends[rank - 1];
    }
    let mut sorted = vec![0; rows.len()];
    for row in rows.iter().rev() {
        let end = &mut ends[ranks[*row] as usize];
        *end -= 1;
        sorted[*end] = *row;
    }
    sorted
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

    #[test]
    fn rows_are_in_the_order_of_a_stable_sort_by_any_key() {
        let text = |row: i32, count: i32| Some(row * 7 % count).filter(|it| *it != 1).map(|it| "x".repeat(it as usize));
        let (first, second, number) = (|row| text(row, 3), |row| text(row, 11), |row: i32| row * 5 % 4);
        let batch = |start: i32| {
            let rows = || start..start + 100;
            let columns: [ArrayRef; 4] = [
                Arc::new(StringArray::from_iter(rows().map(first))),
                Arc::new(StringArray::from_iter(rows().map(second))),
                Arc::new(Int32Array::from_iter_values(rows().map(number))),
                Arc::new(Int32Array::from_iter_values(rows())),
            ];
            RecordBatch::try_from_iter_with_nullable(columns.map(|column| ("", column, true))).unwrap()
        };
        let value = |row: i32, place: usize| {
            let text = [first(row), second(row), Some(number(row).to_string())][place].clone();
            (text.is_none(), text)
        };
        for key in [&[0_usize][..], &[0, 1, 2], &[1, 0], &[2, 0], &[1, 2, 0]] {
            let mut expected = Vec::from_iter(0..300);
            expected.sort_by_key(|row| Vec::from_iter(key.iter().map(|place| value(*row, *place))));
            let sorted = sort(&[0, 100, 200].map(batch), key).unwrap();
            assert_eq!(sorted[0].column(3).as_primitive::<Int32Type>().values().to_vec(), expected, "{key:?}");
        }
    }
}
