//! Splits the query of a materialized view into partial results and their merge, as for the stores of a cluster.

mod instants;
mod joins;
mod projections;

use std::collections::BTreeMap;

use raftduck_model::catalog::{Incremental, JoinedTable, QualifiedName, input_name};
use raftduck_model::meta::Meta;
use raftduck_model::table::{Column, Table};
use raftduck_model::{ColumnType, TableId};

use self::joins::JoinedTables;
use self::projections::Projections;
use super::group::{SplitQuery, split_groups};
use super::grouping::generated_name;
use super::local::{LocalQuery, groups};
use super::merge::{is_aggregate, is_plain};
use super::opaque::OpaqueCalls;
use super::source::is_deterministic;
use super::table_refs::TableRefs;
use crate::ast::{Expr, Select, Star, TableRef, Visit};
use crate::check::StatementInfo;
use crate::materialized::POSITION;
use crate::node::{reference, rename_table, select, statement, subquery, table};
use crate::sketches::replace_approximations;
use crate::tree::Tree;

/// Functions that may use the session's time zone although no argument has one.
const ZONED_FUNCTIONS: [&str; 6] =
    ["make_timestamptz", "strptime", "time_bucket", "timezone", "to_timestamp", "try_strptime"];

const NOT_SIMPLE: &str = "it is not a single SELECT from tables";

/// What is known of a view besides its query.
pub struct ViewContext<'a> {
    pub key: &'a str,
    /// The names of the query's columns.
    pub names: &'a [String],
    /// The name in the catalog of each table that the query reads, and about how many rows it has.
    pub tables: &'a BTreeMap<TableId, (QualifiedName, u64)>,
    /// The name or alias of the large table, if the user has chosen it.
    pub large_table: Option<&'a str>,
}

/// An [`Incremental`] whose queries are still trees.
pub struct IncrementalQuery {
    source: Input,
    joined: Vec<(Input, Option<Tree>)>,
    partial: Tree,
    merge: Tree,
    is_zoned: bool,
}

/// A table and the columns that are read of it.
type Input = (QualifiedName, Vec<(String, ColumnType)>);

impl IncrementalQuery {
    pub fn into_definition<E>(self, unparse: impl Fn(&Tree) -> Result<String, E>) -> Result<Incremental, E> {
        let mut joined = Vec::new();
        for ((name, columns), probe) in self.joined {
            joined.push(JoinedTable { name, columns, probe: probe.as_ref().map(&unparse).transpose()? });
        }
        let ((source, columns), partial, merge) = (self.source, unparse(&self.partial)?, unparse(&self.merge)?);
        Ok(Incremental { source, columns, joined, partial, merge, is_zoned: self.is_zoned, history: None })
    }
}

/// Splits a resolved query.
///
/// # Errors
/// The reason why the result cannot be merged from partial ones.
pub fn split_incremental(
    mut tree: Tree,
    facts: &StatementInfo,
    catalog: &Meta,
    context: &ViewContext<'_>,
) -> Result<IncrementalQuery, String> {
    let (key, names) = (context.key, context.names);
    let projections = Projections::replace(&mut tree, facts, catalog, context);
    let (facts, catalog) = (&projections.facts, &projections.catalog);
    let context = &ViewContext { key, names, tables: &projections.tables, large_table: context.large_table };
    replace_approximations(&mut tree, catalog);
    let table_refs = TableRefs::assign_names(&mut tree, catalog).ok_or(NOT_SIMPLE)?;
    let calls = OpaqueCalls::hide(&mut tree);
    let query = tree.query().as_select().filter(|_| tree.queries().count() == 1).ok_or(NOT_SIMPLE)?;
    let mut joined = JoinedTables::of(&table_refs, facts, query)?;
    joined.choose_large_table(context)?;
    let mut probes = Vec::from_iter(joined.members.iter().skip(1).map(|member| joined.probe(member).map(statement)));
    let JoinedTables { members, scope, .. } = joined;
    let is_relation = |name: &str| query.relations().any(|it| it.exposed_name().eq_ignore_ascii_case(name));
    if query.exprs().filter_map(Expr::as_star).any(|star| !star.relation.is_empty() && !is_relation(&star.relation)) {
        return Err("it has the * of a struct, whose fields may change".to_owned());
    }
    let split = if groups(query) {
        let local = LocalQuery { scope, is_whole: false, counts_distinct: false };
        let split = split_groups(&table_refs, &local, query, names, key)
            .ok_or("not all of its aggregates can be merged from partial results")?;
        with_stored_names(split, names).ok_or("one of its columns has a reserved name")?
    } else {
        split_rows(query, names, key).ok_or("it has DISTINCT, ORDER BY, LIMIT, UNNEST or a window, and no GROUP BY")?
    };
    let SplitQuery { stores: mut partial, mut rest } = split;
    if let Some(call) = partial.exprs().filter_map(Expr::as_call).find(|call| !is_deterministic(call)) {
        return Err(format!("it calls {}(), which may have another result each time", call.name));
    }
    let restored = calls.restore(&mut partial).and(calls.restore(&mut rest));
    let restored = restored.and(probes.iter_mut().flatten().try_for_each(|probe| calls.restore(probe)));
    restored.ok_or("a lambda's parameter has the name of a column")?;
    let tables = Vec::from_iter(members.iter().map(|member| member.table));
    let is_zoned = is_zoned(&partial, &tables);
    let name_inputs = |text: &mut Tree, hidden: &[&str]| {
        text.visit_relations(|relation| {
            if let Some(place) = tables.iter().position(|table| relation.is_table(&table.name)) {
                let input = input_name(key, place);
                rename_table(relation, &input);
                projections.restore(relation, tables[place], &input, if place == 0 { hidden } else { &[] });
            }
        });
    };
    name_inputs(&mut partial, &[]);
    probes.iter_mut().flatten().for_each(|probe| name_inputs(probe, &POSITION));
    let mut inputs = Vec::new();
    for member in members {
        let (name, _) = context.tables.get(&member.table.id).ok_or(NOT_SIMPLE)?;
        let columns = projections.origins(member.table.id).map_or(member.columns, <[Column]>::to_vec);
        let columns = columns.into_iter().map(|Column { name, kind, .. }| (name, kind));
        inputs.push((name.clone(), Vec::from_iter(columns)));
    }
    let mut inputs = inputs.into_iter();
    let source = inputs.next().ok_or(NOT_SIMPLE)?;
    Ok(IncrementalQuery { source, joined: inputs.zip(probes).collect(), partial, merge: statement(rest), is_zoned })
}

