//! Rows of a partition, identified by their positions in its log.

use bytes::{BufMut, BytesMut};

use crate::codec::{DecodeError, Reader, Write};
use crate::limits::REWRITTEN_ROWS;

/// Stands where runs have their number, if spans follow instead. From [`crate::Feature::EntrySpans`] on.
const SPANS_FORM: u32 = u32::MAX;
/// Deleting takes about as long as writing so many bytes: for each run, for each row in it, and for each row in a span.
const RUN_BYTES: usize = 224;
const LISTED_ROW_BYTES: usize = 32;
const SPANNED_ROW_BYTES: usize = 4;

/// A sorted set of rows of one table in one partition. It has either runs or spans.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowIds {
    runs: Vec<RowRange>,
    spans: Vec<EntrySpan>,
}

/// All rows that are left of the log entries from `first` to `last`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntrySpan {
    pub first: u64,
    pub last: u64,
    /// How many there were when they were read. Applied entries gain no rows, so the same number means the same rows.
    pub rows: u32,
}

/// Consecutive rows of one log entry. They are identified by the hidden columns `_idx` and `_ord` of the physical
/// table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RowRange {
    /// The entry's index.
    pub index: u64,
    /// The position of the first row in the entry.
    pub first: u32,
    pub last: u32,
}

impl RowRange {
    fn rows(self) -> usize {
        (self.last - self.first) as usize + 1
    }
}

impl RowIds {
    pub const MAX_SPANS: usize = 32;

    /// The rows with these entries and positions, which may be unsorted and contain duplicates.
    pub fn new(mut places: Vec<(u64, u32)>) -> Self {
        places.sort_unstable();
        places.dedup();
        let mut runs: Vec<RowRange> = Vec::new();
        for (index, place) in places {
            match runs.last_mut() {
                Some(run) if run.index == index && run.last + 1 == place => run.last = place,
                _ => runs.push(RowRange { index, first: place, last: place }),
            }
        }
        Self { runs, spans: Vec::new() }
    }

    /// At most [`Self::MAX_SPANS`], which are sorted and do not overlap.
    pub fn of_spans(spans: Vec<EntrySpan>) -> Self {
        Self { runs: Vec::new(), spans }
    }

    pub fn spans(&self) -> &[EntrySpan] {
        &self.spans
    }

    /// The SQL condition that a row of the partition is in one of the spans. None if there are none.
    pub fn span_condition(&self) -> Option<String> {
        let each: Vec<_> =
            self.spans.iter().map(|span| format!("_idx BETWEEN {} AND {}", span.first, span.last)).collect();
        (!each.is_empty()).then(|| format!("({})", each.join(" OR ")))
    }

    /// The rows as runs, with gaps between all runs of an entry.
    pub fn runs(&self) -> &[RowRange] {
        &self.runs
    }

    /// The entry and the position of each row in the runs.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        self.runs.iter().flat_map(|run| (run.first..=run.last).map(|place| (run.index, place)))
    }

    /// Whether the runs have this row.
    pub fn contains(&self, (index, place): (u64, u32)) -> bool {
        let run = self.runs.get(self.runs.partition_point(|run| (run.index, run.last) < (index, place)));
        run.is_some_and(|run| run.index == index && run.first <= place)
    }

    pub fn rows(&self) -> usize {
        self.runs.iter().map(|run| run.rows()).chain(self.spans.iter().map(|span| span.rows as usize)).sum()
    }

    /// The written bytes that are as much work as deleting these rows.
    pub fn work_bytes(&self) -> usize {
        match self.rows() {
            rows if self.spans.is_empty() => self.runs.len() * RUN_BYTES + rows * LISTED_ROW_BYTES,
            rows if rows <= REWRITTEN_ROWS => rows * SPANNED_ROW_BYTES,
            // Longer spans are only hidden.
            _ => 0,
        }
    }

    /// Appends the encoded rows. Each run has three numbers: its entry, relative to that of the previous run; its first
    /// position, relative to the last one of the previous run if that has the same entry; and the number of positions
    /// that follow.
    pub fn encode(&self, out: &mut BytesMut) {
        if !self.spans.is_empty() {
            out.put_u32_le(SPANS_FORM);
            out.put_u32_le(self.spans.len() as u32);
            for span in &self.spans {
                out.put_u64_le(span.first);
                out.put_u64_le(span.last);
                out.put_u32_le(span.rows);
            }
            return;
        }
        out.put_u32_le(self.runs.len() as u32);
        let (mut index, mut last_place) = (0, 0);
        for run in &self.runs {
            if run.index != index {
                last_place = 0;
            }
            out.put_varint(run.index - index);
            out.put_varint((run.first - last_place).into());
            out.put_varint((run.last - run.first).into());
            (index, last_place) = (run.index, run.last);
        }
    }

    /// Decodes what [`RowIds::encode`] wrote.
    ///
    /// # Errors
    /// If the rows are not sorted, or runs have more than [`REWRITTEN_ROWS`].
    pub fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        const MALFORMED: DecodeError = DecodeError::Invalid("the rows are not valid, or not sorted");
        let (mut index, mut last_place, mut rows) = (0_u64, None, 0);
        let count = input.u32("runs of rows")?;
        if count == SPANS_FORM {
            return Self::decode_spans(input);
        }
        let mut runs = Vec::new();
        for _ in 0..count {
            let step = input.varint("entry")?;
            if step > 0 {
                last_place = None;
            }
            index = index.checked_add(step).ok_or(MALFORMED)?;
            let skipped = input.varint("place")?;
            // Adjacent runs of one entry would have been encoded as one run.
            if last_place.is_some() && skipped < 2 {
                return Err(MALFORMED);
            }
            let first = u64::from(last_place.unwrap_or(0_u32)).checked_add(skipped).ok_or(MALFORMED)?;
            let last = first.checked_add(input.varint("length")?).ok_or(MALFORMED)?;
            let run = RowRange { index, first: narrow(first)?, last: narrow(last)? };
            rows += run.rows();
            if rows > REWRITTEN_ROWS {
                return Err(DecodeError::Invalid("more rows than one entry may delete"));
            }
            last_place = Some(run.last);
            runs.push(run);
        }
        Ok(Self { runs, spans: Vec::new() })
    }

    fn decode_spans(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut spans = Vec::new();
        for _ in 0..input.count("spans of entries", 20)? {
            spans.push(EntrySpan { first: input.u64("entry")?, last: input.u64("entry")?, rows: input.u32("rows")? });
        }
        let is_valid = (1..=Self::MAX_SPANS).contains(&spans.len())
            && spans.iter().all(|span| span.first <= span.last)
            && spans.is_sorted_by(|one, next| one.last < next.first);
        if is_valid {
            Ok(Self::of_spans(spans))
        } else {
            Err(DecodeError::Invalid("the spans are not valid, or not sorted"))
        }
    }
}

