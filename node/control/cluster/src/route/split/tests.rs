use std::num::NonZeroU32;
use std::sync::Arc;

use arrow::array::{Int64Array, StringArray};
use arrow::compute::concat_batches;
use proptest::prelude::*;
use raftduck_model::hash::partition_of;
use raftduck_model::{ColumnType, Distribution, TableId};
use raftduck_rows::batch::decode;

use super::*;
use crate::testkit::{self, column};

fn table() -> Table {
    let columns = vec![column("k", ColumnType::BigInt), column("v", ColumnType::Varchar)];
    Table { id: TableId(7), ..testkit::table(columns) }
}

fn batch(keys: Vec<Option<i64>>, text: impl Fn(usize) -> String) -> RecordBatch {
    let values: Vec<String> = (0..keys.len()).map(text).collect();
    RecordBatch::try_from_iter_with_nullable([
        ("k", Arc::new(Int64Array::from(keys)) as _, true),
        ("v", Arc::new(StringArray::from(values)) as _, true),
    ])
    .unwrap()
}

fn parts(batch: &RecordBatch, body: &[u8]) -> Result<Vec<Part>, SplitError> {
    let body = raftduck_model::hash::body_digest(body);
    let chunks = split(batch, &table(), spread("k-1"))?;
    Ok(chunks.into_iter().map(|chunk| chunk.part_of("k-1", body, table().id)).collect())
}

fn spread(name: &str) -> Spread {
    Spread::of(name, NonZeroU32::new(12).unwrap())
}

/// On-disk format: partitions remember keys and digests for longer than a gateway runs.
#[test]
fn keys_and_digests_of_parts_keep_their_golden_values() {
    let parts = parts(&batch(vec![Some(1), None, Some(3)], |row| row.to_string()), b"body").unwrap();
    let golden: Vec<String> =
        parts.iter().map(|p| format!("{} {:032x} {:016x} {}", p.partition, p.key.0, p.digest.0, p.rows)).collect();
    assert_eq!(golden, GOLDEN);
}

const GOLDEN: [&str; 3] = [
    "1 ef488860c51522a2089ef70a69f3920e cb2bd28f53f77d94 1",
    "2 ef488860c51522a2089ef70a69f3920e cb2bd28f53f77d94 1",
    "7 ef488860c51522a2089ef70a69f3920e cb2bd28f53f77d94 1",
];

#[test]
fn a_large_part_is_cut_alike_every_time_and_each_cut_has_its_own_key() {
    let large = batch(vec![Some(5); 4_000], |row| format!("{row:01000}"));
    let first = parts(&large, b"x").unwrap();
    assert_eq!(first, parts(&large, b"x").unwrap());
    // Gateways of other releases must split a repetition in the same way. A change here requires a new version of the
    // rule in the fingerprint.
    assert_eq!(first.iter().map(|part| part.rows).collect::<Vec<_>>(), [771, 771, 771, 771, 771, 145]);
    assert!(first.iter().all(|part| part.data.len() <= limits::ENTRY_BYTES));
    let keys: std::collections::BTreeSet<u128> = first.iter().map(|part| part.key.0).collect();
    assert_eq!(keys.len(), first.len());
}

#[test]
fn another_body_under_the_same_key_has_the_same_keys_and_other_digests() {
    let rows = batch(vec![Some(1)], |_| String::new());
    let (one, other) = (parts(&rows, b"one").unwrap(), parts(&rows, b"other").unwrap());
    assert_eq!(one[0].key, other[0].key);
    assert_ne!(one[0].digest, other[0].digest);
}

#[test]
fn rows_of_nulls_are_cut_by_what_they_take_in_memory() {
    let kind = |place| if place == 0 { ColumnType::BigInt } else { ColumnType::Double };
    let column = |place| column(&format!("c{place}"), kind(place));
    let table = Table { columns: (0..1_600).map(column).collect(), ..table() };
    let schema = raftduck_rows::arrow_schema::of_table(&table);
    let nulls = schema.fields().iter().map(|field| arrow::array::new_null_array(field.data_type(), 1_000)).collect();
    let rows = RecordBatch::try_new(schema, nulls).unwrap();
    let chunks = split(&rows, &table, spread("k-1")).unwrap();
    assert!(chunks.len() > 10, "{}", chunks.len());
    for chunk in chunks {
        let unpacked = raftduck_rows::batch::unpacked_bytes(&chunk.data).unwrap();
        // When encoded, the rows are little more than the headers of 1,600 columns.
        let encoded = chunk.data.len();
        assert!(unpacked < 2 * limits::ENTRY_BYTES && encoded < limits::ENTRY_BYTES / 4, "{encoded} of {unpacked}");
    }
}

