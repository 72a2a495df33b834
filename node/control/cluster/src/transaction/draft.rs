//! A transaction's changes of the catalog, which the meta group keeps as a [`raftduck_model::meta::Draft`].

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_model::catalog::CatalogOp;
use raftduck_model::ledger::TxnId;
use raftduck_model::meta::{DraftAction, MetaCommand, MetaReply};
use raftduck_model::{Stamp, Table, TableId};
use tokio::time::{Instant, timeout_at};

use super::Transaction;
use crate::catalog::scope::Scope;
use crate::catalog::{self, ChangeError};
use crate::control::Control;
use crate::keeper::State;
use crate::route::{AppendError, Failure, PermanentFailure};
use crate::view::ClusterView;
use crate::waiter::{Party, Waiter};
use crate::write_error::WriteError;

#[derive(Default)]
pub(super) struct Draft {
    /// The transaction's id and first stamp, once its home has a record of it.
    pub recorded: Option<(TxnId, Stamp)>,
    /// Whether this gateway has seen it in the catalog.
    exists: bool,
    /// The step to which further changes belong.
    step: u32,
    /// The last step that may have changes.
    changed: Option<u32>,
    /// The newest view of the cluster that was asked for, and what the transaction sees of it.
    view: Option<(Arc<ClusterView>, Arc<ClusterView>)>,
    /// The tables to which it has written, and which others can read.
    pub written: BTreeSet<TableId>,
}

impl Draft {
    pub(super) fn has_changes_since(&self, step: u32) -> bool {
        self.changed >= Some(step)
    }

    /// Returns the first step of all later changes.
    pub(super) fn savepoint(&mut self) -> u32 {
        self.step += u32::from(self.changed == Some(self.step));
        self.step
    }
}

impl Scope for Transaction {
    fn view_of(&self, committed: Arc<ClusterView>) -> Arc<ClusterView> {
        let mut draft = self.draft.lock();
        let Some((txn, _)) = draft.recorded else { return committed };
        let meta = match &draft.view {
            Some((base, own)) if Arc::ptr_eq(base, &committed) => return own.clone(),
            Some((base, own)) if Arc::ptr_eq(&base.meta, &committed.meta) => own.meta.clone(),
            _ => committed.meta.seen_in(txn).map_or_else(|| committed.meta.clone(), Arc::new),
        };
        let own = Arc::new(ClusterView { meta, ..ClusterView::clone(&committed) });
        draft.view = Some((committed, own.clone()));
        own
    }

    fn change<'a>(
        &'a self,
        statement: &'a Arc<Waiter>,
        ops: Vec<CatalogOp>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MetaReply, ChangeError>> {
        Box::pin(async move {
            self.undo_failed(deadline).await?;
            self.record(deadline).await?;
            let step = {
                let mut draft = self.draft.lock();
                draft.changed = Some(draft.step);
                draft.step
            };
            let (held, control) = (self.held_tables(), self.control.with_waiter(Some(statement.clone())));
            let reply = self.send(DraftAction::Change { step, ops }, deadline).await?;
            for table in self.held_tables().into_iter().filter(|table| held.iter().all(|it| it.id != table.id)) {
                self.wait_for_writers(&control, &table, deadline).await?;
            }
            Ok(reply)
        })
    }

    fn party(&self) -> Option<Party> {
        Self::party(self)
    }
}

impl Transaction {
    /// Whether it has written to a table that it has not created.
    pub fn has_written(&self) -> bool {
        !self.draft.lock().written.is_empty()
    }

    pub(super) fn note_write(&self, table: TableId) {
        if self.control.view().meta.tables.contains_key(&table) {
            self.draft.lock().written.insert(table);
        }
    }

    /// The committed tables that its draft holds.
    fn held_tables(&self) -> Vec<Table> {
        let (meta, own) = (self.control.view().meta.clone(), self.id());
        self.draft.lock().exists |= own.is_some_and(|own| meta.draft(own).is_some());
        meta.tables.values().filter(|table| own.is_some() && meta.holder(table.id) == own).cloned().collect()
    }

