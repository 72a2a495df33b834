//! A session's transaction in the cluster: how statements join it, and how it ends.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use raftduck_cluster::control::Control;
use raftduck_cluster::transaction::{self, Commit, CommitKey, Outcome, Transaction};
use raftduck_cluster::waiter::WaitOptions;
use raftduck_cluster::write_error::WriteError;
use raftduck_legacy::WritePath;
use raftduck_maintenance::views;
use raftduck_model::catalog::{CatalogOp, ObjectKind};
use raftduck_model::ledger::TxnId;
use raftduck_model::{Feature, TableId};
use raftduck_query::{Execution, Options, Snapshot, StatementRequest};
use raftduck_request::answer::record_batch;
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::ParsedStatement;
use raftduck_wire::http::Consistency;
use raftduck_write::{ddl, key};
use tokio::time::Instant;

use super::{Session, TransactionStatus};

const ROLLBACK_WAIT: Duration = Duration::from_secs(2);

impl Session {
    pub(super) fn has_transactions(&self) -> bool {
        WritePath::of(&self.gateway().control) == WritePath::Atomic
    }

    /// The gateway as the open transaction sees it.
    pub(super) fn control(&self) -> Control {
        self.acting().within(self.in_transaction(|open| open.started.clone()).flatten())
    }

    /// The same for one statement or request that may have to wait for others.
    pub(crate) fn waiting(&self, asked: Option<&StatementRequest>) -> Control {
        let own = self.in_transaction(|open| open.started.as_ref()?.party()).flatten();
        let parties = own.into_iter().chain(self.advisory_party()).collect();
        let cancelled = asked.map_or_else(|| self.0.listed.cancelled(), |asked| asked.call.cancelled.clone());
        let settings = asked.map_or_else(|| self.0.state.lock().settings(), |it| it.call.settings.clone());
        self.control().for_statement(WaitOptions {
            lock_timeout: settings.lock_timeout(),
            statement_timeout: settings.statement_timeout().filter(|_| asked.is_none()),
            cancelled,
            caller: self.0.bearer.caller.number(),
            parties,
        })
    }

    /// Waits until the last transaction's changes of the catalog are undone, so that no row is made for a table that is
    /// about to get another version.
    pub(super) async fn finish_rollback(&self) {
        let ended = self.0.state.lock().rolled_back.take();
        if let Some(ended) = ended {
            ended.draft_ended(Instant::now() + ROLLBACK_WAIT).await;
        }
    }

    /// None outside of a transaction, and below level 9.
    pub(super) fn started(&self) -> Option<Arc<Transaction>> {
        let (control, caller) = (&self.listed_control(), self.bearer().caller.number());
        self.in_transaction(|open| {
            if open.started.is_none() && self.has_transactions() {
                open.started = Some(Arc::new(match open.key {
                    Some(key) => Transaction::new(control, caller, Some(key.home)),
                    None => Transaction::named(control, caller),
                }));
            }
            open.started.clone()
        })?
    }

    /// Makes the statement a part of the open transaction, if there is one.
    pub(super) async fn join(&self, mut asked: StatementRequest) -> Result<StatementRequest, Problem> {
        self.finish_rollback().await;
        let Some(started) = self.started() else { return Ok(asked) };
        started.check_alive()?;
        if asked.call.settings.is_repeatable() {
            asked.snapshot = Snapshot::At(Box::pin(started.snapshot(asked.deadline)).await?);
        }
        // A replica that is behind lacks the snapshot, or the transaction's own writes.
        if asked.snapshot != Snapshot::Newest || started.id().is_some() {
            asked.consistency = Consistency::Linearizable;
        }
        asked.call.transaction = Some(started);
        Ok(asked)
    }

    /// Makes a transaction that has just begun take effect once under its script's key.
    pub(super) async fn take_key(&self, options: &Options) -> Result<(), Problem> {
        let is_new = self.in_transaction(|open| open.started.is_none() && open.key.is_none()) == Some(true);
        let Some(key) = options.key.as_deref().filter(|_| is_new && self.has_transactions()) else { return Ok(()) };
        let key = key::of_script(&self.gateway().control, key, options.script_digest)?;
        let is_replay = self.has_committed(key).await?;
        self.in_transaction(|open| (open.key, open.is_replay) = (Some(key), is_replay));
        Ok(())
    }

