//! Keys and their values in the store's file, as the journal last wrote them. They are also in memory: the file is read
//! only at the next start.
//!
//! DuckDB reads and writes 2,048 rows at a time, however long they are. With a value of 1 MiB in each, a few hundred
//! rows exceeded a small store's memory: checkpoints failed, and the file could not be opened. So a value is stored in
//! pieces. Releases below [`Feature::Padding`] know only the table `kv`, where each value is whole.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::AddAssign;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, RecordBatch, UInt32Array, UInt64Array};
use arrow::datatypes::{UInt32Type, UInt64Type};
use arrow::error::ArrowError;
use bytes::Bytes;
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::kv::{Changes, KeyValues};
use raftduck_model::{Feature, LogIndex, PartitionId};

/// The most that a row has of a value. DuckDB works on up to 32 MiB of such rows at a time.
const PIECE_BYTES: usize = 16 << 10;
/// The piece number that marks a deleted key.
const DELETED: u32 = u32::MAX;

pub(crate) const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS store.main.kv (part UINTEGER, idx UBIGINT, key BLOB, value BLOB);
    CREATE TABLE IF NOT EXISTS store.main.kv_pieces (part UINTEGER, idx UBIGINT, key BLOB, ord UINTEGER, piece BLOB);";

/// How values are written, and to which table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueLayout {
    /// Each value in one row, which releases below [`Feature::Padding`] can read too.
    Whole,
    Pieces,
}

/// One change of a key: its partition, the entry, the key, and its new value, if it has one.
pub(crate) type Row<'a> = (PartitionId, LogIndex, &'a [u8], Option<&'a [u8]>);

impl ValueLayout {
    /// The layout for a cluster of this level.
    pub(crate) fn at(level: u32) -> Self {
        if Feature::Padding.is_at(level) { Self::Pieces } else { Self::Whole }
    }

    pub(crate) fn table(self) -> &'static str {
        match self {
            Self::Whole => "kv",
            Self::Pieces => "kv_pieces",
        }
    }

    /// The changes as rows of that table.
    pub(crate) fn rows<'a>(self, changes: impl Iterator<Item = Row<'a>>) -> Result<RecordBatch, ArrowError> {
        let mut pieces: Vec<(Row<'a>, u32)> = Vec::new();
        for change in changes {
            let (part, index, key, value) = change;
            match value {
                Some(value) if self == Self::Pieces && value.len() > PIECE_BYTES => {
                    let piece = |(piece, ord)| ((part, index, key, Some(piece)), ord);
                    pieces.extend(value.chunks(PIECE_BYTES).zip(0..).map(piece));
                }
                _ => pieces.push((change, if value.is_some() { 0 } else { DELETED })),
            }
        }
        let rows = || pieces.iter().map(|(row, _)| row);
        let part: ArrayRef = Arc::new(UInt32Array::from_iter_values(rows().map(|(part, ..)| part.0)));
        let index: ArrayRef = Arc::new(UInt64Array::from_iter_values(rows().map(|(_, index, ..)| index.0)));
        let key: ArrayRef = Arc::new(BinaryArray::from_iter_values(rows().map(|(_, _, key, _)| key)));
        let order: ArrayRef = Arc::new(UInt32Array::from_iter_values(pieces.iter().map(|(_, ord)| *ord)));
        let value: ArrayRef = Arc::new(BinaryArray::from_iter(rows().map(|(.., value)| *value)));
        let mut columns = vec![("part", part, false), ("idx", index, false), ("key", key, false)];
        if self == Self::Pieces {
            columns.push(("ord", order, false));
        }
        columns.push(("value", value, true));
        RecordBatch::try_from_iter_with_nullable(columns)
    }
}

/// The size of keys and values in these tables.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct StoredSize {
    pub rows: usize,
    pub bytes: usize,
}

impl AddAssign for StoredSize {
    fn add_assign(&mut self, other: Self) {
        self.rows += other.rows;
        self.bytes += other.bytes;
    }
}

