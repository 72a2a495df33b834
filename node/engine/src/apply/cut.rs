//! Applies the entry that completes a split. The rows are divided by then, so only the child's state is left to create.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_duckdb::Fault;
use raftduck_model::cut::Cut;
use raftduck_model::{LogIndex, Split};

use super::Applier;
use super::divide::Divided;
use super::keys::RememberedKey;
use super::plan::{Advance, DecodedEntry, NewKey, TransactionPlan};
use super::reply::ApplyOutcome;
use crate::store::state::LastChanges;
use crate::system_tables;

impl Applier {
    pub(super) fn cut(&mut self, entry: DecodedEntry, split: Split) -> Result<ApplyOutcome, Fault> {
        let (shared, index) = (Arc::clone(&self.shared), LogIndex(entry.id.index));
        let parent = shared.partitions.get(split.parent);
        let cut = parent.0.values.lock().cut(split, index);
        let Some(Cut { parent: kept, child: inherited }) = cut else { return self.commit_one(entry) };
        while self.divide(split, index)? != Divided::All {}
        let advance = Advance { last: entry.id, time: parent.applied().time.max(entry.time), membership: None };
        let plan_of = |part, values| TransactionPlan {
            values: BTreeMap::from([(part, values)]),
            advances: BTreeMap::from([(part, advance.clone())]),
            ..TransactionPlan::default()
        };
        let (of_parent, mut of_child) = (plan_of(split.parent, kept), plan_of(split.child, inherited));
        // A digest does not tell to which half its request belongs.
        for (ord, (key, RememberedKey { record, time, scope, .. })) in (0..).zip(parent.0.keys.lock().oldest_first()) {
            of_child.keys.push(NewKey { part: split.child, scope, key, record, time, ord });
        }
        let committed = self.write(|connection, _, journal| {
            let ((), committed) = shared.commit_spans(connection, || system_tables::cut(connection, split))?;
            journal.note(&of_child);
            journal.note(&of_parent);
            Ok(committed)
        })?;
        for (table, version) in shared.schemas.known(split.parent).1 {
            self.catalog.learn(split.child, table, version);
        }
        self.forget_division(split.parent);
        let child = shared.partitions.get(split.child);
        *child.0.history.lock() = parent.0.history.lock().clone();
        [parent, child].iter().for_each(|half| *half.0.changes.lock() = LastChanges::since(index));
        // Whoever sees the parent beyond the cut has to find the child.
        self.publish(of_child);
        self.publish(of_parent);
        drop(committed);
        self.compactor.forget(split.parent, &shared);
        shared.checkpoints.request_now();
        Ok(ApplyOutcome::Done)
    }
}
