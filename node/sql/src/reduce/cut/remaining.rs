//! Plans how stores send rows of the tables that remain in a statement after they have run the parts that they can.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ids::TableId;
use raftduck_model::table::Table;

use super::broadcast::{CHEAP_BYTES, width_of};
use super::{Needed, Splitter, Step, read_columns};
use crate::ast::{Modifier, Select};
use crate::file_tables::is_file_table;
use crate::plan::{Destination, SemiJoin, Shipment};
use crate::reduce::join::semi_joins;
use crate::reduce::table_refs::{rename, table_names_in};
use crate::tree::Tree;

/// If the size of a table is less than this many times that of another one, few of its rows lack a match in the other
/// table.
pub(super) const SIMILAR_SIZE_FACTOR: u64 = 16;
/// The maximum size of a table for which sending all rows is faster than waiting for another table in order to filter
/// them.
const SMALL_BYTES: u64 = 2 << 20;

impl Splitter<'_, '_> {
    /// Adds steps that send what the statement reads from the remaining tables. Returns the statement that runs on
    /// these rows.
    pub(super) fn ship_rest(&mut self, tree: Tree) -> Option<Tree> {
        let (mut steps, rest) = self.remaining_steps(tree)?;
        steps.iter_mut().for_each(|(sent, _)| sent.is_dimension = self.is_dimension(sent));
        self.steps.extend(steps);
        Some(rest)
    }

    /// Whether a table's rows are as few as those that are broadcast, and so can be cached like them.
    fn is_dimension(&self, sent: &Shipment) -> bool {
        let ([stored], Some(bytes)) = (sent.reads.as_slice(), self.known.bytes.get(&sent.table.id)) else {
            return false;
        };
        self.known.can_broadcast
            && bytes / width_of(&stored.columns) * width_of(&sent.table.columns) <= CHEAP_BYTES
            && self.known.bytes.values().any(|other| other / SIMILAR_SIZE_FACTOR > *bytes)
    }

    /// The steps that send what the statement reads from the remaining tables, beginning with the smallest table, and
    /// the statement that runs on these rows.
    pub(super) fn remaining_steps(&self, mut tree: Tree) -> Option<(Vec<Step>, Tree)> {
        let mut met = semi_joins(&self.table_refs, &self.answers, &tree);
        // Files are read only once the statement runs.
        let has_files = |name: &str| self.table_refs.table(name).is_some_and(|table| is_file_table(table.id));
        met.retain(|(name, meeting)| !has_files(name) && !has_files(&meeting.table));
        self.share_whole_tables(&mut tree, &met);
        let (mut steps, mut rest) = self.steps_for(&tree)?;
        steps.sort_by_key(|(shipment, _)| (self.bytes_or_most(shipment.table.id), shipment.table.id));
        for index in 0..steps.len() {
            let (earlier, later) = steps.split_at_mut(index);
            if let Some((step, later)) = later.split_first_mut()
                && !self.need_not_wait(step, later, &met)
            {
                self.filter_by(earlier, step, &met);
            }
        }
        share_steps(&mut steps, &mut rest);
        Some((steps, rest))
    }

    /// If one reference to a table needs all of its rows, this makes all references to the table share them.
    fn share_whole_tables(&self, tree: &mut Tree, met: &[(String, SemiJoin)]) {
        let mut whole: BTreeMap<TableId, String> = BTreeMap::new();
        let Needed { tables, .. } = self.needed(tree, self.tables_in(tree));
        for (table, pushdown) in tables {
            let is_met = met.iter().any(|(name, _)| name.eq_ignore_ascii_case(&table.name));
            if !is_met && pushdown.is_none() {
                whole.entry(table.id).or_insert_with(|| table.name.clone());
            }
        }
        rename(tree, &|name| whole.get(&self.table_refs.table(name)?.id).cloned());
    }

    /// A step for each remaining table, and the statement without the conditions that these steps check.
    pub(super) fn steps_for(&self, tree: &Tree) -> Option<(Vec<Step>, Tree)> {
        let Needed { tables, rest } = self.needed(tree, self.tables_in(tree));
        let columns = read_columns(&rest, tables.iter().map(|(table, _)| *table).chain(&self.answers).cloned())?;
        let steps = tables.iter().map(|(table, pushdown)| {
            let columns = columns.get(&table.name.to_ascii_lowercase()).cloned().unwrap_or_default();
            self.step(table, columns, pushdown.as_ref())
        });
        let steps: Vec<Step> = steps.collect::<Option<_>>()?;
        Some((steps, rest))
    }

