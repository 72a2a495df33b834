//! Calls to the job queues of a partition.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftduck_jobs::{Call, Reply, Request};
use raftduck_model::{Feature, GroupId, KeyDigest};
use raftduck_wire::http::{CompleteRequest, QueueInfo, QueueSettings, Space};
use raftduck_wire::proto::store::queue_response::Outcome;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{QueueRequest, QueueResponse, Refused};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

use super::{Failure, MOVED, admit_keys, check_map, deadline_after, keys_caught_up, not_leader, refuse};
use crate::admission::permits;
use crate::checks::{self, RETRY_AFTER_MS};
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::queues::{CallOutcome, QueueCall};
use crate::rows::PartitionRows;
use crate::space::{SMALL_BYTES, space_for};

const FULL: &str = "a volume of its partition is nearly full: add space, or drop a table";
/// How much is kept of a failure's reason if there is no room for all of it. From its beginning, gateways tell whether
/// a statement has written rows.
const REASON_CHARS: usize = 128;
/// About how much memory a job takes in addition to what was sent, as [`raftduck_model::kv`] counts it.
const JOB_BYTES: usize = 2 << 10;

/// Passes a call to the queue's partition, if this store leads it.
pub(crate) async fn queue(member: &Member, request: QueueRequest) -> QueueResponse {
    let deadline = deadline_after(request.timeout_ms);
    let outcome = match answer(member, request, deadline).await {
        // The permit is released once the reply is serialised.
        Ok((reply, _room)) => match serde_json::to_vec(&reply) {
            Ok(reply) => Outcome::Reply(reply.into()),
            Err(error) => Outcome::Refused(Refused { detail: error.to_string(), ..Refused::default() }),
        },
        Err(Failure::NotLeader(leader)) => Outcome::NotLeader(member.not_leader(leader)),
        Err(Failure::Refused(refused)) => Outcome::Refused(Refused { retry_after_ms: RETRY_AFTER_MS, ..refused }),
    };
    QueueResponse { outcome: Some(outcome) }
}

async fn answer(
    member: &Member,
    request: QueueRequest,
    deadline: Instant,
) -> Result<(Reply, Option<OwnedSemaphorePermit>), Failure> {
    let bytes = request.request.len();
    let _held = hold(member, bytes)?;
    let local = member.group(GroupId(request.partition)).ok_or(Failure::NotLeader(None))?;
    checks::level(&member.meta.borrow(), Feature::KeyValues.level())?;
    let mut call: Request = serde_json::from_slice(&request.request)
        .map_err(|error| refuse(Code::Invalid, format!("no call that this release knows: {error}")))?;
    check_settings(&call.call, member.meta.borrow().level)?;
    keys_caught_up(&local, deadline).await?;
    let memory = memory_bytes(&call.call, bytes);
    let admission = admit_keys(member, &local, memory, deadline).await?;
    // Checked once admitted. Otherwise, all calls that arrive at once could get the memory that is left for one.
    if !is_known(&call.call, &local) {
        let space = space_for(&local.group, &member.space_now);
        fit(&mut call.call, space, || check_room(space, &local, memory))?;
    }
    let leadership = local.leadership().ok_or_else(|| not_leader(&local))?;
    check_map(member, &local, Some(request.splits))?;
    let waits = match &call.call {
        Call::Lease(lease) => Some(Duration::from_millis(lease.wait_ms.into())).filter(|wait| !wait.is_zero()),
        _ => None,
    };
    let (reply, mut answer) = oneshot::channel();
    let claim = waits.map(|_| Arc::default());
    let queue_call = QueueCall { request: call, claim: claim.clone(), bytes, admission: Some(admission), reply };
    let taken = timeout_at(deadline, leadership.call_queue(queue_call)).await;
    drop(leadership);
    taken
        .map_err(|_| refuse(Code::Busy, "more calls wait for this partition's queues than may"))?
        .map_err(|_| not_leader(&local))?;
    let until = waits.map_or(deadline, |wait| deadline.min(Instant::now() + wait));
    let answered = match timeout_at(until, &mut answer).await {
        Ok(answered) => Ok(answered),
        // Nobody has added jobs.
        Err(_) if claim.is_some_and(|claim| claim.try_take()) => return Ok((Reply::Jobs(Vec::new()), None)),
        // Jobs were found, but their lease is not committed yet.
        Err(_) => timeout_at(deadline, answer).await,
    };
    match answered {
        // The payloads may have been read after they had moved.
        Ok(Ok(CallOutcome::Reply(..))) if member.has_split(&local, Some(request.splits)) => {
            Err(refuse(Code::UnknownOutcome, MOVED))
        }
        Ok(Ok(CallOutcome::Reply(reply, room))) => Ok((reply, room)),
        Ok(Ok(CallOutcome::Retry)) => Err(not_leader(&local)),
        Ok(Ok(CallOutcome::Unknown) | Err(_)) | Err(_) => {
            Err(refuse(Code::UnknownOutcome, "no quorum responded in time: retry it"))
        }
    }
}

