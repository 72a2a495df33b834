//! Purges the log: a group's entries are removed once their rows are in a finished checkpoint and every live follower
//! has them.
//!
//! An unreachable follower holds entries back until its group's share of the log's bytes is used up, or the volume is
//! short of room. After that, it needs a snapshot when it returns. A responsive follower holds entries back until all
//! groups together have used up the log's bytes. Then the longest logs are purged first ([`is_full`]). A follower that
//! is being copied holds entries back for longer, while the volume has room ([`copies`]): otherwise it would need one
//! snapshot after the other.
//!
//! No follower holds back an entry that cannot be read any more: all groups share one log, which would grow behind it.
//! If this store's own replica still needs such an entry, it is lost.

mod copies;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftduck_consensus::{Follower, Role, Status, blocking};
use raftduck_model::{GroupId, LogId, LogIndex, LogThrottle, ReplicaId};
use raftduck_wire::http::Space;
use tokio::time::Instant;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::reconfigure::is_responsive;
use crate::rows::PartitionRows;
use crate::splits;
use copies::CopyProgress;

/// Purging is cheap, and a small delay does no harm.
const ROUND: Duration = Duration::from_secs(1);
/// A follower keeps entries that its checkpoint contains, in case it becomes leader. Once its log takes more than this,
/// the older half is purged.
const FOLLOWER_TAIL_BYTES: u64 = 8 << 20;
/// The number of entries in the meta group's log after which its state is saved.
const META_ENTRIES: u64 = 1_000;

pub(crate) async fn run(member: Arc<Member>) {
    let (mut unwritten, mut written) = (LogThrottle::default(), None);
    let mut copying = BTreeMap::<GroupId, BTreeMap<ReplicaId, CopyProgress>>::new();
    loop {
        tokio::time::sleep(ROUND).await;
        let (groups, most) = (member.replicas(), member.config.log_bytes);
        let share = most / groups.len().max(1) as u64;
        let logs: Vec<u64> = groups.iter().map(|local| member.wal.group(local.id()).state().bytes).collect();
        let look = |local: &LocalReplica| (local.id(), copies::observe(&local.group, copying.get(&local.id())));
        copying = groups.iter().map(look).filter(|(_, copied)| !copied.is_empty()).collect();
        let is_long = !copying.is_empty() && logs.iter().sum::<u64>() > share;
        let may_grow = is_long && copies::have_room(&member).await;
        let is_tight = *member.space.borrow() != Space::Enough;
        for (local, &bytes) in groups.iter().zip(&logs) {
            let unreadable = member.wal.group(local.id()).unreadable_entry().map(LogIndex);
            if let Some(entry) = unreadable.filter(|entry| needs(local, *entry)) {
                let reason = format!("entry {entry} of its log cannot be read back, and is not applied");
                member.give_up(local.id(), local.replica.id, reason).await;
                continue;
            }
            let durable = match &local.rows {
                Some(rows) => rows.checkpointed(),
                None => meta_durable(&member, local, unreadable.is_some(), &mut written, &mut unwritten).await,
            };
            let Some(durable) = durable.map(|id| LogIndex(id.index)) else { continue };
            let copied = copying.get(&local.id()).filter(|_| may_grow && unreadable.is_none());
            let size = match unreadable {
                Some(_) => Size { bytes: u64::MAX, share, is_tight, is_full: true },
                None => Size { bytes, share, is_tight, is_full: copied.is_none() && is_full(bytes, &logs, most) },
            };
            // This is a separate statement, so that the status is not locked during the purge.
            let upto = bound(&local.group.status().borrow(), durable, size, copied);
            // One purged entry is enough to make a new replica ask for a snapshot.
            let upto = upto.or_else(|| splits::has_whole_log(local).then_some(LogIndex(0)));
            if let Some(upto) = upto {
                // A group that has stopped needs no purging.
                let _ = local.group.purge(upto).await;
            }
        }
    }
}

/// Whether the replica cannot continue without this entry of its log.
fn needs(local: &LocalReplica, entry: LogIndex) -> bool {
    let status = local.group.status();
    let status = status.borrow();
    status.halted.is_some() || status.applied < Some(entry)
}

