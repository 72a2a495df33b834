//! Plans the tables that stores get as input for a query, because their own partitions do not suffice.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::table::{Column, Table};

use super::broadcast::CHEAP_BYTES;
use super::{Needed, Splitter, Step, find_same_query, read_columns};
use crate::ast::{Select, Visit};
use crate::node::{conjunction, is_in, reference, select, statement, subquery, table};
use crate::plan::{Destination, SemiJoin, Shipment};
use crate::reduce::join::semi_joins;
use crate::reduce::local::Placement;
use crate::reduce::shuffle_key::ComputedKey;
use crate::reduce::table_refs::{rename, table_names_in};
use crate::tree::Tree;

/// No semi-joins are inferred beyond this number. Tables that are all joined on one column have one for each pair.
const MAX_SEMI_JOINS: usize = 256;

/// The tables that stores get as input for a query.
pub(super) struct Inputs {
    pub tables: Vec<Table>,
    /// The steps that fill these tables, except those that another query already uses.
    pub steps: Vec<Step>,
    /// The query, which reads the tables under these names.
    pub query: Tree,
}

impl Splitter<'_, '_> {
    /// The tables that stores need as input, in order to run a query that reads the tables in `given` besides the
    /// stores' own rows. Without an `exchange`, each store gets all rows of these.
    pub(super) fn plan_inputs(
        &self,
        stores: Tree,
        given: &BTreeSet<String>,
        exchange: Option<&Placement>,
    ) -> Option<Inputs> {
        let destination = |name: &str, sent: &Table| match exchange {
            Some(placement) => self.exchanged_by(placement, name, sent),
            None => Some(self.known.division.to_all_stores()),
        };
        let here: BTreeSet<String> = table_names_in(&stores).into_iter().collect();
        let tables: Vec<&Table> = given.intersection(&here).filter_map(|name| self.table_refs.table(name)).collect();
        let names: BTreeMap<String, String> = tables
            .iter()
            .map(|table| (lower(table), self.table_refs.unused_name(&format!("{}_given", table.name))))
            .collect();
        let is_broadcast = |table: &Table| {
            destination(&lower(table), table) == Some(Destination::InPlace { column: None })
                && self.is_filtered_once(&stores, table)
        };
        let (sent, in_place): (Vec<_>, Vec<_>) =
            tables.into_iter().partition(|table| !self.known.division.in_place || is_broadcast(table));
        let Needed { mut tables, mut rest } = self.needed(&stores, sent);
        // DuckDB pushes conditions into its scans of these by itself.
        tables.extend(in_place.into_iter().map(|table| (table, None)));
        self.table_refs.for_stores(&mut rest, &names);
        let name = |table: &Table| names.get(&lower(table)).cloned().unwrap_or_default();
        let called = tables.iter().map(|(table, _)| Table { name: name(table), ..Table::clone(table) });
        let computed = self.table_refs.given_in(&stores);
        let all = self.table_refs.read(&stores).into_iter().chain(called).chain(computed.clone());
        let columns = read_columns(&rest, all)?;
        let filters = self.filters_among(&stores, given);
        // Tables come after those that filter them, which are smaller.
        tables.sort_by_key(|(table, _)| filters.contains_key(&lower(table)).then(|| self.bytes_or_most(table.id)));

        let mut inputs = Inputs { tables: computed, steps: Vec::new(), query: rest };
        // The tables that every store is given, by the names of their references.
        let mut everywhere = BTreeMap::new();
        for (table, pushdown) in &tables {
            let name = name(table);
            let columns = columns.get(&name.to_ascii_lowercase()).cloned().unwrap_or_default();
            let (shipment, query) = self.step(table, columns, pushdown.as_ref())?;
            let destination = match destination(&lower(table), &shipment.table)? {
                Destination::InPlace { .. } if pushdown.is_some() => Destination::Stores,
                other => other,
            };
            let sent = Table { name: name.clone(), ..shipment.table };
            let step = (Shipment { table: sent, destination, is_reduced: true, ..shipment }, query);
            let filters = filters.get(&lower(table)).filter(|_| !matches!(destination, Destination::InPlace { .. }));
            let (mut shipment, mut query) = filtered(step, filters.into_iter().flatten(), &everywhere);
            if let Some(key) = exchange.and_then(|placement| placement.exchanged.get(&lower(table))?.computed()) {
                read_only(&mut inputs.query, &shipment.table);
                query = with_key(&query, &mut shipment.table, key);
            }
            let same = find_same_query(self.steps.iter().chain(&inputs.steps), &query, destination).cloned();
            let sent = same.unwrap_or_else(|| {
                inputs.steps.push((shipment.clone(), query));
                shipment.table
            });
            rename(&mut inputs.query, &|known| known.eq_ignore_ascii_case(&name).then(|| sent.name.clone()));
            if destination == Destination::Stores {
                everywhere.insert(lower(table), sent.clone());
            }
            if inputs.tables.iter().all(|other| other.name != sent.name) {
                inputs.tables.push(sent);
            }
        }
        Some(inputs)
    }

