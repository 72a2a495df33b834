//! UPDATE, DELETE and MERGE without a transaction.
//!
//! A partition changes all of its rows at once, or none if one of them was
//! changed or deleted since the query. What follows depends on the statement. If it decides about each row
//! independently, it searches this partition again and uses the rows as they are now. Any other statement is correct
//! only for the rows that it found. If it has changed nothing yet, it begins again. Otherwise it fails, and the error
//! says what was changed. Statements with more rows take several [`steps`].

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use raftduck_cluster::catalog::{self, CatalogStaleness};
use raftduck_cluster::route::{AppendError, Failure, NotWrittenReason, Order, Spread, WriteMode};
use raftduck_cluster::table_locks::{Access, Lock};
use raftduck_cluster::view::ClusterView;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::ident::quote;
use raftduck_model::limits::REWRITTEN_ROWS;
use raftduck_model::{Feature, PartitionId, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::gather;
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, StatementError, StatementOutcome, hidden_columns};
use raftduck_sql::Change;
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml::change::plan;
use raftduck_write::dml::change::search::{Analysis, Search, check_names};
use raftduck_write::dml::columns::positions;
use raftduck_write::dml::returning::Returning;
use raftduck_write::truncation;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::idempotency::{IdempotencyRecord, PriorAttempt};
use crate::replace::{PlannedPart, RowRewrite, moves_rows};

mod lease;
mod merge;
mod queue;
mod steps;

/// A DELETE that finds no more rows than this needs no spans.
const PROBED_ROWS: u64 = 1 << 14;
/// The most rows that a DELETE searches for at once if it decides about each row independently. It repeats this until
/// no rows are left.
const DELETE_BATCH_ROWS: u64 = 1 << 20;

/// After this many conflicts with other changes, a statement locks the table for itself on this gateway.
const MAX_CONFLICTS: u32 = 2;

/// How long a statement that decides about each row independently waits for an exclusive lock of another. It can do
/// without a lock, because it searches again after a conflict. Any other statement could end with only some of its rows
/// changed.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn change(work: Execution<'_>, head: Change) -> Result<StatementOutcome, StatementError> {
    let Execution { control, asked, .. } = work;
    let view = with_named_tables(&work.view_for(&asked.sql), &asked.sql);
    view.meta.bucket_count().ok_or(StatementError::NotReady)?;
    let name = head.tag();
    if !view.meta.has(Feature::Rewrite) {
        let what = format!("{name} begins with the release that this cluster is being moved to");
        return Err(StatementError::refused(what, "when every store runs it, `raftduck finalise` ends the upgrade"));
    }
    let table = Arc::new(work.target(&view.meta, &head.table)?.clone());
    let columns = head.set.iter().flatten().map(|(column, _)| column.clone()).collect::<Vec<_>>();
    let positions = positions(&table, Some(&columns))?;
    if let Some(key) = table.key_column().filter(|_| table.key().is_some_and(|key| positions.contains(&key))) {
        return Err(moves_rows(&key.name));
    }
    check_names(&asked.sql)?;
    let mut row_change = RowChange::new(work, &head, &view, &table)?;
    row_change.returning = row_change.search.returning().await?;
    let (rows, duplicate) = row_change.run_once().await?;
    row_change.lock = None;
    if row_change.search.deletes() && head.filter.is_none() && rows > 0 {
        Box::pin(truncation::record(work, &table)).await;
    }
    asked.record_plan(control, if row_change.search.deletes() { "delete" } else { "update" });
    let written = RowsAnswer { change: Some(name.to_owned()), ..asked.rows_answer(&table, rows, duplicate) };
    row_change.returning.finish(work, written).await
}

/// A statement that is being run.
pub(crate) struct RowChange<'a> {
    search: Search<'a>,
    partitions: NonZeroU32,
    record: IdempotencyRecord<'a>,
    /// Whether the statement decides about each row independently.
    by_row: bool,
    /// Whether it may search some partitions again after it has changed others.
    by_partition: bool,
    /// Whether its own changes do not affect what it does with the other rows.
    is_resumable: bool,
    returning: Returning,
    /// Whether another attempt under the same key has begun before. It may still run.
    is_repeated: bool,
    lock: Option<Lock>,
    /// None until a DELETE has looked for spans.
    rounds: Option<VecDeque<Result<Vec<plan::PlannedPart>, StatementError>>>,
}

