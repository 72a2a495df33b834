//! Decides which tables of a query the stores can join themselves, and which they need as input for that.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::table::{Column, Table};

use super::{Obstacle, Splitter, read_columns, result_names};
use crate::ast::{Query, Select, Visit};
use crate::check::Columns;
use crate::node::statement;
use crate::reduce::eager::{JoinedTables, group_eagerly};
use crate::reduce::local::{LocalQuery, Placement, check_local, groups, type_of_answer};
use crate::reduce::table_refs::table_names_in;
use crate::reduce::using::without_using;
use crate::tree::Tree;

/// The maximum size of the tables that are sent to every store for one query, estimated from their size on the volumes.
/// Only the columns that are read count, and only a part of the rows of a table that another one filters.
const MAX_SENT_BYTES: u64 = 48 << 20;
/// The size up to which such tables are sent without looking for a filter or an exchange.
pub(super) const CHEAP_BYTES: u64 = 4 << 20;
/// The size up to which stores join such tables at once. With larger ones, their own rows are grouped first, or the
/// tables are sent in place of their join. Measured with TPC-DS, whose queries 4, 11 and 95 are just above it.
const CHEAP_JOIN_BYTES: u64 = 2 << 20;
/// Conditions are assumed to leave this fraction of a table's rows: an eighth.
pub(super) const FILTERED_FRACTION: u64 = 8;

impl Splitter<'_, '_> {
    /// Whether it is cheap to send every store what a query reads from these tables.
    pub(super) fn are_cheap_to_send(&self, query: &Select, given: &BTreeSet<String>) -> bool {
        self.bytes_read(&statement(query.clone()), given).values().sum::<u64>() <= CHEAP_JOIN_BYTES
    }

    /// Whether stores would send every row of a join that reads nearly as much from the tables in `given` as from their
    /// own. Such a join may have many times the rows of its tables, and giving some costs as much as sending all.
    pub(super) fn may_multiply_rows(&self, query: &Select, given: &BTreeSet<String>) -> bool {
        let is_reduced = query.modifiers.iter().any(|one| !one.is_order());
        if is_reduced || groups(query) || given.is_empty() {
            return false;
        }
        let read = self.bytes_read(&statement(query.clone()), &table_names_in(query).into_iter().collect());
        let given_bytes: u64 = given.iter().filter_map(|name| read.get(name)).sum();
        let own_bytes = read.values().sum::<u64>() - given_bytes;
        given_bytes > CHEAP_JOIN_BYTES.max(own_bytes / 2)
    }

    /// Whether the rows that a query needs from these tables are few enough to send them to every store.
    fn can_be_sent(&self, query: &Select, given: &BTreeSet<String>) -> bool {
        let query = statement(query.clone());
        let read = self.bytes_read(&query, given);
        if self.known.division.in_place || read.values().sum::<u64>() <= MAX_SENT_BYTES {
            return true;
        }
        let filters = self.filters_among(&query, given);
        let sent =
            read.iter().map(|(name, bytes)| bytes / if filters.contains_key(name) { FILTERED_FRACTION } else { 1 });
        sent.sum::<u64>() <= MAX_SENT_BYTES
    }

    /// The approximate size of the columns that a query reads from some of its tables, by the names of these.
    pub(super) fn bytes_read(&self, query: &Tree, names: &BTreeSet<String>) -> BTreeMap<String, u64> {
        let tables = table_names_in(query).into_iter().filter_map(|name| self.table_refs.table(&name).cloned());
        let read = read_columns(query, tables).unwrap_or_default();
        let bytes = names.iter().filter_map(|name| {
            let table = self.table_refs.table(name)?;
            let read = read.get(name).map_or(&table.columns, |read| read);
            Some((name.clone(), self.bytes(name)? * width_of(read) / width_of(&table.columns)))
        });
        bytes.collect()
    }

