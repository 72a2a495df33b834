//! The SQL that finds new and deleted rows by their ids: see [`crate::Source::query_ids`].

use arrow::array::{Int64Array, RecordBatch};
use arrow::error::ArrowError;
use futures::TryStreamExt;
use raftduck_model::{PartitionId, Partitioning, Slot, tier};

use crate::error::Error;
use crate::manifest::{PendingWrites, Positions, Segment};
use crate::parquet_file::column;
use crate::snapshot::Batches;

/// New rows are counted in chunks of about this size, from which segments are put together.
pub(super) const CHUNK_ROWS: u64 = 32 << 10;

const ENTRIES: &str = "SELECT _part, _idx, count(*) AS n, min(rowid) AS low, max(rowid) AS high FROM ids";
const EXTENT: &str = "sum(n)::BIGINT AS n, min(low) AS low, max(high) AS high";

/// A number of rows, and the range of DuckDB's row ids in which they lie. With that, a scan skips most row groups.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub rows: u64,
    pub low: u64,
    pub high: u64,
}

impl Extent {
    pub(super) const EMPTY: Self = Self { rows: 0, low: u64::MAX, high: 0 };

    pub(super) fn add(&mut self, other: Self) {
        *self = Self { rows: self.rows + other.rows, low: self.low.min(other.low), high: self.high.max(other.high) };
    }
}

/// Writes queries for a table whose rows are in these partitions, which are in order.
pub(super) struct Queries(pub Vec<PartitionId>);

impl Queries {
    pub(super) const COUNT: &str = "SELECT count(*) AS n FROM ids";

    /// The `part`, last `_idx` (`upto`) and extent of each chunk of the rows in a range.
    pub(super) fn chunks(&self, after: &Positions, upto: &Positions) -> String {
        format!(
            "SELECT _part::BIGINT AS part, max(_idx)::BIGINT AS upto, {EXTENT} FROM (
                 SELECT *, sum(n) OVER (PARTITION BY _part ORDER BY _idx) // {CHUNK_ROWS} AS chunk
                 FROM ({ENTRIES} WHERE {} GROUP BY ALL)
             ) GROUP BY _part, chunk",
            self.is_in(after, upto)
        )
    }

    /// The `place` and extent of each segment that has rows which meet a condition. It must exclude earlier segments.
    pub(super) fn census(&self, condition: &str, segments: &[Segment]) -> String {
        let bounds = self.0.iter().map(|id| format!("({id}, {})", list(segments.iter().map(|it| it.upto.get(*id)))));
        format!(
            "SELECT place, {EXTENT} FROM ({ENTRIES} WHERE {condition} GROUP BY ALL) ASOF JOIN (
                 SELECT part, upto, min(place) AS place FROM (
                     SELECT part, unnest(bounds) AS upto, unnest(range(len(bounds))) AS place
                     FROM (VALUES {}) AS partitions(part, bounds)
                 ) GROUP BY ALL
             ) ON _part = part AND _idx <= upto GROUP BY place",
            bounds.collect::<Vec<_>>().join(", ")
        )
    }

    /// Bitmaps of the rows that meet a condition, in words of 64 rows.
    pub(super) fn bitmaps(condition: &str, map: Option<Partitioning>, splits: u32) -> String {
        // The partition that each row had when the segment was written.
        let part = map.filter(|map| map.splits > splits).map_or("_part".to_owned(), |map| {
            let ancestors = (1..map.nth(map.count()).0).map(|id| map.at(splits).ancestor(PartitionId(id)).0.into());
            format!("({})[_part]::UINTEGER", list(ancestors))
        });
        format!(
            "SELECT {part} AS _part, _idx, (_ord // 64)::UINTEGER AS _word, bit_or(1::UBIGINT << (_ord % 64)) AS _bits
             FROM ids WHERE {condition} GROUP BY ALL ORDER BY ALL"
        )
    }

    /// The condition for the rows of a segment.
    pub(super) fn is_between(&self, after: &Positions, upto: &Positions, Extent { low, high, .. }: Extent) -> String {
        let condition = format!("rowid BETWEEN {low} AND {high} AND {}", self.is_in(after, upto));
        if high == tier::ROWID { format!("{condition} AND {}", self.is_in_each(after, upto)) } else { condition }
    }

    /// The same as [`Self::is_in`], in a form by which a scan skips files of moved rows, each of which has one partition.
    fn is_in_each(&self, after: &Positions, upto: &Positions) -> String {
        let ranges =
            self.0.iter().map(|id| (id, after.get(*id), upto.get(*id))).filter(|(_, after, upto)| after < upto);
        let ranges = ranges.map(|(id, after, upto)| format!(" OR _part = {id} AND _idx > {after} AND _idx <= {upto}"));
        format!("(false{})", String::from_iter(ranges))
    }

    /// The condition for the rows of these writes.
    pub(super) fn is_written_by(writes: &[PendingWrites]) -> String {
        let (least, slots) = (writes.iter().map(|it| it.first).min().unwrap_or_default(), u64::from(Slot::MAX.0));
        let one = |PendingWrites { partition, first, last }: &PendingWrites| {
            format!("_part = {partition} AND _idx BETWEEN {first} AND {last} AND (_idx & {slots}) = {}", first & slots)
        };
        format!("_idx >= {least} AND ({})", writes.iter().map(one).collect::<Vec<_>>().join(" OR "))
    }

    fn is_in(&self, after: &Positions, upto: &Positions) -> String {
        let most = self.0.iter().map(|id| upto.get(*id)).max().unwrap_or_default();
        format!("{} AND _idx <= {most} AND _idx <= {}", self.is_after(after), position(&self.0, upto))
    }

    pub(super) fn is_after(&self, positions: &Positions) -> String {
        // DuckDB compares only the constant with the statistics of row groups.
        let least = self.0.iter().map(|id| positions.get(*id)).min().unwrap_or_default();
        format!("_idx > {least} AND _idx > {}", position(&self.0, positions))
    }
}

/// The position of a row's partition, by binary search. DuckDB takes several times as long to index a list.
fn position(partitions: &[PartitionId], positions: &Positions) -> String {
    match partitions.split_at(partitions.len() / 2) {
        (lower @ [.., last], upper) => {
            let (lower, upper) = (position(lower, positions), position(upper, positions));
            format!("CASE WHEN _part <= {last} THEN {lower} ELSE {upper} END")
        }
        (_, only) => format!("{}::UBIGINT", only.first().map_or(0, |id| positions.get(*id))),
    }
}

/// A long list is parsed much faster as a text than as expressions.
fn list(numbers: impl Iterator<Item = u64>) -> String {
    format!("'{:?}'::UBIGINT[]", numbers.collect::<Vec<_>>())
}

/// Collects these BIGINT columns of a result.
pub(super) async fn numbers<const N: usize>(mut result: Batches<'_>, names: [&str; N]) -> Result<Vec<[u64; N]>, Error> {
    let mut rows = Vec::new();
    while let Some(batch) = result.try_next().await? {
        let columns = columns(&batch, &names).map_err(Error::encode)?;
        rows.extend((0..batch.num_rows()).map(|row| std::array::from_fn(|place| columns[place].value(row) as u64)));
    }
    Ok(rows)
}

fn columns<'a>(batch: &'a RecordBatch, names: &[&str]) -> Result<Vec<&'a Int64Array>, ArrowError> {
    names.iter().map(|name| column(batch, name)).collect()
}
