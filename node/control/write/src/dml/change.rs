//! UPDATE, DELETE and MERGE: a query finds the rows, and then each partition is told which rows to remove and what to
//! write in their place.
//!
//! The query runs like any other, and may join other tables. It reads the table with the hidden columns that identify
//! its rows ([`raftduck_query::hidden_columns`]). A partition refuses a part if another transaction has changed one of
//! its rows since the query. At REPEATABLE READ that is an error. Otherwise the statement searches again: for the rows
//! that are left if it decides about each row independently, or else for all, after it has undone its writes.

pub mod merge;
pub mod plan;
mod recheck;
pub mod search;
pub(crate) mod spans;

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use raftduck_cluster::route::WriteMode;
use raftduck_cluster::transaction::Conflict;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::ident::quote;
use raftduck_model::{PartitionId, Slot};
use raftduck_query::gather::{gather, next_rows, open};
use raftduck_query::{Execution, Snapshot, StatementError};

use self::plan::{Plan, Planner, SpooledPlan};
use self::recheck::FoundKeys;
use self::search::Search;
use self::spans::SpanPlan;
use super::blocking::compute;
use super::returning::Returning;
use super::spool::PIECE_BYTES;
use crate::atomic::{Atomic, Extent};

/// A statement that finds more rows runs its query again, and spools its changes.
const SMALL_ROWS: u64 = 1 << 15;
/// How often a DELETE counts spans, if others change their rows meanwhile. Listing the rows takes far longer.
const SPAN_ATTEMPTS: usize = 4;
/// So many rows are planned on the statement's thread.
const INLINE_ROWS: usize = 16;

/// Returns the number of changed rows.
pub(super) async fn change(search: Search<'_>, atomic: &Atomic<'_>) -> Result<(u64, Returning), StatementError> {
    let (returning, by_row) = (search.returning().await?, search.analyse().await?.is_by_row);
    let keeps_progress = by_row && !returning.is_wanted() && !search.may_move_rows();
    let mut change = Change {
        search,
        atomic,
        by_row,
        keeps_progress,
        returning,
        rows: 0,
        own_rows: BTreeMap::new(),
        first_keys: None,
    };
    change.run().await?;
    Ok((change.rows, change.returning))
}

struct Change<'a> {
    search: Search<'a>,
    atomic: &'a Atomic<'a>,
    /// Whether the statement decides about each row independently.
    by_row: bool,
    /// Whether its writes stay after a conflict. Others cannot change those rows, so even a large change gets done.
    keeps_progress: bool,
    returning: Returning,
    rows: u64,
    /// The `_idx` from which on the statement's own rows are in its transaction's slot.
    own_rows: BTreeMap<PartitionId, u64>,
    /// What the first search has found.
    first_keys: Option<FoundKeys>,
}

