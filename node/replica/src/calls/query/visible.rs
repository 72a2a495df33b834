//! Makes the writes to a statement's tables visible to it, without waiting for those to other tables.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{CommittedAppend, GroupId, LogIndex, Part, PartitionId, Stamp, TableId};
use raftduck_txn::Visibility;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{QueryFrame, QueryStart};
use tokio::time::Instant;

use crate::Indexes;
use crate::local_replica::LocalReplica;
use crate::lookahead::TableChanges;
use crate::member::Member;
use crate::read_index::wait_for_each;
use crate::rows::Statement;

/// How long a statement waits for new rows to be applied, before it reads them from their entries. Applied rows are read
/// faster, and the result can be cached.
const APPLY_WAIT: Duration = Duration::from_millis(20);
/// It also waits as long as it would take to unpack them, at this rate. So it never takes much more than twice the time
/// of the better choice.
const UNPACKED_BYTES_PER_SECOND: f64 = 200e6;

pub(super) struct VisibleWrites {
    /// The statement sees its tables as of these entries, or of later ones.
    bounds: Indexes,
    /// Up to here, entries are applied.
    applied: Indexes,
    /// All entries between the two that change the tables.
    unapplied: Vec<CommittedAppend>,
    visibility: Visibility,
}

impl VisibleWrites {
    /// For entries that are all applied.
    pub(super) fn applied(bounds: Indexes, visibility: Visibility) -> Self {
        Self { applied: bounds.clone(), bounds, unapplied: Vec::new(), visibility }
    }

    /// Waits until the statement can see all entries up to `bounds` that change its tables.
    ///
    /// # Errors
    /// The groups that are too far behind.
    pub(super) async fn wait(
        member: &Member,
        groups: &[LocalReplica],
        statement: &Statement,
        bounds: Indexes,
        visibility: Visibility,
        deadline: Instant,
    ) -> Result<Self, Vec<GroupId>> {
        wait_for_each(member, groups, &bounds, deadline, LocalReplica::wait_previewed).await?;
        let mut changes = table_changes(groups, statement, &bounds, &visibility);
        for TableChanges { appends, .. } in changes.values_mut().filter(|_| !visibility.is_speculative) {
            for CommittedAppend { table, partition, parts, .. } in appends.iter_mut() {
                parts.retain(|(_, (row_index, _))| visibility.sees(*table, *partition, *row_index));
            }
            appends.retain(|append| !append.parts.is_empty());
        }
        let wait_applied = async |indexes: &Indexes, deadline| {
            wait_for_each(member, groups, indexes, deadline, |local, index| local.group.wait_applied(index)).await
        };
        let last: Indexes = changes.iter().map(|(group, changes)| (*group, changes.last())).collect();
        let appends = changes.values().flat_map(|changes| &changes.appends);
        let wait = unpacked_bytes(member, appends)
            .map(|bytes| APPLY_WAIT + Duration::from_secs_f64(bytes as f64 / UNPACKED_BYTES_PER_SECOND));
        match wait_applied(&last, wait.map_or(deadline, |wait| deadline.min(Instant::now() + wait))).await {
            Ok(()) => return Ok(Self { bounds, applied: last, unapplied: Vec::new(), visibility }),
            Err(behind) if wait.is_none() => return Err(behind),
            Err(_) => {}
        }
        let applied = changes.iter().map(|(group, changes)| (*group, changes.applied)).collect();
        wait_applied(&applied, deadline).await?;
        let unapplied = changes.into_values().flat_map(|changes| changes.appends).collect();
        Ok(Self { bounds, applied, unapplied, visibility })
    }

    pub(super) fn add_to(&self, statement: Statement) -> Statement {
        let least = self.applied.iter().map(|(group, index)| (PartitionId(group.0), *index)).collect();
        Statement { least, unapplied: self.unapplied.clone(), visibility: self.visibility.clone(), ..statement }
    }

    /// That of the snapshot. None for a stale read.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        Some(self.visibility.stamp).filter(|stamp| *stamp != Stamp::MAX)
    }

    /// The entry that the partition must have applied when the statement begins.
    pub(super) fn must_be_applied(&self, partition: PartitionId) -> LogIndex {
        self.applied.get(&partition.group()).copied().unwrap_or_default()
    }

    /// Adds to the answer's start what the statement has seen beyond the applied entries. The gateway sends these
    /// positions with the statement's further queries, which read other tables.
    pub(super) fn describe(
        self,
        frames: BoxStream<'static, QueryFrame>,
        watched: &[TableId],
    ) -> BoxStream<'static, QueryFrame> {
        let changes = self.unapplied.iter().filter(|append| watched.contains(&append.table));
        let changed: BTreeMap<u32, u64> = changes.map(|append| (append.partition.0, append.index.0)).collect();
        let (stamp, bounds) = (self.stamp().unwrap_or_default(), self.bounds);
        let frames = frames.map(move |mut frame| {
            if let Some(Frame::Start(QueryStart { answered, applied, changed: last_changes, snapshot, .. })) =
                &mut frame.frame
            {
                (*snapshot, *applied) = (stamp.0, answered.clone());
                for seen in answered {
                    seen.least_index = seen.least_index.max(bounds.get(&GroupId(seen.partition)).map_or(0, |it| it.0));
                }
                for last in last_changes {
                    last.least_index = last.least_index.max(changed.get(&last.partition).copied().unwrap_or_default());
                }
            }
            frame
        });
        frames.boxed()
    }
}

fn table_changes(
    groups: &[LocalReplica],
    statement: &Statement,
    bounds: &Indexes,
    visibility: &Visibility,
) -> BTreeMap<GroupId, TableChanges> {
    let tables: Vec<TableId> = statement.tables.iter().map(|table| table.id).chain(statement.watched.clone()).collect();
    let can_read = |id, version| {
        let mut named = statement.tables.iter().filter(|table| table.id == id).peekable();
        named.peek().is_some()
            && named.all(|table| table.version == version && table.time_travel.is_none() && !table.is_provisional())
    };
    let needs_all = visibility.is_speculative
        || visibility.is_stale
        || statement.tables.iter().any(|table| table.time_travel.is_some());
    let of = |local: &LocalReplica| {
        let sees = |table, row_index| needs_all || visibility.sees(table, PartitionId(local.id().0), row_index);
        Some((local.id(), local.rows.as_ref()?.table_changes(&tables, *bounds.get(&local.id())?, can_read, sees)))
    };
    groups.iter().filter_map(of).collect()
}

/// None if these are too many rows for a statement to read.
fn unpacked_bytes<'a>(member: &Member, appends: impl Iterator<Item = &'a CommittedAppend>) -> Option<usize> {
    let limit = member.rows.unapplied_limit();
    let add = |sum: usize, (part, _): &(Part, _)| {
        let bytes = member.rows.unpacked_bytes(&part.data).ok()? + HIDDEN_BYTES * part.rows as usize;
        sum.checked_add(bytes).filter(|sum| *sum <= limit)
    };
    appends.flat_map(|append| &append.parts).try_fold(0, add)
}
