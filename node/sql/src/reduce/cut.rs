//! Splits a statement that no store can run alone into queries for the stores, and a statement that runs on their
//! answers.
//!
//! The queries in the statement are visited from the outermost inwards. If the stores can run a query
//! ([`super::local`]), they do, and the rest of it reads their answers. Of the remaining tables, stores send the rows
//! that the statement can need ([`remaining`]).

mod broadcast;
mod candidates;
mod common;
mod contained;
mod divide;
mod duplicates;
mod exchange;
mod inputs;
mod pivots;
mod ranges;
mod remaining;
mod reuse;
mod second_stage;
mod set_operations;
mod set_order;
mod sort;
mod statistics;
mod top_groups;
mod unused_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raftduck_model::ids::{SchemaVersion, TableId};
use raftduck_model::meta::Meta;
use raftduck_model::table::{Column, Table};

pub use self::divide::Division;
use self::inputs::Inputs;
pub use self::statistics::{GroupEstimate, TableStatistics};
use super::columns::name_columns;
use super::group::{SplitQuery, split_groups};
use super::inline::inline;
use super::local::{LocalQuery, groups};
use super::names::{self, Describe, result_names};
use super::pushdown::Pushdown;
use super::scope::expand_where_aliases;
use super::source::conditions;
use super::states::without_states;
use super::stored_groups::filter_stored_groups;
use super::table_refs::{TableRefs, clause_names_in, rename, table_names_in};
use super::whole::whole;
use crate::ast::{Expr, LiteralKind, Node, NodeMut, Query, Select, TableKind, Visit};
use crate::check::check;
use crate::file_tables::is_file_table;
use crate::limits::{keep_limits, remove_zero_offsets};
use crate::node::{conjunction, constant, reference, select, statement, table};
use crate::params::Params;
use crate::plan::{Destination, Merge, Shipment, as_sent};
use crate::tree::Tree;

/// What is known about the tables and the stores when a statement is split.
pub struct SplitContext<'a> {
    /// The tables of the statement.
    pub catalog: &'a Meta,
    /// The size in bytes of one copy of each table on the volumes, if it is known.
    pub bytes: &'a BTreeMap<TableId, u64>,
    /// Those that are known.
    pub statistics: &'a BTreeMap<TableId, Arc<TableStatistics>>,
    /// Whether the stores accept tables as input for a query.
    pub can_broadcast: bool,
    /// Whether such a table may be the groups of a large one, whose size is only guessed.
    pub can_broadcast_groups: bool,
    /// Whether every store that will be asked has its replica of the replicated tables.
    pub everywhere: bool,
    /// The size in bytes from which on stores exchange the rows of a table instead of sending all of them to the query
    /// process. None if they cannot.
    pub min_exchange_bytes: Option<u64>,
    /// The same for giving them to a query process on their own worker, if no store may run what reads them.
    pub min_contained_bytes: Option<u64>,
    pub division: Division,
}

/// A statement that was split into queries for the stores, in this order, and the statement for their answers.
pub struct Cut {
    /// What the stores send, and the query that they run for it.
    pub steps: Vec<(Shipment, Tree)>,
    /// The statement to run on what the stores send.
    pub statement: Tree,
    /// The last step's [`Shipment::merge`], and the query for it.
    pub merge: Option<(Merge, Tree)>,
    /// Why stores cannot do more of the statement, for EXPLAIN.
    pub refused: Vec<String>,
    /// The approximate size of the tables of which the query process gets all rows.
    pub gathered_bytes: u64,
    /// The most groups that the query process merges for one of the steps.
    pub gathered_groups: GroupEstimate,
    /// Whether stores may send less if they divide more of the work: see [`Division`].
    pub can_divide: bool,
}

/// The passes that simplify a statement, in their order. Each leaves its result the same.
const SIMPLIFYING_PASSES: &[fn(&mut Tree)] =
    &[remove_zero_offsets, inline, set_order::order_by_number, unused_order::remove_unused_orders];

