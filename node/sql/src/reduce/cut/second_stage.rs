//! Has the stores run the rest of a statement too, if that would merge many groups and then join or group them again.
//!
//! The stores exchange what they would have sent to the query process. To them, these are tables like any other, so
//! [`super::exchange`] finds the columns by which to divide them.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_model::table::Table;

use super::broadcast::CHEAP_BYTES;
use super::exchange::Exchange;
use super::{Inputs, SplitContext, Splitter, Step, TableStatistics, catalog_of};
use crate::ast::Visit;
use crate::node::statement;
use crate::plan::Destination;
use crate::reduce::group::SplitQuery;
use crate::reduce::names::result_names;
use crate::reduce::shuffle_key::ShuffleKey;
use crate::reduce::table_refs::{TableRefs, rename, table_names_in};
use crate::tree::Tree;

/// The assumed size of the answers to a query, so that no store gets all of them.
const ANSWER_BYTES: u64 = 1 << 40;

/// What the stores run on the exchanged rows.
struct SecondStage {
    split: SplitQuery,
    /// The column that divides each table, by its name in lower case. None if every store gets all of its rows.
    columns: BTreeMap<String, Option<usize>>,
}

impl Splitter<'_, '_> {
    /// Makes the stores exchange all rows that are meant for `rest`, and returns what is left of it. After None, the steps
    /// are of no use.
    pub(super) fn add_second_stage(&mut self, rest: &Tree) -> Option<Tree> {
        // Stores take part in one exchange at a time.
        let has_exchange = self.steps.iter().any(|(sent, _)| sent.destination.is_exchange());
        if has_exchange || self.group_keys.is_empty() || rest.selects().nth(1).is_none() {
            return None;
        }
        for (sent, _) in &mut self.steps {
            // A filter by the keys of many groups would exclude nothing. Any other one needs the query process.
            sent.semi_joins.retain(|semi_join| !self.group_keys.contains_key(&semi_join.table.to_ascii_lowercase()));
            sent.semi_joins.is_empty().then_some(())?;
        }
        let answers = self.table_refs.unused_name("answers");
        let SecondStage { split: SplitQuery { mut stores, rest }, columns } = self.second_stage(rest, &answers)?;
        let (mut tables, mut names) = (Vec::new(), BTreeMap::new());
        for (sent, _) in self.steps.iter_mut().filter(|(sent, _)| sent.destination == Destination::Process) {
            let old = sent.table.name.to_ascii_lowercase();
            let name = if self.group_keys.contains_key(&old) { "groups".to_owned() } else { format!("{old}_given") };
            sent.table.name = self.table_refs.unused_name(&name);
            self.table_refs.reserve_name(&sent.table.name);
            (sent.destination, sent.is_reduced) = (Destination::Exchange { column: *columns.get(&old)? }, true);
            tables.push(sent.table.clone());
            names.insert(old, sent.table.name.clone());
        }
        rename(&mut stores, &|name| names.get(&name.to_ascii_lowercase()).cloned());
        let rest = self.add_answers(&answers, Inputs { tables, steps: Vec::new(), query: stores }, Vec::new(), rest);
        self.refused.clear();
        rest.ok().map(statement)
    }

    fn second_stage(&mut self, rest: &Tree, answers: &str) -> Option<SecondStage> {
        let sent: Vec<&Step> = self.steps.iter().filter(|(sent, _)| sent.destination == Destination::Process).collect();
        let catalog = catalog_of(sent.iter().map(|(sent, _)| sent.table.clone()));
        let size =
            |step: &&Step| if self.answers.contains(&step.0.table) { ANSWER_BYTES } else { self.bytes_sent(step) };
        let bytes = catalog.tables.keys().copied().zip(sent.iter().map(size)).collect();
        let statistics = catalog.tables.values().map(|table| (table.id, Arc::new(self.statistics_of(table)))).collect();
        let known = SplitContext { catalog: &catalog, bytes: &bytes, statistics: &statistics, ..*self.known };

        let mut rest = rest.clone();
        let stage = Splitter::new(TableRefs::assign_names(&mut rest, &catalog)?, &known, self.describe);
        let query = rest.query().as_select()?;
        let names = result_names(&stage.table_refs, stage.describe, query)?;
        let is_good = |exchange: &Exchange| exchange.replicated_bytes <= CHEAP_BYTES && !exchange.is_uneven;
        let exchanges = stage.exchanges(query, &stage.column_keys(query));
        exchanges.into_iter().filter(is_good).find_map(|Exchange { placement, local_query, .. }| {
            let mut columns = BTreeMap::new();
            for reference in table_names_in(query) {
                let Some(table) = stage.table_refs.catalog_name(&reference) else { continue };
                let column = placement.exchanged.get(&reference).and_then(ShuffleKey::column);
                // A table is sent once, however often it is read.
                (*columns.entry(table.to_ascii_lowercase()).or_insert(column) == column).then_some(())?;
            }
            let mut split = stage.split(query, &local_query, &names, answers)?;
            stage.table_refs.for_stores(&mut split.stores, &BTreeMap::new());
            // Subqueries of the rest would need the tables in the query process.
            let is_complete = table_names_in(&split.rest).iter().all(|name| name.eq_ignore_ascii_case(answers));
            is_complete.then_some(SecondStage { split, columns })
        })
    }

    /// What is known about the keys of a table of groups, which are its first columns.
    fn statistics_of(&self, table: &Table) -> TableStatistics {
        let keys = self.group_keys.get(&table.name.to_ascii_lowercase()).into_iter().flatten().enumerate();
        let distinct = keys.filter_map(|(position, distinct)| Some((table.column_id(position), (*distinct)?)));
        TableStatistics { distinct: distinct.collect(), ..TableStatistics::default() }
    }
}