    /// Waits for the transactions that have written to a table before it was locked. Its next statements may move all
    /// values to another column or table.
    async fn wait_for_writers(&self, control: &Control, table: &Table, deadline: Instant) -> Result<(), WriteError> {
        self.control.router.write_nothing(table, deadline).await.map_err(WriteError::Unwritten)?;
        // They may write to further partitions meanwhile.
        while self.wait_for_intents(control, table.id, deadline).await? {}
        Ok(())
    }

    /// Whether its home has given its draft up.
    pub(super) fn has_lost_draft(&self) -> bool {
        self.draft.lock().exists && self.id().is_some_and(|own| self.control.view().meta.draft(own).is_none())
    }

    /// Makes sure that the home has a record of the transaction. Without one, it would give the draft up.
    pub(super) async fn record(&self, deadline: Instant) -> Result<(), WriteError> {
        if self.draft.lock().recorded.is_some() {
            return self.check_alive();
        }
        let txn = self.register(deadline).await?;
        let begun = self.coordinator(txn.home).lock().begun().unwrap_or_default();
        self.draft.lock().recorded = Some((txn, begun));
        Ok(())
    }

    /// Does nothing if there can be no draft.
    async fn send(&self, action: DraftAction, deadline: Instant) -> Result<MetaReply, ChangeError> {
        let Some((txn, begun)) = self.draft.lock().recorded else { return Ok(MetaReply::Done) };
        let command = MetaCommand::ChangeDraft { txn, begun, action };
        // Each write would otherwise carry this future's type and size.
        let sent: BoxFuture<'_, _> = Box::pin(catalog::submit(&self.control, None, &command, deadline));
        let sent = sent.await;
        if let Err(ChangeError::Unknown | ChangeError::Unsettled(_)) = sent {
            // The command may still arrive, after those that follow it.
            return Err(self.abort().into());
        }
        sent
    }

    /// Takes back the changes from this step on.
    pub(super) async fn roll_back_draft(&self, step: u32, deadline: Instant) -> Result<(), WriteError> {
        if self.draft.lock().has_changes_since(step) {
            self.send(DraftAction::RollBack { step }, deadline).await.map_err(|_| self.abort())?;
            self.draft.lock().changed = step.checked_sub(1);
        }
        Ok(())
    }

    /// Call it right before the commit. Fails if rows would go to a table that is dropped.
    pub(super) async fn prepare(&self, deadline: Instant) -> Result<(), WriteError> {
        let (Some(own), tables) = (self.id(), self.draft.lock().written.clone()) else { return Ok(()) };
        let meta = self.control.view().meta.clone();
        if tables.iter().any(|table| meta.stored_table(*table).is_none()) {
            let dropped = Failure::Final(PermanentFailure::TableDropped);
            return Err(WriteError::Unwritten(AppendError::of(own.home, dropped)));
        }
        if !tables.is_empty() {
            self.send(DraftAction::Prepare { tables }, deadline).await.map_err(|_| self.abort())?;
        }
        Ok(())
    }

    /// Shows the draft to all, once the transaction has committed. Returns whether that is done. If not, its home does it.
    pub(super) async fn publish(&self, deadline: Instant) -> bool {
        self.send(DraftAction::End { is_committed: true }, deadline).await.is_ok()
    }

    /// Waits until the draft of a transaction that was rolled back is gone. That gives its tables new versions.
    pub async fn draft_ended(&self, deadline: Instant) {
        let Some((txn, _)) = self.draft.lock().recorded else { return };
        if *self.state.borrow() == State::RolledBack && self.control.view().meta.draft(txn).is_some() {
            // Otherwise its home does that, a little later.
            let _ = self.send(DraftAction::End { is_committed: false }, deadline).await;
        }
        let mut view = self.control.watch();
        let _ = timeout_at(deadline, view.wait_for(|view| view.meta.draft(txn).is_none())).await;
    }
}
