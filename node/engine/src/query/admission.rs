//! When a query runs, with how much memory, and whether it runs again.
//!
//! Until its reader has a row, a query can begin anew. It does so if it is too long for an express lane, if it lacks
//! memory, and if it has read the store's file for so long that checkpoints suffer.

use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use raftduck_duckdb::lanes::{Slot, Ticket};
use raftduck_duckdb::running::{EndReason, Query};
use raftduck_duckdb::{QueryError, QueuePause};
use raftduck_model::limits;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout_at};

use super::attempt::Attempt;
use super::begin::Source;
use super::host::Host;
use super::spec::QuerySpec;
use super::status::{Listing, QueryWait};
use super::{Message, ResultInfo, copy};
use crate::store::memory_limit::{INTERVAL, Loan};
use crate::store::options::StoreOptions;
use crate::store::shared::Shared;

/// A query that seems to end within this time stays on the store's file.
const SOON: Duration = Duration::from_secs(30);

/// How often a lack of memory is put down to other queries, or to the store's own work.
const MAX_YIELDS: u32 = 5;

/// Which memory the operators of an attempt get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Grant {
    /// What others leave. If large queries meet, the younger gives way.
    Shared,
    /// So little that they spill early, beside a query that will not give its memory back soon.
    Beside,
    /// All that there is. No other query gets a regular slot meanwhile.
    Alone,
    /// Alone too, but so little that they spill early. That leaves room for what cannot spill.
    Frugal,
}

/// What a query holds while it runs alone.
type Turn = (OwnedMutexGuard<()>, QueuePause, Option<Loan>);

/// The state of a query across its attempts.
pub(super) struct Admission {
    store: Weak<dyn Host>,
    spec: QuerySpec,
    arrived: Instant,
    deadline: Instant,
    ticket: Ticket,
    slot: Option<Slot>,
    grant: Grant,
    /// How often it has given way to others.
    yields: u32,
    /// Whether it has had [`Grant::Beside`].
    has_run_beside: bool,
    /// Whether it has let others in while it ran alone. If that has cost it an attempt, it does not do so again.
    has_let_in: bool,
    /// How long it has waited for slots and memory.
    queued: Duration,
    source: Source,
    alone: Option<Turn>,
    pub listing: Listing,
}

impl Admission {
    pub(super) fn new(store: &Arc<dyn Host>, spec: QuerySpec) -> Self {
        let arrived = Instant::now();
        Self {
            store: Arc::downgrade(store),
            arrived,
            deadline: arrived + spec.timeout.min(limits::STATEMENT_TIME),
            // Queries of unknown callers count as those of a single one, so that they leave a slot to others too.
            ticket: store.slots().lanes.ticket(Some(spec.caller)),
            slot: None,
            grant: Grant::Shared,
            yields: 0,
            has_run_beside: false,
            has_let_in: false,
            queued: Duration::ZERO,
            source: Source::File,
            alone: None,
            listing: store.slots().listed.add(spec.statement),
            spec,
        }
    }

    fn store(&self) -> Result<Arc<dyn Host>, QueryError> {
        self.store.upgrade().ok_or(QueryError::Closing)
    }