fn narrow(place: u64) -> Result<u32, DecodeError> {
    u32::try_from(place).map_err(|_| DecodeError::Invalid("a position beyond the largest one"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decoded(bytes: Vec<u8>) -> Result<RowIds, DecodeError> {
        let mut input = Reader::new(bytes.into());
        let rows = RowIds::decode(&mut input)?;
        input.finish()?;
        Ok(rows)
    }

    #[test]
    fn neighbours_become_one_run() {
        let rows = RowIds::new(vec![(7, 2), (3, 9), (7, 1), (7, 1), (7, 4), (8, 5)]);
        let run = |index, first, last| RowRange { index, first, last };
        assert_eq!(rows.runs(), [run(3, 9, 9), run(7, 1, 2), run(7, 4, 4), run(8, 5, 5)]);
        assert_eq!(rows.rows(), 5);
    }

    #[test]
    fn what_is_no_list_of_rows_is_refused() {
        let runs = |runs: &[[u8; 3]]| [&(runs.len() as u32).to_le_bytes(), runs.concat().as_slice()].concat();
        assert_eq!(decoded(runs(&[[1, 0, 0], [0, 2, 0]])).unwrap().rows(), 2);
        assert!(decoded(runs(&[[1, 0, 0], [0, 1, 0]])).is_err(), "they touch");
        assert!(decoded(runs(&[[1, 0, 0], [0, 0, 0]])).is_err(), "twice");
        let many = [&1_u32.to_le_bytes()[..], &[1, 0], &[0xff, 0xff, 0x7f]].concat();
        assert!(decoded(many).is_err(), "too many");
    }

    #[test]
    fn spans_keep_their_bytes_and_may_not_overlap() {
        let span = [3, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0];
        let golden = [&[255, 255, 255, 255, 1, 0, 0, 0][..], &span].concat();
        let (rows, mut bytes) = (RowIds::of_spans(vec![EntrySpan { first: 3, last: 9, rows: 5 }]), BytesMut::new());
        rows.encode(&mut bytes);
        assert_eq!(bytes, golden);
        assert_eq!(decoded(golden).unwrap(), rows);
        assert!(decoded([&[255, 255, 255, 255, 2, 0, 0, 0][..], &span, &span].concat()).is_err());
    }

    proptest! {
        #[test]
        fn rows_are_read_back(places in prop::collection::vec((0_u64..9, 0_u32..40), 0..60), far: u64) {
            let far = (far, u32::MAX);
            let rows = RowIds::new(places.into_iter().chain([far]).collect());
            let mut bytes = BytesMut::new();
            rows.encode(&mut bytes);
            prop_assert_eq!(decoded(bytes.to_vec()).unwrap(), rows);
        }

        #[test]
        fn garbage_is_an_error_and_no_panic(bytes: Vec<u8>) {
            let _ = decoded(bytes);
        }
    }
}