impl Change<'_> {
    async fn run(&mut self) -> Result<(), StatementError> {
        let Execution { asked, .. } = self.search.work;
        let mut duplicate = None;
        while let Some(conflict) = self.attempt().await? {
            // A MERGE finds the row that another transaction has inserted meanwhile.
            let may_retry = match &conflict {
                Conflict::Overtaken => {
                    duplicate = None;
                    true
                }
                Conflict::DuplicateKey { key, .. } => {
                    self.search.head.merge.is_some() && duplicate.replace(key.clone()).as_ref() != Some(key)
                }
            };
            let has_split = self.follow_splits();
            if !may_retry || asked.snapshot != Snapshot::Newest && !has_split {
                return Err(WriteError::from(conflict).into());
            }
            if !self.keeps_progress {
                self.atomic.transaction.roll_back_to(self.atomic.start, asked.deadline).await?;
                self.returning.clear();
                self.rows = 0;
            }
        }
        Ok(())
    }

    /// Returns whether there has been a split since the last search. Rows then have other ids, although nobody has changed them.
    fn follow_splits(&mut self) -> bool {
        let (before, has_split) = (self.atomic.spread().map.splits, self.atomic.follow_splits());
        for split in self.atomic.spread().map.splits_since(before) {
            let inherited = self.own_rows.get(&split.parent).map(|first| (split.child, *first));
            self.own_rows.extend(inherited);
        }
        has_split
    }

    /// Searches once, and writes what it finds.
    async fn attempt(&mut self) -> Result<Option<Conflict>, StatementError> {
        let Some(found) = self.find_few().await? else { return Box::pin(self.attempt_large()).await };
        let Plan { parts, moved } = self.plan(found, false).await?;
        let extent = if moved.is_empty() { Extent::Whole } else { Extent::Piece };
        match self.write(parts, extent).await? {
            None => self.write(moved, Extent::Piece).await,
            conflict => Ok(conflict),
        }
    }

    /// None if there are more than [`SMALL_ROWS`], or if they take too much memory.
    async fn find_few(&mut self) -> Result<Option<Vec<RecordBatch>>, StatementError> {
        let search = &self.search;
        let empties = search.deletes() && search.head.filter.is_none();
        let has_keys = self.by_row && !empties && !search.table.primary_key.is_empty();
        let sql = search.query(self.not_own(), has_keys).await?;
        let most = if search.deletes() { SMALL_ROWS.min(search.work.control.limits.min_span_rows) } else { SMALL_ROWS };
        let asked = search.request_for(&sql, Some(most));
        let mut found = match gather(Execution { asked: &asked, ..search.work }, || search.view_now(), &sql.text).await
        {
            Ok((found, false)) => found,
            Ok((_, true)) | Err(StatementError::TooLarge { offset: None, .. }) => return Ok(None),
            Err(error) => return Err(error.map_offset(|offset| sql.user_offset(offset))),
        };
        if !has_keys {
            return Ok(Some(found));
        }
        let keys = FoundKeys::take(&mut found);
        if let Some(first) = &self.first_keys {
            found = Box::pin(first.retain(search, &keys, found)).await?;
        }
        if !self.atomic.has_sent() {
            self.first_keys = Some(keys);
        }
        Ok(Some(found))
    }

    /// The query ends before the first write, since an open one keeps stores from freeing the memory of deleted rows.
    async fn attempt_large(&mut self) -> Result<Option<Conflict>, StatementError> {
        let work = self.search.work;
        if self.search.may_delete_spans(self.keeps_progress) && self.delete_spans().await? {
            return Ok(None);
        }
        let mut sql = self.search.query(self.not_own(), false).await?;
        if self.search.head.merge.is_some() {
            sql.push(merge::FIRST_MATCHES);
        }
        let asked = self.search.request_for(&sql, None);
        let mut answer = open(Execution { asked: &asked, ..work }, self.search.view_now(), &sql.text).await?;
        let mut spooled = SpooledPlan::new(work);
        loop {
            let (found, end) = next_rows(&asked, &mut answer, PIECE_BYTES).await?;
            spooled.add(self.plan(found, true).await?).await?;
            if end.is_some() {
                break;
            }
        }
        let mut conflict = None;
        while let Some(parts) = spooled.next().await? {
            self.atomic.advance();
            match self.write(parts, Extent::Piece).await? {
                None => {}
                Some(Conflict::Overtaken) if self.keeps_progress => conflict = Some(Conflict::Overtaken),
                other => return Ok(other),
            }
        }
        Ok(conflict)
    }

    /// Returns whether no row is left to delete. A search finds what conflicts leave, and reports an error of the condition.
    async fn delete_spans(&mut self) -> Result<bool, StatementError> {
        for _ in 0..SPAN_ATTEMPTS {
            let SpanPlan { rounds, mut rest } = self.search.plan_spans().await;
            let (is_complete, mut conflict) = (rest.is_some(), None);
            for round in rounds {
                let mut parts = round?;
                // In the same round, since a search after the spans would wait for their followers.
                if let Some(rest) = rest.take() {
                    parts.extend(self.plan(rest, true).await?.parts);
                    parts.sort_by_key(|planned| planned.part.partition);
                }
                self.atomic.advance();
                conflict = self.write(parts, Extent::Piece).await?.or(conflict);
            }
            if conflict.is_none() {
                return Ok(is_complete);
            }
        }
        Ok(false)
    }

    async fn plan(&mut self, found: Vec<RecordBatch>, is_large: bool) -> Result<Plan, StatementError> {
        let (search, found) = (&self.search, self.search.complete(found).await?);
        let planner = Planner {
            table: search.table.clone(),
            deletes: search.deletes(),
            // A row may take the key of another that a later entry deletes.
            moves_all: search.head.merge.is_none() && search.may_set_keys() && (is_large || found.ids.len() > 1),
            returns: self.returning.is_wanted(),
            spread: self.atomic.spread(),
        };
        let (plan, returned) = compute(found.ids.len() <= INLINE_ROWS, move || planner.plan(&found)).await??;
        if let Some(returned) = returned {
            self.returning.add(&returned).await;
        }
        Ok(plan)
    }

    /// Returns the worst conflict.
    async fn write(
        &mut self,
        parts: Vec<plan::PlannedPart>,
        extent: Extent,
    ) -> Result<Option<Conflict>, StatementError> {
        let (planned, parts): (Vec<_>, Vec<_>) =
            parts.into_iter().map(|it| ((it.part.partition, it.rows), it.part)).unzip();
        if !parts.is_empty() {
            self.search.work.asked.call.meter.partitions(planned.chunk_by(|one, next| one.0 == next.0).count());
        }
        let mode = WriteMode {
            keeps_keys: self.search.keeps_keys(),
            keeps_unique_keys: !self.search.may_move_rows(),
            is_indivisible: true,
            reads_again: self.search.work.asked.snapshot == Snapshot::Newest,
            ..WriteMode::default()
        };
        let mut conflict = None;
        for ((partition, rows), outcome) in planned.into_iter().zip(self.atomic.append(mode, parts, extent).await?) {
            match outcome {
                Ok(written) => {
                    self.rows += rows;
                    let first = written.stamps.0.max(self.atomic.start.rows.stamp.plus(1));
                    self.own_rows.insert(partition, first.row_index(written.slot));
                }
                Err(Conflict::Overtaken) => conflict = Some(Conflict::Overtaken),
                Err(duplicate) => conflict = conflict.or(Some(duplicate)),
            }
        }
        Ok(conflict)
    }

    /// The condition for the rows that the statement has not written itself.
    fn not_own(&self) -> Option<String> {
        let (alias, mask) = (quote(&self.search.head.alias), u64::from(Slot::MAX.0));
        let case = |(partition, first): (&PartitionId, &u64)| {
            format!("WHEN {partition} THEN {alias}._idx < {first} OR ({alias}._idx & {mask}) <> {}", first & mask)
        };
        let cases: Vec<_> = self.own_rows.iter().map(case).collect();
        let has_rows = self.keeps_progress && !self.search.deletes() && !cases.is_empty();
        has_rows.then(|| format!("CASE {alias}._part {} ELSE true END", cases.join(" ")))
    }
}