    /// Rewrites a query so that its largest table, with those colocated with it, is grouped before the other tables are
    /// joined. Also returns the alias of the subquery that does this.
    pub(super) fn group_before_join(&mut self, query: &Select) -> Option<(Select, String)> {
        let joined = without_using(&self.table_refs, query);
        let tables = JoinedTables::of(&self.table_refs, &joined)?;
        // If only one table is not replicated, it is considered the largest, because its size may be unknown.
        let is_one = tables.names().filter(|name| !self.is_on_every_store(name)).count() == 1;
        let bytes = |name: &str| self.bytes(name).or(is_one.then_some(u64::MAX));
        let sizes = tables.names().enumerate().map(|(table, name)| Some((bytes(name)?, table)));
        let mut sizes: Vec<(u64, usize)> = sizes.collect::<Option<_>>()?;
        sizes.sort_by(|one, other| other.cmp(one));
        let (_, largest) = *sizes.first()?;
        let outer = tables.outer_tables();
        let is_outer = outer.contains(&largest);
        if is_outer && outer.len() > 1 {
            return None;
        }
        let can_join = |first: &BTreeSet<usize>, table: usize, only_colocated: bool| {
            if is_outer || outer.contains(&table) || first.contains(&table) || !tables.are_connected(first, table) {
                return false;
            }
            let all = first.iter().copied().chain([table]).collect();
            let Some((given, _)) = tables.alone(&all).and_then(|alone| self.tables_to_send(&alone).ok()) else {
                return false;
            };
            if only_colocated {
                given.is_empty() && !tables.names().nth(table).is_some_and(|name| self.is_on_every_store(name))
            } else {
                given.is_empty() || self.are_cheap_to_send(query, &given)
            }
        };
        let with_largest = |only_colocated: bool| {
            let mut first = BTreeSet::from([largest]);
            while let Some((_, next)) = sizes.iter().find(|(_, table)| can_join(&first, *table, only_colocated)) {
                first.insert(*next);
            }
            first
        };
        let mut first = with_largest(false);
        if tables.have_cycle_through_others(&first) {
            first = with_largest(true);
        }
        if first.len() == sizes.len() || !tables.probably_match(&first) {
            return None;
        }
        let called = self.table_refs.unused_name("groups");
        let names = result_names(&self.table_refs, self.describe, query)?;
        let rest = group_eagerly(&tables, &first, &names, &called)?;
        // Some types have an average but no sum, for example.
        result_names(&self.table_refs, self.describe, &rest).filter(|made| *made == names)?;
        self.table_refs.reserve_name(&called);
        Some((rest, called))
    }

    /// Which tables have to be sent to the stores so that they can run a query: as few bytes as possible. The error has
    /// no reason if the query reads no table, or only replicated tables.
    pub(super) fn tables_to_send(&self, query: &Select) -> Result<(BTreeSet<String>, LocalQuery), Obstacle> {
        let all = table_names_in(query).into_iter().filter(|name| self.table_refs.table(name).is_some());
        let (there, all): (BTreeSet<String>, BTreeSet<String>) = all.partition(|name| self.is_on_every_store(name));
        if all.is_empty() {
            return Err(None);
        }
        let check = |given: &BTreeSet<String>| {
            let placement = Placement {
                replicated: given | &there,
                is_unordered: self.known.division.in_place,
                ..Placement::default()
            };
            check_local(&self.table_refs, &placement, query)
        };
        let why = match check(&BTreeSet::new()) {
            Ok(local_query) => return Ok((BTreeSet::new(), local_query)),
            Err(why) => why,
        };
        let sizes: Option<Vec<(u64, &String)>> = all.iter().map(|name| Some((self.bytes(name)?, name))).collect();
        let Some(mut sizes) = sizes.filter(|_| self.known.can_broadcast) else { return Err(Some(why)) };
        sizes.sort_by(|one, other| other.cmp(one));
        let Some((given, local_query)) = fewest_tables(query, &sizes, &check) else { return Err(Some(why)) };
        let (small, large): (Vec<_>, Vec<_>) = sizes.iter().partition(|(_, name)| given.contains(*name));
        let sum = |sizes: &[&(u64, &String)]| sizes.iter().map(|(bytes, _)| *bytes).sum::<u64>();
        if sum(&small) > sum(&large) {
            return Err(Some(format!("{why}, and the larger side would have to be broadcast")));
        }
        if !self.can_be_sent(query, &given) {
            return Err(Some(format!("{why}, and the others are too large to send to every store")));
        }
        Ok((given, local_query))
    }

