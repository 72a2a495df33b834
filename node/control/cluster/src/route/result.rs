//! Summarises the outcomes of a request's parts by partition.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::{BodyDigest, KeyDigest, LogIndex, PartitionId};

use super::outcome::{NotWrittenReason, PermanentFailure, WrittenPart};

/// All rows of a request are durable on a quorum.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Appended {
    pub rows: u64,
    /// An earlier attempt or request has written some part.
    pub duplicate: bool,
    /// Those parts.
    pub duplicates: Vec<DuplicatePart>,
}

/// A part that an earlier attempt or request has written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DuplicatePart {
    pub partition: PartitionId,
    /// The log entry that contains it.
    pub index: LogIndex,
    /// The rows that were stored, and those that were left out because their primary keys were taken.
    pub rows: u32,
    pub ignored: u32,
}

/// Not all rows are known to be written.
#[derive(Clone, PartialEq, Eq, Debug, Default, thiserror::Error)]
#[error("{} of {} partitions are known to have all of their rows", written.len(), written.len() + failed.len())]
pub struct AppendError {
    /// Partitions of which all rows are written.
    pub written: Vec<PartitionId>,
    pub failed: BTreeMap<PartitionId, Failure>,
    /// Those of the failed partitions of which some rows are written.
    pub partly: Vec<PartitionId>,
    /// The parts that are written.
    pub parts: Box<[(PartitionId, KeyDigest)]>,
}

impl AppendError {
    pub fn of(partition: PartitionId, failure: Failure) -> Self {
        Self { failed: BTreeMap::from([(partition, failure)]), ..Self::default() }
    }

    /// A partition's failure is that of its worst part, and an unknown outcome is worse than a part that is not written.
    pub(crate) fn add(&mut self, partition: PartitionId, failure: Failure) {
        let worst = self.failed.entry(partition).or_insert_with(|| failure.clone());
        if failure.rank() > worst.rank() {
            *worst = failure;
        }
    }

    /// The error of parts that nobody will see, even if they have arrived.
    pub fn nothing_written(self) -> Self {
        let unanswered = Failure::NotWritten(NotWrittenReason::Unanswered);
        let known = |failure| if failure == Failure::Unknown { unanswered.clone() } else { failure };
        Self { failed: self.failed.into_iter().map(|(id, failure)| (id, known(failure))).collect(), ..Self::default() }
    }

    /// Whether waiting could get the rows written.
    pub fn lacks_room(&self) -> bool {
        self.failed.values().all(|failure| matches!(failure, Failure::NotWritten(_)))
    }

    /// Whether any row is written, or perhaps written.
    pub fn may_have_rows(&self) -> bool {
        let unknown = self.failed.values().any(|failure| *failure == Failure::Unknown);
        unknown || !self.written.is_empty() || !self.partly.is_empty()
    }

    /// Whether parts were refused for rows that others have changed or inserted, and no other outcome is open or final.
    pub fn has_only_conflicts(&self) -> bool {
        let conflicts = |failure: &Failure| {
            use PermanentFailure::{Blocked, DuplicateKey, Overtaken};
            matches!(failure, Failure::Final(Overtaken | Blocked(_) | DuplicateKey { .. }))
        };
        let untouched = |failure: &Failure| conflicts(failure) || matches!(failure, Failure::NotWritten(_));
        self.failed.values().any(conflicts) && self.failed.values().all(untouched)
    }

    /// Why the first of the refused partitions was refused.
    pub fn refusal(&self) -> Option<&PermanentFailure> {
        self.failed.values().find_map(|failure| if let Failure::Final(reason) = failure { Some(reason) } else { None })
    }

    /// A primary key that was taken.
    pub fn duplicate_key(&self) -> Option<&str> {
        self.failed.values().find_map(|failure| match failure {
            Failure::Final(PermanentFailure::DuplicateKey { key, .. }) => Some(key.as_str()),
            _ => None,
        })
    }

    /// The body digest that is recorded under a part's key, if the part was refused because of it.
    pub fn remembered(&self) -> Option<BodyDigest> {
        self.failed.values().find_map(|failure| match failure {
            Failure::Final(PermanentFailure::KeyReused { remembered }) => *remembered,
            _ => None,
        })
    }

    /// Whether the table was dropped before any row was written to it. The rows may then go to a new table with the
    /// same name, because nobody can have read them before.
    pub fn is_of_a_dropped_table(&self) -> bool {
        self.table_was_dropped() && !self.may_have_rows()
    }

    /// Adds what an earlier attempt with the same parts has written.
    pub fn after(mut self, earlier: Self) -> Self {
        self.written.extend(earlier.written.iter().filter(|partition| self.failed.remove(partition).is_some()));
        let partly = self.failed.keys().filter(|id| self.partly.contains(id) || earlier.partly.contains(id));
        self.partly = partly.copied().collect();
        self
    }

    /// Whether a part was refused because the table has changed: see [`super::WriteMode`].
    pub fn is_outdated(&self) -> bool {
        self.failed.values().any(|failure| *failure == Failure::Final(PermanentFailure::Outdated))
    }

    pub fn has_moved(&self) -> bool {
        self.failed.values().any(|failure| *failure == Failure::Final(PermanentFailure::Moved))
    }

    pub(crate) fn table_was_dropped(&self) -> bool {
        self.failed.values().any(|failure| *failure == Failure::Final(PermanentFailure::TableDropped))
    }
}

/// Why one partition's rows are not known to be written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// They are not written, and repeating the request would not change that.
    Final(PermanentFailure),
    /// They were not written before the deadline.
    NotWritten(NotWrittenReason),
    /// They may be written: their outcome was unknown at the deadline.
    Unknown,
}

pub(crate) struct PartResult {
    pub partition: PartitionId,
    pub key: KeyDigest,
    pub rows: u32,
    pub written: Result<WrittenPart, Failure>,
}

pub(super) fn summary(parts: impl Iterator<Item = PartResult>) -> Result<Appended, AppendError> {
    let mut appended = Appended::default();
    let (mut touched, mut keys, mut error) = (BTreeSet::new(), Vec::new(), AppendError::default());
    for PartResult { partition, key, rows, written } in parts {
        match written {
            Ok(WrittenPart { duplicate, index, ignored, .. }) => {
                let rows = rows.saturating_sub(ignored);
                touched.insert(partition);
                keys.push((partition, key));
                appended.rows += u64::from(rows);
                appended.duplicate |= duplicate;
                appended.duplicates.extend(duplicate.then_some(DuplicatePart { partition, index, rows, ignored }));
            }
            Err(failure) => error.add(partition, failure),
        }
    }
    let failed = error.failed;
    if failed.is_empty() {
        return Ok(appended);
    }
    let (partly, written) = touched.into_iter().partition(|partition| failed.contains_key(partition));
    Err(AppendError { written, failed, partly, parts: keys.into() })
}

impl Failure {
    fn rank(&self) -> u8 {
        match self {
            Self::NotWritten(_) => 0,
            Self::Final(_) => 1,
            Self::Unknown => 2,
        }
    }
}
