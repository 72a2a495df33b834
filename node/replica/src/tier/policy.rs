//! Decides which of a table's files are written again, or return to the stores. Pure.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::bounds::Value;
use raftduck_model::tier::{Slice, Slices};
use raftduck_model::{ColumnType, Table};

use crate::rows::FileSizes;

/// A file is written again once a slice has less than so many percent of its rows. After a split, each half has.
const MIN_LIVE_PERCENT: u64 = 60;
/// Or once so many runs of its rows have returned, or the first did so long ago. That erases deleted rows.
const MAX_RECALLED_RUNS: usize = 4_096;
const ERASE_AFTER: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// So many small files are merged at least.
const MERGED_FILES: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Upkeep {
    Recall(Arc<Slice>),
    Rewrite(Slices),
}

/// `now` is in microseconds since the Unix epoch.
pub(super) fn upkeep(table: &Table, slices: &[Arc<Slice>], sizes: FileSizes, now: u64) -> Option<Upkeep> {
    let live = Vec::from_iter(slices.iter().filter(|slice| slice.deleted_by.is_none()));
    if let Some(slice) = live.iter().rev().find(|slice| is_too_young(table, slice, now)) {
        return Some(Upkeep::Recall(Arc::clone(slice)));
    }
    if let Some(slice) = live.iter().find(|slice| is_outdated(table, slice, now)) {
        return Some(Upkeep::Rewrite([Arc::clone(slice)].into()));
    }
    // Like a binary counter, so each row is written again only a few times.
    let (mut merged, mut rows, mut bytes) = (Vec::new(), 0, 0);
    for slice in live.into_iter().rev() {
        let own = u64::from(slice.rows);
        (rows, bytes) = (rows + own, bytes + slice.share(slice.file.unpacked_bytes));
        if rows > sizes.rows || bytes > sizes.unpacked_bytes || merged.len() >= MERGED_FILES - 1 && 2 * own > rows {
            break;
        }
        merged.push(Arc::clone(slice));
    }
    (merged.len() >= MERGED_FILES).then(|| Upkeep::Rewrite(merged.into()))
}

/// Whether the table's options keep some of its rows on the stores. Clocks may differ by an eighth of the age.
pub(super) fn is_too_young(table: &Table, slice: &Slice, now: u64) -> bool {
    let Some(tiering) = table.tiering() else { return true };
    let newest = || {
        let (column, version) = (&table.columns[tiering.position], slice.file.version);
        // Most files have the table's columns in their places, and rewinding copies it.
        let place = match table.is_revised_since(version) {
            true if table.converts_since(version) => None,
            true => table.at(version).position_of(table.column_id(tiering.position)),
            false => Some(tiering.position),
        }?;
        let (_, bounds) = slice.file.bounds.iter().find(|(bounded, _)| *bounded as usize == place)?;
        let Some(Value::Int(newest)) = bounds.max else { return None };
        Some(match column.kind {
            ColumnType::Date => newest * 86_400_000_000,
            ColumnType::TimestampNs => newest / 1_000,
            _ => newest,
        })
    };
    newest().is_some_and(|newest| newest > i128::from(now) - (tiering.age * 7 / 8).as_micros() as i128)
}

pub(super) fn is_elsewhere(table: &Table, slice: &Slice) -> bool {
    table.tiering().is_some_and(|tiering| tiering.location != slice.file.name.location)
}

fn is_outdated(table: &Table, slice: &Slice, now: u64) -> bool {
    let Slice { file, rows, recalled, recalled_since, .. } = slice;
    !slice.is_counted
        || u64::from(*rows) * 100 < u64::from(file.rows) * MIN_LIVE_PERCENT
        || recalled.runs().len() > MAX_RECALLED_RUNS
        || recalled_since.is_some_and(|since| Duration::from_micros(now.saturating_sub(since)) > ERASE_AFTER)
        || is_elsewhere(table, slice)
        || table.converts_since(file.version)
}

#[cfg(test)]
mod tests {
    use raftduck_model::Column;
    use raftduck_model::bounds::Bounds;
    use raftduck_model::tier::{File, FileName};

    use super::*;

    const DAY: u64 = 86_400_000_000;
    const SIZES: FileSizes = FileSizes { rows: 100_000, unpacked_bytes: u64::MAX };

    fn table(options: &[(&str, &str)]) -> Table {
        let options = options.iter().map(|(name, value)| (name.to_string(), Some(value.to_string()))).collect();
        Table { columns: vec![Column::new("day", ColumnType::Date)], ..Table::default() }
            .with_options(&options)
            .unwrap()
    }

    /// Its newest row is of day 10.
    fn slice(rows: u32) -> Slice {
        let (name, bounds) =
            (FileName { location: "cold".into(), path: "f".into() }, vec![(0, Bounds::between(0, 10))]);
        Slice::whole(File { name, rows, bounds, ..File::default() })
    }

    #[test]
    fn files_follow_the_options_and_lose_their_dead_rows() {
        let next =
            |options: &[(&str, &str)], slice: Slice| match upkeep(&table(options), &[slice.into()], SIZES, 20 * DAY) {
                Some(Upkeep::Recall(_)) => "recall",
                Some(Upkeep::Rewrite(_)) => "rewrite",
                None => "stay",
            };
        let usual = [("move_after", "5 days"), ("move_to", "cold")];
        assert_eq!(next(&usual, slice(10)), "stay");
        assert_eq!(next(&[], slice(10)), "recall");
        assert_eq!(next(&[], Slice { deleted_by: Some(1), ..slice(10) }), "stay");
        assert_eq!(next(&[("move_after", "15 days"), usual[1]], slice(10)), "recall");
        assert_eq!(next(&[usual[0], ("move_to", "colder")], slice(10)), "rewrite");
        assert_eq!(next(&usual, slice(10).without(&[1], 19 * DAY)), "stay");
        assert_eq!(next(&usual, slice(10).without(&[1], 12 * DAY)), "rewrite");
        assert_eq!(next(&usual, slice(10).without(&[1, 2, 3, 4, 5], 19 * DAY)), "rewrite");
    }

    #[test]
    fn a_trickle_leaves_few_files_and_is_written_few_times() {
        let (table, mut slices, mut written) = (table(&[("move_after", "1 day"), ("move_to", "cold")]), Vec::new(), 0);
        for _ in 0..10_000 {
            slices.push(Arc::new(slice(50)));
            while let Some(Upkeep::Rewrite(merged)) = upkeep(&table, &slices, SIZES, 20 * DAY) {
                let rows = merged.iter().map(|slice| slice.rows).sum();
                slices.splice(slices.len() - merged.len().., [Arc::new(slice(rows))]);
                written += rows;
            }
        }
        assert!(slices.len() < 60 && written < 8 * 500_000, "{} files, {written} rows", slices.len());
    }
}
