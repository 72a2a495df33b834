//! The leader of one partition in one term, up to a cut. Rows are proposed only here.
//!
//! The leader looks up every idempotency key before it proposes an entry. A known key is in one of three places: in the
//! applied rows, in the [`Backlog`] (entries of earlier terms that are committed and not applied here), or in the
//! entries that this leader has in flight. So a leadership starts once all entries of earlier terms are committed and
//! the backlog is read. Applying an entry checks the keys again.
//!
//! Appends, keys and jobs do not wait until the backlog is applied. Commands whose outcome depends on rows do: see
//! [`Leadership::caught_up`].

mod backlog;
pub(crate) mod clock;
pub(crate) mod context;
mod in_flight;
mod proposer;
pub(crate) mod stall;
mod stamps;
mod write;

use std::sync::Arc;

use raftduck_consensus::Proposal;
use raftduck_model::ledger::LedgerOp;
use raftduck_model::{CommandBody, KeyDigest, LogIndex, LogTime, Split, Stamp};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) use self::backlog::Backlog;
pub(crate) use self::write::{KnownKey, LeadershipEnded, Write, WriteOutcome};

use self::context::LeaderContext;
use self::proposer::Proposer;
use self::write::Lookup;
use crate::expiry;
use crate::queues::{QueueCall, QueueManager};
use crate::rows::PartitionRows;

/// The capacity of each queue of requests. Their bytes are limited, since each request is already admitted.
const QUEUE_CAPACITY: usize = 4096;

/// A handle to a running leadership, which ends when the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Leadership(Arc<Inner>);

/// What all handles share. It is behind one pointer, since each write clones a handle.
struct Inner {
    // Boxed, since a channel always allocates space for 32 messages or more.
    writes: mpsc::Sender<Box<Write>>,
    lookups: mpsc::Sender<Lookup>,
    queue_calls: mpsc::Sender<QueueCall>,
    context: LeaderContext,
    upto: LogIndex,
    /// That of the partition when it began.
    generation: u32,
    /// Stops the tasks when the last handle is dropped.
    _end_on_drop: DropGuard,
}

impl Leadership {
    /// Accepts writes for the group and in the term of `context`, until the last handle is dropped. It proposes nothing
    /// in another term, even if a handle still exists. `backlog` has the entries that were committed before.
    pub(crate) fn start(context: LeaderContext, backlog: Backlog) -> Self {
        let (writes, queue) = mpsc::channel(QUEUE_CAPACITY);
        let (lookups, asked) = mpsc::channel(QUEUE_CAPACITY);
        let (queue_calls, calls) = mpsc::channel(QUEUE_CAPACITY);
        let ended = CancellationToken::new();
        let upto = backlog.upto;
        let inner = Inner {
            writes,
            lookups,
            queue_calls,
            context: context.clone(),
            upto,
            generation: context.rows.lineage().generation(),
            _end_on_drop: ended.clone().drop_guard(),
        };
        tokio::spawn({
            let (context, ended) = (context.clone(), ended.clone());
            async move {
                if let Some(Ok(())) = ended.run_until_cancelled(context.rows.reach(&context.group, upto)).await {
                    QueueManager::new(context).run(calls).await;
                }
            }
        });
        tokio::spawn(expiry::run(context.clone(), upto, ended));
        tokio::spawn(Proposer::new(context, backlog).run(queue, asked));
        Self(Arc::new(inner))
    }

    /// Waits until everything that was committed before this leadership is applied here. False if the replica has
    /// stopped. Waiting does not keep the leadership alive.
    pub(crate) fn caught_up(self) -> impl Future<Output = bool> + Send {
        let (group, upto) = (self.0.context.group.clone(), self.0.upto);
        drop(self);
        async move { group.wait_applied(upto).await.is_ok() }
    }

    /// The last entry that was committed before this leadership, or a later one.
    pub(crate) fn began_after(&self) -> LogIndex {
        self.0.upto
    }

    /// What the idempotency key was used for. None if the key is not remembered.
    ///
    /// # Errors
    /// If the leadership ends first.
    pub(crate) async fn look_up(&self, key: KeyDigest) -> Result<Option<KnownKey>, LeadershipEnded> {
        let (reply, known) = oneshot::channel();
        self.0.lookups.send(Lookup { key, reply }).await.map_err(|_| LeadershipEnded)?;
        known.await.map_err(|_| LeadershipEnded)
    }

    /// Proposes a command whose outcome the state machine decides. The caller gets that outcome when the command is
    /// previewed or applied.
    pub(crate) fn propose(&self, body: CommandBody) -> Proposal {
        self.0.context.propose(body)
    }

    /// Proposes a cut, and nothing else from then on. It has to be repeated until the cut is applied.
    pub(crate) fn cut(&self, split: Split) -> Proposal {
        *self.0.context.is_sealed.write() = true;
        self.propose(CommandBody::Cut(split))
    }

    /// Whether its cut is applied, so that another has to take its place.
    pub(crate) fn is_cut(&self) -> bool {
        *self.0.context.is_sealed.read() && self.0.context.rows.lineage().generation() > self.0.generation
    }

    pub(crate) fn generation(&self) -> u32 {
        self.0.generation
    }

    /// Like [`Self::propose`], for a command that gets a stamp above `after`.
    pub(crate) fn propose_to_ledger(&self, op: LedgerOp, after: Stamp) -> Proposal {
        self.0.context.propose_stamped(op, after, CommandBody::Empty)
    }

    /// See [`LeaderContext::close`]. Waiting does not keep the leadership alive.
    pub(crate) fn close(self, stamp: Stamp) -> impl Future<Output = Option<LogIndex>> + Send {
        self.0.context.clone().close(stamp)
    }

    pub(crate) fn last_stamp(&self) -> Stamp {
        self.0.context.stamper.lock().last()
    }

    pub(crate) fn log_time(&self) -> LogTime {
        self.0.context.clock.at(Instant::now())
    }

    pub(crate) fn value_room(&self) -> usize {
        self.0.context.value_room()
    }

    /// Passes a call to the partition's [`QueueManager`].
    ///
    /// # Errors
    /// If the leadership has ended. The call then had no effect.
    pub(crate) async fn call_queue(&self, call: QueueCall) -> Result<(), LeadershipEnded> {
        self.0.queue_calls.send(call).await.map_err(|_| LeadershipEnded)
    }

    /// Queues a write. False if the queue is full or the leadership has ended.
    pub(crate) fn submit(&self, write: Write) -> bool {
        self.0.writes.try_send(Box::new(write)).is_ok()
    }
}