    /// Whether one store evaluates the conditions on a small table that all could read in place. What they leave is
    /// cached, while each store would evaluate them in every run.
    fn is_filtered_once(&self, query: &Tree, table: &Table) -> bool {
        let bytes = self.bytes_read(query, &BTreeSet::from([lower(table)])).into_values().next();
        self.known.can_broadcast
            && bytes.is_some_and(|bytes| bytes <= CHEAP_BYTES)
            && self.pushdown(query, table).is_some()
    }

    /// The semi-joins by which large tables in `given` are filtered with smaller ones that have conditions. By the
    /// names of the large ones, in lower case.
    pub(super) fn filters_among(&self, query: &Tree, given: &BTreeSet<String>) -> BTreeMap<String, Vec<SemiJoin>> {
        let mut large = self.bytes_read(query, given);
        large.retain(|_, bytes| *bytes > CHEAP_BYTES);
        let mut filters = BTreeMap::<_, Vec<_>>::new();
        if large.is_empty() {
            return filters;
        }
        for (name, semi_join) in transitive(semi_joins(&self.table_refs, &[], query)) {
            if let Some((own, other)) = self.table_refs.table(&name).zip(self.table_refs.table(&semi_join.table))
                && large.contains_key(&lower(own))
                && given.contains(&lower(other))
                && self.bytes_or_most(other.id) < self.bytes_or_most(own.id)
                && self.pushdown(query, other).is_some()
            {
                filters.entry(lower(own)).or_default().push(semi_join);
            }
        }
        filters
    }
}

/// Adds the semi-joins that follow from two others. Offers and parts may each be joined only with sales: an offer needs
/// a sale of its part, which needs that part. So the offer does too.
fn transitive(direct: Vec<(String, SemiJoin)>) -> Vec<(String, SemiJoin)> {
    let mut all = direct.clone();
    for (name, first) in &direct {
        let next =
            direct.iter().filter(|(between, second)| *between == first.table && second.column == first.with.name);
        for (_, second) in next {
            let implied = (name.clone(), SemiJoin { column: first.column.clone(), ..second.clone() });
            if all.len() < MAX_SEMI_JOINS && !all.contains(&implied) {
                all.push(implied);
            }
        }
    }
    all
}

/// Makes a step send only rows that have a match in the tables that stores are given.
///
/// It reads the rows that were given, and not the stored tables. These may have changed since, and a row that was left
/// out could then be the match of a new one.
fn filtered<'a>(
    (mut shipment, query): Step,
    semi_joins: impl Iterator<Item = &'a SemiJoin>,
    given: &BTreeMap<String, Table>,
) -> Step {
    let mut conditions = Vec::new();
    for SemiJoin { column, table: other, with } in semi_joins {
        let other = given.get(&other.to_ascii_lowercase()).filter(|other| other.column(&with.name).is_some());
        let Some(other) = other.filter(|_| shipment.table.column(column).is_some()) else { continue };
        conditions.push(is_in(reference(column), select(vec![reference(&with.name)], table(&other.name))));
        if !shipment.inputs.contains(&other.name) {
            shipment.inputs.push(other.name.clone());
        }
    }
    if conditions.is_empty() {
        return (shipment, query);
    }
    let items = shipment.table.columns.iter().map(|column| reference(&column.name)).collect();
    let from = subquery(query.query().clone(), "", Vec::new());
    (shipment, statement(Select { where_clause: conjunction(conditions), ..select(items, from) }))
}

/// Makes a query read only the columns that a table has now, also where it has a star.
fn read_only(query: &mut Tree, sent: &Table) {
    query.visit_relations(|node| {
        if node.is_table(&sent.name) {
            let items = sent.columns.iter().map(|column| reference(&column.name)).collect();
            *node = subquery(select(items, table(&sent.name)), node.exposed_name(), node.column_aliases().to_vec());
        }
    });
}

/// Adds a last column with the key to a table, and returns the query for its rows.
fn with_key(rows: &Tree, sent: &mut Table, key: &ComputedKey) -> Tree {
    let mut name = "shuffle_key".to_owned();
    while sent.column(&name).is_some() {
        name.push('_');
    }
    let items = sent.columns.iter().map(|column| reference(&column.name)).chain([key.hashed().named(&name)]).collect();
    sent.columns.push(Column::new(name, key.hashed_type.clone()));
    statement(select(items, subquery(rows.query().clone(), "", Vec::new())))
}

/// The name of a table's reference, in lower case.
fn lower(table: &Table) -> String {
    table.name.to_ascii_lowercase()
}
