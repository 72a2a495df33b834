//! How a statement waits for another transaction, whether for rows, a table or a named lock.
//!
//! It takes a place in a partition's [`raftduck_txn::WaitQueue`], waits for those ahead of it, and then for the holder. A
//! wait that lasts is recorded at the home of the statement's transaction, and following these records finds deadlocks.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use raftduck_model::ledger::{Owner, TxnId};
use raftduck_model::meta::Meta;
use raftduck_model::{PartitionId, TableId, kv};
use raftduck_request::answer::ResultError;
use raftduck_txn::{Call, Claim, Reply, Resource, Status, Ticket};
use tokio::time::{Instant, timeout};

use crate::control::Control;
use crate::keeper::{Party, State};
use crate::route::AppendError;
use crate::running::{LockWait, Wanted};
use crate::waiter::Waiter;
use crate::write_error::WriteError;

/// How often a wait renews its ticket, and looks for a deadlock. A shorter one is not recorded, and never times out: a
/// transaction's locks outlast its end by a moment.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A statement that has got its turn keeps it for this time.
const TURN_TIME: Duration = Duration::from_secs(2);
/// A cycle is a deadlock after this time. Meanwhile, another of its members may break it without an error.
const DEADLOCK_TIME: Duration = Duration::from_millis(900);
/// The most transactions in a deadlock that is found. The others end by their statements' timeouts.
const MAX_CYCLE: usize = 64;

/// One wait of a statement.
pub(crate) struct Wait<'a> {
    control: &'a Control,
    waiter: Arc<Waiter>,
    party: Party,
    is_stand_in: bool,
    place: Option<(PartitionId, Ticket)>,
    /// Whether the caller can give something back. Any cycle is a [`WriteError::Deadlock`] then, at once.
    pub yields: bool,
    /// Whether another transaction has been in its way.
    pub has_waited: bool,
    began: Instant,
    deadline: Instant,
    next_renewal: Instant,
    next_search: Instant,
    /// Since when it is the youngest in a cycle.
    victim_since: Option<Instant>,
    /// What it is listed as. [`Self::queue_for`] sets it.
    pub wanted: Wanted,
    /// Shows it among its session's waits, once another transaction has been in its way.
    listed: Option<Arc<LockWait>>,
}

impl<'a> Wait<'a> {
    /// `own` is the statement's transaction, if that has an id.
    pub(crate) fn new(control: &'a Control, own: Option<Party>, deadline: Instant) -> Self {
        let (waiter, began, is_stand_in) = (control.waiter(), Instant::now(), own.is_none());
        let party = own.unwrap_or_else(|| {
            let owner = Owner { gateway: control.name.clone(), caller: waiter.options.caller, is_detached: false };
            let party = Party::stand_in(control.router.clone(), owner, bucket_of(control, waiter.row_places.id));
            control.note_transaction(party.clone());
            party
        });
        let deadline = waiter.options.statement_timeout.map_or(deadline, |most| deadline.min(began + most));
        Self {
            control,
            waiter,
            party,
            is_stand_in,
            place: None,
            yields: false,
            has_waited: false,
            began,
            deadline,
            next_renewal: began,
            next_search: began + POLL_INTERVAL,
            victim_since: None,
            wanted: Wanted::Rows(None),
            listed: None,
        }
    }

    /// Makes it wait in order of arrival. See [`Ticket::reserves_all`].
    pub(crate) fn queue_for(&mut self, partition: PartitionId, resource: Resource, claim: Claim, reserves_all: bool) {
        self.wanted = match resource {
            Resource::Rows(table) => Wanted::Rows(Some(table)),
            Resource::Table(table) if claim == Claim::Exclusive => Wanted::WholeTable(table),
            Resource::Table(table) => Wanted::TableToWrite(table),
            Resource::NamedLock(_) if claim.values() > 0 => Wanted::Rows(None),
            Resource::NamedLock(_) => Wanted::Other,
        };
        let lifetime = match resource {
            // Otherwise a long statement would never reach its first write between two lockers.
            Resource::Table(_) => TURN_TIME + 2 * self.waiter.attempt_time(),
            Resource::Rows(_) | Resource::NamedLock(_) => TURN_TIME,
        };
        let Some(waiter) = self.waiter.note_queue(&self.control.router, partition, resource) else { return };
        let ticket = Ticket { waiter, txn: self.party.id, resource, claim, reserves_all, lifetime };
        self.place = Some((partition, ticket));
    }

