//! The writes of a session. In a transaction, the gateway holds inserted rows, so that many statements share their log
//! entries. It writes them when something reads them, something else is written, memory runs short, or at the commit.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::FutureExt;
use futures::future::BoxFuture;
use raftduck_cluster::control::Control;
use raftduck_cluster::transaction;
use raftduck_cluster::transaction::{Claim, begin_attempt, wait_for_table};
use raftduck_formats::{Body, MESSAGE_BYTES};
use raftduck_legacy::WritePath;
use raftduck_model::access::{Privileges, Securable};
use raftduck_model::catalog::ObjectName;
use raftduck_model::hash::body_digest;
use raftduck_model::meta::Meta;
use raftduck_model::{BodyDigest, OnConflict, SchemaVersion, Table};
use raftduck_query::names::is_read_by_policies;
use raftduck_query::{Execution, Options, Statement, StatementOutcome, StatementRequest};
use raftduck_request::caller::{Caller, Role};
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_rows::batch;
use raftduck_wire::http::DdlAnswer;
use raftduck_write::computed::Evaluator;
use raftduck_write::dml::permit::Permit;
use raftduck_write::held;
use raftduck_write::rows::{Splitter, Target, Write};
use tokio::time::Instant;

use super::prepared::PreparedRows;
use super::state::Transaction;
use super::transaction::{Position, size_of_rows};
use super::{MemoryReserver, Session, TransactionStatus};
use crate::gateway::current_catalog;
use crate::statement;

/// Rows up to this size are split on the session's thread. Passing them to another thread would take longer.
const INLINE_BYTES: usize = 64 << 10;

impl Session {
    /// The table to write to, by a name of one to three parts.
    pub async fn table(&self, name: &[String]) -> Result<Arc<Table>, Problem> {
        self.require(Role::Write)?;
        self.finish_rollback().await;
        let (control, path, written) = (&self.waiting(None), self.search_path(), ObjectName::from_parts(name));
        current_catalog(control).await?;
        let target = |meta: &Meta| Some((meta.find_table(written.as_ref()?, &path)?.id, Claim::Shared));
        let started = self.in_transaction(|open| open.started.clone()).flatten();
        begin_attempt(control, started.as_deref(), &target, self.write_deadline()).await?;
        let catalog = control.view().meta.clone();
        written.iter().try_for_each(|name| catalog.check_schema_usage(name, &path))?;
        let table =
            written.and_then(|name| catalog.find_table(&name, &path)).filter(|table| !table.schema.is_storage());
        if let Some((table, acting)) = table.zip(self.bearer().acting.as_ref()) {
            catalog.access.check_columns(
                &acting.rights,
                &Securable::relation(&table.qualified_name()),
                Privileges::INSERT,
                [],
            )?;
        }
        table.cloned().map(Arc::new).ok_or_else(|| Problem::no_such_table(&name.join(".")))
    }

    /// Inserts rows, whose columns are matched by name and converted. Returns their number.
    pub fn write<'a>(&'a self, table: &'a Table, rows: RecordBatch) -> BoxFuture<'a, Result<u64, Problem>> {
        Box::pin(async move {
            let body = Body::of_rows(&rows).inspect_err(|_| self.fail())?;
            let columns = rows.schema_ref().fields().iter().map(|field| field.name().clone()).collect();
            drop(rows);
            self.write_columns(table, body, Some(columns)).await
        })
    }

    /// Inserts the rows of a file. Returns their number.
    pub fn write_body<'a>(&'a self, table: &'a Table, body: Body) -> BoxFuture<'a, Result<u64, Problem>> {
        self.write_columns(table, body, None)
    }

