//! Finds the rows that a replica lacks, by comparing digests of ranges. A row never changes, so its id stands for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use arrow::array::AsArray;
use arrow::datatypes::{UInt32Type, UInt64Type};
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::TableId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::relation::Relation;
use crate::scan::Scan;

/// A relation is divided into about so many ranges, of at least about so many rows.
const RANGES: u64 = 256;
const MIN_RANGE_ROWS: u64 = 4_096;
/// So many fit into a frame. Further relations are sent whole.
const MAX_DIGESTS: usize = 40_000;

/// What the receiver of a snapshot has.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    /// The number that the pieces have to name.
    pub stream: u64,
    /// The lowest [`Relation::written`] beyond the receiver's applied position.
    pub first_new: u64,
    /// By the name of each relation that has rows. The last range ends at `u64::MAX`.
    pub digests: BTreeMap<String, Vec<Digest>>,
}

/// The rows from the previous digest's `end` to this one's.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Digest {
    end: u64,
    hash: u64,
}

/// The ranges in which sender and receiver have other rows. A relation that is not named differs everywhere.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Differences(BTreeMap<String, Vec<Range<u64>>>);

/// A partition's rows in a relation.
pub(crate) struct Rows {
    pub relation: Relation,
    pub scan: Scan,
}

impl Inventory {
    pub(crate) fn take(connection: &Connection, stream: u64, first_new: u64, all: &[Rows]) -> Result<Self, Fault> {
        let (mut digests, mut count) = (BTreeMap::new(), 0);
        for rows in all {
            let Some(mut ends) = rows.boundaries(connection)? else { continue };
            ends.extend([first_new, u64::MAX]);
            count += ends.len();
            if count > MAX_DIGESTS {
                break;
            }
            digests.insert(rows.relation.name(), rows.digests(connection, ends)?);
        }
        Ok(Self { stream, first_new, digests })
    }

    pub(crate) fn compare<'a>(
        &self,
        connection: &Connection,
        all: impl Iterator<Item = &'a Rows>,
    ) -> Result<Differences, Fault> {
        let mut differences = BTreeMap::new();
        for (rows, theirs) in all.filter_map(|rows| Some((rows, self.digests.get(&rows.relation.name())?))) {
            let (mut ranges, mut start) = (Vec::<Range<u64>>::new(), 0);
            for (own, theirs) in rows.digests(connection, theirs.iter().map(|digest| digest.end))?.iter().zip(theirs) {
                match ranges.last_mut() {
                    _ if own == theirs => {}
                    Some(last) if last.end == start => last.end = own.end,
                    _ => ranges.push(start..own.end),
                }
                start = own.end;
            }
            differences.insert(rows.relation.name(), ranges);
        }
        Ok(Differences(differences))
    }
}

impl Differences {
    /// The SQL condition for the rows that differ `within` a range. None if none does.
    pub(crate) fn condition(&self, relation: Relation, within: &Range<u64>) -> Option<String> {
        let ranges = self.0.get(&relation.name()).map_or(std::slice::from_ref(within), Vec::as_slice);
        let clipped = ranges.iter().map(|range| range.start.max(within.start)..range.end.min(within.end));
        let between = |range: Range<u64>| {
            format!("{} BETWEEN {}::UBIGINT AND {}::UBIGINT", relation.written(), range.start, range.end - 1)
        };
        let each: Vec<String> = clipped.filter(|range| !range.is_empty()).map(between).collect();
        (!each.is_empty()).then(|| format!("({})", each.join(" OR ")))
    }
}

impl Rows {
    /// The rows of a table that meet a condition on their partition: those that are live, and the deleted ones.
    pub(crate) fn both(table: TableId, live: Scan, past: Option<Scan>, part: &str) -> Vec<Self> {
        let scans = [(Relation::Live(table), Some(live)), (Relation::Past(table), past)].into_iter();
        scans.filter_map(|(relation, scan)| Some(Self { relation, scan: scan?.filter(part) })).collect()
    }

    /// The ends of ranges with similar numbers of rows, from a sample. None if there are no rows.
    fn boundaries(&self, connection: &Connection) -> Result<Option<BTreeSet<u64>>, Fault> {
        let written = self.relation.written();
        let extent = self.scan.select(format!("count(*), max({written})"));
        let (rows, Some(last)) = connection.query_row(&extent, [], |row| <(u64, Option<u64>)>::try_from(row))? else {
            return Ok(None);
        };
        let is_sampled = format!("hash(_idx, _ord) % {} = 0", MIN_RANGE_ROWS.max(rows / RANGES));
        let sample = self.scan.clone().filter(is_sampled).select(written);
        let mut ends =
            connection.prepare(&sample)?.query_map([], |row| row.get(0))?.collect::<Result<BTreeSet<u64>, _>>()?;
        ends.insert(last + 1);
        Ok(Some(ends))
    }

    /// DuckDB's own hash may change with its version.
    fn digests(&self, connection: &Connection, ends: impl IntoIterator<Item = u64>) -> Result<Vec<Digest>, Fault> {
        let mut digests: Vec<Digest> = ends.into_iter().map(|end| Digest { end, hash: 0 }).collect();
        let select = self.scan.select(format!("{} AS written, _idx, _ord", self.relation.written()));
        for batch in connection.prepare(&select)?.stream_arrow([])? {
            let batch = batch?;
            let [written, indexes] = [0, 1].map(|column| batch.column(column).as_primitive::<UInt64Type>().values());
            for ((written, index), place) in
                written.iter().zip(indexes).zip(batch.column(2).as_primitive::<UInt32Type>().values())
            {
                let range = digests.partition_point(|digest| digest.end <= *written);
                let digest =
                    digests.get_mut(range).ok_or_else(|| Fault::Statement("an inventory ends too early".into()))?;
                let id = [*written, *index, u64::from(*place)].map(u64::to_le_bytes);
                digest.hash = digest.hash.wrapping_add(xxh3_64(id.as_flattened()));
            }
        }
        Ok(digests)
    }
}