#[test]
fn without_a_partition_key_a_request_stays_together_and_requests_spread() {
    let table = Table { distribution: Distribution::Random, ..table() };
    let rows = batch((0..100).map(Some).collect(), |row| row.to_string());
    let mut homes = std::collections::BTreeSet::new();
    for request in 0..100 {
        let chunks = split(&rows, &table, spread(&format!("r-{request}"))).unwrap();
        let [chunk] = chunks.as_slice() else { panic!("{} chunks", chunks.len()) };
        assert_eq!((chunk.rows, chunk.count), (100, 1));
        homes.insert(chunk.partition);
    }
    assert_eq!(homes.len(), 12);
}

#[test]
fn rows_that_every_store_has_are_in_the_partition_behind_the_others() {
    let table = Table { distribution: Distribution::Replicated, ..table() };
    let rows = batch(vec![Some(5); 12_000], |row| format!("{row:01000}"));
    let chunks = split(&rows, &table, spread("k-1")).unwrap();
    assert!(chunks.len() == 16 && chunks.iter().all(|chunk| chunk.partition == PartitionId(13)));
}

#[test]
fn what_no_entry_holds_goes_on_in_the_partitions_behind() {
    let table = Table { distribution: Distribution::Random, ..table() };
    let rows = batch(vec![Some(5); 12_000], |row| format!("{row:01000}"));
    let chunks = split(&rows, &table, spread("k-1")).unwrap();
    // As above, gateways of other releases must split a repetition in the same way: 16 entries of 771 rows, and the
    // rest.
    let home = partition_of(KeyValue::Text("k-1"), NonZeroU32::new(12).unwrap()).0;
    let two = |place| [(place, 0, 2), (place, 1, 2)];
    let expected: Vec<_> = (0..4).flat_map(two).chain((4..12).map(|place| (place, 0, 1))).collect();
    let place = |chunk: &Chunk| ((chunk.partition.0 + 12 - home) % 12, chunk.ordinal, chunk.count);
    assert_eq!(chunks.iter().map(place).collect::<Vec<_>>(), expected);
    assert_eq!(chunks.iter().map(|chunk| chunk.rows).sum::<u32>(), 12_000);
    let empty = split(&rows.slice(0, 0), &table, spread("k-1")).unwrap();
    assert!(empty.is_empty());
}

#[test]
fn a_row_beyond_an_entry_is_refused() {
    // The first text does not shrink when it is compressed.
    let noise: String = (0..2 * limits::ENTRY_BYTES).map(|_| char::from(rand::random_range(b' '..=b'~'))).collect();
    for (text, limit) in [(noise, "1 MiB compressed"), ("x".repeat(limits::PART_BYTES), "21 MiB")] {
        let error = parts(&batch(vec![Some(1), Some(1)], |row| text.repeat(row)), b"x").unwrap_err();
        assert_eq!(error.to_string(), format!("row 2 takes more than {limit}"));
    }
}

proptest! {
    #[test]
    fn every_row_is_in_exactly_one_part_in_order_and_in_its_keys_partition(
        keys in prop::collection::vec(prop::option::of(any::<i64>()), 0..200),
    ) {
        let input = batch(keys.clone(), |row| format!("{row:03}"));
        let parts = parts(&input, b"x").unwrap();
        let mut seen = Vec::new();
        for part in &parts {
            let rows = decode(part.data.clone(), &input.schema()).unwrap();
            prop_assert_eq!(rows.num_rows(), part.rows as usize);
            for key in rows.column(0).as_primitive::<arrow::datatypes::Int64Type>() {
                let key = key.map_or(KeyValue::Null, |key| KeyValue::Integer(key.into()));
                prop_assert_eq!(partition_of(key, NonZeroU32::new(12).unwrap()), part.partition);
            }
            prop_assert!(rows.column(1).as_string::<i32>().iter().is_sorted());
            seen.push(rows);
        }
        let all = concat_batches(&input.schema(), &seen).unwrap();
        prop_assert_eq!(all.num_rows(), keys.len());
    }
}