impl<'a> RowChange<'a> {
    pub(crate) fn new(
        work: Execution<'a>,
        head: &'a Change,
        view: &ClusterView,
        table: &'a Arc<Table>,
    ) -> Result<Self, StatementError> {
        let partitions = view.meta.bucket_count().ok_or(StatementError::NotReady)?;
        Ok(Self {
            search: Search::new(work, head, view, table),
            partitions,
            record: IdempotencyRecord::new(work, table, partitions),
            by_row: false,
            by_partition: false,
            is_resumable: false,
            returning: Returning::default(),
            is_repeated: false,
            lock: None,
            rounds: None,
        })
    }

    /// Checks the statement, and finds out in which ways it may search again.
    async fn analyse(&mut self) -> Result<(), StatementError> {
        let Analysis { is_by_row, reads_itself, .. } = self.search.analyse().await?;
        match &self.search.head.merge {
            Some(merge) => self.by_partition = !reads_itself && merge::merges_by_partition(&self.search, merge).await?,
            None => (self.by_row, self.by_partition, self.is_resumable) = (is_by_row, is_by_row, !reads_itself),
        }
        Ok(())
    }

    /// Like [`Self::find`], for a DELETE that needs no values of its rows.
    async fn find_with_spans(&mut self) -> Result<(Vec<PlannedPart>, bool), StatementError> {
        if self.rounds.is_none() {
            if let (parts, false) = self.find(None, PROBED_ROWS).await? {
                return Ok((parts, false));
            }
            self.rounds = Some(self.search.plan_spans().await.rounds);
        }
        let Some(round) = self.rounds.as_mut().and_then(VecDeque::pop_front) else {
            return self.find(None, DELETE_BATCH_ROWS).await;
        };
        if self.search.work.asked.call.cancelled.is_cancelled() {
            return Err(StatementError::Cancelled);
        }
        let parts =
            round?.into_iter().map(|plan::PlannedPart { part, rows }| PlannedPart { part, rows, returned: None });
        Ok((parts.collect(), true))
    }

    /// Changes the rows, unless an earlier attempt under the statement's key has done so. Returns the number of rows,
    /// and whether that attempt changed them.
    pub(crate) async fn run_once(&mut self) -> Result<(u64, bool), StatementError> {
        if let Err(error) = self.analyse().await {
            return Ok((self.record.rows_if_done(error).await?, true));
        }
        self.lock(if self.by_row { Access::Shared } else { Access::Exclusive }).await?;
        match self.record.prior_attempt().await? {
            PriorAttempt::Done(rows) => return Ok((rows, true)),
            PriorAttempt::Begun if self.is_resumable && self.record.noted(steps::PLAN).await?.is_some() => {
                let rows = self.run_in_steps().await?;
                self.record.mark_done(rows, true).await?;
                return Ok((rows, true));
            }
            PriorAttempt::Begun if !self.by_row => return Err(WriteError::Unfinished.into()),
            // An UPDATE would change rows a second time. A DELETE finds only the rows that are left.
            PriorAttempt::Forgotten if !self.by_row || self.search.head.set.is_some() => {
                return Err(WriteError::Unfinished.into());
            }
            PriorAttempt::Begun | PriorAttempt::Forgotten | PriorAttempt::None => {}
        }
        let rows = match self.run().await {
            Ok(rows) => rows,
            Err(error) => {
                self.record.mark_failed(&error).await;
                return Err(error);
            }
        };
        let mut others = None;
        if self.is_repeated {
            // The other attempt may be waiting for the table.
            self.lock = None;
            others = self.record.wait_for_other_attempt().await;
        }
        if others.is_none() {
            others = self.record.mark_done(rows, self.by_row).await?;
        }
        let all = match others {
            // Partitions recognise an UPDATE by its key, so both attempts count the rows that both found. The first
            // attempt found all rows.
            Some(others) if self.search.head.set.is_some() => rows.max(others),
            // Only one attempt deletes a row, and counts it.
            others => rows + others.unwrap_or_default(),
        };
        Ok((all, self.is_repeated || others.is_some()))
    }

