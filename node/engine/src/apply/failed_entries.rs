//! Log entries that this store failed to apply, recorded beside its file.
//!
//! An entry with invalid content is refused, which all replicas do alike (see [`Fault`]). But DuckDB can also fail
//! internally on an entry, or crash the process. Then the store restarts from its last checkpoint, and has to apply the
//! entry again. So the entries of each DuckDB transaction are recorded while it is written. After a failure they are
//! applied in smaller and smaller pieces, and an entry that fails alone [`TRIES`] times blocks its partition, while the
//! store serves the others. An operator can then skip the entry on all replicas, see docs/operating/recovery.md.
//! A store with another build or more memory tries it again.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use raftduck_duckdb::Fault;
use raftduck_model::{LogId, PartitionId, TableId};
use serde::{Deserialize, Serialize};

const FILE: &str = "unapplied.json";
/// The file with the entries that are being applied: a byte that is 1 if there are any, the length of a [`Record`], and
/// the record. It is not synced, since it only has to survive a crash of the process.
const IN_PROGRESS: &str = "applying";
const HEADER_BYTES: usize = 5;
const FORMAT: u32 = 1;
/// How many times an entry fails alone before it blocks its partition. If the process is killed while it applies the
/// entry, that counts too.
const TRIES: u32 = 3;
/// The number of pieces into which one partition's failed entries are divided.
const PIECES: u64 = 16;
/// The most partitions that an error names.
const MOST_NAMED: usize = 8;

/// The entry that blocks a partition, because this store cannot apply it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "{} cannot be applied: {reason}; docs/operating/recovery.md says how to pass over it",
    describe(*.partition, *.entry, *.table)
)]
pub struct BlockedEntry {
    pub partition: PartitionId,
    pub entry: LogId,
    /// The table that it writes to or changes, if that is known.
    pub table: Option<TableId>,
    pub reason: String,
}

fn describe(partition: PartitionId, entry: LogId, table: Option<TableId>) -> String {
    let table = table.map(|table| format!(", of table {table},")).unwrap_or_default();
    format!("entry {} of partition {partition}{table}", entry.index)
}

/// Entries of one partition that were being applied when the store failed. Any of them may have been the cause.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct FailedRange {
    partition: PartitionId,
    first: LogId,
    /// The index of the last entry.
    last: u64,
    /// The table of the first entry.
    table: Option<TableId>,
    reason: String,
    /// The build and the memory with which the entries failed. With others, they are tried again.
    under: String,
    /// How many times the entry failed alone in its transaction.
    failures: u32,
}

impl FailedRange {
    /// The entry, if it blocks its partition. None if it will be tried again.
    fn blocked(&self) -> Option<BlockedEntry> {
        let Self { partition, first: entry, table, reason, failures, .. } = self.clone();
        (failures >= TRIES).then_some(BlockedEntry { partition, entry, table, reason })
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    entries: Vec<FailedRange>,
}

/// The entries of one transaction, by partition.
#[derive(Clone, Default, Debug)]
pub(crate) struct Attempt(BTreeMap<PartitionId, Span>);

/// Consecutive entries of one partition's log.
#[derive(Clone, Copy, Debug)]
struct Span {
    first: LogId,
    /// The index of the last entry.
    last: u64,
    /// The table of the first entry.
    table: Option<TableId>,
}

impl Attempt {
    /// The entries must be in log order for each partition.
    pub(crate) fn of(entries: impl IntoIterator<Item = (PartitionId, LogId, Option<TableId>)>) -> Self {
        let mut parts = BTreeMap::new();
        for (partition, entry, table) in entries {
            parts.entry(partition).or_insert(Span { first: entry, last: entry.index, table }).last = entry.index;
        }
        Self(parts)
    }

    fn is_one_entry(&self) -> bool {
        self.0.len() == 1 && self.0.values().all(|span| span.first.index == span.last)
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (partition, Span { first, last, table })) in self.0.iter().take(MOST_NAMED).enumerate() {
            let comma = if number > 0 { ", " } else { "" };
            write!(f, "{comma}{}", describe(*partition, *first, *table))?;
            if first.index < *last {
                write!(f, " and those up to {last}")?;
            }
        }
        match self.0.len().saturating_sub(MOST_NAMED) {
            0 => Ok(()),
            more => write!(f, " and entries of {more} more partitions"),
        }
    }
}