    async fn has_committed(&self, CommitKey { home, key, body }: CommitKey) -> Result<bool, WriteError> {
        let control = &self.gateway().control;
        match control.router.committed(home, key, control.deadline()).await.map_err(WriteError::Unwritten)? {
            Some(found) if found.body != body => Err(WriteError::KeyReused),
            found => Ok(found.is_some()),
        }
    }

    /// Fails the open transaction. Servers call it for errors of their own.
    pub fn fail(&self) {
        if let Some(started) = self.in_transaction(|open| open.fail()).flatten() {
            let deadline = self.gateway().control.deadline();
            // If this fails, ROLLBACK TO tries again.
            tokio::spawn(async move { started.undo_failed(deadline).await });
        }
    }

    /// Writes the held rows, and commits. `key` is that of the statement.
    pub(super) async fn commit(&self, key: Option<&str>) -> Result<(), Problem> {
        let committed = async {
            self.store_held(key, true).await?;
            self.drop_tables(&self.in_transaction(|open| open.dropped_at_commit.clone()).unwrap_or_default()).await?;
            let open = self.in_transaction(|open| (open.started.clone(), open.key.filter(|_| !open.is_replay)));
            let Some((Some(started), key)) =
                open.filter(|(started, _)| started.as_ref().is_some_and(|it| it.id().is_some()))
            else {
                return Ok(());
            };
            let session = self.clone();
            self.to_end(async move { session.commit_started(&started, key).await }).await
        };
        let Err(problem) = committed.await else {
            let refreshes = self.in_transaction(|open| std::mem::take(&mut open.refreshes)).unwrap_or_default();
            self.0.state.lock().end(true);
            for (key, asked) in refreshes {
                let asked = &StatementRequest { deadline: Instant::now() + asked.timeout, ..asked };
                let work =
                    Execution { control: &self.gateway().control, statements: &self.gateway().statements, asked };
                if let Err(error) = views::refresh_by_key(work, &key).await {
                    self.0.notices.warn(format!("a materialized view was not refreshed after the commit: {error}"));
                }
            }
            return Ok(());
        };
        let Some(effects) = self.abandon() else { return Err(problem) };
        // Clients repeat a transaction after some errors, and would write this twice.
        let detail = format!("{problem}. This stays of the transaction: {effects}");
        Err(Problem::new(Code::PartlyWritten, detail))
    }

    /// A materialized view stores only what is committed. So a statement that fills one does so after the commit.
    pub(super) fn refresh_after_commit(&self, asked: &StatementRequest) {
        let name = match &*asked.head {
            ParsedStatement::Refresh { name } => name,
            ParsedStatement::CreateMaterializedView(head) if head.with_data => &head.name,
            _ => return,
        };
        let (meta, mut refresh) = (self.control().view().meta.clone(), asked.clone());
        let name = meta.resolve(ObjectKind::View, name, &asked.call.search_path());
        if let Some(view) = meta.materialized_views().find(|view| view.object.name == name)
            && refresh.call.transaction.take().is_some_and(|started| started.id().is_some())
        {
            self.in_transaction(|open| {
                open.refreshes.retain(|(earlier, _)| earlier != view.key());
                open.refreshes
                    .push((view.key().to_owned(), StatementRequest { snapshot: Snapshot::Newest, ..refresh }));
            });
        }
    }

    async fn commit_started(&self, started: &Transaction, key: Option<CommitKey>) -> Result<(), Problem> {
        let deadline = self.gateway().control.deadline();
        let (is_confirmed, hint) = match key {
            None => {
                let id = started.id().map(|id| id.to_string()).unwrap_or_default();
                (
                    started.commit_named(deadline).await?,
                    format!("SHOW TRANSACTION '{id}' tells whether it has committed"),
                )
            }
            Some(key) => {
                let is_confirmed = match started.commit(key, 0, deadline).await? {
                    Commit::Duplicate => self.has_committed(key).await?,
                    commit => commit == Commit::Done,
                };
                (is_confirmed, "send the script again under its key".to_owned())
            }
        };
        let unknown = || Problem::new(Code::OutcomeUnknown, "no quorum confirmed the commit in time").hint(hint);
        if is_confirmed { Ok(()) } else { Err(unknown()) }
    }

