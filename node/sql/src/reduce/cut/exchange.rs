//! Has the stores exchange rows if a query needs large tables that are not partitioned as it requires. Examples are
//! joins on other columns than the partition keys, and medians or windows over groups that are spread over all stores.
//!
//! Stores then send each row to the store that the hash of a column or an expression selects. With the right keys, each
//! store can run the query on its share. [`super::super::local`] decides whether that gives the result, as for tables
//! that are partitioned by these keys.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::table::Table;

use super::broadcast::{CHEAP_BYTES, FILTERED_FRACTION, width_of};
use super::candidates::Candidates;
use super::divide::is_distinct;
use super::remaining::{SIMILAR_SIZE_FACTOR, has_all_rows};
use super::statistics::divides_evenly;
use super::{Splitter, Step, inner_queries, queries};
use crate::ast::{Expr, Select, Visit};
use crate::node::statement;
use crate::plan::Destination;
use crate::reduce::group::SplitQuery;
use crate::reduce::local::{LocalQuery, Placement, check_local, groups};
use crate::reduce::names::result_names;
use crate::reduce::opaque::OpaqueCalls;
use crate::reduce::shuffle_key::ShuffleKey;
use crate::reduce::table_refs::table_names_in;
use crate::tree::Tree;

/// The most exchanges that are considered for a query. Each of them takes as long as reading the whole query.
const MAX_CHECKS: usize = 400;

/// A possible exchange for a query.
pub(super) struct Exchange {
    pub placement: Placement,
    pub local_query: LocalQuery,
    /// The size of the tables of which every store would get all rows.
    pub replicated_bytes: u64,
    /// Whether the key that divides the largest table may have so few values that some stores would get most rows.
    pub is_uneven: bool,
}

impl Splitter<'_, '_> {
    /// Replaces queries for which the stores would otherwise send large tables to the query process.
    pub(super) fn exchange_large_tables(&mut self, tree: &mut Tree) {
        let large = self.large_tables(tree);
        self.replace_queries(tree, &large, Self::exchange);
    }

    /// Tries `split` on the queries that read any of the `large` tables, from the outermost inwards.
    pub(super) fn replace_queries(
        &mut self,
        tree: &mut Tree,
        large: &BTreeMap<String, u64>,
        split: fn(&mut Self, &Select) -> Option<Select>,
    ) {
        let mut left = if large.is_empty() { Vec::new() } else { queries(tree) };
        while let Some((query, _)) = left.pop() {
            if !table_names_in(query).iter().any(|name| large.contains_key(name)) {
                continue;
            }
            if let Some(rest) = split(self, query) {
                // The reasons why stores cannot run the outermost query do not hold any more.
                self.refused.clear();
                *query = rest;
                continue;
            }
            left.extend(inner_queries(query));
        }
    }

    /// Makes stores run a query on exchanged rows, if they would otherwise send the rows of several large tables of
    /// similar size.
    pub(super) fn exchange_similar_tables(&mut self, query: &Select) -> Option<Select> {
        let bytes: Vec<u64> = self.large_tables(&statement(query.clone())).into_values().collect();
        let (most, all) = (bytes.iter().max()?, bytes.iter().sum::<u64>());
        if all - most >= most / SIMILAR_SIZE_FACTOR { self.exchange(query) } else { None }
    }

    /// The table references, in lower case, for which stores would send enough bytes to exchange the rows instead. With
    /// the number of these bytes.
    fn large_tables(&self, tree: &Tree) -> BTreeMap<String, u64> {
        let Some(least) = self.known.min_exchange_bytes else { return BTreeMap::new() };
        self.sending(least, self.remaining_steps(tree.clone()).map(|(steps, _)| steps).unwrap_or_default())
    }

    /// The same for the steps that send at least this many bytes.
    pub(super) fn sending(&self, least: u64, steps: Vec<Step>) -> BTreeMap<String, u64> {
        let sent = steps.iter().map(|step| (step.0.table.name.to_ascii_lowercase(), self.bytes_sent(step)));
        sent.filter(|(_, bytes)| *bytes >= least).collect()
    }

    /// The approximate number of bytes that a step sends. With semi-joins, it sends few rows.
    pub(super) fn bytes_sent(&self, (sent, query): &Step) -> u64 {
        let stored = self.known.catalog.tables.get(&sent.table.id);
        let Some((stored, bytes)) = stored.zip(self.known.bytes.get(&sent.table.id)) else { return 0 };
        if !sent.semi_joins.is_empty() {
            return 0;
        }
        let bytes = bytes / width_of(&stored.columns) * width_of(&sent.table.columns);
        if has_all_rows(query) { bytes } else { bytes / FILTERED_FRACTION }
    }

    /// Makes stores run a query on exchanged rows, and returns the rest of the query, which reads their answers.
    pub(super) fn exchange(&mut self, query: &Select) -> Option<Select> {
        self.exchange_if(query, |_| true)
    }

    /// The same, but only if `is_useful` accepts what the stores can do after the exchange.
    pub(super) fn exchange_if(&mut self, query: &Select, is_useful: fn(&LocalQuery) -> bool) -> Option<Select> {
        // Without groups, joins or windows, exchanging the rows would not reduce them.
        let has_work = groups(query)
            || query.has(Expr::is_window)
            || table_names_in(query).len() > 1
            || self.known.division.many_groups && is_distinct(query);
        if !has_work {
            return None;
        }
        let candidates = self.all_keys(query);
        self.run_in_processes(query, |splitter, query| {
            splitter.exchanges(query, &candidates).into_iter().filter(|it| is_useful(&it.local_query)).collect()
        })
    }

