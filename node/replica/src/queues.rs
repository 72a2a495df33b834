//! The job queues of a partition, on its leader.
//!
//! The [`QueueManager`] answers calls from a copy in memory ([`raftduck_jobs::PartitionQueues`]). It proposes what a
//! call has changed, and replies when that is decided. While some proposals are in flight, further calls wait and share
//! the next one. If a proposal fails, those after it fail too, and the copy is read again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use raftduck_jobs::{Call, MAX_LISTED_JOBS, MAX_PENDING_BYTES, Now, PartitionQueues, QueueRefusal, Reply, Request};
use raftduck_model::hash::key_digest;
use raftduck_model::kv::{Change, Compare, Transaction};
use raftduck_model::{BodyDigest, CommandBody, KeyDigest, LogIndex, TableId};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::admission::Admission;
use crate::leadership::context::LeaderContext;
use crate::leadership::stall::Stall;
use crate::rows::{Decision, PartitionRows, decided};
use crate::space::proposal_bytes;

pub(crate) use self::waiting_calls::Claim;
use self::waiting_calls::{WaitingCall, WaitingCalls};

mod payloads;
mod reload;
mod waiting_calls;

/// The limit of jobs in replies that are not sent yet, for a whole store: a few of the largest replies. Serialising and
/// sending each takes as much memory again.
pub(crate) const REPLY_BYTES: usize = 16 << 20;
/// The most proposals in flight. Further calls wait, and then share one. Proposals under a client's idempotency key,
/// which are never shared, may be more.
const MAX_BATCHES: usize = 3;
const MAX_KEYED_BATCHES: usize = 64;
/// The most calls in one proposal.
const MAX_CALLS: usize = 512;
/// The most calls that wait for jobs in one queue.
const MAX_WAITING_CALLS: usize = 10_000;
/// How often to read the wall clock while something waits for it, since the clock may be set.
const CLOCK_CHECK: Duration = Duration::from_secs(30);
/// The most log time that a delay can lose when the leader changes: at least this often, an entry saves the log time.
const MAX_LOG_TIME_LOSS: Duration = Duration::from_secs(60);
/// If less memory than this is left for values, finished jobs are forgotten early. It is checked this often.
const LOW_MEMORY: usize = 16 << 20;
const MEMORY_CHECK: Duration = Duration::from_secs(1);

/// A call on its way to the [`QueueManager`].
pub(crate) struct QueueCall {
    pub request: Request,
    /// Set for a lease call that waits until there are jobs.
    pub claim: Option<Arc<Claim>>,
    pub bytes: usize,
    /// The call's share of [`Config::max_unapplied_bytes`](crate::Config::max_unapplied_bytes). It is released once the
    /// call is answered, or waits for jobs.
    pub admission: Option<Admission>,
    pub reply: oneshot::Sender<CallOutcome>,
}

#[derive(Debug)]
pub(crate) enum CallOutcome {
    /// The reply, with a permit for the memory of its jobs if they are large.
    Reply(Reply, Option<OwnedSemaphorePermit>),
    /// The call had no effect and can be repeated.
    Retry,
    Unknown,
}

/// A reply that is sent once the changes that it depends on are applied.
struct PendingReply {
    queue: String,
    reply: Reply,
    detail: JobDetail,
    caller: Caller,
}

/// Receives a reply. Holds the call's share of the bytes that may wait.
struct Caller {
    reply: oneshot::Sender<CallOutcome>,
    _admission: Option<Admission>,
}

/// How much a reply contains of each job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JobDetail {
    /// Everything except payloads and results.
    Listed,
    /// Everything.
    Whole,
    /// Everything. The caller now holds the jobs' leases.
    Leased,
}

struct Batch {
    pending_replies: Vec<PendingReply>,
    /// Whether the calls changed nothing. Replies may still contain what earlier batches have proposed.
    only_read: bool,
    decision: Decision,
}

