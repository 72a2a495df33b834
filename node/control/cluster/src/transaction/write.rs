//! Writes the parts of a transaction, and waits for other transactions that are in their way.

use std::sync::atomic::Ordering;

use arrow::array::{RecordBatch, new_null_array};
use arrow::error::ArrowError;
use futures::future::BoxFuture;
use raftduck_model::ledger::TxnId;
use raftduck_model::{KeyDigest, PartitionId, Table};
use raftduck_rows::{arrow_schema, batch};
use raftduck_txn::Claim;
use tokio::time::Instant;

use super::waits::wait_for_table;
use super::{Savepoint, Transaction};
use crate::catalog;
use crate::control::Control;
use crate::route::{AppendError, Failure, Part, PermanentFailure, SplitError, WriteMode, WrittenPart};
use crate::write_error::WriteError;

/// Why a part was not written. A committed transaction is the cause, or the writer's own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Conflict {
    /// Some of the rows to delete are gone, or the partition has split.
    Overtaken,
    DuplicateKey {
        partition: PartitionId,
        row: u32,
        key: String,
    },
}

pub type PartOutcome = Result<WrittenPart, Conflict>;

impl Conflict {
    /// Gives back a failure that is no conflict.
    pub fn of(partition: PartitionId, failure: Failure) -> Result<Self, Failure> {
        match failure {
            Failure::Final(PermanentFailure::Overtaken | PermanentFailure::Moved) => Ok(Self::Overtaken),
            Failure::Final(PermanentFailure::DuplicateKey { row, key }) => {
                Ok(Self::DuplicateKey { partition, row, key })
            }
            failure => Err(failure),
        }
    }
}

impl From<Conflict> for WriteError {
    fn from(conflict: Conflict) -> Self {
        match conflict {
            Conflict::Overtaken => Self::Conflict,
            Conflict::DuplicateKey { partition, row, key } => {
                Self::Unwritten(AppendError::of(partition, Failure::Final(PermanentFailure::DuplicateKey { row, key })))
            }
        }
    }
}

impl Transaction {
    /// Returns the outcome of each part. After an error, some may be written: the caller has to roll back. `control` is
    /// that of the statement.
    pub fn append<'a>(
        &'a self,
        control: &'a Control,
        table: &'a Table,
        mode: WriteMode,
        mut parts: Vec<Part>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<PartOutcome>, WriteError>> {
        Box::pin(async move {
            let Some(first) = parts.first() else { return Ok(Vec::new()) };
            self.keep_until(deadline);
            let (is_first, before) = (self.id().is_none(), self.savepoint());
            let own = self.coordinator(first.partition).lock().id();
            let contended = parts.iter().filter(|part| part.may_conflict(table));
            self.contended_bytes.fetch_add(contended.map(Part::bytes).sum(), Ordering::Relaxed);
            let stored = table.is_provisional().then(|| to_stored_version(table, &mut parts)).transpose()?;
            let (table, control) = (stored.as_ref().unwrap_or(table), &control.with_waiter(Some(control.waiter())));
            loop {
                self.note_write(table.id);
                self.tables.lock().entry(table.id).or_insert(before.rows);
                match &self.request {
                    Some(request) => Self::name_parts(request, own, &mut parts),
                    // A partition would take a part that was undone for a duplicate.
                    None => parts.iter_mut().for_each(|part| part.key = KeyDigest(rand::random())),
                }
                let mode =
                    WriteMode { renames: mode.renames.filter(|_| !self.bound.lock().contains(&table.id)), ..mode };
                let (parts, outcomes) = (&parts[..], vec![None; parts.len()]);
                let write =
                    Write { transaction: self, own, control, table, mode, parts, outcomes, before, is_first, deadline };
                if let Some(outcomes) = write.run().await? {
                    return Ok(outcomes);
                }
            }
        })
    }
}

/// An attempt to write some parts.
struct Write<'a> {
    transaction: &'a Transaction,
    own: TxnId,
    control: &'a Control,
    table: &'a Table,
    mode: WriteMode,
    parts: &'a [Part],
    outcomes: Vec<Option<PartOutcome>>,
    before: Savepoint,
    /// Whether it is the transaction's first write.
    is_first: bool,
    deadline: Instant,
}

/// The position of a part that has to wait, and the transaction in its way. Without one, it is behind others in the queue.
type Blocked = (usize, Option<TxnId>);