    /// Waits for its turn, and begins an attempt. Also returns how long the query has waited so far.
    pub(super) async fn begin(&mut self) -> Result<(Attempt, ResultInfo, Duration), QueryError> {
        loop {
            let (store, asked) = (self.store()?, Instant::now());
            let slot = match self.slot.take() {
                Some(slot) => slot,
                None => {
                    self.listing.waits(QueryWait::Slot);
                    store.slots().acquire(&mut self.ticket, &store.shared().running, self.deadline).await?
                }
            };
            self.slot = Some(slot.clone());
            if matches!(self.grant, Grant::Alone | Grant::Frugal) && self.alone.is_none() {
                self.wait_for_turn(&*store).await?;
            }
            self.queued += asked.elapsed();
            let memory_bytes = Some(self.memory_bytes(self.grant, &store.shared().options));
            let spec = QuerySpec { memory_bytes, ..self.spec.clone() };
            let registered = store.shared().running.register_statement(spec.caller, self.arrived, self.deadline);
            let query = Arc::clone(&registered.0);
            self.listing.runs(&query);
            match Attempt::begin(&*store, spec, self.source, registered, slot).await {
                Ok((attempt, info)) => return Ok((attempt, info, self.queued)),
                // Only a copy takes so long to begin that others may need its memory meanwhile.
                Err(error) if self.source == Source::Copy && self.recovers_from(&query, &error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until it has the memory to itself, or should try to do without.
    async fn wait_for_turn(&mut self, store: &dyn Host) -> Result<(), QueryError> {
        self.listing.waits(QueryWait::Memory);
        let hopeless = async {
            while !store.shared().has_long_holder() {
                sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = hopeless, if !self.has_run_beside => (self.grant, self.has_run_beside) = (Grant::Beside, true),
            alone = timeout_at(self.deadline.into(), wait_for_memory(store, self.arrived)) => {
                self.alone = Some(alone.map_err(|_| QueryError::Memory("other queries kept it".into()))?);
            }
        }
        Ok(())
    }

    fn memory_bytes(&self, grant: Grant, options: &StoreOptions) -> u64 {
        let bytes = match grant {
            // A small store counts on these limits when it checks that a commit has room.
            Grant::Shared if !options.applies_during_checkpoints => options.query_memory_bytes,
            Grant::Shared | Grant::Alone => options.lone_query_bytes(),
            Grant::Beside | Grant::Frugal => options.query_memory_bytes,
        };
        bytes.min(self.spec.memory_bytes.unwrap_or(u64::MAX))
    }

    /// The attempt's first rows, end or error. None if the query has to begin again.
    pub(super) async fn first_message(&mut self, attempt: &mut Attempt) -> Option<Message> {
        // Rows are held back in an express lane, since their query could not give way afterwards.
        if let Some(slot) = self.slot.as_ref().filter(|slot| slot.expires().is_some()) {
            let may_go_on = tokio::select! {
                biased;
                () = attempt.finished() => true,
                is_promoted = self.ticket.promote(slot) => is_promoted,
            };
            // An attempt that was ended may have rows waiting before its error.
            if !may_go_on || attempt.query.ended() == Some(EndReason::Memory) && slot.expires().is_some() {
                self.slot = None;
                return None;
            }
        }
        let query = Arc::clone(&attempt.query);
        let Self { store, spec, alone, has_let_in, .. } = self;
        let lets_others_in = async {
            if alone.is_some()
                && !*has_let_in
                && let Some(patience) = store.upgrade().map(|store| store.shared().options.memory_patience)
            {
                sleep(patience).await;
                (*alone, *has_let_in) = (None, true);
            }
            pending().await
        };
        let message = tokio::select! {
            biased;
            message = attempt.receive() => Some(message),
            () = should_copy(store, spec, &query) => None,
            never = lets_others_in => never,
        };
        match message {
            None => {
                self.source = Source::Copy;
                None
            }
            Some(Message::Failed(error)) if self.recovers_from(&query, &error) => None,
            message => message,
        }
    }

    /// Whether another attempt may do better than this one. If so, prepares it.
    fn recovers_from(&mut self, query: &Query, error: &QueryError) -> bool {
        let (QueryError::Memory(_), Ok(store)) = (error, self.store()) else { return false };
        if self.slot.take_if(|slot| slot.expires().is_some()).is_some() {
            return true;
        }
        let [had, most, least] =
            [self.grant, Grant::Alone, Grant::Frugal].map(|grant| self.memory_bytes(grant, &store.shared().options));
        let has_yielded = store.shared().running.had_company(query) || query.ended().is_some();
        self.yields += u32::from(has_yielded);
        self.alone.take_if(|_| has_yielded);
        self.grant = match self.grant {
            Grant::Shared | Grant::Beside if has_yielded || had < most => Grant::Alone,
            grant if has_yielded && self.yields <= MAX_YIELDS => grant,
            Grant::Shared | Grant::Alone if had > least => Grant::Frugal,
            _ => return false,
        };
        tracing::info!(%error, grant = ?self.grant, "a query runs again alone");
        true
    }
}

/// Waits until other queries hold little memory, and keeps new ones from taking it. Those that arrived later give way if
/// they can run again, and the others are waited for. So the oldest query always gets its turn.
async fn wait_for_memory(store: &dyn Host, arrived: Instant) -> Turn {
    let (shared, slots) = (store.shared(), store.slots());
    // The last measurement may include the failed attempt.
    sleep(2 * INTERVAL).await;
    loop {
        let alone = (Arc::clone(&slots.alone).lock_owned().await, slots.lanes.regular.pause());
        loop {
            if is_memory_free(shared).await {
                let shared = Arc::clone(shared);
                return (alone.0, alone.1, spawn_blocking(move || shared.lend_memory()).await.ok());
            }
            if !shared.running.interrupt_younger_than(arrived) {
                break;
            }
            sleep(INTERVAL).await;
        }
        drop(alone);
        // The reader of such a query may itself be waiting for this one, on another store.
        shared.running.end_unread(1, |_| 1);
        sleep(INTERVAL).await;
    }
}

async fn is_memory_free(shared: &Shared) -> bool {
    // The last measurement lacks a query that has begun since.
    if shared.memory.query_bytes() == 0 && shared.running.count() > 0 {
        sleep(2 * INTERVAL).await;
    }
    shared.memory.query_bytes() == 0
}

/// Returns once the store has asked the query to leave its file, and starting again on a copy is worth it.
async fn should_copy(store: &Weak<dyn Host>, spec: &QuerySpec, query: &Query) {
    query.asked_to_leave().await;
    // DuckDB's estimate can stay just below its end for any time, so it is trusted only once.
    if query.progress().is_some_and(|done| query.age().as_secs_f64() * (1.0 - done) < SOON.as_secs_f64() * done) {
        sleep(SOON).await;
    }
    loop {
        let (run, left) = (query.age(), query.deadline().saturating_duration_since(Instant::now()));
        if left > 3 * run && copy::fits(store, spec).await {
            return tracing::info!(?run, "a long query starts again on a copy of its rows, so that checkpoints go on");
        }
        sleep(SOON).await;
        query.asked_to_leave().await;
    }
}
