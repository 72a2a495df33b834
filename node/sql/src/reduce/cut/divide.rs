//! Divides work among the stores that one process would do alone, or that each store would repeat: merging many
//! groups, and building the hash table of a large join.

use std::collections::{BTreeMap, BTreeSet};

use super::statistics::divides_evenly;
use super::{Inputs, Splitter, Step};
use crate::ast::{Expr, Modifier, Select, Visit};
use crate::node::{statement, table};
use crate::plan::{Destination, Shipment};
use crate::reduce::group::{SplitQuery, split_groups};
use crate::reduce::local::{LocalQuery, Placement, check_local, kind};
use crate::reduce::names::result_names;
use crate::reduce::shuffle_key::ShuffleKey;
use crate::reduce::table_refs::table_names_in;
use crate::tree::Tree;

/// Stores that have all rows each build a join's hash table from up to this many bytes.
const MAX_REPEATED_BYTES: u64 = 32 << 20;
/// They do so with more, too, if the other side is this many times as large: to divide it, each would scan all of it.
const PROBE_FACTOR: u64 = 4;
/// If each store counts some of a group's distinct values, the process gets each group from all. That is slow from this
/// many groups on.
const MAX_REPEATED_GROUPS: u64 = 10_000;

/// What is known about a statement that is spread over all replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Division {
    /// Every store has all partitions, so none needs rows from another: see [`Destination::InPlace`].
    pub in_place: bool,
    /// The stores have too many groups or distinct rows for one process to merge.
    pub many_groups: bool,
}

impl Division {
    /// The destination of a table of which each store needs all rows.
    pub(super) fn to_all_stores(self) -> Destination {
        if self.in_place { Destination::InPlace { column: None } } else { Destination::Stores }
    }

    /// Whether stores group their own rows of a query, and exchange the groups. Those that have all rows of its only table
    /// rather divide these. Dividing the rows of a join would part those that are colocated.
    pub(super) fn exchanges_groups(self, query: &impl Visit) -> bool {
        self.many_groups && !(self.in_place && table_names_in(query).len() == 1)
    }

    /// Whether `many_groups` may help, if this is left for the query process.
    pub(super) fn may_help(self, rest: &Tree) -> bool {
        if self.many_groups {
            return false;
        }
        let is_nested = rest.selects().nth(1).is_some();
        let has_distinct_call = rest.exprs().filter_map(Expr::as_call).any(|call| call.distinct);
        let merges = |query: &Select| !query.group_by.is_empty() || is_distinct(query);
        let drops_rows = |query: &Select| query.having.is_some() || query.modifiers.iter().any(Modifier::is_limit);
        // If all groups are in the result, a single store sends them sooner.
        let may_be_short = is_nested || rest.selects().any(drops_rows);
        has_distinct_call || rest.selects().any(merges) && (may_be_short || !self.in_place)
    }
}

pub(super) fn is_distinct(query: &Select) -> bool {
    query.modifiers.iter().any(Modifier::is_distinct)
}

impl Splitter<'_, '_> {
    /// Makes the stores divide a query's rows by other columns than the partition keys, if that pays. Returns the rest
    /// of the query.
    pub(super) fn divide(&mut self, query: &Select) -> Option<Select> {
        let division @ Division { in_place, many_groups } = self.known.division;
        if self.known.min_exchange_bytes.is_none() || !(in_place || many_groups) {
            return None;
        }
        // A shuffle would also move the rows of tables that are joined where they are.
        let may_exchange = many_groups && table_names_in(query).len() == 1;
        match self.tables_to_send(query) {
            Ok((given, local_query)) if division.exchanges_groups(query) && !local_query.completes_groups() => {
                self.exchange_groups(query, &given, &local_query)
            }
            Ok((_, local_query)) if may_exchange && (!local_query.completes_groups() || is_distinct(query)) => {
                self.exchange_if(query, LocalQuery::completes_groups)
            }
            Ok((given, _)) if in_place && self.is_costly_to_repeat(query, &given) => self.exchange(query),
            Err(Some(_)) if many_groups && in_place => self.exchange(query),
            _ => None,
        }
    }

    fn is_costly_to_repeat(&self, query: &Select, given: &BTreeSet<String>) -> bool {
        let read = self.bytes_read(&statement(query.clone()), &table_names_in(query).into_iter().collect());
        let repeated: u64 = given.iter().filter_map(|name| read.get(name)).sum();
        repeated > MAX_REPEATED_BYTES.max((read.values().sum::<u64>() - repeated) / PROBE_FACTOR)
    }

    /// Makes each store group its own rows, exchange the groups by one of their keys, and merge those that it gets.
    fn exchange_groups(&mut self, query: &Select, given: &BTreeSet<String>, local: &LocalQuery) -> Option<Select> {
        let names = result_names(&self.table_refs, self.describe, query)?;
        let (called, answers) = (self.table_refs.unused_name("groups"), self.table_refs.unused_name("answers"));
        let SplitQuery { stores, rest: merge } = split_groups(&self.table_refs, local, query, &names, &called)?;
        let partial = stores.query().as_select()?;
        let keys = &partial.group_by;
        if keys.is_empty() || merge.has(Expr::is_subquery) {
            return None;
        }
        let distinct = self.distinct_keys(partial);
        // The arguments of DISTINCT aggregates follow the query's own keys.
        let are_few = self.combinations(query, keys.get(..merge.group_by.len())?) < MAX_REPEATED_GROUPS;
        let inputs = self.plan_inputs(stores, given, None)?;
        // Copies of a subquery share their answers, so that sums of floating-point numbers are equal in them.
        let is_same =
            |(sent, query): &&Step| matches!(sent.destination, Destination::Exchange { .. }) && *query == inputs.query;
        let earlier = self.steps.iter().find(is_same).map(|(sent, _)| sent.clone());
        let called = earlier.as_ref().map_or(called, |sent| sent.table.name.clone());
        let merge = Select { from: table(&called), ..merge };
        let groups = self.shipment_of(&called, &inputs, self.own_tables(query, &inputs)).ok()?;
        self.table_refs.reserve_name(&called);
        self.table_refs.add_given(groups.table.clone());
        let by_key = groups.table.columns.iter().zip(distinct).enumerate().filter_map(|(column, (key, distinct))| {
            let exchanged = BTreeMap::from([(called.clone(), ShuffleKey::Column(column))]);
            let placement = Placement { exchanged, ..Placement::default() };
            let merged = check_local(&self.table_refs, &placement, &merge).ok().filter(LocalQuery::completes_groups)?;
            // Without statistics, an integer most likely has many values.
            let is_integer = kind(&key.kind)?.is_integer();
            Some(((divides_evenly(distinct), merged.counts_distinct == are_few, distinct, is_integer), column, merged))
        });
        let (_, column, merged) = by_key.max_by_key(|(rank, ..)| *rank)?;
        let SplitQuery { stores, rest } = self.split(&merge, &merged, &names, &answers)?;
        let tables = vec![groups.table.clone()];
        let groups = Shipment { destination: Destination::Exchange { column: Some(column) }, ..groups };
        let steps = match earlier {
            Some(earlier) => (earlier.destination == groups.destination).then(Vec::new)?,
            None => inputs.steps.into_iter().chain([(groups, inputs.query)]).collect(),
        };
        self.add_answers(&answers, Inputs { tables, steps, query: stores }, Vec::new(), rest).ok()
    }
}