    async fn lock(&mut self, access: Access) -> Result<(), StatementError> {
        // The statement would wait for its own lock.
        self.lock = None;
        let Execution { control, asked, .. } = self.search.work;
        // Half of the time is left for the change itself.
        let until = if self.by_row { Instant::now() + LOCK_TIMEOUT.min(asked.time_left() / 2) } else { asked.deadline };
        let taken = timeout_at(until, control.table_locks.take(self.search.table.id, access));
        self.lock = asked.unless_cancelled(taken).await?.ok();
        if self.lock.is_some() || self.by_row { Ok(()) } else { Err(asked.timeout_error()) }
    }

    /// Changes all matching rows, and returns their number.
    async fn run(&mut self) -> Result<u64, StatementError> {
        let Execution { control, asked, .. } = self.search.work;
        // The partitions that an UPDATE still has to search. A DELETE searches all of them again.
        let mut left: Option<BTreeSet<PartitionId>> = None;
        let (mut rows, mut done, mut begun, mut conflicts) = (0, BTreeSet::new(), false, 0);
        let mut duplicate: Option<String> = None;
        let takes_spans = self.search.deletes()
            && self.by_row
            && !self.returning.is_wanted()
            && self.search.view.meta.has(Feature::EntrySpans);
        loop {
            let found = if takes_spans {
                Box::pin(self.find_with_spans()).await
            } else {
                self.find(left.as_ref(), DELETE_BATCH_ROWS).await
            };
            let found = match found {
                Err(error) if !done.is_empty() => {
                    // If the whole statement began again, it would not count the rows that are already changed.
                    if error.staleness() == CatalogStaleness::Certain && self.refresh_columns().await {
                        continue;
                    }
                    return Err(self.partly(done, left));
                }
                Err(StatementError::TooLarge { .. }) if self.search.view.meta.has(Feature::LargeChanges) => None,
                found => Some(found?),
            };
            // The statement takes its key after the first successful search, even without a match. A refused statement
            // takes none.
            if !std::mem::replace(&mut begun, true) {
                if self.by_row {
                    self.is_repeated = self.record.begin_or_resume().await?;
                } else {
                    self.record.begin().await?;
                }
            }
            let Some((planned, more)) = found else { return self.run_in_steps().await };
            if planned.is_empty() {
                return Ok(rows);
            }
            let parts: Vec<_> = planned.iter().map(|planned| planned.part.clone()).collect();
            let partitions: BTreeSet<PartitionId> = parts.iter().map(|part| part.partition).collect();
            asked.call.meter.partitions(partitions.len());
            let outcome =
                control.router.with(self.mode()).append(&self.search.table, parts, Order::AtOnce, asked.deadline).await;
            // A partition may have several parts. Some may be written while others have conflicts.
            for PlannedPart { part, rows: count, returned } in planned {
                if outcome.as_ref().err().is_none_or(|error| error.parts.contains(&(part.partition, part.key))) {
                    rows += count;
                    if let Some(returned) = returned {
                        self.returning.add(&returned).await;
                    }
                }
            }
            match outcome {
                Ok(_) if !more => return Ok(rows),
                Ok(_) => done.extend(partitions),
                Err(error) if self.may_retry(&error, duplicate.as_deref()) && !asked.time_left().is_zero() => {
                    duplicate = error.duplicate_key().map(str::to_owned);
                    done.extend(error.written.into_iter().chain(error.partly));
                    left = (self.by_partition && !self.search.deletes()).then(|| error.failed.into_keys().collect());
                    conflicts += 1;
                    // Planning again takes long, so later conflicts leave their rows to the last search.
                    self.rounds.take_if(|_| conflicts <= MAX_CONFLICTS);
                    self.refresh_columns().await;
                    // If many statements change the same rows, one of them might always be too slow. If this runs into
                    // the timeout, the next search reports it.
                    if conflicts >= MAX_CONFLICTS && !matches!(self.lock, Some(Lock::Exclusive { .. })) {
                        let _ = self.lock(Access::Exclusive).await;
                    }
                }
                Err(error) => {
                    done.extend(error.written.into_iter().chain(error.partly));
                    let (partly, written) = done.into_iter().partition(|id| error.failed.contains_key(id));
                    return Err(self.unfinished(AppendError { partly, written, ..error }));
                }
            }
        }
    }