    /// Notes a table that the statement has created with ON COMMIT DROP. Outside of a transaction, it is dropped at once.
    pub(super) async fn drop_at_commit(&self, asked: &StatementRequest) -> Result<(), Problem> {
        let (ParsedStatement::CreateTable(head) | ParsedStatement::CreateTableAs(head)) = asked.head.executed() else {
            return Ok(());
        };
        let meta = self.control().view().meta.clone();
        let table = meta.find_table(&head.name, &asked.call.search_path()).filter(|_| head.ends_with_transaction);
        let ids = Vec::from_iter(table.map(|table| table.id));
        match self.in_transaction(|open| open.dropped_at_commit.extend(&ids)) {
            Some(()) => Ok(()),
            None => self.drop_tables(&ids).await,
        }
    }

    async fn drop_tables(&self, ids: &[TableId]) -> Result<(), Problem> {
        if ids.is_empty() {
            return Ok(());
        }
        let (control, asked) = (&self.control(), &self.bare_request(&Options::default())?);
        let (meta, kind) = (control.view().meta.clone(), ObjectKind::Table);
        let names = ids.iter().filter_map(|id| Some(meta.tables.get(id)?.qualified_name()));
        let ops = names.map(|name| CatalogOp::Drop { kind, name, if_exists: true, keep_until: None }).collect();
        let work = Execution { control, statements: &self.gateway().statements, asked };
        Ok(ddl::apply(work, ops, "DROP TABLE").await.map(drop)?)
    }

    /// The id and the status of a transaction. Without an id, it is the session's own, which has none before it writes.
    pub(super) async fn show_transaction(&self, id: Option<&str>) -> Result<RecordBatch, Problem> {
        let control = &self.gateway().control;
        let Some(id) = id else {
            self.store_held(None, false).await?;
            let own = self.in_transaction(|open| open.started.as_ref()?.id()).flatten();
            let is_open = self.transaction_status() != TransactionStatus::Idle;
            return transaction_row(own, is_open.then_some("in progress"));
        };
        let id = self.transaction_id(id)?;
        let is_own = self.in_transaction(|open| open.started.as_ref()?.id()).flatten() == Some(id);
        let outcome =
            if is_own { Outcome::InProgress } else { transaction::outcome(control, id, control.deadline()).await? };
        let status = match outcome {
            Outcome::InProgress => "in progress",
            Outcome::Committed => "committed",
            Outcome::Aborted => "aborted",
            Outcome::Ended => "ended",
        };
        transaction_row(Some(id), Some(status))
    }

    pub(super) async fn kill_transaction(&self, id: &str) -> Result<(), Problem> {
        let (control, id) = (&self.gateway().control, self.transaction_id(id)?);
        let (open, only) = (transaction::list(control, control.deadline()).await?, self.bearer().sees_only());
        let is_visible =
            open.iter().any(|open| open.id == id && only.is_none_or(|it| it.number() == open.owner.caller));
        if is_visible && transaction::end(control, id, control.deadline()).await? {
            return Ok(());
        }
        Err(Problem::new(Code::NotFound, format!("there is no open transaction '{id}'"))
            .hint("raftduck.transactions lists those that this token may end"))
    }

    pub(super) fn transaction_id(&self, text: &str) -> Result<TxnId, Problem> {
        let meta = self.gateway().control.view().meta.clone();
        self.require(Role::Read)?;
        self.bearer().role.require(Role::Write)?;
        meta.require(Feature::Transactions)?;
        let id = text.parse().ok().filter(|id: &TxnId| meta.partition(id.home).is_some());
        id.ok_or_else(|| Problem::new(Code::BadRequest, format!("{text:?} is not the id of a transaction")))
    }
}

pub(super) fn transaction_row(id: Option<TxnId>, status: Option<&str>) -> Result<RecordBatch, Problem> {
    let column = |text: Option<String>| Arc::new(StringArray::from(vec![text])) as ArrayRef;
    let (id, status) = (column(id.map(|id| id.to_string())), column(status.map(str::to_owned)));
    record_batch(vec![("id", id), ("status", status)]).map_err(|error| Problem::internal(&error))
}
