//! The changes that open transactions have made to the catalog.
//!
//! Such a *draft* is a patch that only its transaction sees, and that locks what it touches. Its tables have real ids and
//! versions, so that stores take their rows. The transaction's home decides about it, as about rows.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Meta, MetaError, MetaReply};
use crate::catalog::{Applied, Catalog, CatalogOp, Lock, Mode, Patch};
use crate::feature::Feature;
use crate::ids::{ObjectId, TableId};
use crate::ledger::TxnId;
use crate::limits;
use crate::stamp::Stamp;
use crate::table::Table;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Draft {
    pub txn: TxnId,
    /// The stamp by which its home knows the transaction.
    pub begun: Stamp,
    /// The catalog's version after its last change.
    pub version: u64,
    /// A savepoint begins a new step.
    steps: BTreeMap<u32, Patch>,
    /// The newest version of each table that it has touched. Only its transaction may write to these.
    tables: BTreeMap<TableId, Table>,
    /// See [`DraftAction::Prepare`].
    prepared: BTreeSet<TableId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DraftAction {
    /// Applies all operations or none.
    Change { step: u32, ops: Vec<CatalogOp> },
    /// Takes back this step and all later ones.
    RollBack { step: u32 },
    /// The transaction is about to commit rows of these tables, which others can read. They have to wait for the draft's
    /// end, or they could see the rows without the catalog that goes with them.
    Prepare { tables: BTreeSet<TableId> },
    /// Follows the home's decision.
    End { is_committed: bool },
}

impl Draft {
    pub(super) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    /// The catalog with the steps' own versions of its tables.
    fn steps_over(&self, committed: &Catalog) -> Catalog {
        let mut catalog = committed.clone();
        self.steps.values().for_each(|patch| patch.apply(&mut catalog));
        catalog
    }

    /// The catalog in which each of its tables is `shown` in its newest version.
    fn over(&self, committed: &Catalog, shown: impl Fn(&Table) -> Table) -> Catalog {
        let mut catalog = self.steps_over(committed);
        for table in catalog.kept_tables_mut() {
            if let Some(newest) = self.tables.get(&table.id) {
                *table = shown(newest);
            }
        }
        catalog
    }

    /// A table that no earlier step has touched is released, in a version like its committed one.
    fn roll_back(&mut self, committed: &mut Catalog, step: u32) {
        self.steps.retain(|earlier, _| *earlier < step);
        let earlier = self.steps_over(committed);
        let touched: BTreeSet<TableId> = self.steps.values().flat_map(Patch::tables).collect();
        for table in self.tables.values_mut() {
            *table = earlier.kept_table(table.id).map_or_else(|| table.clone(), |earlier| table.restored_to(earlier));
        }
        for table in committed.kept_tables_mut().filter(|table| !touched.contains(&table.id)) {
            if let Some(restored) = self.tables.get(&table.id) {
                table.clone_from(restored);
            }
        }
        self.tables.retain(|id, _| touched.contains(id));
    }

    fn locks(&self, committed: &Catalog) -> impl Iterator<Item = Lock> {
        let tables = self.tables().map(Lock::Table);
        self.steps.values().flat_map(move |patch| patch.locks(committed)).chain(tables)
    }
}

impl Meta {
    pub fn draft(&self, txn: TxnId) -> Option<&Draft> {
        self.drafts.iter().find(|draft| draft.txn == txn)
    }

    /// The state as a transaction sees it. None if it has not changed the catalog.
    pub fn seen_in(&self, txn: TxnId) -> Option<Self> {
        let catalog = self.draft(txn)?.over(&self.catalog, |table| table.without_retained().provisional(table.version));
        // Caches tell catalogs apart by their versions.
        let catalog_version = (self.catalog_version ^ txn.number.rotate_left(u32::BITS)) | 1 << 63;
        Some(Self { catalog, catalog_version, ..self.with_tables(|_| false) })
    }

    /// The version of a table by which stores go, whether it is committed or not.
    pub fn stored_table(&self, id: TableId) -> Option<&Table> {
        self.drafts.iter().find_map(|draft| draft.tables.get(&id)).or_else(|| self.tables.get(&id))
    }

    pub fn stored_tables(&self) -> impl Iterator<Item = &Table> {
        let committed = self.tables.values().filter(|table| self.holder(table.id).is_none());
        committed.chain(self.drafts.iter().flat_map(|draft| draft.tables.values()))
    }

    /// The open transaction that has created, changed, dropped or locked the table.
    pub fn holder(&self, table: TableId) -> Option<TxnId> {
        self.drafts.iter().find(|draft| draft.tables.contains_key(&table)).map(|draft| draft.txn)
    }

    /// A transaction that may have committed rows of the table, and whose draft has not ended.
    pub fn committer(&self, table: TableId) -> Option<TxnId> {
        self.drafts.iter().find(|draft| draft.prepared.contains(&table)).map(|draft| draft.txn)
    }

    /// Makes the committed version of a table readable, although a draft has altered it.
    pub fn adapt_to_drafts(&self, table: &mut Table) {
        if let Some((committed, stored)) = self.tables.get(&table.id).zip(self.stored_table(table.id))
            && committed.version == table.stored_version()
            && stored.version > committed.version
        {
            let restored = stored.restored_to(committed).provisional(stored.version);
            (table.version, table.history) = (restored.version, restored.history);
        }
    }

    /// Whether the table's rows are to be deleted. That is final.
    pub fn is_purged(&self, table: TableId) -> bool {
        table < self.next_table && self.kept_table(table).is_none() && self.holder(table).is_none()
    }

    /// Changes the committed catalog, unless a draft is in the way.
    pub(super) fn change_committed(&mut self, ops: Vec<CatalogOp>) -> Result<Applied, MetaError> {
        if self.drafts.is_empty() {
            return self.catalog.apply_batch(ops, self.level, Mode::Final);
        }
        let mut catalog = self.catalog.clone();
        let applied = catalog.apply_batch(ops, self.level, Mode::Final)?;
        self.check_unlocked(&Patch::between(&self.catalog, &catalog), None)?;
        self.catalog = catalog;
        Ok(applied)
    }

    pub(super) fn change_draft(&mut self, txn: TxnId, begun: Stamp, action: DraftAction) -> Result<Applied, MetaError> {
        self.require(Feature::Transactions)?;
        let (mut draft, mut applied) = (self.draft(txn).cloned(), Applied { is_changed: true, table: None });
        match (action, &mut draft) {
            (DraftAction::Change { step, ops }, draft) => {
                let (steps, tables, prepared) = Default::default();
                let draft = draft.get_or_insert(Draft { txn, begun, version: 0, steps, tables, prepared });
                applied = self.add_step(draft, step, ops)?;
            }
            (_, None) => applied.is_changed = false,
            (DraftAction::RollBack { step }, Some(draft)) => draft.roll_back(&mut self.catalog, step),
            (DraftAction::Prepare { tables }, Some(draft)) => draft.prepared = tables,
            (DraftAction::End { is_committed }, Some(ended)) => {
                if !is_committed {
                    ended.roll_back(&mut self.catalog, 0);
                }
                // The transaction's rows were not checked for another statement's change.
                ended.tables.values_mut().for_each(|table| table.history.pending = None);
                self.catalog = ended.over(&self.catalog, Table::without_retained);
                self.catalog.clean_up(Mode::Final);
                draft = None;
            }
        }
        if applied.is_changed {
            self.drafts.retain(|other| other.txn != txn);
            self.drafts.extend(draft.map(|draft| Draft { version: self.catalog_version + 1, ..draft }));
        }
        Ok(applied)
    }

    fn add_step(&mut self, draft: &mut Draft, step: u32, ops: Vec<CatalogOp>) -> Result<Applied, MetaError> {
        let before = draft.over(&self.catalog, Table::clone);
        let mut after = before.clone();
        let applied = after.apply_batch(ops.clone(), self.level, Mode::Reversible)?;
        let mut patch = Patch::between(&before, &after);
        let locked = ops.iter().filter_map(|op| if let CatalogOp::Lock { table } = op { Some(table) } else { None });
        locked.filter_map(|name| after.table_named(name)).for_each(|table| patch.touch(table));
        self.check_unlocked(&patch, Some(draft.txn))?;
        for table in patch.tables().filter_map(|id| after.kept_table(id).or(before.kept_table(id))) {
            // Neither end of the transaction can be refused.
            table.without_retained().check_limits()?;
            self.kept_table(table.id).map_or(Ok(()), |committed| table.restored_to(committed).check_limits())?;
            draft.tables.insert(table.id, table.clone());
        }
        draft.steps.entry(step).or_default().extend(patch);
        let drafts: Vec<&Draft> = self.drafts.iter().filter(|other| other.txn != draft.txn).chain([&*draft]).collect();
        if serde_json::to_vec(&drafts).is_ok_and(|json| json.len() > limits::DRAFT_BYTES) {
            let most = limits::DRAFT_BYTES >> 20;
            return Err(MetaError::invalid(format!(
                "open transactions may change at most {most} MiB of the catalog: commit in between"
            )));
        }
        (self.catalog.next_table, self.catalog.last_object) = (after.next_table, after.last_object);
        Ok(applied)
    }

    fn check_unlocked(&self, patch: &Patch, own: Option<TxnId>) -> Result<(), MetaError> {
        let counts = |lock: &Lock| {
            self.has(Feature::DependencyLocks)
                || !matches!(lock, Lock::Default(_) | Lock::SequenceGone(_) | Lock::InPolicy(_))
        };
        let wanted = Vec::from_iter(patch.locks(&self.catalog).into_iter().filter(counts));
        let is_in_way = |draft: &&Draft| {
            let mut held = draft.locks(&self.catalog).filter(counts);
            Some(draft.txn) != own && held.any(|held| wanted.iter().any(|it| it.excludes(&held)))
        };
        self.drafts.iter().find(is_in_way).map_or(Ok(()), |draft| Err(MetaError::Locked { holder: draft.txn }))
    }

    /// Drafts have copies of the sequences that they have created or changed. All stay in step.
    pub(super) fn reserve_values(&mut self, id: ObjectId, count: u64) -> Result<MetaReply, MetaError> {
        let committed = self.catalog.objects.iter_mut().filter(|object| object.id == id).map(std::sync::Arc::make_mut);
        let drafted = self.drafts.iter_mut().flat_map(|draft| draft.steps.values_mut()).flat_map(Patch::objects_mut);
        let copies = committed.chain(drafted.filter(|object| object.id == id));
        let mut replies: Vec<_> = copies.map(|object| object.reserve_values(count)).collect();
        replies.pop().unwrap_or_else(|| Err(MetaError::invalid("the sequence was dropped")))
    }
}