    /// Whether a step should not wait for others. That is the case if its table is small and no later step is filtered
    /// by its rows, since a filter needs few rows.
    fn need_not_wait(&self, (shipment, _): &Step, later: &[Step], met: &[(String, SemiJoin)]) -> bool {
        let is_met_by = |(other, _): &Step| {
            met.iter().any(|(name, meeting)| {
                name.eq_ignore_ascii_case(&other.table.name) && meeting.table.eq_ignore_ascii_case(&shipment.table.name)
            })
        };
        let bytes = self.known.bytes.get(&shipment.table.id);
        // 0 means that the size was not determined.
        bytes.is_some_and(|bytes| (1..=SMALL_BYTES).contains(bytes)) && !later.iter().any(is_met_by)
    }

    /// Makes a step send only rows that have a match in what earlier steps sent, if that excludes enough rows.
    fn filter_by(&self, earlier: &[Step], (shipment, query): &mut Step, met: &[(String, SemiJoin)]) {
        let own = shipment.table.id;
        let sent =
            earlier.iter().chain(self.steps.iter().filter(|(other, _)| other.destination == Destination::Process));
        let sent: Vec<&str> =
            sent.filter(|step| self.is_selective(step, own)).map(|(other, _)| other.table.name.as_str()).collect();
        let is_sent = |name: &str| sent.iter().any(|other| other.eq_ignore_ascii_case(name));
        let met = met.iter().filter(|(name, _)| name.eq_ignore_ascii_case(&shipment.table.name));
        let met = met.map(|(_, meeting)| meeting).filter(|meeting| is_sent(&meeting.table));
        shipment.semi_joins = met.cloned().collect();
        shipment.is_distinct = !shipment.semi_joins.is_empty() && take_distinct(query);
    }

    /// Whether it is worth waiting for a step's rows in order to filter a table by them. All rows of another table of
    /// similar size would exclude few rows.
    fn is_selective(&self, (sent, query): &Step, table: TableId) -> bool {
        let is_large = self.known.bytes.get(&sent.table.id).is_some_and(|bytes| {
            *bytes > CHEAP_BYTES && bytes.saturating_mul(SIMILAR_SIZE_FACTOR) > self.bytes_or_most(table)
        });
        !is_large || !sent.semi_joins.is_empty() || !has_all_rows(query)
    }

    /// The size of a table on the volumes. If it is unknown, the table is assumed to be the largest.
    pub(super) fn bytes_or_most(&self, table: TableId) -> u64 {
        self.known.bytes.get(&table).copied().unwrap_or(u64::MAX)
    }

    /// The tables in a tree, with the names of their references.
    fn tables_in(&self, tree: &Tree) -> Vec<&Table> {
        let names: BTreeSet<String> = table_names_in(tree).into_iter().collect();
        names.iter().filter_map(|name| self.table_refs.table(name)).collect()
    }
}

/// Leaves only one of several steps that send the same rows, and makes `rest` and the other steps read that one.
fn share_steps(steps: &mut Vec<Step>, rest: &mut Tree) {
    let mut index = 0;
    while let Some(step) = steps.get(index) {
        let same = steps.iter().take(index).find(|other| send_same_rows(step, other));
        let Some(name) = same.map(|(sent, _)| sent.table.name.clone()) else {
            index += 1;
            continue;
        };
        let (removed, _) = steps.remove(index);
        let renamed = |known: &str| known.eq_ignore_ascii_case(&removed.table.name).then(|| name.clone());
        rename(rest, &renamed);
        for (sent, _) in steps.iter_mut() {
            sent.is_reduced |= sent.table.name == name;
            for semi_join in &mut sent.semi_joins {
                semi_join.table = renamed(&semi_join.table).unwrap_or_else(|| semi_join.table.clone());
            }
        }
    }
}

fn send_same_rows((one, query): &Step, (other, other_query): &Step) -> bool {
    // Only the first reference to a table has the table's name, and `is_reduced` depends on that.
    let unnamed = |sent: &Shipment| {
        let table = Table { name: String::new(), ..sent.table.clone() };
        Shipment { table, is_reduced: true, ..sent.clone() }
    };
    unnamed(one) == unnamed(other) && query == other_query
}

/// Removes the DISTINCT from a query without other modifiers. It is then applied after the rows are filtered, when
/// there are fewer.
fn take_distinct(query: &mut Tree) -> bool {
    match query.query_mut().modifiers_mut() {
        Some(modifiers) if matches!(modifiers.as_slice(), [Modifier::Distinct(_)]) => {
            modifiers.clear();
            true
        }
        _ => false,
    }
}

pub(super) fn has_all_rows(query: &Tree) -> bool {
    let filters = |select: &Select| select.where_clause.is_some() || select.qualify.is_some();
    !query.query().as_select().is_some_and(filters) && query.query().modifiers().is_empty()
}