    /// Updates the table's columns, because the partitions would refuse rows that lack some of them. Returns false if
    /// the table was dropped, or if no leader answers.
    async fn refresh_columns(&mut self) -> bool {
        let Execution { control, asked, .. } = self.search.work;
        // Without an answer, the next search is refused, or the time runs out.
        if catalog::newest_view(control, asked.deadline).await.is_err() {
            return false;
        }
        let view = with_named_tables(&self.search.work.view_for(&asked.sql), &asked.sql);
        let Some(table) = view.meta.tables.get(&self.search.table.id) else { return false };
        // RETURNING has rows with the old columns.
        if self.returning.is_wanted() && table.version != self.search.table.version {
            return false;
        }
        let (view, exposed) = hidden_columns::expose(&view, table);
        self.search.table = Arc::new(table.clone());
        (self.search.view, self.search.exposed) = (Arc::new(view), exposed);
        true
    }

    /// Whether the only failures are conflicts with other changes, and the statement may search again.
    /// `duplicate` is the primary key that was taken before the last search, so no other change is to blame for it.
    fn may_retry(&self, error: &AppendError, duplicate: Option<&str>) -> bool {
        error.has_only_conflicts()
            && error.duplicate_key().is_none_or(|key| self.search.head.merge.is_some() && duplicate != Some(key))
            && (self.by_partition || !error.may_have_rows())
    }

    fn mode(&self) -> WriteMode {
        WriteMode { keeps_keys: self.search.keeps_keys(), ..WriteMode::default() }
    }

    /// Finds the rows, in all partitions or only in the given ones. Returns the changes, and whether there may be more
    /// rows. A DELETE that decides about each row independently finds at most `batch_rows`.
    async fn find(
        &self,
        only: Option<&BTreeSet<PartitionId>>,
        batch_rows: u64,
    ) -> Result<(Vec<PlannedPart>, bool), StatementError> {
        let listed = only.map(|only| only.iter().map(PartitionId::to_string).collect::<Vec<_>>().join(", "));
        let sql = self
            .search
            .query(listed.map(|listed| format!("{}._part IN ({listed})", quote(&self.search.head.alias))), false)
            .await?;
        let max_rows = match &self.search.head.set {
            Some(_) => Some(REWRITTEN_ROWS as u64 * u64::from(self.partitions.get())),
            None => self.by_row.then_some(batch_rows),
        };
        let asked = self.search.request_for(&sql, max_rows);
        let found = gather(Execution { asked: &asked, ..self.search.work }, || self.search.view_now(), &sql.text).await;
        let (rows, more) = found.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)))?;
        if more && !self.search.deletes() {
            let detail = format!("more than {REWRITTEN_ROWS} rows of a partition would change at once");
            return Err(StatementError::TooLarge { detail, offset: None });
        }
        let mut parts = self.parts(rows, false).await?;
        parts.retain(|planned| only.is_none_or(|only| only.contains(&planned.part.partition)));
        Ok((parts, more))
    }

    async fn parts(&self, found: Vec<RecordBatch>, in_steps: bool) -> Result<Vec<PlannedPart>, StatementError> {
        let (asked, found) = (self.search.work.asked, self.search.complete(found).await?);
        let rewrite = RowRewrite {
            table: self.search.table.clone(),
            deletes: self.search.deletes(),
            in_steps,
            returns: self.returning.is_wanted(),
            name: asked.name.clone(),
            digest: asked.digest(),
            spread: Spread::of(&Uuid::new_v4().to_string(), self.partitions),
        };
        spawn_blocking(move || rewrite.parts(&found)).await.map_err(internal)?
    }

    /// The error of a statement that has changed rows, but could not search all partitions.
    fn partly(&self, done: BTreeSet<PartitionId>, left: Option<BTreeSet<PartitionId>>) -> StatementError {
        // A DELETE may have more to do in every partition that it has changed.
        let left = left.unwrap_or_else(|| done.clone());
        let (partly, written) = done.into_iter().partition(|partition| left.contains(partition));
        let failed =
            left.into_iter().map(|partition| (partition, Failure::NotWritten(NotWrittenReason::Unsent))).collect();
        self.unfinished(AppendError { written, failed, partly, ..AppendError::default() })
    }

    /// The error of a statement that may have changed only some of its rows. It has a key for repeating the statement
    /// only if the statement decides about each row independently, because only then a repetition can complete it.
    fn unfinished(&self, error: AppendError) -> StatementError {
        WriteError::Append { error, key: self.by_row.then(|| self.search.work.asked.name.clone()), created: false }
            .into()
    }
}

#[cfg(test)]
mod tests;