    /// The type of a subquery's result, or a similar one, if the stores that send a table's rows can run the subquery
    /// as part of a condition. With `is_left`, only the stores check the condition, and the statement no longer needs
    /// the subquery.
    pub(super) fn type_of_answer(&self, table: &Table, query: &Query, is_left: bool) -> Option<ColumnType> {
        let mut here = table_names_in(query);
        let read: Vec<&Table> = here.iter().filter_map(|name| self.table_refs.table(name)).collect();
        // The rows of a replicated table are sent by one store, which has all other replicated tables too.
        let is_one = table.is_replicated();
        if read.is_empty() || !(is_one || self.known.everywhere) || !read.iter().all(|read| read.is_replicated()) {
            return None;
        }
        here.push(table.name.to_ascii_lowercase());
        let is_only_here = |read: &&Table| self.table_refs.is_read_only_at(read.id, &here);
        // Another part of the statement could read such a table in a different state.
        if !read.iter().all(|read| read.id == table.id || is_only_here(read)) {
            return None;
        }
        // A result that may differ between stores can only be used once.
        let is_alone = is_left && is_one && read.iter().all(is_only_here);
        type_of_answer(&self.table_refs, query, is_alone)
            .filter(|kind| kind.is_key() && !kind.is_extended() || *kind == ColumnType::Double)
    }

    /// The size on the volumes of the table to which a reference refers, if it is known. For a table that every store
    /// has, this is 0, because it does not have to be sent.
    fn bytes(&self, name: &str) -> Option<u64> {
        let table = self.table_refs.table(name)?;
        if self.is_on_every_store(name) { Some(0) } else { self.known.bytes.get(&table.id).copied() }
    }

    /// Whether every store has all rows of the table to which a reference refers.
    fn is_on_every_store(&self, name: &str) -> bool {
        self.table_refs.is_given(name)
            || self.known.everywhere && self.table_refs.table(name).is_some_and(Table::is_replicated)
    }
}

/// A small set of tables to send to every store, so that `check` accepts the query. None if no set suffices.
/// `table_refs` are the names of the table references, beginning with the largest table.
///
/// The search begins with all tables except one: the largest one that does not have to be sent, and its counterparts in
/// unions. Then it removes each table that turns out to be unnecessary.
fn fewest_tables(
    query: &Select,
    table_refs: &[(u64, &String)],
    check: &dyn Fn(&BTreeSet<String>) -> Result<LocalQuery, String>,
) -> Option<(BTreeSet<String>, LocalQuery)> {
    let all: BTreeSet<String> = table_refs.iter().map(|(_, name)| String::clone(name)).collect();
    let (mut given, mut local_query) = table_refs.iter().find_map(|(_, largest)| {
        let given = &all - &with_counterparts(query, largest, table_refs);
        let local_query = check(&given).ok()?;
        Some((given, local_query))
    })?;
    for (_, name) in table_refs {
        if given.remove(*name) {
            match check(&given) {
                Ok(better) => local_query = better,
                Err(_) => drop(given.insert(String::clone(name))),
            }
        }
    }
    Some((given, local_query))
}

/// A table reference, and the largest one of each other part of the unions around it. If stores read their own rows in
/// one part of a union, they have to do so in all parts.
fn with_counterparts(query: &Select, name: &str, table_refs: &[(u64, &String)]) -> BTreeSet<String> {
    let mut own = BTreeSet::from([name.to_owned()]);
    // Outer unions come first, so those within their parts see the counterparts.
    for union in query.queries().filter_map(Query::as_set_operation).filter(|set| !set.is_filter()) {
        let parts = union.parts.iter().map(|part| table_names_in(part).into_iter().collect());
        let (with, without): (Vec<BTreeSet<String>>, Vec<_>) = parts.partition(|part| !own.is_disjoint(part));
        for part in without.iter().filter(|_| !with.is_empty()) {
            own.extend(table_refs.iter().map(|(_, name)| *name).find(|name| part.contains(*name)).cloned());
        }
    }
    own
}

impl Columns {
    /// The approximate size of these columns in a table of `bytes`.
    pub fn bytes_of(&self, table: &Table, bytes: u64) -> u64 {
        bytes / width_of(&table.columns) * self.of(table).iter().map(|column| width(&column.kind)).sum::<u64>()
    }
}

/// The approximate size of a row with these columns in bytes, relative to others.
pub(super) fn width_of(columns: &[Column]) -> u64 {
    columns.iter().map(|column| width(&column.kind)).sum::<u64>().max(1)
}

/// The approximate size of a value in bytes, relative to others.
fn width(kind: &ColumnType) -> u64 {
    use ColumnType as Kind;
    match kind {
        Kind::Varchar | Kind::Blob | Kind::List(_) | Kind::Struct(_) => 24,
        _ => 8,
    }
}
