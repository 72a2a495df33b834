//! Transactions on a partition's keys, and reads of keys.

use bytes::Bytes;
use raftduck_consensus::Role;
use raftduck_model::kv::{Change, Expiry, SYSTEM_PREFIX, Transaction, lease_of};
use raftduck_model::{CommandBody, Feature, GroupId, LogIndex, PartitionId, limits};
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{Consistency, KeyWithValue, KeysRequest, KeysResponse, RowsPart, Staleness, Written};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{Failure, MOVED, admit_keys, answer_if_moved, deadline_after, keys_caught_up, not_leader, refuse};
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::{Decision, PartitionRows, Range, decided};
use crate::space::{SMALL_BYTES, may_propose, space_for};
use crate::{checks, read_index, splits};

/// The most bytes of keys and values in one answer, unless the first value is larger.
const ANSWER_BYTES: usize = 4 << 20;

/// Proposes a transaction, waits until the partition's state machine has decided it, and returns the outcome. If the
/// transaction was decided before under the same idempotency key, returns the outcome of that time.
pub(super) async fn transact(
    member: &Member,
    local: &LocalReplica,
    part: RowsPart,
    deadline: Instant,
) -> Result<Written, Failure> {
    let rows = local.rows.clone().ok_or_else(|| not_leader(local))?;
    checks::level(&member.meta.borrow(), Feature::KeyValues.level())?;
    let bytes = part.data.len();
    let transaction = Transaction::from_bytes(part.data)
        .map_err(|error| refuse(Code::Invalid, format!("no transaction that this release knows: {error}")))?;
    checks::transaction(&transaction)?;
    keys_caught_up(local, deadline).await?;
    let key_reused = || refuse(Code::KeyReused, "the idempotency key was used for another transaction");
    let space = space_for(&local.group, &member.space_now);
    match rows.key(transaction.request) {
        // Repeating the first answer needs no entry, for which there may be no room.
        Some(known) if known.body == transaction.body => {
            return Ok(Written { log_index: known.index, held: known.held, ..Written::default() });
        }
        Some(_) => return Err(key_reused()),
        None => {
            let value_room =
                || local.leadership().map_or_else(|| rows.value_room(), |leadership| leadership.value_room());
            room(space, &*rows, value_room, &transaction)?;
        }
    }
    let admission = admit_keys(member, local, bytes, deadline).await?;
    let leadership = local.leadership().ok_or_else(|| not_leader(local))?;
    if let Some(known) =
        answer_if_moved(member, local, part.splits, transaction.request, transaction.body).transpose()?
    {
        return Ok(Written { log_index: known.index, held: known.held, ..Written::default() });
    }
    let proposal = leadership.propose(CommandBody::Transaction(transaction));
    drop(leadership);
    // The admission is held until the transaction is decided, even if the caller is gone.
    let decided = tokio::spawn(async move {
        let decision = decided(proposal).await;
        drop(admission);
        decision
    });
    let decision = timeout_at(deadline, decided).await.ok().and_then(Result::ok);
    match decision.unwrap_or(Decision::Unknown) {
        Decision::Done { held, index } => Ok(Written { log_index: index.0, held, ..Written::default() }),
        Decision::KeyReused => Err(key_reused()),
        Decision::NotProposed => Err(not_leader(local)),
        _ => Err(refuse(Code::UnknownOutcome, "no quorum responded in time: retry it with the same key")),
    }
}

/// Checks that there is room for the transaction. A value that replaces one of at least its length always has room in
/// memory, and a small one also on a full volume. Otherwise nobody could keep leases and locks alive.
fn room(
    space: Space,
    rows: &dyn PartitionRows,
    value_room: impl FnOnce() -> usize,
    transaction: &Transaction,
) -> Result<(), Failure> {
    let changes = || transaction.then.iter().chain(&transaction.otherwise);
    let puts = changes().any(|change| change.value.is_some());
    let (bytes, grows) = (transaction.bytes(), || changes().any(|change| takes_more(rows, change)));
    let is_full = puts && space != Space::Enough && (bytes > SMALL_BYTES || grows());
    if is_full || !may_propose(space, bytes) {
        let detail = "a volume of its partition is nearly full: add space, or delete keys or tables";
        return Err(refuse(Code::DiskFull, detail));
    }
    if puts && bytes > value_room() && grows() {
        let detail = "a store of its partition has no memory left for keys: delete some, or give workers more memory";
        return Err(refuse(Code::MemoryFull, detail));
    }
    Ok(())
}

/// Whether a change takes more memory than the value that it replaces.
fn takes_more(rows: &dyn PartitionRows, Change { key, value }: &Change) -> bool {
    let length = rows.value(key).map(|stored| stored.value.len());
    value.as_ref().is_some_and(|value| length.is_none_or(|length| value.len() > length))
}