pub(crate) struct QueueManager {
    context: LeaderContext,
    queues: PartitionQueues,
    waiting_calls: WaitingCalls,
    /// The replies that wait for the next proposal.
    pending_replies: Vec<PendingReply>,
    /// How many jobs and queues the latest replies list. They stay in memory until a quorum has answered.
    listed_items: usize,
    batches: FuturesOrdered<BoxFuture<'static, Batch>>,
    stall: Stall,
    proposed: u64,
    /// The most bytes of changes in a proposal, by how full the volume was last.
    max_change_bytes: usize,
    /// A proposal has failed, so the queues in memory are wrong.
    is_stale: bool,
    /// When this store's memory was last checked. None if it has to be checked at once.
    memory_checked: Option<Instant>,
    is_memory_low: bool,
}

impl QueueManager {
    pub(crate) fn new(context: LeaderContext) -> Self {
        Self {
            context,
            queues: PartitionQueues::default(),
            waiting_calls: WaitingCalls::default(),
            pending_replies: Vec::new(),
            listed_items: 0,
            batches: FuturesOrdered::new(),
            stall: Stall::default(),
            proposed: 0,
            max_change_bytes: MAX_PENDING_BYTES,
            is_stale: true,
            memory_checked: None,
            is_memory_low: false,
        }
    }

    /// Answers calls until all senders are dropped.
    pub(crate) async fn run(mut self, mut calls: mpsc::Receiver<QueueCall>) {
        self.reload().await;
        loop {
            if self.is_stale && self.batches.is_empty() {
                self.reload_with_quorum(&mut calls).await;
            }
            let most = proposal_bytes(self.context.space(), MAX_PENDING_BYTES);
            self.max_change_bytes = most.unwrap_or(self.max_change_bytes);
            // Reloaded queues do not have this limit yet.
            self.queues.limit_pending(self.max_change_bytes);
            if self.is_open() {
                self.stall.end();
                if self.pending_replies.iter().any(|pending| pending.detail == JobDetail::Leased) {
                    // A lease could expire before it is proposed, and its number go to another holder.
                    self.propose(None);
                }
                if most.is_some() {
                    self.advance();
                }
                self.propose(None);
            }
            let longest = if self.is_memory_low { MEMORY_CHECK } else { CLOCK_CHECK };
            let next = Duration::from_micros(self.queues.time_to_next(self.now())).min(longest);
            let wait = if most.is_some() { next } else { MEMORY_CHECK };
            let refuses_calls = self.stall.is_long();
            tokio::select! {
                Some(batch) = self.batches.next(), if !self.batches.is_empty() => {
                    self.stall.end();
                    self.settle(batch).await
                },
                call = calls.recv(), if self.is_open() || refuses_calls => match call {
                    // The caller may be gone.
                    Some(call) if refuses_calls => drop(call.reply.send(CallOutcome::Retry)),
                    Some(call) => {
                        self.listed_items = 0;
                        self.handle(call);
                        while self.accepts_more() && let Ok(call) = calls.try_recv() {
                            self.handle(call);
                        }
                    }
                    None => break,
                },
                // Tokio's timers have no finer resolution.
                () = sleep(wait.max(Duration::from_millis(1))), if self.is_open() => {}
                () = self.stall.check(), if !self.is_open() && !refuses_calls => {}
            }
        }
    }

