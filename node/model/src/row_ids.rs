//! Rows of a partition, identified by their positions in its log.

use bytes::{BufMut, BytesMut};

use crate::codec::{DecodeError, Reader, Write};
use crate::limits::REWRITTEN_ROWS;

/// A sorted set of rows of one table in one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowIds(Vec<RowRange>);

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
        Self(runs)
    }

    /// The rows as runs, with gaps between all runs of an entry.
    pub fn runs(&self) -> &[RowRange] {
        &self.0
    }

    /// The entry and the position of each row.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        self.0.iter().flat_map(|run| (run.first..=run.last).map(|place| (run.index, place)))
    }

    pub fn rows(&self) -> usize {
        self.0.iter().map(|run| run.rows()).sum()
    }

    /// Appends the encoded rows. Each run has three numbers: its entry, relative to that of the previous run; its first
    /// position, relative to the last one of the previous run if that has the same entry; and the number of positions
    /// that follow.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u32_le(self.0.len() as u32);
        let (mut index, mut last_place) = (0, 0);
        for run in &self.0 {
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
    /// If the rows are not sorted, or more than [`REWRITTEN_ROWS`].
    pub fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        const MALFORMED: DecodeError = DecodeError::Invalid("the rows are not valid, or not sorted");
        let (mut index, mut last_place, mut rows) = (0_u64, None, 0);
        let count = input.count("runs of rows", 3)?;
        let mut runs = Vec::with_capacity(count);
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
        Ok(Self(runs))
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
