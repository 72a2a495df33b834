//! A transaction as its gateway drives it. `raftduck_txn` has the protocol.

mod delegated;
mod detached;
mod draft;
mod group;
mod lock;
mod outcome;
mod waits;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_model::ledger::{KeyedRequest, Owner, TxnId};
use raftduck_model::meta::Meta;
use raftduck_model::{BodyDigest, Feature, KeyDigest, PartitionId, Partitioning, Stamp, TableId};
pub use raftduck_txn::Claim;
use raftduck_txn::{Coordinator, Verdict};
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;

pub use self::delegated::{Delegate, Delegation};
use self::draft::Draft;
pub use self::group::Insert;
pub use self::lock::LockRequest;
pub use self::outcome::{OpenTransaction, Outcome, end, list, outcome};
pub use self::waits::{begin_attempt, wait_for_table, wait_for_writers};
pub use self::write::{Conflict, PartOutcome};
use crate::catalog;
use crate::control::Control;
pub use crate::insert_queue::{GroupOutcome, Turn};
use crate::keeper::{Keeper, Party, State, new_id, verdict};
use crate::route::Failure;
use crate::write_error::WriteError;

/// The least time for a commit. Without an answer, its outcome would be unknown.
const COMMIT_TIME: Duration = Duration::from_secs(2);
/// A client's next batch would probably meet so many changed rows before the partitions have asked for the commit, and
/// each replica would search for its rows twice.
const SETTLE_EARLY_BYTES: usize = 32 << 10;

/// Dropping it rolls it back, unless it was [resumed](Self::resume).
pub struct Transaction {
    /// Outside of any transaction.
    control: Control,
    owner: Owner,
    /// A recovery may lose its writes: see [`raftduck_model::meta::Meta::timeline`].
    timeline: u64,
    /// Without one, the first partition that it writes to becomes its home.
    home: Option<PartitionId>,
    /// Whether it commits under [`CommitKey::of_transaction`].
    is_named: bool,
    /// Set by its first write.
    coordinator: std::sync::OnceLock<Arc<Mutex<Coordinator>>>,
    state: watch::Sender<State>,
    /// The writes after this point have to be undone before it goes on.
    failed_since: Mutex<Option<Savepoint>>,
    undoing: tokio::sync::Mutex<()>,
    /// With the catalog from right before it.
    snapshot: OnceCell<(Stamp, Arc<Meta>)>,
    /// The tables to which it has written since its last rollback. It goes on there under any name, since a transaction
    /// that swaps them waits for it.
    bound: Mutex<BTreeSet<TableId>>,
    /// The tables for which it may have intents, each with the point before its first write there.
    tables: Mutex<BTreeMap<TableId, raftduck_txn::Savepoint>>,
    /// Where its current statement has begun.
    statement_start: Mutex<Savepoint>,
    /// Whether its home may have a record of it.
    has_record: Arc<AtomicBool>,
    /// See [`Keeper::needed_until`].
    needed_until: Arc<Mutex<Instant>>,
    /// The size of its parts that can block others: those that delete rows or have primary keys.
    contended_bytes: AtomicUsize,
    draft: Mutex<Draft>,
    /// Set once its home has confirmed a record of it.
    registered: OnceCell<TxnId>,
    /// The named locks that it may hold, each with what it is known to hold.
    locks: Mutex<BTreeMap<String, Option<Claim>>>,
    /// What it has added to these, in order.
    lock_history: Mutex<Vec<(String, Claim)>>,
    /// Whether it has waited in a queue, where others may be behind it.
    has_queued: AtomicBool,
    /// The request for which it was resumed.
    request: Option<String>,
}

/// A point to which a transaction can roll back. The default is its beginning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Savepoint {
    pub rows: raftduck_txn::Savepoint,
    /// The first step of its draft after this point.
    step: u32,
    /// The length of its history of named locks.
    locks: usize,
}

/// What a commit is remembered by. Of all transactions with the same `key`, at most one commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitKey {
    pub home: PartitionId,
    pub key: KeyDigest,
    pub body: BodyDigest,
}

