//! Parquet. A scan fetches the footers of the files that it needs, and then only the needed column chunks of the row
//! groups that their statistics do not rule out.

mod blocks;
mod footer;
mod row_group;
mod types;

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_duckdb::RemoteFiles;
use raftduck_duckdb::source_scan::{Batches, Scan};
use raftduck_formats::PartialType;
use raftduck_model::Column;

use self::footer::{Footer, Footers};
use self::row_group::RowGroup;
use crate::selection::Selection;
use crate::set::{FileSet, Schema};

/// The most row groups that are fetched before a thread asks for them, and the bytes from which on no more are.
const AHEAD_GROUPS: usize = 8;
const AHEAD_BYTES: u64 = 8 << 20;

/// The columns are those of the first file, or with `union_by_name` those of all.
pub(crate) fn inspect(set: &FileSet, remote: &RemoteFiles) -> Result<Schema, String> {
    let count = if set.options.union_by_name { set.files.len() } else { 1 };
    let mut footers = Footers::new((0..count).collect());
    let (mut stored, mut rows, mut bytes) = (Vec::<(Column, PartialType)>::new(), 0.0, 0.0);
    while let Some(footer) = footers.next(set, remote)? {
        let known = stored.len();
        set.with_file(footer.file, || {
            let columns = footer.columns(set.options.binary_as_string)?;
            for (column, field) in columns.into_iter().zip(footer.reader.schema().fields()) {
                let shown = PartialType::of_arrow(&column.kind, field.data_type(), None);
                match stored.iter_mut().take(known).find(|(it, _)| it.name.eq_ignore_ascii_case(&column.name)) {
                    None => stored.push((column, shown)),
                    Some((Column { name, kind, .. }, seen)) => {
                        let conflict = || format!("column {name:?} is {}, and {kind} in other files", column.kind);
                        *seen = std::mem::take(seen).join(shown, false).ok_or_else(conflict)?;
                        if *kind != column.kind {
                            *kind = seen.kind();
                        }
                    }
                }
            }
            Ok(())
        })?;
        rows += footer.reader.metadata().file_metadata().num_rows() as f64;
        bytes += set.size(footer.file) as f64;
    }
    let all_bytes: f64 = set.files.iter().map(|file| file.size as f64).sum();
    let stored = stored.into_iter().map(|(column, _)| column).collect();
    Ok(Schema { stored, rows: (rows * all_bytes / bytes) as u64, ..Schema::default() })
}

pub(crate) struct ParquetScan {
    selection: Arc<Selection>,
    progress: Mutex<Progress>,
}

struct Progress {
    footers: Footers,
    /// The needed row groups of the current file.
    found: VecDeque<(Arc<Footer>, usize)>,
    /// Those that are being fetched.
    ahead: VecDeque<RowGroup>,
    taken: usize,
}

impl ParquetScan {
    pub(crate) fn new(selection: Arc<Selection>) -> Self {
        let footers = Footers::new(selection.needed_files());
        let progress = Progress { footers, found: VecDeque::new(), ahead: VecDeque::new(), taken: 0 };
        Self { selection, progress: Mutex::new(progress) }
    }

    fn next_group(&self) -> Result<Option<RowGroup>, String> {
        let (selection, files) = (&self.selection, &self.selection.files);
        let Progress { footers, found, ahead, taken } = &mut *self.progress.lock();
        // It reads further ahead as it goes on, so that a LIMIT fetches little.
        let wanted = (*taken / 2).min(AHEAD_GROUPS) + 1;
        while ahead.len() < wanted && ahead.iter().map(RowGroup::requested_bytes).sum::<u64>() < AHEAD_BYTES {
            if let Some((footer, group)) = found.pop_front() {
                ahead.push_back(files.set.with_file(footer.file, || RowGroup::request(selection, &footer, group))?);
                continue;
            }
            let Some(footer) = footers.next(&files.set, &files.remote)?.map(Arc::new) else { break };
            let needed = files.set.with_file(footer.file, || Ok(footer.needed_groups(selection)))?;
            found.extend(needed.into_iter().map(|group| (Arc::clone(&footer), group)));
        }
        *taken += 1;
        Ok(ahead.pop_front())
    }
}

impl Scan for ParquetScan {
    fn threads(&self) -> usize {
        self.selection.files.remote.threads()
    }

    fn next(&self) -> Result<Option<Batches>, String> {
        self.next_group()?.map(RowGroup::read).transpose()
    }
}
