//! Divides the rows of a view's source into segments, by their arrival. Pure.

use std::ops::Range;

use raftduck_model::catalog::Positions;
use raftduck_model::{SchemaVersion, TableId};
use raftduck_sql::materialized::{Coverage, Span};
use serde::{Deserialize, Serialize};

/// The size of a segment, and so the rows that are read again after one of them was deleted. A larger table has
/// [`FULL_SEGMENTS`], since each repeats the groups that it shares with others.
const SEGMENT_ROWS: u64 = 1 << 21;
const FULL_SEGMENTS: u64 = 32;
/// The newest segments are merged once they are this many.
const SMALL_SEGMENTS: usize = 8;

/// Consecutive segments, the oldest first. The rows behind the last one are the *tail*.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Segments {
    partitions: usize,
    pub list: Vec<Segment>,
    /// One for each table that the source is joined with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bases: Vec<Basis>,
}

/// The rows of a joined table with which all stored segments are right.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Basis {
    pub table: TableId,
    pub version: SchemaVersion,
    pub end: Positions,
    pub rows: u64,
}

impl Basis {
    pub(super) fn span(&self) -> Span {
        Span { after: vec![0; self.end.len()], until: Some(self.end.clone()) }
    }

    pub(super) fn tail(&self) -> Span {
        Span { after: self.end.clone(), until: None }
    }