pub(crate) struct FailedEntries {
    folder: PathBuf,
    /// See [`FailedRange::under`].
    under: String,
    in_progress: Option<File>,
    known: Mutex<BTreeMap<PartitionId, FailedRange>>,
    /// Partitions that were blocked for reasons that every start finds again. So these are not recorded in the file.
    unrecorded: Mutex<BTreeMap<PartitionId, BlockedEntry>>,
}

impl FailedEntries {
    /// Reads what the last process recorded. If that fails, only the count of failures is lost.
    pub(crate) fn open(folder: &Path, memory_bytes: u64) -> Self {
        let under = format!("{}, {memory_bytes} bytes of memory", raftduck_duckdb::build());
        let unreadable = |error: io::Error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "the record of entries that failed cannot be read");
            }
            Vec::new()
        };
        let failed = fs::read(folder.join(FILE)).and_then(|text| entries(&text)).unwrap_or_else(unreadable);
        let interrupted = read_in_progress(&folder.join(IN_PROGRESS)).unwrap_or_else(unreadable);
        let changed = !interrupted.is_empty();
        let is_current = |range: &FailedRange| range.under == under && !is_disk_failure(&range.reason);
        let entries = failed.into_iter().chain(interrupted).filter(is_current);
        let known: BTreeMap<_, _> = entries.map(|range| (range.partition, range)).collect();
        let in_progress = File::options().create(true).truncate(false).write(true).open(folder.join(IN_PROGRESS));
        let in_progress = in_progress.inspect_err(
            |error| tracing::warn!(%error, "the record of entries that are being applied cannot be opened"),
        );
        let failed_entries = Self {
            folder: folder.to_owned(),
            under,
            in_progress: in_progress.ok(),
            known: Mutex::new(known),
            unrecorded: Mutex::default(),
        };
        if changed {
            failed_entries.write(&failed_entries.known.lock());
            failed_entries.end();
        }
        for blocked in failed_entries.all_blocked() {
            tracing::error!(%blocked, "a partition is blocked");
        }
        failed_entries
    }

    /// The entry that blocks the partition, if one does.
    pub(crate) fn blocked(&self, partition: PartitionId) -> Option<BlockedEntry> {
        let unrecorded = self.unrecorded.lock().get(&partition).cloned();
        unrecorded.or_else(|| self.known.lock().get(&partition).and_then(FailedRange::blocked))
    }

    pub(crate) fn all_blocked(&self) -> Vec<BlockedEntry> {
        let unrecorded = self.unrecorded.lock().clone();
        let known = self.known.lock().values().filter_map(FailedRange::blocked).collect::<Vec<_>>();
        let others = known.into_iter().filter(|blocked| !unrecorded.contains_key(&blocked.partition));
        unrecorded.values().cloned().chain(others).collect()
    }

    /// The piece that the entry belongs to, if it was being applied when the store failed. Each piece has to be applied
    /// separately from all other entries. So the next failure has fewer entries as its possible cause, and in the end
    /// only one.
    ///
    /// In most cases, the process was only killed, possibly while thousands of entries shared the transaction. A
    /// transaction with one entry takes as long as one with a thousand, so the replicas would lag behind for long if
    /// each entry had its own.
    pub(crate) fn piece(&self, partition: PartitionId, index: u64) -> Option<u64> {
        let known = self.known.lock();
        let range = known.get(&partition)?;
        let (first, last) = (range.first.index, range.last);
        let entries = last.saturating_sub(first) / PIECES + 1;
        (first..=last).contains(&index).then(|| (index - first) / entries)
    }

    /// Blocks the partition at this entry until a snapshot includes it, or until the process ends.
    pub(crate) fn block(&self, partition: PartitionId, entry: LogId, reason: String) {
        let blocked = BlockedEntry { partition, entry, table: None, reason };
        tracing::error!(%blocked, "a partition is blocked");
        self.unrecorded.lock().insert(partition, blocked);
    }

    /// Records that these entries are being applied, in case this process ends before they are.
    pub(crate) fn begin(&self, attempt: &Attempt) {
        let Some(in_progress) = &self.in_progress else { return };
        let entries = self.failed_ranges(attempt, "the process ended while it was applied");
        let Ok(record) = serde_json::to_vec(&Record { format: FORMAT, entries }) else { return };
        let mut bytes = vec![1];
        bytes.extend((record.len() as u32).to_le_bytes());
        bytes.extend(record);
        // If this fails, the next process only has to find the failing entry again.
        let _ = in_progress.write_all_at(&bytes, 0);
    }

    /// Records that nothing is being applied.
    pub(crate) fn end(&self) {
        let _ = self.in_progress.as_ref().map(|in_progress| in_progress.write_all_at(&[0], 0));
    }

    /// Records that the store failed to apply these entries. Returns the fault with their positions in its text. If the
    /// volume has no room for a checkpoint, nothing is recorded: only checkpoints free memory, so any entry would fail.
    pub(crate) fn failed(&self, attempt: &Attempt, fault: Fault, has_room: bool) -> Fault {
        let (Fault::Storage(reason) | Fault::Memory(reason)) = &fault else { return fault };
        if has_room && !is_disk_failure(reason) {
            let ranges = self.failed_ranges(attempt, reason);
            let mut known = self.known.lock();
            known.extend(ranges.into_iter().map(|range| (range.partition, range)));
            self.write(&known);
        }
        Fault::Storage(format!("{attempt}: {reason}"))
    }

    fn failed_ranges(&self, attempt: &Attempt, reason: &str) -> Vec<FailedRange> {
        let known = self.known.lock();
        let alone = u32::from(attempt.is_one_entry());
        let ranges = attempt.0.iter().map(|(&partition, &Span { first, last, table })| {
            let before = known.get(&partition).filter(|known| known.first == first && known.last == last);
            let failures = before.map_or(0, |known| known.failures) + alone;
            let (reason, under) = (reason.to_owned(), self.under.clone());
            FailedRange { partition, first, last, table, reason, under, failures }
        });
        ranges.collect()
    }

    /// Forgets the partition's failed entries up to `index`. They are applied now, or a snapshot has replaced them.
    pub(crate) fn applied(&self, partition: PartitionId, index: u64) {
        self.unrecorded.lock().retain(|other, blocked| *other != partition || blocked.entry.index > index);
        let mut known = self.known.lock();
        if known.get(&partition).is_some_and(|range| range.last <= index) {
            known.remove(&partition);
            self.write(&known);
        }
    }

    /// Call this when the log has a blank entry at this position. If the entry there blocked the partition, an operator
    /// has skipped it, and it no longer counts as failed.
    pub(crate) fn passed_over(&self, partition: PartitionId, entry: LogId) {
        let blocked = self.known.lock().get(&partition).and_then(FailedRange::blocked);
        if blocked.is_some_and(|blocked| blocked.entry == entry) {
            self.applied(partition, entry.index);
        }
    }

    pub(crate) fn forget(&self, partition: PartitionId) {
        self.applied(partition, u64::MAX);
    }

    fn write(&self, known: &BTreeMap<PartitionId, FailedRange>) {
        let record = Record { format: FORMAT, entries: known.values().cloned().collect() };
        let written = serde_json::to_vec_pretty(&record).map_err(io::Error::other).and_then(|text| {
            let new_file = self.folder.join(format!("{FILE}.new"));
            let mut file = File::create(&new_file)?;
            file.write_all(&text)?;
            file.sync_all()?;
            fs::rename(&new_file, self.folder.join(FILE))
        });
        if let Err(error) = written {
            tracing::warn!(%error, file = FILE, "the record of entries that failed cannot be written");
        }
    }
}

/// Whether the disk or a checkpoint has failed, which no entry causes. This searches the whole text, since an appender
/// or a commit passes the error on without its type.
fn is_disk_failure(reason: &str) -> bool {
    const SIGNS: [&str; 8] = [
        "IO Error",
        "Could not write file",
        "Could not read from file",
        "Could not truncate file",
        "fsync failed",
        "No space left on device",
        "Input/output error",
        "has been invalidated because checkpointing failed",
    ];
    SIGNS.iter().any(|text| reason.contains(text))
}

/// The entries that were being applied when the last process ended.
fn read_in_progress(path: &Path) -> io::Result<Vec<FailedRange>> {
    match fs::read(path)?.split_first_chunk::<HEADER_BYTES>() {
        Some(([1, length @ ..], rest)) => {
            let length = u32::from_le_bytes(*length) as usize;
            entries(rest.get(..length).ok_or(io::ErrorKind::UnexpectedEof)?)
        }
        _ => Ok(Vec::new()),
    }
}

fn entries(text: &[u8]) -> io::Result<Vec<FailedRange>> {
    let record: Record = serde_json::from_slice(text)?;
    Ok(if record.format == FORMAT { record.entries } else { Vec::new() })
}

#[cfg(test)]
mod tests;
