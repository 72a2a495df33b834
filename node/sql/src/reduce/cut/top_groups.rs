//! Gives the stores the groups of a large table, if a query joins these with wide rows and wants only the first few.
//!
//! `SELECT c.*, sum(price) FROM sale JOIN customer c … GROUP BY ALL ORDER BY sum(price) DESC LIMIT 10` is an example.
//! The sales are grouped by customer first ([`super::super::eager`]). Joining these groups in the query process would
//! take the rows of all customers. Instead, each store joins the groups with its own customers, and sends ten of them.
//! If the join is on their partition key, it gets only the groups of these.
//!
//! The groups of different stores are not merged before that. The query aggregates them again, and for that it does not
//! matter into how many groups the rows of one customer are divided.

use std::collections::BTreeSet;

use raftduck_model::{ColumnType, Table};

use super::broadcast::{CHEAP_BYTES, width_of};
use super::{Splitter, find_same_query};
use crate::ast::{Modifier, Select, TableRef, Visit};
use crate::node::{rename_table, statement, table};
use crate::plan::{Destination, Routing, SemiJoin, Shipment};
use crate::reduce::join::semi_joins;
use crate::reduce::names::result_columns;
use crate::reduce::table_refs::table_names_in;

/// The columns that the query reads of the wide table must be this many times as wide as a group. Each store sends its
/// groups, and gets those of all.
const MIN_WIDTH_FACTOR: u64 = 2;
/// The most bytes of groups if each store gets only those of its partitions. All of them pass through the gateway.
const MAX_ROUTED_BYTES: u64 = 32 << 20;

impl Splitter<'_, '_> {
    /// Makes stores run a query whose FROM clause has a subquery with groups under the alias `called`. Returns the rest
    /// of the query, or `None` if the groups should be joined in the query process.
    pub(super) fn join_groups_on_stores(&mut self, query: &Select, called: &str) -> Option<Select> {
        let is_groups = |node: &TableRef| node.subquery().is_some() && node.alias == called;
        let groups = query.from.relations().find(|node| is_groups(node))?.subquery()?.as_select()?;
        let has_limit = query.modifiers.iter().any(Modifier::is_limit);
        let has_one_key = groups.group_by.len() == 1;
        let is_candidate = self.known.can_broadcast && self.known.can_broadcast_groups && has_limit && has_one_key;
        let bytes = is_candidate.then(|| self.bytes_if_smaller_than_rows(groups, query))??;
        let (steps_before, mut joined) = (self.steps.len(), query.clone());
        let rest = self.give_groups(groups, called).and_then(|name| {
            let mut node = table(called);
            rename_table(&mut node, &name);
            joined.from.visit_relations(|part| {
                if is_groups(part) {
                    part.clone_from(&node);
                }
            });
            let (given, local_query) = self.tables_to_send(&joined).ok()?;
            let is_cheap = local_query.is_whole && self.are_cheap_to_send(&joined, &given);
            let (routing, first_new) = (self.routing(&joined, &name, &given), self.steps.len());
            // If they cannot be given, they are computed in vain.
            let are_few = bytes <= if routing.is_some() { MAX_ROUTED_BYTES } else { CHEAP_BYTES };
            let rest = (is_cheap && are_few).then(|| self.ask(&joined, &given, &local_query).ok())??;
            if let Some((reader, _)) = self.steps.get_mut(first_new..).and_then(<[_]>::last_mut) {
                reader.routing = routing;
            }
            Some(rest)
        });
        if rest.is_none() {
            self.steps.truncate(steps_before);
        }
        rest
    }

    /// The column of the table `groups` that a query joins with the partition key of a table that is not `given`.
    fn routing(&self, query: &Select, groups: &str, given: &BTreeSet<String>) -> Option<Routing> {
        let mut joins = semi_joins(&self.table_refs, &[], &statement(query.clone())).into_iter();
        let (_, SemiJoin { column, .. }) = joins.find(|(filtered, SemiJoin { table, with, .. })| {
            let is_key = self.table_refs.table(table).and_then(Table::key_column) == Some(with);
            // Stores return a UUID as text, which has another hash.
            let is_own = !given.contains(&table.to_ascii_lowercase()) && with.kind != ColumnType::Uuid;
            filtered == groups && is_key && is_own
        })?;
        let (column, _) = self.table_refs.table(groups)?.column(&column)?;
        Some(Routing { input: groups.to_owned(), column })
    }

    /// The probable size of the groups, if it is far less than that of the rows with which `query` joins them. A store has
    /// at most about one group for each of these rows.
    fn bytes_if_smaller_than_rows(&mut self, groups: &Select, query: &Select) -> Option<u64> {
        let grouped: BTreeSet<String> = table_names_in(groups).into_iter().collect();
        let others = table_names_in(query).into_iter().filter(|name| !grouped.contains(name)).collect();
        let read = self.bytes_read(&statement(query.clone()), &others);
        let (name, rows_bytes) = read.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let wide = self.table_refs.table(&name)?;
        let width = width_of(&result_columns(&self.table_refs, self.describe, groups)?);
        let bytes = (self.bytes_or_most(wide.id) / width_of(&wide.columns)).saturating_mul(width);
        (bytes <= rows_bytes / MIN_WIDTH_FACTOR).then_some(bytes)
    }

    /// Adds the steps by which every store gets the groups of all. Returns the name of their table.
    fn give_groups(&mut self, groups: &Select, called: &str) -> Option<String> {
        let (given, _) = self.tables_to_send(groups).ok()?;
        let inputs = self.plan_inputs(statement(groups.clone()), &given, None)?;
        if let Some(same) = find_same_query(self.steps.iter(), &inputs.query, Destination::Stores).cloned() {
            return Some(self.table_refs.add_given(same));
        }
        let reads = self.own_tables(groups, &inputs);
        let shipment = self.shipment_of(called, &inputs, reads).ok()?;
        let name = self.table_refs.add_given(shipment.table.clone());
        let shipment = Shipment { destination: Destination::Stores, is_groups: true, ..shipment };
        self.steps.extend(inputs.steps.into_iter().chain([(shipment, inputs.query)]));
        Some(name)
    }
}
