//! The calls about a partition's ledger, which its leader answers.

use std::time::Duration;

use raftduck_model::ledger::{Commit, LedgerOp, TxnId, Writer};
use raftduck_model::{Feature, KeyDigest, LogIndex, Stamp};
use raftduck_txn::{Call, Committed, HomeRecord, Ledger, Reply, Status, Unsettled, Verdict};
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{Refused, RowsPart, Written};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Failure, check_map, keys_caught_up, not_leader, refuse};
use crate::local_replica::LocalReplica;
use crate::lookahead::Lookahead;
use crate::member::Member;
use crate::rows::{AppliedKey, Decision, PartitionRows, decided};
use crate::space::{may_propose, space_for};
use crate::{checks, read_index};

/// How long a write waits for a transaction in its way. That is enough to settle one that has committed.
const SETTLE_TIME: Duration = Duration::from_millis(30);
/// How long [`Call::Await`] and [`Call::Enqueue`] wait. The gateway then looks for a deadlock.
const AWAIT_TIME: Duration = Duration::from_millis(250);

pub(super) async fn call(
    member: &Member,
    local: &LocalReplica,
    part: RowsPart,
    deadline: Instant,
) -> Result<Written, Failure> {
    let call = serde_json::from_slice(&part.data)
        .map_err(|error| refuse(Code::Invalid, format!("no call that this release knows: {error}")))?;
    let rows = local.rows.as_deref().ok_or_else(|| not_leader(local))?;
    checks::level(&member.meta.borrow(), Feature::Transactions.level())?;
    if matches!(call, Call::Propose { .. }) && !may_propose(space_for(&local.group, &member.space_now), part.data.len())
    {
        local.leadership().ok_or_else(|| not_leader(local))?;
        return Err(refuse(Code::DiskFull, "the volume of its leader's store is full: add space"));
    }
    keys_caught_up(local, deadline).await?;
    let fenced = match call {
        Call::Propose { op: LedgerOp::Undo { writer, after: Some(_), .. }, .. } => Some(writer),
        _ => None,
    };
    let reply = timeout_at(deadline, Leader { member, local, rows, deadline }.answer(call)).await;
    let mut reply = reply.map_err(|_| unanswered())??;
    // Afterwards is soon enough even for a command: only its sender knows which other partitions need it too.
    check_map(member, local, part.splits)?;
    // The coordinator has to learn of the intent that refuses late writes, since the partition may give that up too.
    let fence = fenced.map(|writer| rows.with_ledger(|ledger| ledger.intent_of(writer)));
    if fence == Some(None) {
        reply = Reply::Verdict(Verdict::Aborted);
    }
    let (stamp, begun) = (rows.with_ledger(|ledger| ledger.stamp()).0, fence.flatten().map_or(0, |it| it.first.0));
    Ok(Written { reply: serde_json::to_vec(&reply).unwrap_or_default().into(), stamp, begun, ..Written::default() })
}

/// The refusal names the holder if it is still in the way after a short wait.
pub(super) async fn blocked(member: &Member, local: &LocalReplica, writer: Option<Writer>, holder: TxnId) -> Failure {
    let Some(rows) = &local.rows else { return not_leader(local) };
    let has_left = wait_for(member, rows, holder, SETTLE_TIME).await;
    let own = writer.and_then(|writer| rows.with_ledger(|ledger| ledger.intent(writer.txn)));
    let refused = checks::refused(Code::Blocked, "another transaction has changed some of the rows");
    Failure::Refused(Refused {
        holder: (!has_left).then(|| holder.into()),
        begun: own.map_or(0, |own| own.first.0),
        ..refused
    })
}

/// Waits until a transaction has ended here, has undone some of its writes, or has changed its draft of the catalog.
/// Returns whether it has.
async fn wait_for(member: &Member, rows: &Lookahead, holder: TxnId, most: Duration) -> bool {
    let (mut positions, mut meta) = (rows.positions(), member.meta.clone());
    let state = || {
        let epoch = rows.with_ledger(|ledger| ledger.intent(holder)).map(|intent| intent.epoch);
        (epoch, member.meta.borrow().draft(holder).map(|draft| draft.version))
    };
    let before = state();
    if before == (None, None) {
        return true;
    }
    member.settler.awaited.notify_one();
    let changed = async {
        while state() == before
            && tokio::select! { it = positions.changed() => it.is_ok(), it = meta.changed() => it.is_ok() }
        {}
    };
    timeout(most, changed).await.is_ok()
}

fn unanswered() -> Failure {
    refuse(Code::UnknownOutcome, "no quorum responded in time")
}

struct Leader<'a> {
    member: &'a Member,
    local: &'a LocalReplica,
    rows: &'a Lookahead,
    deadline: Instant,
}