    /// Does what no call asks for: handles timers, and gives jobs to the calls that wait for some.
    fn advance(&mut self) {
        let (now, context) = (self.now(), &self.context);
        for queue in self.queues.tick(now, || context.value_room() > MAX_PENDING_BYTES) {
            self.waiting_calls.wake(&queue);
        }
        let unwritten = now.log.saturating_sub(context.rows.time().0);
        if self.batches.is_empty()
            && self.queues.waits_for_log_time()
            && unwritten > MAX_LOG_TIME_LOSS.as_micros() as u64
        {
            self.queues.write_time();
        }
        self.waiting_calls.serve(&mut self.queues, self.max_change_bytes, now, &mut self.pending_replies);
        // After the waiting calls, since this may fill a proposal.
        if self.memory_checked.is_none_or(|checked| checked.elapsed() >= MEMORY_CHECK) {
            self.waiting_calls.sweep();
            self.is_memory_low = self.context.value_room() < LOW_MEMORY;
            let has_forgotten = self.is_memory_low && self.queues.make_room(self.now(), self.memory_checked.is_some());
            // If jobs were forgotten, check again at once, as there may be more. Dead jobs stay until the effect is
            // known.
            self.memory_checked = (!has_forgotten).then(Instant::now);
        }
    }

    fn is_open(&self) -> bool {
        !self.is_stale && self.batches.len() < MAX_BATCHES
    }

    /// Whether another call may join the current ones.
    fn accepts_more(&self) -> bool {
        self.pending_replies.len() < MAX_CALLS
            && self.listed_items < MAX_LISTED_JOBS as usize
            && self.batches.len() < MAX_KEYED_BATCHES
    }

    fn now(&self) -> Now {
        Now { log: self.context.clock.at(Instant::now()).0, wall: (self.context.wall_clock)() }
    }

    fn value(&self, key: &[u8]) -> Option<Bytes> {
        self.context.rows.value(key).map(|stored| stored.value)
    }

    fn handle(&mut self, QueueCall { request, claim, bytes, admission, reply }: QueueCall) {
        if reply.is_closed() {
            return;
        }
        // A proposal has a size limit, which the changes of a single call never exceed.
        if self.queues.pending() + bytes > self.max_change_bytes {
            self.propose(None);
        }
        let (now, caller) = (self.now(), Caller { reply, _admission: admission.filter(|_| claim.is_none()) });
        self.waiting_calls.wake(&request.queue);
        match request.call {
            Call::Lease(lease) => {
                let before = self.waiting_calls.count(&request.queue);
                if let Some(claim) = claim.filter(|_| before < MAX_WAITING_CALLS) {
                    return self.waiting_calls.push(request.queue, WaitingCall { lease, claim, caller });
                }
                // The waiting calls came first.
                let jobs = if before == 0 { self.queues.lease(&request.queue, &lease, now) } else { Vec::new() };
                self.push_reply(request.queue, Reply::Jobs(jobs), JobDetail::Leased, caller);
            }
            Call::Add { request: id, body: Some(body), .. } => self.add_once(request, id.0, body, caller),
            ref call => {
                let detail = if matches!(call, Call::Job(_)) { JobDetail::Whole } else { JobDetail::Listed };
                let queue = request.queue.clone();
                let reply = self.queues.call(request, now);
                self.push_reply(queue, reply, detail, caller);
            }
        }
    }

    /// Adds jobs under a client's idempotency key, which the partition remembers as long as those of rows. They get a
    /// proposal of their own.
    fn add_once(&mut self, request: Request, id: u128, body: u64, caller: Caller) {
        let (now, queue) = (self.now(), request.queue.clone());
        let mut key = KeyDigest(id);
        let known = loop {
            match self.context.rows.key(key) {
                // The proposal under this key followed a lost one, so it added nothing. Try another key.
                Some(known) if !known.held => key = key_digest(TableId::OF_QUEUES, &format!("{id}/{}", known.index)),
                known => break known,
            }
        };
        let reply = match known {
            Some(known) if known.body == BodyDigest(body) => self.queues.added_before(&request),
            Some(_) => Reply::Refused(QueueRefusal::KeyReused),
            None => {
                self.propose(None);
                let reply = self.queues.call(request, now);
                let is_added = matches!(reply, Reply::Added(_));
                self.push_reply(queue, reply, JobDetail::Listed, caller);
                return self.propose(is_added.then_some((key, BodyDigest(body))));
            }
        };
        self.push_reply(queue, reply, JobDetail::Listed, caller);
    }