/// Reserves memory for a long request and what is parsed from it. Without room, it is refused at once: while it waited,
/// it would still take memory.
fn hold(member: &Member, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, Failure> {
    if bytes <= SMALL_BYTES {
        return Ok(None);
    }
    let held = member.request_budget.clone().try_acquire_many_owned(permits(2 * bytes));
    held.map(Some).map_err(|_| refuse(Code::Busy, "more requests have arrived here than this store may hold"))
}

/// Whether the call retries a request that has added jobs. It adds none now, and needs no room.
fn is_known(call: &Call, local: &LocalReplica) -> bool {
    let Call::Add { request, body: Some(_), .. } = call else { return false };
    local.rows.as_ref().and_then(|rows| rows.key(KeyDigest(request.0))).is_some_and(|known| known.held)
}

/// About how much memory a call takes that was sent in `sent` bytes.
fn memory_bytes(call: &Call, sent: usize) -> usize {
    match call {
        Call::Add { jobs, .. } => sent + jobs.len() * JOB_BYTES,
        Call::Restore { records, .. } => sent + records.len() * JOB_BYTES,
        _ => sent,
    }
}

/// Refuses settings that the previous release cannot read: it may lead next, and ignore all of them.
fn check_settings(call: &Call, level: u32) -> Result<(), Failure> {
    match call {
        Call::Set(QueueSettings { keep_dead_ms: Some(_), .. }) if !Feature::Maintenance.is_at(level) => {
            Err(refuse(Code::Invalid, "keep_dead_ms can be set once the upgrade has ended"))
        }
        _ => Ok(()),
    }
}

/// Makes a call fit into the room that is left, or refuses it. `check_room` fails if there is none for new jobs.
///
/// The end of an attempt is always accepted, without most of its texts if they have no room. Otherwise the job would
/// run again and again, and a full store would never free any space.
fn fit(call: &mut Call, space: Space, check_room: impl Fn() -> Result<(), Failure>) -> Result<(), Failure> {
    match call {
        _ if call.is_read() => {}
        // Nothing else is possible: no other store would accept the entry, or this store's log has no room.
        _ if space == Space::Spent => return Err(refuse(Code::DiskFull, FULL)),
        Call::Add { .. } | Call::Schedule(..) | Call::Restore { .. } => return check_room(),
        Call::Set(settings) if *settings != QueueSettings::default() => return check_room(),
        Call::Complete(id, CompleteRequest { lease, result: Some(_) }) if check_room().is_err() => {
            *call = Call::CompleteInShort(*id, *lease);
        }
        Call::Fail(_, failure) if failure.error.len() > REASON_CHARS && check_room().is_err() => {
            failure.error = failure.error.chars().take(REASON_CHARS).collect();
        }
        _ => {}
    }
    Ok(())
}

fn check_room(space: Space, local: &LocalReplica, bytes: usize) -> Result<(), Failure> {
    if space != Space::Enough {
        return Err(refuse(Code::DiskFull, FULL));
    }
    if local.leadership().is_some_and(|leadership| bytes > leadership.value_room()) {
        let detail =
            "a store of its partition has no memory left for jobs: have some done, or give workers more memory";
        return Err(refuse(Code::MemoryFull, detail));
    }
    Ok(())
}

/// How long a partition's leader here may take to describe its queues.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);

/// The state of the queues whose partitions this store leads.
pub(crate) async fn led_queues(member: &Member) -> Vec<QueueInfo> {
    let lists = member.replicas().into_iter().filter_map(|local| local.leadership()).map(|leadership| async move {
        let (reply, answer) = oneshot::channel();
        let request = Request::new(String::new(), Call::Queues);
        let until = Instant::now() + LIST_TIMEOUT;
        let queue_call = QueueCall { request, claim: None, bytes: 0, admission: None, reply };
        timeout_at(until, leadership.call_queue(queue_call)).await.ok()?.ok()?;
        match timeout_at(until, answer).await {
            Ok(Ok(CallOutcome::Reply(Reply::Queues(queues), _))) => Some(queues),
            _ => None,
        }
    });
    join_all(lists).await.into_iter().flatten().flatten().collect()
}

#[cfg(test)]
mod tests {
    use raftduck_jobs::{JobId, Now, PartitionQueues};
    use raftduck_model::LogIndex;
    use raftduck_model::kv::KeyValues;
    use raftduck_wire::http::{FailRequest, NewJob};

    use super::*;
    use crate::replicas::tests::member;

    /// A thousand jobs without payloads are sent in 17 KB. Hundreds of such requests at once took a gigabyte.
    #[test]
    fn new_jobs_count_as_much_memory_as_they_take() {
        let jobs = vec![NewJob::default(); 1_000];
        let request = Request::new("emails".to_owned(), Call::Add { request: JobId(1), body: None, jobs });
        let counted = memory_bytes(&request.call, serde_json::to_vec(&request).unwrap().len());
        let mut queues = PartitionQueues::default();
        assert!(matches!(queues.call(request, Now::default()), Reply::Added(_)));
        let (_, changes) = queues.take_changes(Now::default()).unwrap();
        let mut values = KeyValues::default();
        values.change(&changes.into_iter().map(|change| (change.key, (LogIndex(1), change.value))).collect());
        assert!(values.bytes() <= counted, "{} bytes, of which {counted} are counted", values.bytes());
    }

    #[tokio::test]
    async fn long_requests_take_no_more_memory_than_they_may() {
        let member = member().await;
        let refusal = async |bytes: usize| {
            let request = QueueRequest { splits: 0, partition: 1, request: vec![b' '; bytes].into(), timeout_ms: 0 };
            match queue(&member, request).await.outcome {
                Some(Outcome::Refused(refused)) => Some(refused.code()),
                _ => None,
            }
        };
        assert_eq!(refusal(1 << 20).await, Some(Code::Busy));
        assert_eq!(refusal(SMALL_BYTES).await, None, "there is no such partition");
    }

    #[test]
    fn a_store_without_any_space_still_says_how_its_queues_stand() {
        let is_taken = |mut call| fit(&mut call, Space::Spent, || Ok(())).is_ok();
        assert!(is_taken(Call::Look) && !is_taken(Call::Cancel(JobId(7))));
    }

    /// Without the beginning, a statement that had written some of its rows wrote all of them again.
    #[test]
    fn a_failure_for_which_there_is_no_room_keeps_how_its_reason_begins() {
        let error = format!("a part of it is done: {}", "ä".repeat(1_000));
        let failure = FailRequest { lease: 1, error: error.clone(), dead: false, delay_ms: None };
        let mut call = Call::Fail(JobId(7), failure);
        assert!(fit(&mut call, Space::Enough, || Err(refuse(Code::MemoryFull, "full"))).is_ok());
        let is_kept = |kept: &str| error.starts_with(kept) && kept.chars().count() == REASON_CHARS;
        assert!(matches!(&call, Call::Fail(_, failure) if is_kept(&failure.error)), "{call:?}");
    }

    #[test]
    fn settings_that_the_release_before_cannot_read_wait_for_the_end_of_the_upgrade() {
        let set = |keep_dead_ms| Call::Set(QueueSettings { paused: true, keep_dead_ms, ..QueueSettings::default() });
        assert!(check_settings(&set(None), Feature::Maintenance.level() - 1).is_ok());
        assert!(check_settings(&set(Some(1)), Feature::Maintenance.level() - 1).is_err());
        assert!(check_settings(&set(Some(1)), Feature::Maintenance.level()).is_ok());
    }
}