impl Write<'_> {
    /// None if it has undone its parts.
    async fn run(mut self) -> Result<Option<Vec<PartOutcome>>, WriteError> {
        let Self { transaction, control, table, deadline, .. } = self;
        while self.outcomes.contains(&None) {
            transaction.check_alive()?;
            let blocked = self.send().await?;
            if transaction.is_resumed() && self.outcomes.iter().flatten().any(Result::is_err) {
                // No retry completes the request, and its other parts cannot be undone.
                transaction.abandon(deadline).await?;
                return Ok(Some(self.outcomes.into_iter().flatten().filter(Result::is_err).collect()));
            }
            if let Some(blocked) = blocked
                && !Box::pin(self.wait(blocked)).await?
            {
                return Ok(None);
            }
        }
        transaction.check_alive()?;
        if self.has_written() {
            transaction.bound.lock().insert(table.id);
            if self.parts.iter().all(|part| part.has_primary_keys(table)) {
                transaction.linger(control);
            }
        }
        Ok(Some(self.outcomes.into_iter().flatten().collect()))
    }

    fn has_written(&self) -> bool {
        self.outcomes.iter().flatten().any(Result::is_ok)
    }

    /// Sends the parts that have no outcome. Returns the one with the oldest transaction in its way.
    async fn send(&mut self) -> Result<Option<Blocked>, WriteError> {
        let Self { transaction, control, table, parts, deadline, .. } = *self;
        let left = Vec::from_iter((0..parts.len()).filter(|position| self.outcomes[*position].is_none()));
        let (sent, is_new) =
            (left.iter().map(|it| parts[*it].clone()).collect(), self.is_first && left.len() == parts.len());
        let mode = WriteMode { waiter: self.mode.waiter.and(control.waiter().id()), ..self.mode };
        let router = control.router.with(mode).within(transaction.coordinator(self.own.home).clone());
        let results = router.send_each(Some(table), sent, is_new, deadline).await;
        let (mut failed, mut blocked, mut conflicts) = (AppendError::default(), Vec::new(), Vec::new());
        for (position, result) in left.into_iter().zip(results) {
            let part = &parts[position];
            match result.written {
                Ok(written) => self.outcomes[position] = Some(Ok(written)),
                Err(Failure::Final(PermanentFailure::Blocked(holder))) => blocked.push((position, Some(holder))),
                Err(Failure::Final(PermanentFailure::Queued)) => blocked.push((position, None)),
                Err(Failure::Final(PermanentFailure::TxnEnded)) => return Err(transaction.abort()),
                Err(failure) => match Conflict::of(part.partition, failure) {
                    Ok(conflict) => {
                        conflicts.push((part, conflict == Conflict::Overtaken));
                        self.outcomes[position] = Some(Err(conflict));
                    }
                    Err(failure) => failed.add(part.partition, failure),
                },
            }
        }
        // The router gives up the other parts as soon as one is refused.
        let may_go_on = !conflicts.is_empty() && transaction.is_resumed()
            || conflicts.len() + blocked.len() > 0 && failed.lacks_room();
        if !failed.failed.is_empty() && !may_go_on {
            return Err(WriteError::Unwritten(failed.nothing_written()));
        }
        for (part, is_overtaken) in conflicts {
            if is_overtaken && mode.reads_again && blocked.is_empty() {
                transaction.take_turn(control, table, part, deadline).await?;
            }
        }
        Ok(blocked.into_iter().min_by_key(|(_, holder)| holder.map_or(u64::MAX, |holder| holder.number)))
    }

    /// Returns false if it has undone its parts.
    async fn wait(&mut self, (position, holder): Blocked) -> Result<bool, WriteError> {
        let Self { transaction, control, table, deadline, .. } = *self;
        let may_be_locked = holder.is_some() && !self.mode.precedes_lock;
        if may_be_locked && catalog::newest_view(control, deadline).await?.meta.holder(table.id) == holder {
            self.mode.precedes_lock = transaction.has_intent_for(table.id, deadline).await?;
            if !self.mode.precedes_lock {
                wait_for_table(control, Some(transaction), table.id, Claim::Shared, deadline).await?;
                if self.mode.planned_at.is_some() {
                    return Err(WriteError::Outdated);
                }
            }
            return Ok(true);
        }
        // Two writes to the same keys often meet in opposite orders. The younger one makes room.
        let is_younger = holder.is_some_and(|holder| holder.number < self.own.number);
        let gives_way = is_younger && !transaction.is_resumed() && self.has_written();
        if gives_way {
            transaction.roll_back_to(self.before, deadline).await?;
        }
        let part = &self.parts[position];
        transaction.wait_for_rows(control, table, part, holder, deadline).await?;
        // Nearly all transactions commit, and reading a few rows costs less than a write that fails. But the holder may
        // only have made room for the other parts. If their sender undid them too, the two could do so forever.
        let is_only_part = self.parts.len() == 1;
        if self.mode.reads_again && is_only_part && !part.gone.is_empty() && part.claimed_rows(table).is_some() {
            self.outcomes[position] = Some(Err(Conflict::Overtaken));
        }
        Ok(!gives_way)
    }
}

/// Gives the rows the columns that the table retains for a rollback. Returns the version that has these.
pub(super) fn to_stored_version(table: &Table, parts: &mut [Part]) -> Result<Table, SplitError> {
    let stored = table.at(table.stored_version());
    let (from, to) = (arrow_schema::of_table(table), arrow_schema::of_table(&stored));
    for part in parts {
        let rows = batch::decode(part.data.clone(), &from).map_err(|error| ArrowError::ExternalError(error.into()))?;
        let columns = to.fields().iter().enumerate().map(|(position, field)| {
            let own = table.position_of(stored.column_id(position));
            own.map_or_else(|| new_null_array(field.data_type(), rows.num_rows()), |own| rows.column(own).clone())
        });
        part.data = batch::encode(&RecordBatch::try_new(to.clone(), columns.collect())?)?;
    }
    Ok(stored)
}