    /// Takes in the tail, which has these rows in each partition.
    pub(super) fn extend(&mut self, tail: &[Option<Extent>]) {
        for (end, extent) in self.end.iter_mut().zip(tail) {
            if let Some(extent) = extent {
                (*end, self.rows) = (extent.last, self.rows + extent.rows);
            }
        }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Segment {
    /// The number under which its partial result is stored, if it is.
    pub batch: Option<u64>,
    pub end: Positions,
    /// Counted before the partial result was computed, so a deletion in between shows too.
    pub rows: u64,
}

/// Where some rows of one partition lie in its log.
#[derive(Clone, Copy)]
pub struct Extent {
    pub first: u64,
    pub last: u64,
    pub rows: u64,
}

impl Segments {
    pub fn new(partitions: usize) -> Self {
        Self { partitions, ..Self::default() }
    }

    pub fn span(&self, range: Range<usize>) -> Span {
        Span { after: self.start_of(range.start), until: Some(self.start_of(range.end)) }
    }

    pub fn tail(&self) -> Span {
        Span { after: self.start_of(self.list.len()), until: None }
    }

    fn start_of(&self, index: usize) -> Positions {
        let before = index.checked_sub(1).and_then(|index| self.list.get(index));
        before.map_or_else(|| vec![0; self.partitions], |segment| segment.end.clone())
    }

    pub fn batches(&self) -> impl Iterator<Item = u64> {
        self.list.iter().filter_map(|segment| segment.batch)
    }

    pub(super) fn stored_rows(&self) -> u64 {
        self.list.iter().filter(|segment| segment.batch.is_some()).map(|segment| segment.rows).sum()
    }

    pub(super) fn coverage(&self) -> Coverage {
        let (mut gaps, mut start) = (Vec::new(), 0);
        for (index, _) in self.list.iter().enumerate().filter(|(_, segment)| segment.batch.is_some()) {
            gaps.extend((start < index).then(|| self.span(start..index)));
            start = index + 1;
        }
        gaps.push(Span { after: self.start_of(start), until: None });
        Coverage { segments: self.batches().collect(), gaps }
    }

    /// The stored segments from both ends inwards, since mostly the newest rows are changed, and the oldest deleted.
    pub(super) fn suspects(&self) -> Vec<usize> {
        let count = self.list.len();
        let mut stored: Vec<usize> = (0..count).filter(|index| self.list[*index].batch.is_some()).collect();
        stored.sort_by_key(|index| (*index).min(count - 1 - index));
        stored
    }

    pub fn full_size(&self, new_rows: u64) -> u64 {
        SEGMENT_ROWS.max((self.list.iter().map(|segment| segment.rows).sum::<u64>() + new_rows) / FULL_SEGMENTS)
    }

    /// Makes segments of the tail, which has these rows in each partition. Their sizes are estimates.
    pub fn extend(&mut self, tail: &[Option<Extent>]) {
        let rows: u64 = tail.iter().flatten().map(|extent| extent.rows).sum();
        let (start, count) = (self.start_of(self.list.len()), rows.div_ceil(self.full_size(rows)));
        self.list.extend((1..=count).map(|number| {
            let end = |Extent { first, last, .. }| {
                first - 1 + (u128::from(last - first + 1) * u128::from(number) / u128::from(count)) as u64
            };
            let end = start.iter().zip(tail).map(|(start, extent)| extent.map_or(*start, end)).collect();
            Segment { batch: None, end, rows: rows / count }
        }));
    }

    /// Puts one segment in the place of these.
    pub fn replace(&mut self, range: Range<usize>, batch: Option<u64>, rows: u64) {
        let end = self.start_of(range.end);
        self.list.splice(range, [Segment { batch, end, rows }]);
    }

    /// No longer counts on the partial results of the segments that overlap these rows.
    pub(super) fn discard(&mut self, rows: &[Option<Extent>]) {
        let mut start = vec![0; self.partitions];
        for segment in &mut self.list {
            let mut bounds = start.iter().zip(&segment.end).zip(rows);
            if bounds.any(|((after, until), rows)| rows.is_some_and(|it| it.first <= *until && it.last > *after)) {
                segment.batch = None;
            }
            start.clone_from(&segment.end);
        }
    }

    pub(super) fn discard_all(&mut self) {
        self.list.iter_mut().for_each(|segment| segment.batch = None);
    }

    /// The next neighbours that should become one segment. All of them are stored, or none.
    pub fn mergeable(&self) -> Option<Range<usize>> {
        let (full, mut start, mut rows) = (self.full_size(0), 0, 0);
        for (index, segment) in self.list.iter().enumerate() {
            if rows + segment.rows > full || segment.batch.is_some() != self.list[start].batch.is_some() {
                if index - start > 1 {
                    return Some(start..index);
                }
                (start, rows) = (index, 0);
            }
            rows += segment.rows;
        }
        // These will get more neighbours. Leaving out the large ones bounds how often a row is read again.
        while let Some(first) = self.list.get(start).filter(|first| 2 * first.rows > rows) {
            (start, rows) = (start + 1, rows - first.rows);
        }
        (self.list.len() - start >= SMALL_SEGMENTS).then_some(start..self.list.len())
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use raftduck_duckdb::plain::PlainDuckDb;
    use raftduck_sql::materialized::in_spans;

    use super::*;

    fn segments(batches: &[Option<u64>]) -> Segments {
        let list = (1..).zip(batches).map(|(end, batch)| Segment { batch: *batch, end: vec![end * 10], rows: 5 });
        Segments { list: list.collect(), ..Segments::new(1) }
    }

    #[test]
    fn every_row_is_in_a_stored_segment_or_in_a_gap() {
        let span = |after, until: Option<u64>| Span { after: vec![after], until: until.map(|until| vec![until]) };
        let coverage = segments(&[None, Some(7), Some(3), None, None, Some(4), None]).coverage();
        assert_eq!(coverage.segments, [7, 3, 4]);
        assert_eq!(coverage.gaps, [span(0, Some(10)), span(30, Some(50)), span(60, None)]);
    }

    #[test]
    fn only_the_segments_with_some_of_the_rows_are_discarded() {
        for (first, last, kept) in
            [(10, 10, vec![2, 3]), (11, 20, vec![1, 3]), (20, 21, vec![1]), (31, 40, vec![1, 2, 3])]
        {
            let mut segments = segments(&[Some(1), Some(2), Some(3)]);
            segments.discard(&[Some(Extent { first, last, rows: 2 })]);
            assert_eq!(Vec::from_iter(segments.batches()), kept, "{first} to {last}");
        }
    }

    #[test]
    fn duckdb_skips_the_rows_between_two_gaps() {
        let plain = PlainDuckDb::open_in_memory(256 << 20, 1).unwrap();
        let rows = "SELECT (range % 3 + 1)::UINTEGER AS _part, range::UBIGINT AS _idx FROM range(1000000)";
        plain.execute(&format!("CREATE TABLE t AS {rows}")).unwrap();
        for buckets in [2, 37] {
            let at = |index: u64| Vec::from_iter(index..index + buckets);
            let gaps =
                in_spans(&[Span { after: at(0), until: Some(at(100)) }, Span { after: at(999_000), until: None }]);
            let plan = plain.query(&format!("EXPLAIN (ANALYZE, FORMAT json) FROM t WHERE {gaps}")).unwrap();
            let plan: serde_json::Value = plan[0].column(1).as_string::<i32>().value(0).parse().unwrap();
            assert!(plan["query"]["total_rows_scanned"].as_u64().unwrap() < 250_000, "{plan}");
        }
    }

    #[test]
    fn a_large_tail_is_divided_alike_in_each_partition() {
        let mut segments = Segments::new(3);
        let extent = |first, last| Some(Extent { first, last, rows: SEGMENT_ROWS });
        segments.extend(&[extent(1, 10), None, extent(101, 104)]);
        let ends: Vec<_> = segments.list.iter().map(|segment| segment.end.clone()).collect();
        assert_eq!(ends, [[5, 0, 102], [10, 0, 104]]);
    }

    #[test]
    fn segments_stay_few_and_rows_are_read_few_times() {
        const NEW_ROWS: u64 = 100_000;
        let (mut segments, mut read, rounds) = (Segments::new(1), 0, 20_000);
        for round in 1..=rounds {
            segments.list.push(Segment { batch: Some(round), end: vec![round], rows: NEW_ROWS });
            while let Some(range) = segments.mergeable() {
                let rows = segments.list[range.clone()].iter().map(|segment| segment.rows).sum();
                segments.replace(range, Some(round), rows);
                read += rows;
            }
            assert!(segments.list.len() <= 100, "{} segments in round {round}", segments.list.len());
        }
        assert_eq!(segments.stored_rows(), rounds * NEW_ROWS);
        assert!(read < 10 * rounds * NEW_ROWS, "each row was read again {} times", read / rounds / NEW_ROWS);
    }
}
