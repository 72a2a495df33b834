//! Writes the parts of a transaction, and waits for other transactions that are in their way.

use std::sync::atomic::Ordering;
use std::time::Duration;

use arrow::array::{RecordBatch, new_null_array};
use arrow::error::ArrowError;
use futures::future::BoxFuture;
use raftduck_model::ledger::TxnId;
use raftduck_model::{KeyDigest, PartitionId, Stamp, Table, TableId};
use raftduck_rows::{arrow_schema, batch};
use raftduck_txn::{Call, Reply, Status};
use tokio::time::Instant;

use super::Transaction;
use super::keeper::State;
use crate::control::Control;
use crate::route::{
    AppendError, Failure, NotWrittenReason, Part, PermanentFailure, SplitError, WriteMode, WrittenPart,
};
use crate::write_error::WriteError;

/// The most transactions in a deadlock that is found. The others end by their statements' timeouts.
const MAX_CYCLE: usize = 64;
/// A wait is not recorded at the home before it has lasted this long.
const SHORT_WAIT: Duration = Duration::from_millis(400);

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
    /// Returns the outcome of each part. After an error, some may be written: the caller has to roll back.
    pub fn append<'a>(
        &'a self,
        table: &'a Table,
        mode: WriteMode,
        mut parts: Vec<Part>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<PartOutcome>, WriteError>> {
        Box::pin(async move {
            let Some(first) = parts.first() else { return Ok(Vec::new()) };
            let (is_first_write, before) = (self.id().is_none(), self.savepoint());
            let coordinator = self.coordinator(first.partition);
            self.note_write(table.id);
            let contended = parts.iter().filter(|part| !table.primary_key.is_empty() || !part.gone.is_empty());
            self.contended_bytes.fetch_add(contended.map(Part::bytes).sum(), Ordering::Relaxed);
            let stored = table.is_provisional().then(|| to_stored_version(table, &mut parts)).transpose()?;
            let table = stored.as_ref().unwrap_or(table);
            let own = coordinator.lock().id();
            'anew: loop {
                let mut mode =
                    WriteMode { renames: mode.renames.filter(|_| !self.bound.lock().contains(&table.id)), ..mode };
                match &self.request {
                    Some(request) => Self::name_parts(request, own, &mut parts),
                    // A partition would take a part that was undone for a duplicate.
                    None => parts.iter_mut().for_each(|part| part.key = KeyDigest(rand::random())),
                }
                let mut outcomes: Vec<Option<PartOutcome>> = vec![None; parts.len()];
                loop {
                    self.check_alive()?;
                    let is_new = is_first_write && outcomes.iter().all(Option::is_none);
                    let left: Vec<_> =
                        outcomes.iter_mut().zip(&parts).filter(|(outcome, _)| outcome.is_none()).collect();
                    if left.is_empty() {
                        self.bound.lock().extend(outcomes.iter().flatten().any(Result::is_ok).then_some(table.id));
                        return Ok(outcomes.into_iter().flatten().collect());
                    }
                    let sent = left.iter().map(|(_, part)| (*part).clone()).collect();
                    let router = self.control.router.with(mode).within(coordinator.clone());
                    let results = router.send_each(Some(table), sent, is_new, deadline).await;
                    let (mut failed, mut holders, mut has_conflict) = (AppendError::default(), Vec::new(), false);
                    for ((outcome, part), result) in left.into_iter().zip(results) {
                        let partition = part.partition;
                        match result.written {
                            Ok(written) => *outcome = Some(Ok(written)),
                            Err(Failure::Final(PermanentFailure::Blocked(holder))) => holders.push((holder, partition)),
                            Err(Failure::Final(PermanentFailure::TxnEnded)) => return Err(self.abort()),
                            Err(failure) => match Conflict::of(partition, failure) {
                                Ok(conflict) => *outcome = Some(Err(conflict)),
                                Err(failure) => failed.add(partition, failure),
                            },
                        }
                        has_conflict |= matches!(outcome, Some(Err(_)));
                    }
                    if has_conflict && self.request.is_some() {
                        // No retry completes the request, and its other parts cannot be undone.
                        Box::pin(self.abandon(deadline)).await?;
                        return Ok(outcomes.into_iter().flatten().filter(Result::is_err).collect());
                    }
                    // The router gives up the other parts as soon as one is refused.
                    let may_go_on = (has_conflict || !holders.is_empty()) && failed.lacks_room();
                    if !failed.failed.is_empty() && !may_go_on {
                        return Err(WriteError::Unwritten(failed.nothing_written()));
                    }
                    let Some((holder, partition)) = holders.into_iter().min_by_key(|(holder, _)| holder.number) else {
                        continue;
                    };
                    if !mode.precedes_lock && Box::pin(self.precedes_lock(table.id, holder, deadline)).await? {
                        mode.precedes_lock = true;
                        continue;
                    }
                    // Two writes to the same keys often meet in opposite orders. The younger one makes room.
                    let gives_way = holder.number < own.number
                        && self.request.is_none()
                        && outcomes.iter().flatten().any(Result::is_ok);
                    if gives_way {
                        self.roll_back_to(before, deadline).await?;
                    }
                    self.wait_in(holder, partition, deadline).await?;
                    if gives_way {
                        continue 'anew;
                    }
                }
            }
        })
    }

    pub(super) async fn wait_in(
        &self,
        holder: TxnId,
        partition: PartitionId,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let waited = self.poll(holder, partition, deadline).await;
        State::end(&self.state, State::Open);
        waited
    }

    async fn poll(&self, holder: TxnId, partition: PartitionId, deadline: Instant) -> Result<(), WriteError> {
        let (began, has_left) = (Instant::now(), |reply| if let Reply::Awaited(it) = reply { Some(it) } else { None });
        loop {
            match self.control.router.call_ledger(partition, Call::Await(holder), has_left, deadline).await {
                Ok(true) => return Ok(()),
                Ok(false) => self.check_alive()?,
                Err(_) if Instant::now() >= deadline => return Err(WriteError::Blocked { holder }),
                Err(_) => {
                    let failure = Failure::NotWritten(NotWrittenReason::Unanswered);
                    return Err(WriteError::Unwritten(AppendError::of(partition, failure)));
                }
            }
            self.check_deadlock(holder, began, deadline).await?;
        }
    }

    /// Records a wait that has lasted a while, and fails if it closes a cycle.
    pub(super) async fn check_deadlock(
        &self,
        holder: TxnId,
        began: Instant,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        if let Some(own) = self.id().filter(|_| began.elapsed() >= SHORT_WAIT) {
            State::end(&self.state, State::Waiting(holder));
            if self.is_deadlock_victim(own, holder, deadline).await {
                return Err(WriteError::Deadlock { holder });
            }
        }
        Ok(())
    }

    /// Waits for the other transactions that have written to a table so far. Returns whether there were any.
    pub(super) async fn wait_for_intents(&self, table: TableId, deadline: Instant) -> Result<bool, WriteError> {
        let mut intents = self.control.router.intents(deadline).await.map_err(WriteError::Unwritten)?;
        intents.retain(|(_, intent)| intent.tables.contains(&table) && Some(intent.txn) != self.id());
        for (partition, intent) in &intents {
            self.wait_in(intent.txn, *partition, deadline).await?;
        }
        Ok(!intents.is_empty())
    }

    /// Whether the chain of waits leads back to this transaction, and it is the youngest in it.
    async fn is_deadlock_victim(&self, own: TxnId, mut holder: TxnId, deadline: Instant) -> bool {
        let waits_for = |reply| match reply {
            Reply::Statuses(statuses) => match statuses.first()? {
                Status::Open { waits_for, .. } => *waits_for,
                _ => None,
            },
            _ => None,
        };
        for _ in 0..MAX_CYCLE {
            if holder.number >= own.number {
                return holder == own;
            }
            let call = Call::Status { txns: vec![(holder, Stamp::MAX)], closed: None };
            let Ok(next) = self.control.router.call_ledger(holder.home, call, waits_for, deadline).await else { break };
            holder = next;
        }
        false
    }
}

/// Waits, outside of any transaction, for those that have written to a table so far.
pub fn wait_for_writers(control: &Control, table: TableId, deadline: Instant) -> BoxFuture<'_, Result<(), WriteError>> {
    Box::pin(async move { Transaction::new(control, None, None).wait_for_intents(table, deadline).await.map(drop) })
}

/// Gives the rows the columns that the table retains for a rollback. Returns the version that has these.
fn to_stored_version(table: &Table, parts: &mut [Part]) -> Result<Table, SplitError> {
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
