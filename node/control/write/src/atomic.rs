//! Makes the writes of a statement or request take effect all at once or not at all, and once under its key.
//!
//! They join the session's transaction, or get one of their own. A write that fits into one log entry needs none,
//! and small inserts share one.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::{AppendError, Failure, Part, PermanentFailure, Spread, WriteMode, WrittenPart};
use raftduck_cluster::transaction::{
    Commit, CommitKey, Conflict, GroupOutcome, Insert, PartOutcome, Savepoint, Transaction, Turn,
};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{BodyDigest, PartitionId, Partitioning, Table};
use raftduck_query::Statements;
use tokio::time::Instant;

use crate::key;
use crate::unique::UniqueKeys;

/// Before more bytes are sent under a key, it is looked up. Each replica would have to undo those of a retry.
const LOOKUP_BYTES: usize = 64 << 10;

pub(crate) struct Request<'a> {
    pub statements: &'a Statements,
    pub table: &'a Table,
    /// The session's transaction. The key is not used then: the transaction has its own.
    pub within: Option<Arc<Transaction>>,
    /// The client's `Idempotency-Key`.
    pub key: Option<&'a str>,
    pub digest: BodyDigest,
    /// Where rows without a partition key go.
    pub spread: Spread,
    pub caller: Option<u64>,
    pub deadline: Instant,
}

pub(crate) struct Atomic<'a> {
    control: &'a Control,
    request: Request<'a>,
    pub transaction: Arc<Transaction>,
    /// The partition that remembers the client's key, if there is one.
    key_home: Option<PartitionId>,
    /// The one by which the next parts are made.
    map: Mutex<Partitioning>,
    /// Where the request's writes begin in the transaction.
    pub start: Savepoint,
    progress: Mutex<Progress>,
    /// See [`Self::advance`].
    advanced: Mutex<Option<Instant>>,
    turn: Mutex<Turn>,
    is_looked_up: AtomicBool,
    /// What [`Self::earlier`] has found.
    found: OnceLock<Done>,
}

/// How much of a request's writes some parts are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Whole,
    Piece,
}

#[derive(Clone, PartialEq, Eq)]
enum Progress {
    Unsent,
    Uncommitted,
    /// Its commit is on its way under this key: an entry that commits by itself, or a group's.
    InFlight(String),
    Committed(String),
    /// The partition knows the client's key.
    Duplicate,
}

/// A request that has taken effect.
#[derive(Clone, Copy)]
pub(crate) struct Done {
    pub rows: u64,
    /// Whether an earlier request under its key did.
    pub is_duplicate: bool,
}

impl<'a> Atomic<'a> {
    pub(crate) async fn begin(control: &'a Control, mut request: Request<'a>) -> Result<Self, WriteError> {
        request.key = request.key.filter(|_| request.within.is_none());
        let key_home = request.key.map(|key| key::home_of(control, key)).transpose()?;
        let own = || Arc::new(Transaction::new(control, request.caller, key_home));
        let transaction = request.within.clone().unwrap_or_else(own);
        transaction.undo_failed(request.deadline).await?;
        let (start, progress) = (transaction.savepoint(), Mutex::new(Progress::Unsent));
        Ok(Self {
            control,
            key_home,
            map: Mutex::new(request.spread.map),
            request,
            transaction,
            start,
            progress,
            advanced: Mutex::default(),
            turn: Mutex::default(),
            is_looked_up: AtomicBool::new(false),
            found: OnceLock::new(),
        })
    }

    pub(crate) fn spread(&self) -> Spread {
        Spread { map: *self.map.lock(), ..self.request.spread }
    }

    /// Goes on with the newest map, and returns whether that is another. No part from before may be sent afterwards.
    pub(crate) fn follow_splits(&self) -> bool {
        let newest = self.control.router.map();
        std::mem::replace(&mut *self.map.lock(), newest) != newest
    }

    /// Whether the request is a transaction of its own.
    pub(crate) fn is_alone(&self) -> bool {
        self.request.within.is_none()
    }