/// Reads keys with their values. If the request allows stale reads, they are as old as this replica.
///
/// # Errors
/// If the partition is not here, or cannot catch up in time. Another replica may answer.
pub(crate) async fn keys(member: &Member, request: KeysRequest) -> Result<KeysResponse, Status> {
    let stale = request.consistency() == Consistency::Stale;
    let KeysRequest { partition, prefix, after, limit, exact, timeout_ms, keys_only, splits, .. } = request;
    let deadline = deadline_after(timeout_ms);
    if let Some(splits) = splits.filter(|_| stale && !exact) {
        // Before its cut, a replica would list the keys of another partition too.
        let caught_up = splits::catch_up(member, [PartitionId(partition)].into_iter(), splits, deadline).await;
        caught_up.map_err(|_| Status::unavailable("this store is behind"))?;
    }
    let local = member.group(GroupId(partition));
    let local = local.ok_or_else(|| Status::failed_precondition("this store does not hold the partition"))?;
    let rows = local.rows.clone().ok_or_else(|| Status::invalid_argument("the meta group has no keys"))?;
    let (least, staleness) = if stale {
        // Determined before the keys are read, so they may be newer than this says, but not older.
        let staleness = staleness(member, &local);
        (staleness.applied.map(LogIndex), staleness)
    } else {
        let least = read_index::catch_up_keys(member, &local, deadline).await;
        let least =
            least.ok_or_else(|| Status::unavailable("the partition has no leader, or this store is far behind"))?;
        (Some(least), Staleness { leader_heard_ms: 0, applied: Some(least.0) })
    };
    let was_here = rows.has_keys_of(least).await;
    let limit = if exact { 1 } else { limit.max(1) as usize };
    let (limit, bytes) =
        if keys_only { (limit.min(ANSWER_BYTES / limits::KV_KEY_BYTES), usize::MAX) } else { (limit, ANSWER_BYTES) };
    let range = Range { prefix: &prefix, after: &after, limit, bytes };
    // The cluster's own keys come after all others, and no text begins like them.
    let is_own = |key: &Bytes| key.first() == Some(&SYSTEM_PREFIX) && prefix.first() != Some(&SYSTEM_PREFIX);
    let mut found = rows.values(range);
    found.retain(|(key, _)| !is_own(key) && (!exact || *key == prefix));
    let next = |last: &Bytes| rows.values(Range { after: last, limit: 1, ..range }).into_iter().next();
    let more = !exact && found.last().and_then(|(last, _)| next(last)).is_some_and(|(key, _)| !is_own(&key));
    // One look-up usually answers this for all keys, since few expire.
    let may_expire = !exact
        && prefix.first() != Some(&SYSTEM_PREFIX)
        && !rows.values(Range { prefix: &Expiry::mark(&prefix), after: &[], limit: 1, bytes: usize::MAX }).is_empty();
    let keys = found.into_iter().map(|(key, stored)| {
        let (ttl_ms, lease) = if may_expire { expiry(&*rows, &key, stored.revision) } else { (None, None) };
        let value = if keys_only { Bytes::new() } else { stored.value };
        KeyWithValue { key, value, revision: stored.revision.0, ttl_ms, lease }
    });
    let keys = keys.collect();
    // Checked before and after, since the installation of a snapshot may begin or end while the keys are read.
    if !was_here || !rows.has_keys_of(least).await {
        return Err(Status::unavailable("the partition's keys are not here now"));
    }
    if member.has_split(&local, splits) {
        return Err(Status::aborted(MOVED));
    }
    Ok(KeysResponse { keys, more, staleness: Some(staleness) })
}

/// The TTL in milliseconds, or the lease, with which this revision of a key was written.
fn expiry(rows: &dyn PartitionRows, key: &[u8], revision: LogIndex) -> (Option<u64>, Option<Bytes>) {
    let key = Expiry::mark(key);
    let Some(mark) = rows.value(&key).filter(|mark| mark.revision == revision) else { return (None, None) };
    let ttl = Expiry::read(&key, &mark.value).map(|expiry| expiry.after.as_millis() as u64);
    (ttl, lease_of(&Change { key, value: Some(mark.value) }).map(Bytes::copy_from_slice))
}

fn staleness(member: &Member, local: &LocalReplica) -> Staleness {
    let silence = local.group.time_since_contact();
    let leads = local.group.status().borrow().role == Role::Leader;
    // For this long after a quorum has answered the leader, no other can be elected, so nothing is newer than its log.
    let is_newest = leads && silence < member.config.timing.min_lease();
    Staleness {
        leader_heard_ms: if is_newest { 0 } else { silence.as_millis() as u64 },
        applied: local.rows.as_ref().and_then(|rows| rows.position()).map(|index| index.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::NoRows;

    #[test]
    fn a_spent_volume_takes_no_transaction_and_a_full_one_those_that_only_delete() {
        let refusal = |space, value: Option<&'static str>| {
            let then = vec![Change { key: "a".into(), value: value.map(Bytes::from) }];
            match room(space, &NoRows, || 0, &Transaction { then, ..Transaction::default() }) {
                Err(Failure::Refused(refused)) => Some(refused.code()),
                _ => None,
            }
        };
        for (space, value, expected) in [
            (Space::Tight, None, None),
            (Space::Tight, Some("1"), Some(Code::DiskFull)),
            (Space::Enough, Some("1"), Some(Code::MemoryFull)),
            (Space::Spent, None, Some(Code::DiskFull)),
        ] {
            assert_eq!(refusal(space, value), expected, "{space:?}, {value:?}");
        }
    }
}