impl CommitKey {
    fn for_rows(self, rows: u64) -> KeyedRequest {
        KeyedRequest { key: self.key, body: self.body, rows: u32::try_from(rows).unwrap_or(u32::MAX) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Commit {
    Done,
    /// Its idempotency key has been used, so it is rolled back.
    Duplicate,
    /// No answer came in time.
    Unknown,
}

impl Transaction {
    /// Nothing is sent before its first write. `home` has to be that of its commit's key.
    pub fn new(control: &Control, caller: Option<u64>, home: Option<PartitionId>) -> Self {
        Self {
            control: control.with_waiter(None),
            owner: Owner { gateway: control.name.clone(), caller, is_detached: false },
            timeline: control.router.timeline(),
            home,
            is_named: false,
            coordinator: Default::default(),
            state: watch::Sender::default(),
            failed_since: Mutex::default(),
            undoing: Default::default(),
            snapshot: OnceCell::new(),
            bound: Mutex::default(),
            tables: Mutex::default(),
            statement_start: Mutex::default(),
            has_record: Arc::default(),
            needed_until: Arc::new(Mutex::new(Instant::now())),
            contended_bytes: AtomicUsize::new(0),
            draft: Mutex::default(),
            registered: OnceCell::new(),
            locks: Mutex::default(),
            lock_history: Mutex::default(),
            has_queued: AtomicBool::default(),
            request: None,
        }
    }

    /// One that has no key, and whose [`outcome()`] can be asked for by its id.
    pub fn named(control: &Control, caller: Option<u64>) -> Self {
        let mut transaction = Self::new(control, caller, None);
        transaction.is_named = true;
        transaction
    }

    /// None while it has not written.
    pub fn id(&self) -> Option<TxnId> {
        Some(self.coordinator.get()?.lock().id())
    }

    /// None while it has no id.
    pub fn party(&self) -> Option<Party> {
        Some(Party { id: self.id()?, state: self.state.clone() })
    }

    fn coordinator(&self, first: PartitionId) -> &Arc<Mutex<Coordinator>> {
        self.coordinator.get_or_init(|| self.keep(Coordinator::new(new_id(self.home.unwrap_or(first), self.is_named))))
    }

    fn keep(&self, coordinator: Coordinator) -> Arc<Mutex<Coordinator>> {
        self.control.note_transaction(Party { id: coordinator.id(), state: self.state.clone() });
        let coordinator = Arc::new(Mutex::new(coordinator));
        tokio::spawn(self.keeper(coordinator.clone()).run());
        coordinator
    }

    fn keeper(&self, coordinator: Arc<Mutex<Coordinator>>) -> Keeper {
        Keeper {
            router: self.control.router.clone(),
            coordinator,
            owner: self.owner.clone(),
            state: self.state.clone(),
            has_record: self.has_record.clone(),
            needed_until: self.needed_until.clone(),
            cleans_up: self.request.is_none(),
        }
    }

    /// Keeps its age from ending it before a statement's deadline.
    fn keep_until(&self, deadline: Instant) {
        let mut until = self.needed_until.lock();
        *until = deadline.max(*until);
    }

    /// Tells its home that it is alive.
    pub fn renew(&self, deadline: Instant) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            let coordinator = self.coordinator.get().ok_or_else(|| self.abort())?;
            match self.keeper(coordinator.clone()).renew(None, deadline).await {
                Ok(Verdict::Done) => Ok(()),
                Ok(_) => Err(self.abort()),
                Err(error) => Err(WriteError::Unwritten(error.nothing_written())),
            }
        })
    }

    /// Makes sure that its home has a record of it, by which others can tell that it is open.
    async fn register(&self, deadline: Instant) -> Result<TxnId, WriteError> {
        self.keep_until(deadline);
        let register = || async {
            let partitions = self.control.view().meta.bucket_count().ok_or(WriteError::NotReady)?;
            let txn = self.coordinator(PartitionId(rand::random_range(1..=partitions.get()))).lock().id();
            self.renew(deadline).await.map(|()| txn)
        };
        self.registered.get_or_try_init(register).await.copied()
    }