/// The passes that follow once each table reference has its own name and its columns are known.
const RESOLVING_PASSES: &[fn(&TableRefs<'_>, &mut Tree)] = &[filter_stored_groups, expand_where_aliases, name_columns];

/// The last passes, which move queries to the stores and leave what reads their answers.
const SPLITTING_PASSES: &[fn(&mut Splitter<'_, '_>, &mut Tree)] = &[
    |splitter, tree| splitter.select_from_set_operations(tree),
    |splitter, tree| splitter.run_local_queries(tree),
    |splitter, tree| splitter.contain_large_tables(tree),
    |splitter, tree| splitter.exchange_large_tables(tree),
];

/// Splits a statement. Returns `None` if it has to run on its tables as they are.
pub fn cut(mut tree: Tree, known: &SplitContext<'_>, describe: &mut Describe<'_>) -> Option<Cut> {
    if !names::alias_subqueries(&mut tree, known.catalog, describe) {
        return None;
    }
    // A WITH clause that is inlined can see other clauses there. So a clause that DuckDB refuses could become valid.
    if !clause_names_in(&tree).is_empty() && !names::is_accepted(&tree, known.catalog, describe) {
        return None;
    }
    SIMPLIFYING_PASSES.iter().for_each(|pass| pass(&mut tree));
    pivots::group_pivots(&mut tree, known.catalog, describe);
    let table_refs = TableRefs::assign_names(&mut tree, known.catalog)?;
    RESOLVING_PASSES.iter().for_each(|pass| pass(&table_refs, &mut tree));
    if known.catalog.tables.keys().any(|id| is_file_table(*id)) {
        // Stores have no files, so they only filter their own tables.
        let mut splitter = Splitter::new(table_refs, known, describe);
        let rest = splitter.ship_rest(tree)?;
        return Some(Cut { merge: None, ..splitter.into_cut(rest) });
    }
    if known.min_exchange_bytes.is_some() && known.division.exchanges_groups(&tree) {
        let first = SplitContext { division: Division { many_groups: false, ..known.division }, ..*known };
        let mut splitter = Splitter::new(table_refs.clone(), &first, describe);
        if let Some(rest) = splitter.split_statement(tree.clone()).and_then(|rest| splitter.add_second_stage(&rest)) {
            return Some(Cut { can_divide: false, ..splitter.into_cut(rest) });
        }
    }
    let mut splitter = Splitter::new(table_refs, known, describe);
    let rest = splitter.split_statement(tree)?;
    Some(splitter.into_cut(rest))
}

/// The outermost SELECTs in a part of the tree, beginning with the last one. Each comes with whether its reader ignores
/// duplicate rows.
fn queries(part: &mut impl Visit) -> Vec<(&mut Select, bool)> {
    let mut left: Vec<_> = part.roots_mut().into_iter().map(|node| (node, false)).collect();
    let mut found = Vec::new();
    while let Some((node, is_set)) = left.pop() {
        match node {
            NodeMut::Query(Query::Select(query)) => found.push((&mut **query, is_set)),
            node => left.extend(duplicates::children(node)),
        }
    }
    found
}

/// The [`queries`] in each clause of a query. The clauses' order decides how the tables with answers are numbered.
fn inner_queries(query: &mut Select) -> Vec<(&mut Select, bool)> {
    let clauses = [
        queries(&mut query.with),
        queries(&mut query.from),
        queries(&mut query.group_by),
        queries(&mut query.having),
        queries(&mut query.modifiers),
        queries(&mut query.qualify),
        queries(&mut query.items),
        queries(&mut query.where_clause),
    ];
    clauses.into_iter().flatten().collect()
}

/// What the stores send, and the query that they run for it.
type Step = (Shipment, Tree);

/// Why stores cannot run a query: a reason for EXPLAIN, or `None` if the reason would not help users.
type Obstacle = Option<String>;

/// The state while a statement is being split.
struct Splitter<'a, 'b> {
    table_refs: TableRefs<'a>,
    known: &'a SplitContext<'a>,
    describe: &'a mut Describe<'b>,
    /// The tables that will contain the stores' answers.
    answers: Vec<Table>,
    steps: Vec<Step>,
    refused: Vec<String>,
    gathered_groups: GroupEstimate,
    /// Those of `answers` whose groups have to be merged, by name in lower case. With the distinct values of each key.
    group_keys: BTreeMap<String, Vec<Option<u64>>>,
}

/// The tables whose rows a tree needs.
struct Needed<'t> {
    /// Each table, with a filter for its rows if there is one.
    tables: Vec<(&'t Table, Option<Pushdown<'t>>)>,
    /// The tree without the conditions that the stores check.
    rest: Tree,
}

impl<'a, 'b> Splitter<'a, 'b> {
    fn new(table_refs: TableRefs<'a>, known: &'a SplitContext<'a>, describe: &'a mut Describe<'b>) -> Self {
        let (answers, steps, refused, gathered_groups, group_keys) = Default::default();
        Self { table_refs, known, describe, answers, steps, refused, gathered_groups, group_keys }
    }

    /// Adds all steps, and returns the statement that runs on what they send.
    fn split_statement(&mut self, mut tree: Tree) -> Option<Tree> {
        SPLITTING_PASSES.iter().for_each(|pass| pass(self, &mut tree));
        self.ship_rest(tree)
    }

    fn into_cut(mut self, mut statement: Tree) -> Cut {
        self.steps.iter_mut().for_each(|(sent, query)| ranges::mark_ranges(query, &sent.reads));
        self.share_merges(&mut statement);
        let merge = sort::sort_on_stores(&self.steps, &statement, self.describe);
        for tree in self.steps.iter_mut().map(|(_, query)| query).chain([&mut statement]) {
            keep_limits(tree);
        }
        let is_gathered =
            |(sent, query): &&Step| sent.destination == Destination::Process && remaining::has_all_rows(query);
        let gathered_bytes = self.steps.iter().filter(is_gathered).map(|step| self.bytes_sent(step)).sum();
        let can_divide = self.known.division.may_help(&statement);
        let Self { steps, refused, gathered_groups, .. } = self;
        Cut { steps, statement, merge, refused, gathered_bytes, gathered_groups, can_divide }
    }

    /// Replaces the queries that stores can run on their own partitions, from the outermost inwards.
    fn run_local_queries(&mut self, tree: &mut Tree) {
        let mut left: Vec<_> = queries(tree).into_iter().map(|query| (query, true)).collect();
        while let Some(((query, is_set), is_outermost)) = left.pop() {
            match self.run_on_stores(query, is_set) {
                Ok(rest) => *query = rest,
                // The reasons for inner queries are mostly the same, so they are not reported.
                Err(why) if is_outermost => self.refused.extend(why),
                Err(_) => {}
            }
            left.extend(inner_queries(query).into_iter().map(|query| (query, false)));
        }
    }

    /// Makes the stores run a query, and returns the rest of it, which reads their answers. With `is_set`, its reader
    /// ignores duplicate rows.
    fn run_on_stores(&mut self, query: &Select, is_set: bool) -> Result<Select, Obstacle> {
        if let Some(rest) = self.divide(query) {
            return Ok(rest);
        }
        // If a query reads a single table and does not group, the stores would send the same rows as for the table
        // alone.
        let is_simple = table_names_in(query).len() < 2 && !groups(query) && !query.has(Expr::is_window);
        if is_simple && !matches!(query.from.kind, TableKind::Subquery(_) | TableKind::Join(_)) {
            return Err(None);
        }
        let tables_to_send = self.tables_to_send(query);
        if matches!(tables_to_send, Err(None)) {
            return Err(None);
        }
        let is_cheap =
            |(given, local_query): &(_, LocalQuery)| local_query.is_whole || self.are_cheap_to_send(query, given);
        let in_place = self.known.division.in_place;
        if !tables_to_send.as_ref().is_ok_and(is_cheap)
            && groups(query)
            && let Some((rest, called)) = self.group_before_join(query)
        {
            // Stores would still send the rows of the other tables. To divide them in place, each would scan them all.
            let exchanged = if in_place { None } else { self.exchange_similar_tables(query) };
            if let Some(rest) = exchanged.or_else(|| self.join_groups_on_stores(&rest, &called)) {
                return Ok(rest);
            }
            if !in_place || tables_to_send.is_err() {
                return Ok(rest);
            }
        }
        let (given, local_query) = tables_to_send?;
        let distinct = is_set.then(|| self.without_duplicates(query)).flatten();
        let query = distinct.as_ref().unwrap_or(query);
        if !in_place && self.may_multiply_rows(query, &given) {
            return Err(Some("it joins tables of similar size, and may have more rows than they do".to_owned()));
        }
        self.ask(query, &given, &local_query)
    }

    /// Makes stores return the rows of a query, or groups of them, and returns the rest of the query, which reads that.
    fn ask(&mut self, query: &Select, given: &BTreeSet<String>, local_query: &LocalQuery) -> Result<Select, Obstacle> {
        let names = result_names(&self.table_refs, self.describe, query).ok_or(None)?;
        let answers = self.table_refs.unused_name("answers");
        let split = self.split(query, local_query, &names, &answers);
        let SplitQuery { stores, rest } =
            split.ok_or_else(|| Some("its result cannot be merged from partial results".to_owned()))?;
        let partial = stores.query().as_select().filter(|_| !local_query.is_whole);
        let estimate = partial.and_then(|partial| self.estimate_groups(partial)).unwrap_or_default();
        let keys = partial.map(|partial| self.distinct_keys(partial)).unwrap_or_default();
        let inputs = self.plan_inputs(stores, given, None).ok_or(None)?;
        let reads = self.own_tables(query, &inputs);
        let rest = self.add_answers(&answers, inputs, reads, rest)?;
        self.gathered_groups = self.gathered_groups.max(estimate);
        // Otherwise the rest reads earlier answers.
        if !keys.is_empty() && self.answers.last().is_some_and(|table| table.name == answers) {
            self.group_keys.insert(answers.to_ascii_lowercase(), keys);
        }
        Ok(rest)
    }

    /// The tables of a query that stores read from their own partitions, and not from `inputs`.
    fn own_tables(&self, query: &Select, inputs: &Inputs) -> Vec<Table> {
        let named = table_names_in(&inputs.query);
        let is_named = |table: &Table| named.contains(&table.name.to_ascii_lowercase());
        self.table_refs.read(query).into_iter().filter(is_named).collect()
    }

    /// Splits a query into one for the stores, and the rest of it, which reads the table `answers`. `names` are the
    /// names of its columns.
    fn split(&self, query: &Select, local_query: &LocalQuery, names: &[String], answers: &str) -> Option<SplitQuery> {
        let whole = if local_query.is_whole { whole(&local_query.scope, query, names, answers) } else { None };
        // Once all groups are there, they can also be ordered by expressions over their aggregates, for example.
        let halves = || split_groups(&self.table_refs, local_query, query, names, answers);
        whole.or_else(|| groups(query).then(halves)?)
    }

    /// Adds the steps for a query of the stores, which reads `reads` besides its inputs, and returns the `rest` of the
    /// original query. That reads the answers.
    fn add_answers(
        &mut self,
        answers: &str,
        inputs: Inputs,
        reads: Vec<Table>,
        mut rest: Select,
    ) -> Result<Select, Obstacle> {
        if let Some(sent) = find_same_query(self.steps.iter(), &inputs.query, Destination::Process) {
            rename(&mut rest, &|known| known.eq_ignore_ascii_case(answers).then(|| sent.name.clone()));
            return Ok(rest);
        }
        if let Some((mut rest, sent)) = reuse::reuse_groups(&self.steps, &inputs.query, &rest) {
            rename(&mut rest, &|known| known.eq_ignore_ascii_case(answers).then(|| sent.clone()));
            return Ok(rest);
        }
        let shipment = self.shipment_of(answers, &inputs, reads)?;
        self.table_refs.reserve_name(answers);
        self.answers.push(shipment.table.clone());
        self.steps.extend(inputs.steps.into_iter().chain([(shipment, inputs.query)]));
        Ok(rest)
    }

    /// The shipment of a table `name` with the stores' answers to a query, which reads `reads` besides its inputs.
    fn shipment_of(&mut self, name: &str, inputs: &Inputs, reads: Vec<Table>) -> Result<Shipment, Obstacle> {
        let tables: Vec<Table> = reads.iter().chain(&inputs.tables).cloned().collect();
        let mut sent = self.steps.iter().chain(&inputs.steps).map(|(sent, _)| sent);
        let is_input = |sent: &Shipment| inputs.tables.iter().any(|table| table.name == sent.table.name);
        let is_in_process = sent.any(|sent| sent.destination.is_exchange() && is_input(sent));
        if !is_in_process && !may_run(&inputs.query, &tables) {
            return Err(Some("it has a part that no store may run".to_owned()));
        }
        let columns = (self.describe)(&inputs.query, &tables).ok_or(None)?;
        let inputs = inputs.tables.iter().map(|table| table.name.clone()).collect();
        Ok(Shipment { inputs, is_reduced: true, ..Shipment::of(table_of(name, columns), reads) })
    }

    /// Which rows of these tables a tree needs. A table that only subqueries read is not needed if stores run these
    /// subqueries.
    fn needed<'t>(&self, tree: &'t Tree, tables: Vec<&'t Table>) -> Needed<'t> {
        let pushdowns: Vec<Option<Pushdown<'t>>> =
            tables.iter().copied().map(|table| self.pushdown(tree, table)).collect();
        let rest = without(tree, &pushdowns);
        let left = table_names_in(&rest);
        let tables = tables.into_iter().zip(pushdowns);
        let tables = tables.filter(|(table, _)| left.contains(&table.name.to_ascii_lowercase())).collect();
        Needed { tables, rest }
    }

    /// A filter for the rows of a table that a tree needs, if a store may run it.
    fn pushdown<'t>(&self, tree: &'t Tree, table: &'t Table) -> Option<Pushdown<'t>> {
        if is_file_table(table.id) {
            return None;
        }
        Pushdown::find(tree, table, &|query, is_left| self.type_of_answer(table, query, is_left)).filter(|pushdown| {
            may_run(&self.with_catalog_names(pushdown.ask(&table.columns)), &self.table_refs.read(tree))
        })
    }

    fn with_catalog_names(&self, mut query: Tree) -> Tree {
        self.table_refs.for_stores(&mut query, &BTreeMap::new());
        query
    }

    /// The step in which stores send these columns of a table.
    fn step(&self, table: &Table, columns: Vec<Column>, pushdown: Option<&Pushdown<'_>>) -> Option<Step> {
        let (sent, name) = (as_sent(table, columns), self.table_refs.catalog_name(&table.name)?);
        let query = match pushdown {
            Some(pushdown) => pushdown.ask(&sent.columns),
            None => all_rows(name, &sent.columns),
        };
        let reads = self.table_refs.read(&query);
        // A table with another name is sent more than once, perhaps with changes in between.
        let is_reduced = name != table.name || pushdown.is_some_and(Pushdown::is_complex);
        Some((Shipment { is_reduced, ..Shipment::of(sent, reads) }, self.with_catalog_names(query)))
    }
}

/// The table that another step fills with the same query and for the same destination, so that the rows are sent only
/// once.
fn find_same_query<'s>(
    mut steps: impl Iterator<Item = &'s Step>,
    query: &Tree,
    destination: Destination,
) -> Option<&'s Table> {
    let (sent, _) = steps.find(|(sent, other)| sent.destination == destination && other == query)?;
    Some(&sent.table)
}