    pub(crate) fn has_sent(&self) -> bool {
        *self.progress.lock() != Progress::Unsent
    }

    /// Records progress: the transaction has taken parts, or the next step of a large statement begins.
    pub(crate) fn advance(&self) {
        *self.advanced.lock() = Some(Instant::now());
    }

    /// Whether the error only says that the deadline came while the request was making progress. A large one waits for
    /// its own rows most of the time, which is no overload, and a retry would end the same way.
    pub(crate) fn ran_out_of_time(&self, error: &WriteError) -> bool {
        let is_recent = |moment: Instant| moment.elapsed() < self.control.limits.busy_wait;
        matches!(error, WriteError::Unwritten(error) if error.lacks_room())
            && self.request.deadline <= Instant::now()
            && self.advanced.lock().is_some_and(is_recent)
    }

    /// The key to commit under. Without a client's, it is a new one that leads to `home`.
    fn commit_key(&self, home: PartitionId) -> (String, CommitKey) {
        let Request { table, key, digest, .. } = self.request;
        let name = key.map_or_else(|| key::generate(home), str::to_owned);
        let key = CommitKey { home, key: key::registered_as(&name, table), body: key::committed_body(digest) };
        (name, key)
    }

    /// What an earlier request under the client's key has done.
    pub(crate) async fn earlier(&self) -> Result<Option<Done>, WriteError> {
        let Some(home) = self.key_home else { return Ok(None) };
        if let Some(done) = self.found.get() {
            return Ok(Some(*done));
        }
        self.is_looked_up.store(true, Relaxed);
        let (_, CommitKey { key, body, .. }) = self.commit_key(home);
        match self.control.router.committed(home, key, self.request.deadline).await.map_err(WriteError::Unwritten)? {
            None => Ok(None),
            Some(found) if found.body == body => {
                Ok(Some(*self.found.get_or_init(|| Done { rows: found.rows.into(), is_duplicate: true })))
            }
            Some(found) if key::is_committed_body(found.body) => Err(WriteError::KeyReused),
            Some(_) => Err(WriteError::KeyOfEarlierLevel),
        }
    }