/// The size of the changes when they are written in pieces.
pub(crate) fn changed(changes: &Changes) -> StoredSize {
    let mut changed = StoredSize::default();
    for (key, (_, value)) in changes {
        let bytes = value.as_ref().map_or(0, Bytes::len);
        changed += StoredSize { rows: bytes.div_ceil(PIECE_BYTES).max(1), bytes: key.len() + bytes };
    }
    changed
}

/// The approximate size of all live values of a partition.
pub(crate) fn live(values: &KeyValues) -> StoredSize {
    StoredSize { rows: values.len() + values.bytes() / PIECE_BYTES, bytes: values.bytes() }
}

/// Reads the keys and values of each partition. Also returns the approximate size of values that newer ones have
/// replaced. Rows are read in any order and the newest are kept: finding them in DuckDB would sort all keys with their
/// values.
pub(crate) fn read(connection: &Connection) -> Result<(BTreeMap<PartitionId, KeyValues>, StoredSize), Fault> {
    let mut newest = NewestValues::default();
    for sql in [
        "SELECT part, idx, key, if(value IS NULL, 4294967295, 0)::UINTEGER, value FROM store.main.kv",
        "SELECT part, idx, key, ord, piece FROM store.main.kv_pieces",
    ] {
        for batch in connection.prepare(sql)?.stream_arrow([])? {
            newest.take(&batch?);
        }
    }
    let all = newest.all;
    let values = newest.end();
    let mut kept = StoredSize::default();
    values.values().for_each(|values| kept += live(values));
    let replaced = StoredSize { rows: all.rows.saturating_sub(kept.rows), bytes: all.bytes.saturating_sub(kept.bytes) };
    Ok((values, replaced))
}

/// The newest value of each key among the rows read so far.
#[derive(Default)]
struct NewestValues {
    changes: BTreeMap<PartitionId, Changes>,
    /// The pieces after the first, for values that have several.
    more: BTreeMap<(PartitionId, Bytes), BTreeMap<u32, Bytes>>,
    /// The size of all rows read, including replaced ones.
    all: StoredSize,
}

impl NewestValues {
    /// Adds rows with the columns part, idx, key, ord, piece, in any order.
    fn take(&mut self, batch: &RecordBatch) {
        let (part, index) =
            (batch.column(0).as_primitive::<UInt32Type>(), batch.column(1).as_primitive::<UInt64Type>());
        let (key, order) = (batch.column(2).as_binary::<i32>(), batch.column(3).as_primitive::<UInt32Type>());
        let piece = batch.column(4).as_binary::<i32>();
        for row in 0..batch.num_rows() {
            self.all += StoredSize { rows: 1, bytes: key.value(row).len() + piece.value(row).len() };
            let (part, index) = (PartitionId(part.value(row)), LogIndex(index.value(row)));
            let changes = self.changes.entry(part).or_default();
            let known = changes.get(key.value(row)).map(|(known, _)| *known);
            if known.is_some_and(|known| known > index) {
                continue;
            }
            let key = Bytes::copy_from_slice(key.value(row));
            if known.is_some_and(|known| known < index) {
                self.more.remove(&(part, key.clone()));
            }
            let piece = piece.is_valid(row).then(|| Bytes::copy_from_slice(piece.value(row)));
            match (order.value(row), piece) {
                (0 | DELETED, piece) => _ = changes.insert(key, (index, piece)),
                (order, piece) => {
                    if known != Some(index) {
                        changes.insert(key.clone(), (index, None));
                    }
                    self.more.entry((part, key)).or_default().extend(piece.map(|piece| (order, piece)));
                }
            }
        }
    }

    fn end(mut self) -> BTreeMap<PartitionId, KeyValues> {
        for ((part, key), more) in self.more {
            if let Entry::Occupied(mut changes) = self.changes.entry(part)
                && let Some((_, Some(value))) = changes.get_mut().get_mut(&key)
            {
                let pieces: Vec<&[u8]> = std::iter::once(&*value).chain(more.values()).map(Bytes::as_ref).collect();
                *value = pieces.concat().into();
            }
        }
        let values = self.changes.into_iter().map(|(part, changes)| {
            let mut values = KeyValues::default();
            values.change(&changes);
            (part, values)
        });
        values.collect()
    }
}