    /// The snapshot that all of its statements read at REPEATABLE READ. The first call takes it.
    pub fn snapshot(&self, deadline: Instant) -> BoxFuture<'_, Result<Stamp, WriteError>> {
        Box::pin(async move {
            let take = || async {
                let catalog = catalog::newest_view(&self.control, deadline).await?.meta.clone();
                let newest = self.control.router.newest_commit(deadline).await;
                newest.map(|stamp| (stamp, catalog)).map_err(|error| WriteError::Unwritten(error.nothing_written()))
            };
            self.snapshot.get_or_try_init(take).await.map(|(stamp, _)| *stamp)
        })
    }

    /// None before [`Self::snapshot`].
    pub fn catalog_of_snapshot(&self) -> Option<&Meta> {
        self.snapshot.get().map(|(_, catalog)| &**catalog)
    }

    /// Fails if it was ended from outside. Its own writes may be gone then.
    pub fn check_alive(&self) -> Result<(), WriteError> {
        if self.control.router.timeline() != self.timeline || self.has_lost_draft() {
            self.roll_back();
        }
        if self.state.borrow().has_ended() { Err(WriteError::Aborted) } else { Ok(()) }
    }

    /// Whether `KILL TRANSACTION` is why it has failed.
    pub async fn was_killed(&self, deadline: Instant) -> bool {
        let may_be = self.has_record.load(Ordering::Relaxed) && self.state.borrow().has_ended();
        let Some(id) = self.id().filter(|_| may_be) else { return false };
        self.control.router.was_killed(id, deadline).await
    }

    pub fn savepoint(&self) -> Savepoint {
        let rows = self.coordinator.get().map(|coordinator| coordinator.lock().savepoint()).unwrap_or_default();
        let locks = self.lock_history.lock().len();
        Savepoint { rows, step: self.draft.lock().savepoint(), locks }
    }

    /// Notes that the writes after a savepoint are void. [`Self::undo_failed`] removes them.
    pub fn fail_since(&self, savepoint: Savepoint) {
        if self.request.is_some() {
            return;
        }
        let mut since = self.failed_since.lock();
        *since = Some(since.map_or(savepoint, |other| other.min(savepoint)));
    }

    /// If this fails, it can be called again.
    pub fn undo_failed(&self, deadline: Instant) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            let _turn = self.undoing.lock().await;
            let since = *self.failed_since.lock();
            let Some((savepoint, coordinator)) = since.zip(self.coordinator.get()) else {
                *self.failed_since.lock() = None;
                return Ok(());
            };
            self.bound.lock().clear();
            self.control
                .router
                .across_splits(deadline, |map| self.undo_rows(coordinator, savepoint, map, deadline))
                .await?;
            Box::pin(self.roll_back_draft(savepoint.step, deadline)).await?;
            Box::pin(self.roll_back_locks(savepoint.locks, deadline)).await?;
            self.failed_since.lock().take_if(|since| *since == savepoint);
            Ok(())
        })
    }

    async fn undo_rows(
        &self,
        coordinator: &Arc<Mutex<Coordinator>>,
        savepoint: Savepoint,
        map: Partitioning,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        coordinator.lock().follow(map);
        let mut calls = coordinator.lock().roll_back_to(savepoint.rows);
        while !calls.is_empty() {
            // An undo may begin an intent, whose stamp the coordinator has to learn.
            let router = self.control.router.by(map).within(coordinator.clone());
            let verdicts = router.call_ledgers(calls.clone(), verdict, deadline).await;
            let mut left = Vec::new();
            for (call, verdict) in calls.into_iter().zip(verdicts) {
                match verdict.map_err(|error| WriteError::Unwritten(error.nothing_written()))? {
                    Verdict::Done => {}
                    Verdict::Unfinished => left.push(call),
                    _ => return Err(self.abort()),
                }
            }
            calls = left;
        }
        let unused = self.tables_since(savepoint);
        if !unused.is_empty() && self.control.view().meta.has(Feature::ReleaseTables) {
            let calls = coordinator.lock().release(savepoint.rows, unused.clone());
            for verdict in self.control.router.by(map).call_ledgers(calls, verdict, deadline).await {
                verdict.map_err(|error| WriteError::Unwritten(error.nothing_written()))?;
            }
            self.tables.lock().retain(|table, _| !unused.contains(table));
            self.draft.lock().written.retain(|table| !unused.contains(table));
        }
        Ok(())
    }

    /// The tables to which it has only written after a savepoint.
    fn tables_since(&self, savepoint: Savepoint) -> Vec<TableId> {
        self.tables.lock().iter().filter(|(_, before)| **before >= savepoint.rows).map(|(table, _)| *table).collect()
    }

    pub fn roll_back_to(&self, savepoint: Savepoint, deadline: Instant) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            self.fail_since(savepoint);
            self.undo_failed(deadline).await
        })
    }

    /// Ends it unless it has committed, or may have. Its writes are undone in the background.
    pub fn roll_back(&self) {
        State::end(&self.state, State::RolledBack);
    }

    fn abort(&self) -> WriteError {
        self.roll_back();
        WriteError::Aborted
    }

    /// Commits one that is [`Self::named`]. Returns whether its home has confirmed that.
    pub fn commit_named(&self, deadline: Instant) -> BoxFuture<'_, Result<bool, WriteError>> {
        Box::pin(async move {
            let Some(key) = self.id().map(CommitKey::of_transaction) else { return self.check_alive().map(|()| true) };
            match self.commit(key, 0, deadline).await? {
                Commit::Done => Ok(true),
                Commit::Unknown => Ok(false),
                Commit::Duplicate => match self.control.router.committed(key.home, key.key, deadline).await {
                    Ok(Some(found)) if found.body != key.body => Err(WriteError::Aborted),
                    found => Ok(matches!(found, Ok(Some(_)))),
                },
            }
        })
    }

    /// Commits under a key, with the number of rows that a retry reports. After an error, it is rolled back.
    pub fn commit(&self, key: CommitKey, rows: u64, deadline: Instant) -> BoxFuture<'_, Result<Commit, WriteError>> {
        Box::pin(async move { self.commit_requests(key.home, vec![key.for_rows(rows)], deadline).await })
    }

    async fn commit_requests(
        &self,
        home: PartitionId,
        requests: Vec<KeyedRequest>,
        deadline: Instant,
    ) -> Result<Commit, WriteError> {
        let deadline = deadline.max(Instant::now() + COMMIT_TIME);
        self.check_alive()?;
        self.undo_failed(deadline).await.inspect_err(|_| self.roll_back())?;
        Box::pin(self.prepare(deadline)).await.inspect_err(|_| self.roll_back())?;
        let deadline = deadline.max(Instant::now() + COMMIT_TIME);
        let call = self.coordinator(home).lock().commit(requests, self.control.router.stamp());
        if !State::end(&self.state, State::Committing) {
            return Err(WriteError::Aborted);
        }
        let outcome = match self.control.router.call_ledger(home, call, verdict, deadline).await {
            Ok(Verdict::Committed(stamp)) => {
                self.settle_early(home, stamp);
                Ok(Commit::Done)
            }
            Ok(Verdict::Duplicate) => Ok(Commit::Duplicate),
            Ok(_) => Err(WriteError::Aborted),
            Err(error) if error.failed.values().any(|failure| *failure == Failure::Unknown) => Ok(Commit::Unknown),
            Err(error) => Err(WriteError::Unwritten(error)),
        };
        let may_have_committed = matches!(outcome, Ok(Commit::Done | Commit::Unknown));
        self.state.send_replace(if may_have_committed { State::Left } else { State::RolledBack });
        match outcome {
            Ok(Commit::Done) if !Box::pin(self.publish(deadline.max(Instant::now() + COMMIT_TIME))).await => {
                Ok(Commit::Unknown)
            }
            outcome => outcome,
        }
    }

    fn settle_early(&self, home: PartitionId, commit: Stamp) {
        if self.contended_bytes.load(Ordering::Relaxed) >= SETTLE_EARLY_BYTES || self.has_queued.load(Ordering::Relaxed)
        {
            let (router, calls) = (self.control.router.clone(), self.coordinator(home).lock().settle(commit));
            tokio::spawn(async move { drop(router.call_ledgers(calls, verdict, Instant::now() + COMMIT_TIME).await) });
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if !State::end(&self.state, State::RolledBack) {
            // A commit that was cut short may still arrive.
            self.state.send_if_modified(|state| {
                *state == State::Committing && {
                    *state = State::Left;
                    true
                }
            });
        }
        if let (Some(release), Ok(runtime)) = (self.release_locks(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(release);
        }
    }
}