    /// None if the table has no unique constraints.
    pub(crate) fn unique_keys(&self) -> Option<UniqueKeys<'_>> {
        let (Request { statements, table, deadline, .. }, transaction) = (&self.request, &self.transaction);
        let keys = UniqueKeys { control: self.control, statements, table, transaction, deadline: *deadline };
        table.has_unique_constraints().then_some(keys)
    }

    /// Returns the outcome of each part. Their keys and digests do not matter.
    pub(crate) async fn append(
        &self,
        mode: WriteMode,
        parts: Vec<Part>,
        extent: Extent,
    ) -> Result<Vec<PartOutcome>, WriteError> {
        let has_new_keys = !mode.keeps_unique_keys && parts.iter().any(|part| part.rows > 0);
        let Some(keys) = self.unique_keys().filter(|_| has_new_keys) else {
            return self.send(mode, parts, extent).await;
        };
        let checked: BoxFuture<'_, _> = Box::pin(async move {
            let rows = keys.rows_of(&parts).await?;
            keys.lock(&rows).await?;
            let outcomes = self.send(mode, parts, Extent::Piece).await?;
            let checked = keys.check(&rows).await;
            if checked.is_err() && self.transaction.is_resumed() {
                // It cannot undo only these rows.
                self.transaction.abandon(self.control.deadline()).await?;
            }
            checked.map(|()| outcomes)
        });
        checked.await
    }

    async fn send(&self, mode: WriteMode, parts: Vec<Part>, extent: Extent) -> Result<Vec<PartOutcome>, WriteError> {
        let Request { table, deadline, .. } = self.request;
        let waiter = self.control.waiter();
        let mode = WriteMode {
            renames: Some(table.renames),
            planned_at: waiter.planned_at().filter(|_| !mode.continues_load),
            waiter: waiter.id().filter(|_| parts.iter().any(|part| part.may_conflict(table))),
            splits: self.spread().map.splits,
            ..mode
        };
        // The key's home has to remember the entry, and counts only its new rows.
        let suits_key = |part: &Part| self.key_home.is_none_or(|home| part.partition == home && part.gone.is_empty());
        let is_first = self.is_alone() && self.transaction.id().is_none();
        let is_whole = is_first && extent == Extent::Whole;
        let only = parts.first().filter(|part| is_whole && parts.len() == 1 && suits_key(part));
        if is_whole
            && only.is_none()
            && let Some(outcomes) = self.append_in_group(mode, &parts).await?
        {
            return Ok(outcomes);
        }
        let is_large = parts.iter().map(|part| part.data.len()).sum::<usize>() > LOOKUP_BYTES;
        if is_first && is_large && !self.is_looked_up.load(Relaxed) && self.earlier().await?.is_some() {
            *self.progress.lock() = Progress::Duplicate;
        }
        if *self.progress.lock() == Progress::Duplicate {
            return Ok(vec![Ok(WrittenPart::default()); parts.len()]);
        }
        if let Some(part) = only
            && let Some(outcome) = self.append_committing(mode, part.clone()).await?
        {
            if mode.reads_again && outcome == Err(Conflict::Overtaken) {
                self.transaction.take_turn(self.control, table, part, deadline).await?;
            }
            return Ok(vec![outcome]);
        }
        if !parts.is_empty() {
            *self.progress.lock() = Progress::Uncommitted;
        }
        let outcomes = self.transaction.append(self.control, table, mode, parts, deadline).await?;
        self.advance();
        Ok(outcomes)
    }

    /// Like [`Self::append`], but a conflict is an error. Returns the number of new rows.
    pub(crate) async fn insert(&self, mode: WriteMode, parts: Vec<Part>, extent: Extent) -> Result<u64, WriteError> {
        let counts: Vec<u32> = parts.iter().map(|part| part.rows).collect();
        let outcomes = self.append(mode, parts, extent).await?.into_iter().zip(counts);
        outcomes.map(|(outcome, rows)| Ok(u64::from(rows.saturating_sub(outcome?.ignored)))).sum()
    }

    /// Writes an entry that commits by itself. None if another transaction or a split is in its way.
    async fn append_committing(&self, mode: WriteMode, part: Part) -> Result<Option<PartOutcome>, WriteError> {
        let (partition, Request { table, deadline, .. }) = (part.partition, &self.request);
        let (name, CommitKey { key, body, .. }) = self.commit_key(partition);
        *self.progress.lock() = Progress::InFlight(name.clone());
        let part = Part { key, digest: body, ..part };
        let outcome = self
            .control
            .router
            .with(WriteMode { is_indivisible: true, ..mode })
            .append_alone(table, part, *deadline)
            .await;
        let (progress, outcome) = match outcome {
            Ok(written) if written.duplicate && self.request.key.is_some() => {
                (Progress::Duplicate, Ok(Some(Ok(written))))
            }
            Ok(written) => (Progress::Committed(name), Ok(Some(Ok(written)))),
            Err(Failure::Unknown) => return Err(WriteError::CommitUnknown { key: name }),
            Err(Failure::Final(PermanentFailure::Blocked(_) | PermanentFailure::Queued | PermanentFailure::Moved)) => {
                (Progress::Uncommitted, Ok(None))
            }
            Err(failure) => match Conflict::of(partition, failure) {
                Ok(conflict) => (Progress::Uncommitted, Ok(Some(Err(conflict)))),
                Err(failure) => {
                    (Progress::Uncommitted, Err(WriteError::Unwritten(AppendError::of(partition, failure))))
                }
            },
        };
        *self.progress.lock() = progress;
        outcome
    }

    /// Commits the parts together with those of other requests. None if they need a transaction of their own.
    async fn append_in_group(&self, mode: WriteMode, parts: &[Part]) -> Result<Option<Vec<PartOutcome>>, WriteError> {
        let Request { table, spread, deadline, .. } = self.request;
        let (name, key) = self.commit_key(self.key_home.unwrap_or(spread.home));
        let before = std::mem::replace(&mut *self.progress.lock(), Progress::InFlight(name.clone()));
        let (progress, outcomes) = match (Insert { table, mode, parts, key, deadline })
            .commit_in_group(self.control)
            .await
        {
            GroupOutcome::Committed => (Progress::Committed(name), Some(vec![Ok(WrittenPart::default()); parts.len()])),
            GroupOutcome::Unknown => return Err(WriteError::CommitUnknown { key: name }),
            GroupOutcome::Alone(turn) => {
                *self.turn.lock() = turn;
                (before, None)
            }
        };
        *self.progress.lock() = progress;
        Ok(outcomes)
    }

    /// Commits a request that has written this number of rows. After an error, nothing of it stays, unless the error is
    /// [`WriteError::CommitUnknown`].
    pub(crate) async fn end<E: From<WriteError>>(&self, written: Result<u64, E>) -> Result<Done, E> {
        let progress = self.progress.lock().clone();
        let (has_sent, done) = (progress != Progress::Unsent, |rows| Done { rows, is_duplicate: false });
        match (progress, written) {
            (Progress::InFlight(key), _) | (Progress::Committed(key), Err(_)) => {
                Err(WriteError::CommitUnknown { key }.into())
            }
            (Progress::Duplicate, _) => Ok(self.duplicate().await?),
            (Progress::Committed(_), Ok(rows)) => Ok(done(rows)),
            (_, Ok(rows)) if self.is_alone() => Ok(self.commit(rows).await?),
            (_, Ok(rows)) => Ok(done(rows)),
            (_, Err(error)) if self.is_alone() => {
                let error = self.unless_killed(error).await;
                self.transaction.roll_back();
                // A retry may fail because of what its first attempt has done, or of what has happened since.
                match self.earlier().await {
                    Ok(Some(done)) => Ok(done),
                    Err(WriteError::KeyReused) if has_sent => Err(WriteError::KeyReused.into()),
                    Err(WriteError::KeyOfEarlierLevel) => Err(WriteError::KeyOfEarlierLevel.into()),
                    _ => Err(error),
                }
            }
            (_, Err(error)) => {
                self.transaction.fail_since(self.start);
                Err(error)
            }
        }
    }

    async fn commit(&self, rows: u64) -> Result<Done, WriteError> {
        let Some(home) = self.key_home.or(self.transaction.id().map(|txn| txn.home)) else {
            return Ok(Done { rows, is_duplicate: false });
        };
        let (name, key) = self.commit_key(home);
        match self.transaction.commit(key, rows, self.request.deadline).await {
            Ok(Commit::Duplicate) if self.key_home.is_some() => self.duplicate().await,
            // Only this request can have used a key that was generated for it.
            Ok(Commit::Done | Commit::Duplicate) => Ok(Done { rows, is_duplicate: false }),
            Ok(Commit::Unknown) => Err(WriteError::CommitUnknown { key: name }),
            Err(error) => Err(self.unless_killed(error).await),
        }
    }

    async fn unless_killed<E: From<WriteError>>(&self, error: E) -> E {
        if self.transaction.was_killed(self.request.deadline).await { WriteError::Killed.into() } else { error }
    }

    /// The outcome of a request whose key is known to be used.
    async fn duplicate(&self) -> Result<Done, WriteError> {
        match self.earlier().await {
            Ok(Some(done)) => Ok(done),
            Err(error @ (WriteError::KeyReused | WriteError::KeyOfEarlierLevel)) => Err(error),
            _ => Err(WriteError::CommitUnknown { key: self.request.key.unwrap_or_default().to_owned() }),
        }
    }
}

/// Whether a request that is a transaction of its own should simply run again.
pub(crate) fn is_transient(error: &WriteError) -> bool {
    matches!(error, WriteError::Deadlock { .. } | WriteError::Aborted)
}
