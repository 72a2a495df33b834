//! Plans what deletions, rollbacks and dropped tables do to the slices of moved rows.

use raftduck_model::LogIndex;
use raftduck_model::kv::{Change, KeyValues, KeyView};
use raftduck_model::tier::deletion;
use raftduck_txn::Effect;

use super::{DecodedEntry, TransactionPlan};
use crate::apply::decode::Action;
use crate::apply::reply::{ApplyOutcome, PartOutcome};

/// Adds what the plan's next entry does to slices, given its effect and outcome. `known` has the partition's keys before
/// the plan.
pub(super) fn add(
    plan: &mut TransactionPlan,
    known: &KeyValues,
    entry: &DecodedEntry,
    (effect, outcome): (&Effect, &ApplyOutcome),
) {
    let is_written =
        matches!(outcome, ApplyOutcome::Parts(parts) if matches!(parts[..], [PartOutcome::Written { .. }]));
    let spanned =
        entry.change.as_ref().map(|change| &change.gone).filter(|gone| is_written && !gone.spans().is_empty());
    let mut change = |decide: &mut dyn FnMut(KeyView<'_>) -> Vec<Change>| {
        let since = plan.values.entry(entry.part).or_default();
        let changes = decide(KeyView { before: known, since });
        since.extend(changes.into_iter().map(|change| (change.key, (LogIndex(entry.id.index), change.value))));
    };
    match (effect, &entry.action, spanned) {
        (Effect::Write(indexes), Action::Rows(rows), Some(gone)) => {
            let (write, mut moved) = (indexes.first().copied().flatten().unwrap_or_default(), None);
            change(&mut |keys| {
                let (changes, count) = deletion::delete(keys, rows.table, gone, write).unzip();
                moved = count;
                changes.unwrap_or_default()
            });
            plan.moved_rows.insert(plan.outcomes.len(), moved);
        }
        (Effect::Undo(spans), ..) => spans.iter().for_each(|span| {
            change(&mut |keys| deletion::undo(keys, span.table, |write| span.has(span.table, span.partition, write)));
        }),
        (Effect::Purge(table, stamp), ..) => change(&mut |keys| deletion::purge(keys, *table, *stamp)),
        (_, Action::DropTable(table), _) => change(&mut |keys| deletion::drop_table(keys, *table)),
        _ => {}
    }
}