    pub(crate) fn queue_for_table(&mut self, table: TableId, claim: Claim) {
        self.queue_for(bucket_of(self.control, table.0.into()), Resource::Table(table), claim, false);
    }

    /// Waits for those ahead in the queue, and keeps the place.
    pub(crate) fn for_turn(&mut self) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            while let Some((partition, ticket)) = self.place.clone().filter(|_| Instant::now() >= self.next_renewal) {
                let ahead = |reply| if let Reply::Enqueued(ahead) = reply { Some(ahead) } else { None };
                let until = Instant::now() + TURN_TIME;
                match self.control.router.call_ledger(partition, Call::Enqueue(ticket), ahead, until).await {
                    Ok(None) => self.next_renewal = Instant::now() + POLL_INTERVAL,
                    Ok(Some(ahead)) => {
                        // The order is not worth a deadlock.
                        if self.check(ahead).await?.is_some() {
                            self.place = None;
                            self.waiter.note_jump();
                        }
                    }
                    // Its leader is away, or of a release without queues.
                    Err(_) => self.place = None,
                }
            }
            Ok(())
        })
    }

    /// Waits until a transaction has ended in a partition, or has undone some of its writes there.
    pub(crate) fn for_intent(
        &mut self,
        holder: TxnId,
        partition: PartitionId,
    ) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            loop {
                self.for_turn().await?;
                match self.has_left(holder, partition).await {
                    Ok(true) => return self.check_not_killed().await,
                    Err(error) if Instant::now() < self.deadline => {
                        return Err(WriteError::Unwritten(error.nothing_written()));
                    }
                    Ok(false) | Err(_) => self.blocked_by(holder).await?,
                }
            }
        })
    }

    async fn has_left(&self, holder: TxnId, partition: PartitionId) -> Result<bool, AppendError> {
        let (router, deadline) = (&self.control.router, self.deadline);
        let has_left = |reply| if let Reply::Awaited(it) = reply { Some(it) } else { None };
        if router.call_ledger(partition, Call::Await(holder), has_left, deadline).await? {
            return Ok(true);
        }
        // That call sees only what happens during it.
        let intents = |reply| if let Reply::Intents(unsettled) = reply { Some(unsettled.intents) } else { None };
        let intents = router.call_ledger(partition, Call::Intents, intents, deadline).await?;
        let intent = intents.iter().find(|intent| intent.txn == holder);
        Ok(intent.is_none_or(|intent| self.waiter.note_epoch(holder, partition, intent.epoch)))
    }

    /// Waits until no other transaction has locked the table, or has come first with a claim that excludes this one.
    pub(crate) fn for_table(&mut self, table: TableId, claim: Claim) -> BoxFuture<'_, Result<(), WriteError>> {
        self.queue_for_table(table, claim);
        let own = self.party.id;
        Box::pin(self.for_catalog(move |meta| meta.holder(table).filter(|holder| *holder != own)))
    }

    /// Waits until a transaction has changed or ended its draft.
    pub(crate) fn for_draft(&mut self, holder: TxnId) -> BoxFuture<'_, Result<(), WriteError>> {
        self.wanted = Wanted::Other;
        let seen = self.control.watch().borrow().meta.draft(holder).map(|draft| draft.version);
        Box::pin(self.for_catalog(move |meta| (meta.draft(holder)?.version == seen?).then_some(holder)))
    }

    async fn for_catalog(&mut self, holder_in: impl Fn(&Meta) -> Option<TxnId>) -> Result<(), WriteError> {
        let mut view = self.control.watch();
        loop {
            self.for_turn().await?;
            let Some(holder) = holder_in(&view.borrow_and_update().meta) else { break };
            self.blocked_by(holder).await?;
            if let Ok(Err(_)) = timeout(POLL_INTERVAL, view.changed()).await {
                return Err(WriteError::NotReady);
            }
        }
        self.check_not_killed().await
    }

    /// A real transaction finds that out at its commit, but a stand-in has none.
    async fn check_not_killed(&self) -> Result<(), WriteError> {
        let is_listed = self.is_stand_in && *self.party.state.borrow() != State::Open;
        if is_listed && self.control.router.was_killed(self.party.id, self.deadline).await {
            return Err(WriteError::Killed);
        }
        Ok(())
    }

    /// Call it whenever a holder is found to be in the way. Fails if the statement may not wait any longer.
    pub(crate) async fn blocked_by(&mut self, holder: TxnId) -> Result<(), WriteError> {
        let Some(youngest) = self.check(holder).await? else { return Ok(()) };
        let is_victim = self.parties().any(|party| party.id == youngest)
            && self.victim_since.get_or_insert_with(Instant::now).elapsed() >= DEADLOCK_TIME;
        if self.yields || is_victim { Err(WriteError::Deadlock { holder }) } else { Ok(()) }
    }

    /// Enforces the limits, and records the wait. If it finds a cycle, it returns the youngest transaction in that.
    async fn check(&mut self, holder: TxnId) -> Result<Option<TxnId>, WriteError> {
        self.list(holder);
        let (now, options) = (Instant::now(), &self.waiter.options);
        self.has_waited = true;
        if options.cancelled.is_cancelled() {
            return Err(WriteError::Query(ResultError::Cancelled.into()));
        } else if self.party.state.borrow().has_ended() {
            self.check_not_killed().await?;
            return Err(WriteError::Aborted);
        } else if now + POLL_INTERVAL / 2 >= self.deadline {
            return Err(WriteError::Blocked { holder });
        } else if now < self.next_search {
            return Ok(None);
        } else if options.lock_timeout.is_some_and(|most| now - self.began >= most) {
            return Err(WriteError::LockTimeout { holder });
        }
        self.parties().for_each(|party| _ = State::end(&party.state, State::Waiting(holder)));
        let youngest = self.find_cycle(holder).await;
        self.victim_since.take_if(|_| youngest.is_none());
        self.next_search = now + POLL_INTERVAL;
        Ok(youngest)
    }

    fn list(&mut self, holder: TxnId) {
        if self.listed.as_ref().is_none_or(|listed| listed.holder != holder)
            && let Some(session) = self.control.session.upgrade()
        {
            let since = Timestamp::now().checked_sub(self.began.elapsed()).unwrap_or_default();
            self.listed = Some(session.note_wait(LockWait::new(self.wanted.clone(), since, holder)));
        }
    }

    async fn find_cycle(&self, mut holder: TxnId) -> Option<TxnId> {
        let mut chain = Vec::new();
        while chain.len() < MAX_CYCLE && !chain.contains(&holder) {
            chain.push(holder);
            if self.parties().any(|party| party.id == holder) {
                return chain.into_iter().max_by_key(|txn| txn.number);
            }
            let status = self.control.router.status(holder, Instant::now() + TURN_TIME).await;
            let Ok(Status::Open { waits_for, .. }) = status else { return None };
            holder = waits_for?;
        }
        None
    }

    fn parties(&self) -> impl Iterator<Item = &Party> {
        self.waiter.options.parties.iter().chain([&self.party])
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.parties().for_each(|party| _ = State::end(&party.state, State::Open));
        if self.is_stand_in {
            State::end(&self.party.state, State::RolledBack);
        }
    }
}

fn bucket_of(control: &Control, number: u64) -> PartitionId {
    control.view().meta.bucket_count().map_or(PartitionId(1), |buckets| kv::bucket_of(&number.to_string(), buckets))
}