/// The last entry in the saved state of the meta group. Saves the state first if `now` is set or many entries were
/// applied since. `written` is the last result, with its replica: the purged index does not show it while the log is
/// kept.
async fn meta_durable(
    member: &Member,
    local: &LocalReplica,
    now: bool,
    written: &mut Option<(ReplicaId, LogId)>,
    unwritten: &mut LogThrottle,
) -> Option<LogId> {
    let machine = member.meta_machine()?;
    let (applied, purged) = {
        let status = local.group.status();
        let status = status.borrow();
        (status.applied, status.purged)
    };
    let next = |index: Option<LogIndex>| index.map_or(0, |index| index.0 + 1);
    let replica = local.replica.id;
    let known = written.filter(|(of, _)| *of == replica).map(|(_, last)| last);
    let upto = next(purged).max(next(known.map(|last| LogIndex(last.index))));
    if !now && next(applied).saturating_sub(upto) < META_ENTRIES {
        return known;
    }
    match blocking(move || machine.checkpoint()).await {
        Ok(Ok(last)) => {
            *written = last.map(|last| (replica, last));
            last
        }
        Ok(Err(error)) => {
            if unwritten.is_due(&error.to_string(), Instant::now().into_std()) {
                tracing::error!(%error, "the cluster's state cannot be written down: its log cannot be purged");
            }
            None
        }
        Err(_) => None,
    }
}

#[derive(Clone, Copy)]
struct Size {
    bytes: u64,
    share: u64,
    /// Whether the volume refuses rows. Keeping the log for an unreachable follower would prolong that until it is
    /// back.
    is_tight: bool,
    is_full: bool,
}

/// Whether the groups' logs would exceed `most` together even if none were longer than this one. So the longest logs
/// are purged first, and one that was kept long for a copy does not cost other groups their followers.
fn is_full(bytes: u64, logs: &[u64], most: u64) -> bool {
    logs.iter().map(|log| bytes.min(*log)).sum::<u64>() > most
}

/// The entry up to which the group's log may be purged. None if it already is. For the followers in `copied`, the log
/// may be longer than usual.
fn bound(
    status: &Status,
    durable: LogIndex,
    Size { bytes, share, is_tight, is_full }: Size,
    copied: Option<&BTreeMap<ReplicaId, CopyProgress>>,
) -> Option<LogIndex> {
    let holds = |follower: &Follower| match copied.and_then(|copied| copied.get(&follower.replica.id)) {
        Some(copied) => Some(Some(copied.upto)),
        // A follower that has never answered may have nothing, so it holds everything back.
        None => (bytes <= share && !is_tight || !is_full && is_responsive(follower)).then_some(follower.matched),
    };
    let upto = match status.role {
        Role::Leader => status
            .followers
            .iter()
            .filter_map(holds)
            .min()
            .map_or(Some(durable), |least| least.map(|least| least.min(durable)))?,
        _ if bytes <= FOLLOWER_TAIL_BYTES.min(share) => return None,
        _ if is_full => durable,
        _ => durable.min(older_half(status)),
    };
    (Some(upto) > status.purged).then_some(upto)
}

/// The last entry in the older half of the log. If a follower purged more and then became leader, another one that was
/// away for a few seconds would need a snapshot.
fn older_half(status: &Status) -> LogIndex {
    let next = |index: Option<LogIndex>| index.map_or(0, |index| index.0.saturating_add(1));
    let (first, end) = (next(status.purged), next(status.last));
    LogIndex((first + end.saturating_sub(first) / 2).saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use raftduck_model::StoreId;
    use raftduck_model::meta::Replica;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_follower_that_is_away_holds_back_no_log_where_the_volume_refuses_rows() {
        let follower = |number: u8, matched: u64, silent_millis| {
            let replica = Replica { id: ReplicaId(number.into()), store: StoreId(Uuid::from_u128(number.into())) };
            Follower { replica, matched: Some(LogIndex(matched)), silent_millis }
        };
        let followers = vec![follower(2, 90, Some(0)), follower(3, 10, None)];
        let status = Status { role: Role::Leader, followers, ..Status::default() };
        let upto = |is_tight| {
            let size = Size { bytes: 1, share: 2, is_tight, is_full: false };
            bound(&status, LogIndex(100), size, None)
        };
        assert_eq!((upto(false), upto(true)), (Some(LogIndex(10)), Some(LogIndex(90))));
    }

    #[test]
    fn a_log_that_was_kept_for_a_copy_is_cut_and_no_others_are() {
        let logs = [800, 30, 5, 5];
        let cut = |bytes| is_full(bytes, &logs, 100);
        assert!(cut(800));
        assert!(!cut(30), "it takes more than its share, but there is room for it");
        assert!(is_full(60, &[60, 60], 100), "together they are too long");
    }

    #[test]
    fn a_follower_keeps_the_newer_half_of_its_log() {
        let half = |purged: Option<u64>, last: Option<u64>| {
            older_half(&Status { purged: purged.map(LogIndex), last: last.map(LogIndex), ..Status::default() })
        };
        assert_eq!(half(None, Some(99)), LogIndex(49));
        assert_eq!(half(Some(49), Some(99)), LogIndex(74));
        assert_eq!(half(Some(98), Some(99)), LogIndex(98), "the last one stays");
        assert_eq!(half(Some(99), Some(99)), LogIndex(99));
    }
}