    fn write_columns<'a>(
        &'a self,
        table: &'a Table,
        body: Body,
        columns: Option<Vec<String>>,
    ) -> BoxFuture<'a, Result<u64, Problem>> {
        Box::pin(async move {
            let logged = self.log("UPLOAD", &table.qualified_name().to_string());
            let written = self.or_fail(self.load(Arc::new(table.clone()), body, columns)).await;
            logged.end(written.as_ref().map(|rows| Some(*rows)));
            written
        })
    }

    async fn load(&self, table: Arc<Table>, body: Body, columns: Option<Vec<String>>) -> Result<u64, Problem> {
        self.confirm_rights().await?;
        self.require(Role::Write)?;
        self.store_for_policies().await?;
        let control = &self.waiting(None);
        wait_for_table(control, self.started().as_deref(), table.id, Claim::Shared, self.write_deadline()).await?;
        let asked = &self.bare_request(&Options::default())?;
        let work = Execution { control, statements: &self.gateway().statements, asked };
        let permit = Permit::of_load(work, &table, columns.as_deref(), OnConflict::Fail)?;
        let (rows, room) = self.read_draft(&table, body).await?;
        let rows = Evaluator { room: &room, deadline: control.deadline(), ..Evaluator::new(work, &table) }
            .complete(rows)
            .await?;
        work.check_rows(&table, &rows, &permit.inserted()).await?;
        let count = rows.num_rows() as u64;
        self.insert(table, rows, None).await.map(|()| count)
    }

    pub(super) async fn read_draft(
        &self,
        table: &Arc<Table>,
        body: Body,
    ) -> Result<(RecordBatch, MemoryReserver), Problem> {
        let (gateway, deadline) = (self.gateway(), self.gateway().control.deadline());
        let with_defaults = gateway.statements.with_defaults(&gateway.control, deadline, table).await?;
        let room = gateway.bodies.growing(Caller::Anonymous, 0)?;
        let read = move || Ok((body.read(&with_defaults, MESSAGE_BYTES, &room)?, room));
        let ((rows, notes), room) = gateway.run_blocking(self.bearer().caller, deadline, read).await?;
        notes.into_iter().for_each(|note| self.0.notices.add(note));
        Ok((rows, room))
    }

    /// For a write that may wait. A short `statement_timeout` limits only its waits: the rows may be those of many statements.
    fn write_deadline(&self) -> Instant {
        let allowed = self.0.state.lock().settings().statement_timeout().unwrap_or_default();
        let allowed = self.bearer().bounds.time.map_or(allowed, |most| allowed.min(most));
        self.gateway().control.deadline().max(Instant::now() + allowed)
    }

    pub(super) fn in_transaction<T>(&self, work: impl FnOnce(&mut Transaction) -> T) -> Option<T> {
        self.0.state.lock().transaction.as_mut().map(work)
    }

    async fn insert(&self, table: Arc<Table>, rows: RecordBatch, key: Option<&str>) -> Result<(), Problem> {
        let room = self.reserve()?;
        // Clients expect a duplicate key to be reported at its statement.
        let is_checked = (!table.primary_key.is_empty() || table.has_unique_constraints())
            && self.transaction_status() != TransactionStatus::Idle
            && self.started().is_some();
        match self.in_transaction(|open| open.writes.hold(table.clone(), rows.clone(), OnConflict::Fail, room)) {
            Some(true) if !is_checked => Ok(()),
            Some(_) => self.store_early(key).await,
            None => self.store(table, rows, OnConflict::Fail, key, None).await,
        }
    }

    /// Runs a statement that writes.
    pub(super) async fn change(
        &self,
        statement: &Statement,
        asked: &StatementRequest,
    ) -> Result<StatementOutcome, Problem> {
        let (control, statements) = (&self.waiting(Some(asked)), &self.gateway().statements);
        let run = || async {
            let before = matches!(statement.tag(), "DROP TABLE" | "DROP SCHEMA").then(|| control.view().meta.clone());
            let outcome = statement::run(control, statements, asked).await?;
            if let Some(before) = before {
                let now = control.view().meta.clone();
                Box::pin(self.warn_of_dropped_targets(before, now)).await;
            }
            self.drop_at_commit(asked).await.map(|()| outcome)
        };
        let Some(is_replay) = self.in_transaction(|open| open.is_replay) else { return run().await };
        if is_replay {
            let (done, elapsed_ms) = (statement.tag().to_owned(), asked.call.meter.elapsed_ms());
            return Ok(StatementOutcome::Done(DdlAnswer { notes: Vec::new(), done, table: None, elapsed_ms }));
        }
        let (key, is_atomic) = (asked.call().key.as_deref(), asked.call.transaction.is_some());
        if statement.is_plain_insert() {
            self.store_for_policies().await?;
            let (table, rows) = held::rows_of(control, statements, asked).await?;
            if !is_atomic {
                Box::pin(self.check_keys(&table, &rows, key.is_some())).await?;
            }
            let returned = Box::pin(held::returned(control, statements, asked, &table, &rows)).await?;
            let answer = asked.rows_answer(&table, rows.num_rows() as u64, false);
            self.insert(table, rows, key).await?;
            if control.waiter().has_places() {
                // Held rows would miss its turn, and come after the next to lock the table.
                self.store_early(key).await?;
            }
            return Ok(returned.map_or(StatementOutcome::Written(answer), StatementOutcome::Answer));
        }
        self.store_early(key).await?;
        if is_atomic {
            return run().await.inspect(|_| self.refresh_after_commit(asked));
        }
        let outcome = run().await;
        if !matches!(&outcome, Ok(StatementOutcome::Written(written)) if written.rows == 0 && !written.created) {
            let words: Vec<_> = statement.original().split_whitespace().take(20).collect();
            self.record(None, format!("{:.80}", words.join(" ")), outcome.as_ref().err());
        }
        outcome
    }

    /// Stores the held rows if a query has to see some of them.
    pub(super) async fn store_if_read(&self, asked: &StatementRequest) -> Result<(), Problem> {
        let (gateway, tables) =
            (self.gateway(), self.in_transaction(|open| open.writes.held_tables()).unwrap_or_default());
        // The client may count on the locks of its upserts for whatever it reads next.
        let needs_locks = self.in_transaction(|open| open.writes.holds_upserts()) == Some(true);
        if needs_locks
            || !tables.is_empty()
                && Box::pin(held::may_read(&self.control(), &gateway.statements, asked, &tables)).await?
        {
            self.store_early(asked.call().key.as_deref()).await?;
        }
        Ok(())
    }

    /// Stores the held rows if a policy may read them.
    pub(super) async fn store_for_policies(&self) -> Result<(), Problem> {
        let held = self.in_transaction(|open| open.writes.held_tables()).unwrap_or_default();
        if held.is_empty() {
            return Ok(());
        }
        let is_read =
            !self.bearer().rights().bypasses_policies && is_read_by_policies(&self.control().view().meta, &held);
        if is_read { self.store_early(None).await } else { Ok(()) }
    }

    async fn store_early(&self, key: Option<&str>) -> Result<(), Problem> {
        if self.started().is_none() {
            self.warn_of_effects();
        }
        self.store_held(key, false).await
    }

    fn warn_of_effects(&self) {
        if self.in_transaction(|open| open.is_explicit && !std::mem::replace(&mut open.is_warned, true)) == Some(true) {
            self.0.notices.warn("the writes of this transaction so far take effect now: ROLLBACK cannot undo them");
        }
    }

    /// Writes the held rows, table by table. `key` is that of the statement that causes it. If it `is_commit`, no other
    /// write follows.
    pub(super) fn store_held(&self, key: Option<&str>, is_commit: bool) -> BoxFuture<'_, Result<(), Problem>> {
        let (held, room) = self.in_transaction(|open| open.writes.take()).unwrap_or_default();
        if held.is_empty() {
            return Box::pin(async { Ok(()) });
        }
        let (session, key) = (self.clone(), key.map(str::to_owned));
        Box::pin(self.to_end(async move {
            let _room = room;
            session.require(Role::Read)?;
            let Some(started) = session.started() else {
                let stored = session.store_separately(held, key).await;
                return stored.inspect_err(|_| _ = session.in_transaction(Transaction::fail_for_good));
            };
            // If these rows are all that it writes, they may need only one log entry.
            let is_all = is_commit && held.len() == 1 && started.id().is_none();
            let has_key = session.in_transaction(|open| open.key.is_some()) == Some(true);
            let within = (!is_all || has_key).then_some(started);
            for held in held {
                let (on_conflict, (table, rows)) = (held.on_conflict, held.concat()?);
                session.store(table, rows, on_conflict, None, within.clone()).await?;
            }
            Ok(())
        }))
    }

    pub(crate) async fn store(
        &self,
        table: Arc<Table>,
        rows: RecordBatch,
        on_conflict: OnConflict,
        key: Option<&str>,
        within: Option<Arc<transaction::Transaction>>,
    ) -> Result<(), Problem> {
        let deadline = self.write_deadline();
        // A retry whose rows have other values, as by `now()`, is refused and not written twice.
        let digest = match key {
            Some(_) => body_digest(&batch::encode(&rows).map_err(|error| Problem::internal(&error))?),
            None => BodyDigest(0),
        };
        let (rows, within) = (&rows, &within);
        let write = move |control: Control, table: Arc<Table>| {
            let (version, target) = (table.version, Target::Table(table));
            let request = Write { target, key, within: within.clone(), digest, meter: Meter::default(), deadline };
            async move { self.store_once(&control, version, request, rows, on_conflict).await }.boxed()
        };
        let replace = on_conflict == OnConflict::Replace;
        self.write_prepared(PreparedRows { table: &table, replace, within: within.as_deref(), deadline }, &write).await
    }

    /// `version` is that of the table for which the rows are.
    async fn store_once(
        &self,
        control: &Control,
        version: SchemaVersion,
        request: Write<'_>,
        rows: &RecordBatch,
        on_conflict: OnConflict,
    ) -> Result<(), Problem> {
        let (gateway, deadline) = (self.gateway(), request.deadline);
        let split = |splitter: Splitter| {
            let rows = rows.clone();
            async move {
                if splitter.table.version != version {
                    return Err(Problem::new(
                        Code::KeyReused,
                        "the table was altered since the first attempt under this key",
                    ));
                }
                if size_of_rows(&rows) <= INLINE_BYTES {
                    return Ok(splitter.split(&rows)?);
                }
                gateway.run_blocking(self.bearer().caller, deadline, move || Ok(splitter.split(&rows)?)).await
            }
            .boxed()
        };
        WritePath::of(control)
            .write_rows(control, &gateway.statements, request, on_conflict.into(), &split)
            .await
            .map(drop)
    }

    /// Notes a write for a later ROLLBACK, unless it is known to have done nothing.
    pub(super) fn record(&self, position: Option<Position>, what: String, error: Option<&Problem>) {
        let what = match error.map(Problem::code) {
            None | Some(Code::NotReturned) => what,
            Some(Code::PartlyWritten | Code::OutcomeUnknown | Code::Internal) => {
                format!("perhaps some or all of {what}")
            }
            Some(_) => return,
        };
        self.in_transaction(|open| open.writes.add_effect(position, what));
    }
}