impl Leader<'_> {
    async fn answer(&self, call: Call) -> Result<Reply, Failure> {
        let Self { member, local, rows, deadline } = *self;
        let patience = AWAIT_TIME.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let (least, reply) = match call {
            Call::Propose { op, after } => return self.propose(op, after).await.map(Reply::Verdict),
            Call::Close(stamp) => {
                let index = self.close(stamp).await?;
                // The reader's replica needs this entry, which may be later than its read index.
                self.local.group.announce_commit_index();
                return Ok(Reply::Closed(index));
            }
            Call::Newest => {
                let (least, newest) = (self.catch_up().await?, rows.with_ledger(|ledger| ledger.newest_commit()));
                // A lower snapshot closes no partition, so it could gain writes that have no stamp yet.
                (least, Reply::Newest(newest.max(Stamp::FIRST)))
            }
            Call::Intents => {
                let least = self.catch_up().await?;
                let unsettled = |ledger: Ledger<'_>| Unsettled { stamp: ledger.stamp(), intents: ledger.intents() };
                (least, Reply::Intents(rows.with_ledger(unsettled)))
            }
            Call::Open => {
                let (least, mut records) = (self.catch_up().await?, rows.with_ledger(|ledger| ledger.home_records()));
                records.retain(|record| !matches!(record, HomeRecord::Committed { .. }));
                (least, Reply::Open(records))
            }
            Call::Await(holder) => return Ok(Reply::Awaited(wait_for(member, rows, holder, patience).await)),
            Call::Enqueue(_) | Call::Dequeue(_) | Call::Hold { .. } if !local.is_ready() => {
                return Err(not_leader(local));
            }
            Call::Enqueue(ticket) => {
                return Ok(Reply::Enqueued(
                    member.wait_queues.enqueue(local.id(), ticket, Instant::now() + patience).await,
                ));
            }
            Call::Dequeue(waiter) => {
                member.wait_queues.dequeue(local.id(), waiter);
                return Ok(Reply::Dequeued);
            }
            Call::Hold { holder, holds } => {
                member.history_holds.lock().renew(holder, &holds, Instant::now().into_std());
                return Ok(Reply::Held);
            }
            Call::Status { txns, closed } => {
                let least = if let Some(stamp) = closed { self.close(stamp).await? } else { self.catch_up().await? };
                let status = |(txn, written)| rows.with_ledger(|ledger| ledger.status(txn, written));
                (least, Reply::Statuses(txns.into_iter().map(status).collect()))
            }
            Call::Key(key) => (self.catch_up().await?, self.key(key).await?),
        };
        if rows.has_keys_of(Some(least)).await { Ok(reply) } else { Err(not_leader(self.local)) }
    }

    async fn catch_up(&self) -> Result<LogIndex, Failure> {
        read_index::catch_up_keys(self.member, self.local, self.deadline).await.ok_or_else(|| not_leader(self.local))
    }

    async fn close(&self, stamp: Stamp) -> Result<LogIndex, Failure> {
        let closed = self.local.leadership().ok_or_else(|| not_leader(self.local))?.close(stamp);
        closed.await.ok_or_else(|| not_leader(self.local))
    }

    async fn propose(&self, op: LedgerOp, after: Stamp) -> Result<Verdict, Failure> {
        if matches!(op, LedgerOp::Write { .. }) || after > Stamp::MAX {
            return Err(refuse(Code::Invalid, "the command cannot be proposed alone"));
        }
        if self.is_duplicate(&op) {
            return Ok(Verdict::Duplicate);
        }
        let recovered = self.member.meta.borrow().recovered_stamp;
        if let LedgerOp::Commit(Commit { txn, begun, .. }) | LedgerOp::Renew { txn, begun, .. } = op
            && begun <= recovered
        {
            // A recovery may have lost some of its writes.
            Box::pin(self.propose(LedgerOp::Abandon { txn, begun, forced: true }, begun)).await?;
        }
        let changes_rows = matches!(op, LedgerOp::Undo { .. });
        let proposal = self.local.leadership().ok_or_else(|| not_leader(self.local))?.propose_to_ledger(op, after);
        match decided(proposal).await {
            // Further steps must not run ahead of apply.
            Decision::Verdict(Verdict::Unfinished) if changes_rows => {
                let applied = self.local.group.wait_applied(self.rows.position().unwrap_or_default()).await;
                applied.map(|()| Verdict::Unfinished).map_err(|_| unanswered())
            }
            Decision::Verdict(verdict) => Ok(verdict),
            Decision::NotProposed => Err(not_leader(self.local)),
            _ => Err(unanswered()),
        }
    }

    /// Whether it is a commit under a key that another has used. In the log, it would hold up the preview of all later
    /// entries until it is applied.
    fn is_duplicate(&self, op: &LedgerOp) -> bool {
        let LedgerOp::Commit(Commit { txn, requests, .. }) = op else { return false };
        // The keys come first, since the transaction may commit meanwhile.
        requests.iter().any(|request| self.rows.key(request.key).is_some())
            && !matches!(self.rows.with_ledger(|ledger| ledger.status(*txn, Stamp::default())), Status::Committed(_))
    }

    async fn key(&self, key: KeyDigest) -> Result<Reply, Failure> {
        if let Some(index) = self.rows.unapplied_use(key) {
            self.local.group.wait_applied(index).await.map_err(|_| not_leader(self.local))?;
        }
        let committed = |AppliedKey { body, rows, index, .. }| Committed { body, rows, index: LogIndex(index) };
        Ok(Reply::Key(self.rows.key(key).map(committed)))
    }
}