    fn push_reply(&mut self, queue: String, reply: Reply, detail: JobDetail, caller: Caller) {
        self.listed_items += match &reply {
            Reply::Jobs(found) if detail == JobDetail::Listed => found.len(),
            Reply::Queues(found) => found.len(),
            _ => 0,
        };
        self.pending_replies.push(PendingReply { queue, reply, detail, caller });
    }

    /// Proposes the changes so far, under an idempotency key if there is one. Their replies wait for that.
    fn propose(&mut self, key: Option<(KeyDigest, BodyDigest)>) {
        let changes = self.queues.take_changes(self.now());
        if self.pending_replies.is_empty() && changes.is_none() {
            return;
        }
        let pending_replies = std::mem::take(&mut self.pending_replies);
        let only_read = changes.is_none();
        let decided = match changes {
            Some((compare, then)) => self.transact(compare, then, key),
            None => self.confirm(),
        };
        self.batches.push_back(Box::pin(async move { Batch { pending_replies, only_read, decision: decided.await } }));
    }

    fn transact(
        &mut self,
        compare: Compare,
        then: Vec<Change>,
        key: Option<(KeyDigest, BodyDigest)>,
    ) -> BoxFuture<'static, Decision> {
        self.proposed += 1;
        // The name must be unique, even among proposals of this term that were given up.
        let name = format!("{}/{}/{}", self.context.term, self.proposed, self.now().log);
        let (request, body) = key.unwrap_or_else(|| (key_digest(TableId::OF_QUEUES, &name), BodyDigest(0)));
        let transaction = Transaction { request, body, compare: vec![compare], then, otherwise: Vec::new() };
        // Only proposals under a client's key are ever retried.
        let level = self.context.meta.borrow().level;
        let body = if key.is_some() {
            CommandBody::Transaction(transaction)
        } else {
            CommandBody::maintenance(transaction, level)
        };
        Box::pin(decided(self.context.propose(body)))
    }

    /// Asks a quorum whether this replica still leads. If it does, the queues in memory are the newest state.
    fn confirm(&self) -> BoxFuture<'static, Decision> {
        let (group, term, is_sealed) = (self.context.group.clone(), self.context.term, self.context.is_sealed.clone());
        Box::pin(async move {
            match group.read_index().await {
                Ok(at) => Decision::Done { held: at.term == term && !*is_sealed.read(), index: LogIndex(at.index) },
                Err(_) => Decision::Done { held: false, index: LogIndex(0) },
            }
        })
    }

    async fn settle(&mut self, Batch { pending_replies, only_read, decision }: Batch) {
        let is_done = matches!(decision, Decision::Done { held: true, .. }) && !(only_read && self.is_stale);
        self.is_stale |= !is_done && !only_read;
        for PendingReply { queue, mut reply, detail, caller } in pending_replies {
            // The leases may have expired meanwhile, and others may hold the jobs.
            let is_over = match &mut reply {
                Reply::Jobs(jobs) if detail == JobDetail::Leased => {
                    self.queues.refresh_leases(&queue, jobs, self.now())
                }
                _ => false,
            };
            if !is_done || is_over {
                let answer = if decision == Decision::Unknown { CallOutcome::Unknown } else { CallOutcome::Retry };
                // The caller may be gone.
                drop(caller.reply.send(answer));
                continue;
            }
            let room = match &mut reply {
                Reply::Jobs(jobs) if !caller.reply.is_closed() => self.fill(&queue, jobs, detail).await,
                _ => None,
            };
            let sent = caller.reply.send(CallOutcome::Reply(reply, room));
            // The caller is gone, so others may lease its jobs at once.
            if let (Err(CallOutcome::Reply(Reply::Jobs(jobs), _)), JobDetail::Leased) = (sent, detail) {
                self.queues.give_back(&queue, &jobs);
                self.waiting_calls.wake(&queue);
            }
        }
    }
}

#[cfg(test)]
mod tests;
