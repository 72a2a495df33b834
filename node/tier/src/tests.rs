use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Date32Array, Int32Array, UInt32Array, UInt64Array};
use arrow::datatypes::Int32Type;
use futures::TryStreamExt;
use raftduck_model::bounds::{Comparison, Condition, Value};
use raftduck_model::tier::{FileName, Slice};
use raftduck_model::{Column, ColumnType, PartitionId, Table};
use raftduck_objects::Locations;

use super::*;

const DAYS: i32 = 100;
const PER_DAY: i32 = 2_000;
const DAY: usize = Layout::FIRST_OWN;
const NUMBER: usize = Layout::FIRST_OWN + 1;

struct Setup {
    files: Files,
    layout: Arc<Layout>,
    slice: Slice,
}

fn number(row: i32) -> i32 {
    row.wrapping_mul(row).wrapping_mul(0x1234_5679)
}

/// A file in which each day is one write.
async fn setup(folder: &Path, cache_bytes: u64) -> Setup {
    let columns = vec![Column::new("day", ColumnType::Date), Column::new("n", ColumnType::Integer)];
    let (table, rows) = (Table { columns, ..Table::default() }, 0..DAYS * PER_DAY);
    let columns: [ArrayRef; 4] = [
        Arc::new(UInt64Array::from_iter_values(rows.clone().map(|row| (row / PER_DAY) as u64))),
        Arc::new(UInt32Array::from_iter_values(rows.clone().map(|row| (row % PER_DAY) as u32))),
        Arc::new(Date32Array::from_iter_values(rows.clone().map(|row| row / PER_DAY))),
        Arc::new(Int32Array::from_iter_values(rows.map(number))),
    ];
    let (layout, name) = (Layout::new(&table).unwrap(), FileName { location: "cold".into(), path: "f".into() });
    let Encoded { file, content, .. } = encode(name, &table, 0, &layout.to_stored(&columns).unwrap()).unwrap();
    let locations = Locations::new(vec![format!("cold={}/cold", folder.display()).parse().unwrap()], false).unwrap();
    let files = Files::open(locations, folder.join("cache"), cache_bytes).unwrap();
    files.upload(&file.name, content).await.unwrap();
    Setup { files, layout: Arc::new(layout), slice: Slice::whole(file) }
}

impl Setup {
    async fn numbers(&self, slice: &Slice, condition: Condition) -> Result<Vec<i32>, Error> {
        let request = Request { layout: Arc::clone(&self.layout), columns: vec![NUMBER], condition, positions: None };
        let groups = self.files.scan(vec![HeldSlice(PartitionId(1), Arc::new(slice.clone()))], request);
        let batches = groups.try_collect::<Vec<_>>().await?.into_iter().flat_map(|group| group.batches().unwrap());
        Ok(batches.flat_map(|rows| rows.unwrap().column(0).as_primitive::<Int32Type>().values().to_vec()).collect())
    }
}

#[tokio::test]
async fn a_scan_has_the_rows_of_its_slice_and_fetches_them_once() {
    let folder = tempfile::tempdir().unwrap();
    let it = setup(folder.path(), 1 << 30).await;
    let slice = Slice { first: 3, last: 4, ..it.slice.without(&[6_000, 7_999, 8_000], 0) };
    let expected = Vec::from_iter((6_001..10_000).filter(|row| ![7_999, 8_000].contains(row)).map(number));
    assert_eq!(it.numbers(&slice, Condition::TRUE).await.unwrap(), expected);
    let before = it.files.traffic();
    assert!(before.downloaded_bytes < it.slice.file.footer.length + it.slice.file.bytes / 40, "{before:?}");
    let day = |day| Condition::Compare(DAY, Comparison::Equal, Value::Int(day));
    assert_eq!(it.numbers(&it.slice, day(3)).await.unwrap(), Vec::from_iter((6_000..8_000).map(number)));
    assert_eq!(it.numbers(&it.slice, day(DAYS.into())).await.unwrap(), [0; 0]);
    assert_eq!(it.files.traffic().requests, before.requests);
}

#[tokio::test]
async fn the_cache_stays_within_its_limit_and_damage_gives_no_wrong_row() {
    let folder = tempfile::tempdir().unwrap();
    let (it, all) = (setup(folder.path(), 100 << 10).await, Vec::from_iter((0..DAYS * PER_DAY).map(number)));
    let flip = |path: &Path, place: fn(usize) -> usize| {
        let mut bytes = std::fs::read(path).unwrap();
        let place = place(bytes.len());
        bytes[place] ^= 1;
        std::fs::write(path, bytes).unwrap();
    };
    let cached = || std::fs::read_dir(folder.path().join("cache")).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(it.numbers(&it.slice, Condition::TRUE).await.unwrap(), all);
    assert!((1..=100 << 10).contains(&cached().map(|path| path.metadata().unwrap().len()).sum::<u64>()));
    it.files.limit_cache(1 << 30);
    cached().for_each(|path| flip(&path, |length| length / 2));
    assert_eq!(it.numbers(&it.slice, Condition::TRUE).await.unwrap(), all);
    it.files.limit_cache(0);
    flip(&folder.path().join("cold/f"), |_| 4_000);
    assert!(matches!(it.numbers(&it.slice, Condition::TRUE).await, Err(Error::Damaged(_))));
}