/// Deletes the partition's rows that newer ones have replaced, and those that mark a deleted key. This reads no values.
pub(crate) fn prune(connection: &Connection, part: PartitionId, form: ValueLayout) -> Result<(), Fault> {
    let delete = |table: &str, newest_in: &str, gone: &str| {
        connection.execute_batch(&format!(
            "DELETE FROM store.main.{table} AS t USING (
                 SELECT key, max(idx) AS newest FROM ({newest_in}) WHERE part = {part} GROUP BY key) AS n
             WHERE t.part = {part} AND t.key = n.key AND ({gone})"
        ))
    };
    let (whole, pieces) =
        ("SELECT part, key, idx FROM store.main.kv", "SELECT part, key, idx FROM store.main.kv_pieces");
    if form == ValueLayout::Whole {
        return Ok(delete("kv", whole, "t.idx < n.newest OR t.value IS NULL")?);
    }
    // First the rows of the older table. Once their newer rows in the other table are deleted, they would count again.
    let has_whole = format!("SELECT EXISTS (FROM store.main.kv WHERE part = {part})");
    if connection.query_row(&has_whole, [], |row| row.get(0))? {
        delete("kv", &format!("{whole} UNION ALL {pieces}"), "t.idx < n.newest")?;
    }
    Ok(delete("kv_pieces", pieces, &format!("t.idx < n.newest OR t.ord = {DELETED}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(form: ValueLayout, changes: &[(u64, &str, Option<&[u8]>)]) -> RecordBatch {
        form.rows(changes.iter().map(|(index, key, value)| (PartitionId(1), LogIndex(*index), key.as_bytes(), *value)))
            .unwrap()
    }

    #[test]
    fn pieces_are_joined_in_any_order_of_their_rows() {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch(&format!("ATTACH ':memory:' AS store; {TABLES}")).unwrap();
        let (old, new): (Vec<u8>, Vec<u8>) = (vec![1; 70_000], (0..50_000_u32).map(|at| (at / 7) as u8).collect());
        let append = |table: &str, rows: RecordBatch| {
            let mut appender = connection.appender_to_catalog_and_db(table, "store", "main").unwrap();
            appender.append_record_batch(rows).unwrap();
        };
        append(
            "kv",
            rows(ValueLayout::Whole, &[(1, "a", Some(b"first")), (1, "b", Some(b"kept")), (1, "c", Some(b"gone"))]),
        );
        let changes = [(7, "a", Some(&*new)), (5, "a", Some(&*old)), (8, "c", None), (9, "e", Some(&[][..]))];
        append("kv_pieces", rows(ValueLayout::Pieces, &changes));
        let check = || {
            let (mut values, replaced) = read(&connection).unwrap();
            let values = values.remove(&PartitionId(1)).unwrap();
            let found: Vec<_> = values.range(b"", b"").map(|(key, stored)| (key.clone(), stored.clone())).collect();
            assert_eq!(found.len(), 3, "{:?}", found.iter().map(|(key, _)| key).collect::<Vec<_>>());
            assert_eq!((&*found[0].1.value, found[0].1.revision), (&*new, LogIndex(7)));
            assert_eq!((&*found[1].1.value, &*found[2].1.value), (&b"kept"[..], &b""[..]));
            replaced
        };
        let replaced = check();
        // The five pieces of the old value, two rows of the older table, and the row that marks one of these keys as
        // deleted.
        assert_eq!(replaced.rows, 5 + 2 + 1);
        assert!((69_000..71_000).contains(&replaced.bytes), "{replaced:?}");
        prune(&connection, PartitionId(2), ValueLayout::Pieces).unwrap();
        assert_eq!(check(), replaced, "another partition's rows were deleted");
        prune(&connection, PartitionId(1), ValueLayout::Pieces).unwrap();
        assert_eq!(check(), StoredSize::default());
    }
}
