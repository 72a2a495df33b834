//! UPDATE and DELETE: a query finds the rows, and then each partition is told which rows to remove and what to write in
//! their place.
//!
//! The query runs like any other, and may join other tables. It reads the table with the hidden columns that identify
//! its rows ([`hidden_columns`]). A partition changes all of its rows at once, or none if one of them was
//! changed or deleted since the query. What follows depends on the statement. If it decides about each row
//! independently, it searches this partition again and uses the rows as they are now. Any other statement is correct
//! only for the rows that it found. If it has changed nothing yet, it begins again. Otherwise it fails, and the error
//! says what was changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raftduck_engine::{Scratch, cast_sql};
use raftduck_model::ident::quote;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, Feature, PartitionId, Table};
use raftduck_sql::token::{Token, tokens};
use raftduck_sql::{Change, Columns, Tree, is_by_row, not_a_row_value};
use raftduck_wire::http::{Consistency, Partial, RowsAnswer};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::columns::positions;
use super::idempotency::{IdempotencyRecord, PriorAttempt};
use super::locks::{Access, Lock};
use super::replace::RowRewrite;
use crate::catalog::{self, CatalogStaleness};
use crate::route::{AppendError, Failure, NotWrittenReason, Order, Part, PermanentFailure};
use crate::statement::error::internal;
use crate::statement::gather::gather;
use crate::statement::names::with_named_tables;
use crate::statement::prepare::spliced::SplicedSql;
use crate::statement::{Execution, StatementError, StatementRequest, hidden_columns};
use crate::view::ClusterView;
use crate::write::WriteError;

/// The most rows that a DELETE searches for at once if it decides about each row independently. It repeats this until
/// no rows are left.
const DELETE_BATCH_ROWS: u64 = 1 << 20;

/// After this many conflicts with other changes, a statement locks the table for itself on this gateway.
const MAX_CONFLICTS: u32 = 2;

/// How long a statement that decides about each row independently waits for an exclusive lock of another. It can do
/// without a lock, because it searches again after a conflict. Any other statement could end with only some of its rows
/// changed.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

pub(in crate::statement) async fn change(work: Execution<'_>, head: Change) -> Result<RowsAnswer, StatementError> {
    let Execution { control, asked, .. } = work;
    let view = with_named_tables(&work.view_for(&asked.sql), &asked.sql);
    let partitions = view.meta.partition_count().ok_or(StatementError::NotReady)?;
    let (name, plan) = if head.set.is_some() { ("UPDATE", "update") } else { ("DELETE", "delete") };
    if !view.meta.has(Feature::Rewrite) {
        let what = format!("{name} begins with the release that this cluster is being moved to");
        return Err(StatementError::refused(what, "when every store runs it, `raftduck finalise` ends the upgrade"));
    }
    let table = Arc::new(work.target(&view.meta, &head.table)?.clone());
    let columns = head.set.iter().flatten().map(|(column, _)| column.clone()).collect::<Vec<_>>();
    let positions = positions(&table, Some(&columns))?;
    if let Some(key) = table.key_column().filter(|_| table.key().is_some_and(|key| positions.contains(&key))) {
        let what = format!("the partition key {:?} cannot be changed, since it says where a row is", key.name);
        return Err(StatementError::refused(what, "DELETE the rows and INSERT them again"));
    }
    let is_hidden = |name: &String| HIDDEN_COLUMNS.iter().any(|hidden| hidden.eq_ignore_ascii_case(name));
    if let Some(name) = tokens(&asked.sql).iter().filter_map(Token::name).find(is_hidden) {
        return Err(StatementError::statement(format!("there is no column {name}")));
    }
    let (view, exposed) = hidden_columns::expose(&view, &table);
    let mut row_change = RowChange {
        work,
        head: &head,
        table: table.clone(),
        exposed,
        positions,
        view: Arc::new(view),
        record: IdempotencyRecord::new(work, &table, partitions),
        by_row: false,
        is_repeated: false,
        lock: None,
    };
    let (rows, duplicate) = row_change.run_once().await?;
    asked.record_plan(control, plan);
    Ok(RowsAnswer { change: Some(name.to_owned()), ..asked.rows_answer(&table, rows, duplicate) })
}

/// An UPDATE or a DELETE that is being run.
struct RowChange<'a> {
    work: Execution<'a>,
    head: &'a Change,
    table: Arc<Table>,
    /// The table with its hidden columns.
    exposed: Table,
    /// The positions of the columns that get new values, in the statement's order.
    positions: Vec<usize>,
    /// The cluster with the tables that the statement names, as they were at the last search, and with `exposed`.
    view: Arc<ClusterView>,
    record: IdempotencyRecord<'a>,
    /// Whether the statement decides about each row independently.
    by_row: bool,
    /// Whether another attempt under the same key has begun before. It may still run.
    is_repeated: bool,
    lock: Option<Lock>,
}