/// Whether a store may run a query over these tables.
fn may_run(query: &Tree, tables: &[Table]) -> bool {
    let facts = check(&without_states(query), &catalog_of(tables.iter().cloned()));
    facts.is_ok_and(|facts| facts.needs_process(&Params::default()).is_none())
}

/// The columns that a tree may read, by the names of its tables in lower case.
fn read_columns(tree: &Tree, tables: impl Iterator<Item = Table>) -> Option<BTreeMap<String, Vec<Column>>> {
    let catalog = catalog_of(tables);
    let facts = check(&without_states(tree), &catalog).ok()?;
    let read = facts.tables.iter().filter_map(|(id, read)| {
        let table = catalog.tables.get(id)?;
        Some((table.name.to_ascii_lowercase(), read.of(table)))
    });
    Some(read.collect())
}

/// A catalog that contains only these tables, with new ids.
fn catalog_of(tables: impl Iterator<Item = Table>) -> Meta {
    (1..).map(TableId).zip(tables).map(|(id, table)| Table { id, ..table }).collect()
}

fn table_of(name: &str, columns: Vec<Column>) -> Table {
    Table { id: TableId(0), name: name.to_owned(), version: SchemaVersion(1), columns, ..Table::default() }
}

fn all_rows(name: &str, columns: &[Column]) -> Tree {
    statement(select(columns.iter().map(|column| reference(&column.name)).collect(), table(name)))
}