/// Renames the columns between the two steps. Stores could not compute a partial result whose names they use themselves.
fn with_stored_names(SplitQuery { mut stores, mut rest }: SplitQuery, names: &[String]) -> Option<SplitQuery> {
    let mut renamed = BTreeMap::new();
    stores.visit_selects(|select| {
        for item in &mut select.items {
            let stored = format!("stored_{}", item.alias);
            renamed.insert(std::mem::replace(&mut item.alias, stored.clone()), stored);
        }
    });
    rest.visit_exprs(|node| {
        if let Some(stored) = node.unqualified_name().and_then(|name| renamed.get(name)) {
            node.kind = reference(stored).kind;
        }
    });
    let is_taken = renamed.values().any(|stored| names.iter().any(|name| name.eq_ignore_ascii_case(stored)));
    (!is_taken).then_some(SplitQuery { stores, rest })
}

/// Splits a query that filters and computes each row by itself. Its partial results only have to be concatenated.
fn split_rows(query: &Select, names: &[String], input: &str) -> Option<SplitQuery> {
    let is_by_row = query.modifiers.is_empty() && query.qualify.is_none() && query.root_values().all(is_plain);
    let columns: Vec<String> = (0..names.len()).map(|place| generated_name("value", place)).collect();
    let items = columns.iter().zip(names).map(|(column, name)| reference(column).named(name)).collect();
    is_by_row.then(|| SplitQuery {
        stores: statement(select(vec![Expr::new(Star::default())], subquery(query.clone(), "computed", columns))),
        rest: select(items, table(input)),
    })
}

impl Select {
    fn root_values(&self) -> impl Iterator<Item = &Expr> {
        self.items.iter().chain(&self.where_clause)
    }
}

/// Whether a query over these tables may have other rows in another time zone.
fn is_zoned(query: &Tree, tables: &[&Table]) -> bool {
    let joins = || query.relations().filter_map(TableRef::as_join);
    let mut values = query.selects().flat_map(Select::root_values).chain(joins().flat_map(|join| &join.condition));
    !values.all(|value| ignores_zone(value, tables))
        || joins().flat_map(|join| &join.using).any(|name| has_zone(name, tables))
}

/// Whether a column of this name may be or contain a TIMESTAMPTZ.
fn has_zone(name: &str, tables: &[&Table]) -> bool {
    let mut columns = tables.iter().filter_map(|table| table.column(name));
    columns.any(|(_, column)| column.kind.contains(&|kind| *kind == ColumnType::TimestampTz))
}

/// Whether an expression is known to have the same value in every time zone.
fn ignores_zone(value: &Expr, tables: &[&Table]) -> bool {
    let keeps_instants = value.as_call().is_some_and(|call| {
        // Without a third argument, buckets begin at times in UTC.
        is_aggregate(&call.name) || value.calls("time_bucket") && call.arguments.len() == 2
    });
    if keeps_instants {
        return value.operands().all(|operand| ignores_zone(operand, tables));
    }
    let is_zoned = |node: &Expr| {
        let kind = node.as_type().map(|kind| kind.name.to_ascii_uppercase()).unwrap_or_default();
        let is_plain_bucket = node.calls("time_bucket") && node.operands().count() == 2;
        node.possible_columns().any(|name| has_zone(name, tables))
            || kind.ends_with("TZ")
            || kind.ends_with("WITH TIME ZONE")
            || !is_plain_bucket && ZONED_FUNCTIONS.iter().any(|name| node.calls(name))
    };
    value.is_column() || !value.has(is_zoned) || instants::is_instant(value, tables)
}