impl RowChange<'_> {
    /// Changes the rows, unless an earlier attempt under the statement's key has done so. Returns the number of rows,
    /// and whether that attempt changed them.
    async fn run_once(&mut self) -> Result<(u64, bool), StatementError> {
        match self.is_by_row().await {
            Ok(by_row) => self.by_row = by_row,
            Err(error) => return Ok((self.record.rows_if_done(error).await?, true)),
        }
        self.lock(if self.by_row { Access::Shared } else { Access::Exclusive }).await?;
        match self.record.prior_attempt().await? {
            PriorAttempt::Done(rows) => return Ok((rows, true)),
            PriorAttempt::Begun if !self.by_row => return Err(WriteError::Unfinished.into()),
            // An UPDATE would change rows a second time. A DELETE finds only the rows that are left.
            PriorAttempt::Forgotten if !self.by_row || self.head.set.is_some() => {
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
            Some(others) if self.head.set.is_some() => rows.max(others),
            // Only one attempt deletes a row, and counts it.
            others => rows + others.unwrap_or_default(),
        };
        Ok((all, self.is_repeated || others.is_some()))
    }

    async fn lock(&mut self, access: Access) -> Result<(), StatementError> {
        // The statement would wait for its own lock.
        self.lock = None;
        let Execution { statements, asked, .. } = self.work;
        // Half of the time is left for the change itself.
        let until = if self.by_row { Instant::now() + LOCK_TIMEOUT.min(asked.time_left() / 2) } else { asked.deadline };
        let taken = timeout_at(until, statements.table_locks.take(self.table.id, access));
        self.lock = asked.unless_cancelled(taken).await?.ok();
        if self.lock.is_some() || self.by_row { Ok(()) } else { Err(asked.timeout_error()) }
    }

    /// Changes all matching rows, and returns their number.
    async fn run(&mut self) -> Result<u64, StatementError> {
        let Execution { control, asked, .. } = self.work;
        // The partitions that an UPDATE still has to search. A DELETE searches all of them again.
        let mut left: Option<BTreeSet<PartitionId>> = None;
        let (mut rows, mut done, mut begun, mut conflicts) = (0, BTreeSet::new(), false, 0);
        loop {
            let (parts, more) = match self.find(left.as_ref()).await {
                Err(error) if !done.is_empty() => {
                    // If the whole statement began again, it would not count the rows that are already changed.
                    if error.staleness() == CatalogStaleness::Certain && self.refresh_columns().await {
                        continue;
                    }
                    return Err(self.partly(done, left));
                }
                found => found?,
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
            if parts.is_empty() {
                return Ok(rows);
            }
            // A partition may have several parts. Some may be written while others have conflicts.
            let counts: BTreeMap<_, u64> =
                parts.iter().map(|(part, rows)| ((part.partition, part.key), *rows)).collect();
            let partitions: BTreeSet<PartitionId> = parts.iter().map(|(part, _)| part.partition).collect();
            asked.call.meter.partitions(partitions.len());
            let parts: Vec<_> = parts.into_iter().map(|(part, _)| part).collect();
            match control.router.append(&self.table, parts, Order::AtOnce, asked.deadline).await {
                Ok(_) => {
                    rows += counts.values().sum::<u64>();
                    if !more {
                        return Ok(rows);
                    }
                    done.extend(partitions);
                }
                Err(error) if self.may_retry(&error) && !asked.time_left().is_zero() => {
                    rows += error.parts.iter().filter_map(|part| counts.get(part)).sum::<u64>();
                    done.extend(error.written.into_iter().chain(error.partly));
                    left = (self.by_row && self.head.set.is_some()).then(|| error.failed.into_keys().collect());
                    conflicts += 1;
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
        let Execution { control, asked, .. } = self.work;
        // Without an answer, the next search is refused, or the time runs out.
        if catalog::newest_view(control, asked.deadline).await.is_err() {
            return false;
        }
        let view = with_named_tables(&self.work.view_for(&asked.sql), &asked.sql);
        let Some(table) = view.meta.tables.get(&self.table.id) else { return false };
        let (view, exposed) = hidden_columns::expose(&view, table);
        self.table = Arc::new(table.clone());
        (self.view, self.exposed) = (Arc::new(view), exposed);
        true
    }

    /// The cluster's current state, but with the table definitions and the catalog version that the statement knows.
    /// Facts about a query are cached by its text and this version. With an older definition under a newer version,
    /// later statements with the same text would be planned for the old table, and stores would refuse them.
    fn view_now(&self) -> Arc<ClusterView> {
        let (now, known) = (self.work.control.view(), &self.view.meta);
        let mut meta = now.meta.with_tables(|_| false);
        meta.catalog.clone_from(&known.catalog);
        meta.catalog_version = known.catalog_version;
        Arc::new(ClusterView { meta: Arc::new(meta), ..ClusterView::clone(&now) })
    }

    /// Whether the only failures are conflicts with other changes, and the statement may search again.
    fn may_retry(&self, error: &AppendError) -> bool {
        let conflicts = |failure: &Failure| *failure == Failure::Final(PermanentFailure::Overtaken);
        let untouched = |failure: &Failure| conflicts(failure) || matches!(failure, Failure::NotWritten(_));
        error.failed.values().any(conflicts)
            && error.failed.values().all(untouched)
            && (self.by_row || !error.may_have_rows())
    }

    /// Finds the rows, in all partitions or only in the given ones. Returns the changes for each partition with their
    /// number of rows, and whether there may be more rows.
    async fn find(&self, only: Option<&BTreeSet<PartitionId>>) -> Result<(Vec<(Part, u64)>, bool), StatementError> {
        let (sql, statement) = (self.query(only), self.work.asked);
        let deletes = self.head.set.is_none();
        let asked = StatementRequest {
            consistency: Consistency::Linearizable,
            partial: Partial::Deny,
            max_rows: (deletes && self.by_row).then_some(DELETE_BATCH_ROWS),
            ..statement.clone()
        };
        let found = gather(Execution { asked: &asked, ..self.work }, || self.view_now(), &sql.text).await;
        let (rows, more) = found.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)))?;
        let rewrite = RowRewrite {
            table: self.table.clone(),
            columns: (!deletes).then(|| self.positions.clone()),
            name: statement.name.clone(),
            digest: statement.digest(),
        };
        let parts = spawn_blocking(move || rewrite.parts(&rows)).await.map_err(internal)??;
        Ok((parts, more))
    }

    /// Checks whether the statement decides about each row independently.
    async fn is_by_row(&self) -> Result<bool, StatementError> {
        let sql = self.query(None);
        let query = self.work.prepare(&sql.text, &self.view.meta).await;
        let query = query.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)))?;
        if query.facts.tables.get(&self.exposed.id) == Some(&Columns::All) {
            let what = format!("the whole row {:?} as one value in UPDATE and DELETE", self.head.alias);
            return Err(StatementError::refused(format!("{what} is not supported"), "name its columns"));
        }
        let exposed = self.exposed.clone();
        let judge = move |scratch: &Scratch| -> Result<bool, StatementError> {
            let tree = Tree::parse(&scratch.parse(&query.sql)?)?;
            match not_a_row_value(&tree) {
                Some(what) => Err(StatementError::statement(what)),
                None => Ok(is_by_row(&tree, &exposed)),
            }
        };
        self.work.scratch(judge).await?
    }

    /// The query for the rows' ids, the new values, and the columns that do not change.
    fn query(&self, only: Option<&BTreeSet<PartitionId>>) -> SplicedSql {
        let (head, statement, alias) = (self.head, &self.work.asked.sql, quote(&self.head.alias));
        let names = HIDDEN_COLUMNS.map(|column| format!("{alias}.{column}")).join(", ");
        let mut sql = SplicedSql::default();
        if let Some(with) = &head.with {
            sql.push_user(statement, with).push("\n");
        }
        sql.push("SELECT ");
        if head.others.is_some() {
            // A row that matches several rows of another table is changed once.
            sql.push(&format!("DISTINCT ON ({names}) "));
        }
        sql.push(&names);
        for (position, (_, value)) in self.positions.iter().zip(head.set.iter().flatten()) {
            let Some(column) = self.table.columns.get(*position) else { continue };
            let is_default = statement.get(value.clone()).is_some_and(|text| text.eq_ignore_ascii_case("DEFAULT"));
            // The SQL before and after the value.
            let cast = cast_sql("\0", &column.kind);
            let (before, after) = cast.split_once('\0').unwrap_or_default();
            sql.push(", ").push(before).push("(");
            if is_default {
                sql.push(column.default.as_deref().unwrap_or("NULL"));
            } else {
                sql.push_user(statement, value);
            }
            sql.push("\n)").push(after);
        }
        if head.set.is_some() {
            let stays = |(position, _): &(usize, &Column)| !self.positions.contains(position);
            for (_, column) in self.table.columns.iter().enumerate().filter(stays) {
                sql.push(&format!(", {alias}.{}", quote(&column.name)));
            }
        }
        sql.push(" FROM ");
        if let Some(others) = &head.others {
            // These come before the table itself. After it, they could refer to its columns, which DuckDB does not
            // allow in these statements.
            sql.push_user(statement, others).push("\n, ");
        }
        sql.push(&format!("{} AS {alias}", quote(&self.exposed.name)));
        let only = only.map(|only| only.iter().map(PartitionId::to_string).collect::<Vec<_>>().join(", "));
        match (&head.filter, only) {
            (None, None) => {}
            (None, Some(only)) => _ = sql.push(&format!("\nWHERE {alias}._part IN ({only})")),
            (Some(filter), None) => _ = sql.push("\nWHERE ").push_user(statement, filter),
            (Some(filter), Some(only)) => {
                sql.push(&format!("\nWHERE {alias}._part IN ({only}) AND (")).push_user(statement, filter).push("\n)");
            }
        }
        sql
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
        WriteError::Append { error, key: self.by_row.then(|| self.work.asked.name.clone()), created: false }.into()
    }
}

#[cfg(test)]
mod tests;