/// The tree without the conditions that the stores check.
fn without(tree: &Tree, pushdowns: &[Option<Pushdown<'_>>]) -> Tree {
    let done: Vec<&Expr> = pushdowns.iter().flatten().flat_map(|pushdown| pushdown.done.iter().copied()).collect();
    let mut rest = tree.clone();
    if !done.is_empty() {
        let is_done = |expr: &Expr| done.iter().any(|condition| std::ptr::eq(*condition, expr));
        remove_conditions(Node::Query(tree.query()), NodeMut::Query(rest.query_mut()), &is_done);
    }
    rest
}

/// Removes conditions from the copy of a node. `is_done` recognises them in the original.
fn remove_conditions(original: Node<'_>, mut copy: NodeMut<'_>, is_done: &dyn Fn(&Expr) -> bool) {
    for (original, copy) in original.children().into_iter().zip(copy.children()) {
        remove_conditions(original, copy, is_done);
    }
    match (original, copy) {
        (Node::Expr(original), NodeMut::Expr(copy)) if is_done(original) => {
            *copy = constant(LiteralKind::Boolean, "true")
        }
        // Without these constants, the rest is easier to read.
        (Node::Query(Query::Select(original)), NodeMut::Query(Query::Select(copy))) => {
            let pairs = conditions(&original.where_clause).into_iter().zip(conditions(&copy.where_clause));
            let left = pairs.filter(|(original, _)| !is_done(original)).map(|(_, copy)| copy.clone());
            copy.where_clause = conjunction(left.collect());
        }
        _ => {}
    }
}