    /// Makes stores run a query after the first of its `exchanges` that works, and returns the rest of the query.
    pub(super) fn run_in_processes(
        &mut self,
        query: &Select,
        exchanges: impl FnOnce(&Self, &Select) -> Vec<Exchange>,
    ) -> Option<Select> {
        let read = BTreeSet::from_iter(table_names_in(query));
        if self.answers.iter().any(|table| read.contains(&table.name.to_ascii_lowercase())) {
            return None;
        }
        let names = result_names(&self.table_refs, self.describe, query)?;
        let (answers, mut query) = (self.table_refs.unused_name("answers"), query.clone());
        // In place, the store itself runs it.
        let calls = if self.known.division.in_place { OpaqueCalls::default() } else { OpaqueCalls::hide(&mut query) };
        exchanges(self, &query).into_iter().find_map(|Exchange { placement, local_query, .. }| {
            let SplitQuery { mut stores, mut rest } = self.split(&query, &local_query, &names, &answers)?;
            calls.restore(&mut stores).and(calls.restore(&mut rest))?;
            let inputs = self.plan_inputs(stores, &read, Some(&placement))?;
            self.add_answers(&answers, inputs, Vec::new(), rest).ok()
        })
    }

    /// Where the rows of a reference go, if `sent` has the columns that decide this. A computed key follows these.
    pub(super) fn exchanged_by(&self, placement: &Placement, name: &str, sent: &Table) -> Option<Destination> {
        let in_place = self.known.division.in_place;
        let by = |column| if in_place { Destination::InPlace { column } } else { Destination::Exchange { column } };
        if placement.replicated.contains(name) {
            return Some(by(None));
        }
        let place = match placement.exchanged.get(name) {
            None => return (!in_place).then_some(Destination::OwnProcess),
            Some(ShuffleKey::Column(place)) => sent.column(&self.table_refs.table(name)?.columns.get(*place)?.name)?.0,
            Some(ShuffleKey::Computed(key)) => {
                let mut read = key.value.exprs().filter_map(Expr::unqualified_name);
                read.all(|column| sent.column(column).is_some()).then_some(sent.columns.len())?
            }
        };
        Some(by(Some(place)))
    }

    /// The ways to exchange rows so that stores can run a query, at least in part. The best one is the first.
    pub(super) fn exchanges(&self, query: &Select, candidates: &Candidates) -> Vec<Exchange> {
        let all: BTreeSet<String> = table_names_in(query).into_iter().collect();
        let mut tables: Vec<(u64, &Table)> = all
            .iter()
            .filter_map(|name| self.table_refs.table(name))
            .map(|table| (self.bytes_or_most(table.id), table))
            .collect();
        tables.sort_by_key(|(bytes, table)| (Reverse(*bytes), table.name.clone()));
        let Some(((largest_bytes, largest), others)) = tables.split_first() else { return Vec::new() };
        let keys = |table: &Table| candidates.get(&table.name.to_ascii_lowercase()).map_or(&[][..], Vec::as_slice);
        let checks = Cell::new(MAX_CHECKS);
        let check = |placement: &Placement| {
            checks.set(checks.get().checked_sub(1)?);
            check_local(&self.table_refs, placement, query).ok()
        };
        // The placement in which one more table is exchanged instead of replicated.
        let with_exchanged = |placement: &Placement, table: &Table, must_be_whole: bool| {
            keys(table).iter().find_map(|key| {
                let (mut next, name) = (placement.clone(), table.name.to_ascii_lowercase());
                next.replicated.remove(&name);
                next.exchanged.insert(name, key.clone());
                check(&next).filter(|local_query| local_query.is_whole || !must_be_whole).map(|it| (next, it))
            })
        };
        let found = keys(largest).iter().filter_map(|key| {
            let alone = Placement {
                replicated: others.iter().map(|(_, table)| table.name.to_ascii_lowercase()).collect(),
                exchanged: BTreeMap::from([(largest.name.to_ascii_lowercase(), key.clone())]),
                is_unordered: true,
            };
            let (mut placement, mut local_query) = match check(&alone) {
                Some(local_query) => (alone, local_query),
                // The preserved side of an outer or anti join cannot be replicated, however small it is.
                None => others.iter().find_map(|(_, table)| with_exchanged(&alone, table, false))?,
            };
            let mut replicated_bytes = 0_u64;
            for (bytes, table) in others {
                if placement.exchanged.contains_key(&table.name.to_ascii_lowercase()) {
                    continue;
                }
                // Every store can get all rows of a small table.
                match (*bytes > CHEAP_BYTES).then(|| with_exchanged(&placement, table, local_query.is_whole)).flatten()
                {
                    Some(better) => (placement, local_query) = better,
                    None => replicated_bytes = replicated_bytes.saturating_add(*bytes),
                }
            }
            let is_uneven =
                key.column().is_none_or(|column| !divides_evenly(self.distinct_values_at(&largest.name, column)));
            Some(Exchange { placement, local_query, replicated_bytes, is_uneven })
        });
        let mut found: Vec<Exchange> = found.filter(|found| found.replicated_bytes <= *largest_bytes).collect();
        found.sort_by_key(|found| (found.replicated_bytes, found.is_uneven, !found.local_query.is_whole));
        found
    }
}
