//! Keeps the rows of tables that came with queries, so that gateways can name them instead of sending them again.
//!
//! A join with a table of 200,000 short rows spent a tenth of its time on sending these, over loopback.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_wire::proto::store::{GivenTable, QueryRequest};

/// The tables may take this fraction of a store's memory: a 16th.
const MEMORY_FRACTION: u64 = 16;
/// And at most this many bytes, which is as much as two queries can bring.
const MAX_BYTES: u64 = 2 * raftduck_wire::rpc::QUERY_BYTES as u64;
/// A table counts as at least this large. So there are few enough to search them one by one.
const MIN_TABLE_BYTES: usize = 32 << 10;

/// A request names a table that was never sent, or is not kept any more.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct NotKept;

struct Kept {
    id: Bytes,
    rows: Vec<Bytes>,
    bytes: usize,
}

/// The rows of given tables by their ids. Rows under one id never change.
pub(crate) struct KeptTables {
    /// Ordered by last use, the most recent last.
    tables: Mutex<VecDeque<Kept>>,
    max_bytes: usize,
}

impl KeptTables {
    pub(crate) fn new(memory_bytes: u64) -> Self {
        Self { tables: Mutex::default(), max_bytes: (memory_bytes / MEMORY_FRACTION).min(MAX_BYTES) as usize }
    }

    /// Adds the tables that a request only names to those that it gives, and keeps those of the latter that have an id.
    pub(crate) fn complete(&self, request: &mut QueryRequest) -> Result<(), NotKept> {
        let named = std::mem::take(&mut request.kept).into_iter();
        let named = named.map(|table| Some(GivenTable { rows: self.rows(&table.id)?, ..table }));
        let named: Vec<GivenTable> = named.collect::<Option<_>>().ok_or(NotKept)?;
        request.given.iter_mut().filter(|table| !table.id.is_empty()).for_each(|table| self.keep(table));
        request.given.extend(named);
        // A connection that still has the same tables is only recognised if they come in the same order.
        request.given.sort_by(|one, other| one.table.cmp(&other.table));
        Ok(())
    }

    fn rows(&self, id: &Bytes) -> Option<Vec<Bytes>> {
        let mut tables = self.tables.lock();
        let place = tables.iter().rposition(|kept| kept.id == id)?;
        let kept = tables.remove(place)?;
        let rows = kept.rows.clone();
        tables.push_back(kept);
        Some(rows)
    }

    fn keep(&self, table: &mut GivenTable) {
        let bytes = table.id.len() + table.rows.iter().map(|rows| size_of::<Bytes>() + rows.len()).sum::<usize>();
        let bytes = bytes.max(MIN_TABLE_BYTES);
        if bytes > self.max_bytes {
            return;
        }
        // These are slices of the whole request, which would stay in memory with them.
        table.rows.iter_mut().for_each(|rows| *rows = Bytes::copy_from_slice(rows));
        let kept = Kept { id: Bytes::copy_from_slice(&table.id), rows: table.rows.clone(), bytes };
        let mut tables = self.tables.lock();
        tables.retain(|other| other.id != kept.id);
        tables.push_back(kept);
        let mut total: usize = tables.iter().map(|kept| kept.bytes).sum();
        while total > self.max_bytes
            && let Some(oldest) = tables.pop_front()
        {
            total -= oldest.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS_BYTES: usize = 100 << 10;
    /// Three tables fit.
    const MEMORY_BYTES: u64 = MEMORY_FRACTION * (350 << 10);

    fn table(id: u8, bytes: usize) -> GivenTable {
        GivenTable { table: vec![id].into(), rows: vec![vec![id; bytes].into()], id: vec![id].into() }
    }

    /// The tables of a request that gives some and names others.
    fn tables(kept: &KeptTables, given: &[GivenTable], named: &[u8]) -> Result<Vec<GivenTable>, NotKept> {
        let named = named.iter().map(|id| GivenTable { rows: Vec::new(), ..table(*id, 0) }).collect();
        let mut request = QueryRequest { given: given.to_vec(), kept: named, ..QueryRequest::default() };
        kept.complete(&mut request).map(|()| request.given)
    }

    #[test]
    fn a_request_has_the_same_tables_whether_it_gives_or_names_them() {
        let (kept, both) = (KeptTables::new(MEMORY_BYTES), [table(1, ROWS_BYTES), table(2, ROWS_BYTES)]);
        assert_eq!(tables(&kept, &both[1..], &[1]), Err(NotKept));
        for (given, named) in [(&both[..], &[][..]), (&both[1..], &[1]), (&[], &[2, 1])] {
            assert_eq!(tables(&kept, given, named), Ok(both.to_vec()), "{named:?}");
        }
    }

    #[test]
    fn the_least_recently_used_tables_are_removed_beyond_the_limit() {
        let kept = KeptTables::new(MEMORY_BYTES);
        tables(&kept, &[1, 2, 3, 3].map(|id| table(id, ROWS_BYTES)), &[]).unwrap();
        tables(&kept, &[table(4, ROWS_BYTES), table(5, 4 * ROWS_BYTES)], &[1]).unwrap();
        assert_eq!([1, 2, 3, 4, 5].map(|id| tables(&kept, &[], &[id]).is_ok()), [true, false, true, true, false]);

        tables(&kept, &(0..=255).map(|id| table(id, 0)).collect::<Vec<_>>(), &[]).unwrap();
        assert_eq!(kept.tables.lock().len(), kept.max_bytes / MIN_TABLE_BYTES);
    }
}
