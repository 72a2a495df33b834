//! Resolves the names in a query: follows the search path, and replaces views, macros and named types by their
//! definitions.
//!
//! All later steps know only tables, in one schema. So a table gets a *flat name*, `schema.table`, unless it is in `main`
//! and has no dot. No schema's name has a dot, so a flat name means the same table in every statement.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use raftduck_model::access::Rights;
use raftduck_model::catalog::{Catalog, Object, ObjectKind, QualifiedName, SearchPath};
use raftduck_model::{Column, ObjectId, Table, TableId, json_depth};

use crate::ast::{Expr, Location, NodeMut, Query, Select, TableKind, TableRef, Visit};
use crate::check::CheckError;
use crate::materialized::Coverage;
use crate::node::{select, statement};
use crate::reduce::has_states;
use crate::tree::{Tree, TreeError};

mod changes;
mod columns;
mod expression;
mod files;
mod guard;
mod lookup;
mod macros;
mod promql;
mod qualify;
mod relation;
mod timescale;

pub use columns::quote_stars;
pub use files::{FileCall, FileFormat, FileTable};
use lookup::Lookup;
pub use lookup::{BuiltInNames, storage_path, view_path};
pub use promql::{Authority, MetricTables, PromqlCall};
pub use qualify::{Qualified, qualify_condition, qualify_new, qualify_stored};

/// The limit of all definitions and arguments that are copied into a tree, in bytes of JSON.
const COPIED_BYTES: usize = 8 << 20;
/// How deep a copy may end, in brackets of JSON. Together with the limit of parsed trees, it bounds the recursion.
const COPIED_DEPTH: usize = 900;
/// A node takes about this many brackets.
const BRACKETS_PER_NODE: usize = 3;

/// What only DuckDB knows of its SQL.
pub trait Dialect {
    type Error;

    /// DuckDB's `json_serialize_sql`, after [`quote_stars`].
    fn parse(&self, sql: &str) -> Result<String, Self::Error>;
    /// DuckDB's `json_deserialize_sql`.
    fn unparse(&self, json: &str) -> Result<String, Self::Error>;
    fn built_in_names(&self) -> Result<&BuiltInNames, Self::Error>;
}

/// What resolving needs besides the catalog.
pub trait Environment: Dialect<Error: From<CheckError> + From<TreeError>> {
    /// The table whose rows a statement changes, if it reads this one in its place.
    fn target_of(&self, stand_in: &Table) -> Option<&Table>;
    /// One of the cluster's own tables. Those of the schema `system` can be called like functions.
    fn system_table(&self, name: &QualifiedName) -> Option<Table>;
    /// The stored segments to read for an incremental materialized view.
    fn coverage(&self, view: ObjectId) -> Option<&Coverage>;
    /// The columns of the files that a call names, once they are known.
    fn file_columns(&self, call: &FileCall) -> Option<&[Column]>;
}

#[derive(Default, Debug)]
pub struct Resolution {
    /// All tables that the tree reads, under their flat names. None if later steps can use the catalog as it is.
    pub tables: Option<Vec<Table>>,
    pub is_changed: bool,
    /// The incremental materialized views that it reads.
    pub incremental_views: BTreeSet<ObjectId>,
    /// Whether the states of aggregates in the tree, if any, all come from such views. Users may make none.
    pub has_trusted_states: bool,
    /// The resolved queries of the views and policies that could see other columns of the statement. Each has to
    /// bind alone: if its table has lost a column, the reader could supply one of that name.
    pub lateral_views: BTreeSet<String>,
    /// Whether views or policies keep some of the rows or columns that it reads from the session.
    pub is_guarded: bool,
    /// The tables and views that it names, also through others.
    pub names: BTreeSet<String>,
    pub promql_calls: Vec<PromqlCall>,
    /// While the environment lacks the columns of one of them, the tree is only good for finding these.
    pub file_tables: Vec<FileTable>,
    /// Whether a function of TimescaleDB was rewritten.
    pub calls_timescale: bool,
}

/// Rewrites the tree so that it names only tables, by their flat names.
pub fn resolve<E: Environment>(
    tree: &mut Tree,
    catalog: &Catalog,
    path: &SearchPath,
    environment: &E,
) -> Result<Resolution, E::Error> {
    resolve_in(tree, catalog, path, Scope { path: path.clone(), ..Scope::default() }, Vec::new(), environment)
}

/// The same for the body of a macro, whose arguments are not known yet.
pub fn resolve_body<E: Environment>(
    tree: &mut Tree,
    catalog: &Catalog,
    path: &SearchPath,
    environment: &E,
) -> Result<Resolution, E::Error> {
    let scope = Scope { path: path.clone(), lacks_arguments: true, ..Scope::default() };
    resolve_in(tree, catalog, path, scope, Vec::new(), environment)
}

/// `path` is the session's.
fn resolve_in<E: Environment>(
    tree: &mut Tree,
    catalog: &Catalog,
    path: &SearchPath,
    scope: Scope<'_>,
    readers: Vec<Arc<Rights>>,
    environment: &E,
) -> Result<Resolution, E::Error> {
    let none = BuiltInNames::default();
    let may_hide = |kind| matches!(kind, ObjectKind::Macro | ObjectKind::TableMacro | ObjectKind::Type);
    let needs_built_in = catalog.objects.iter().any(|object| may_hide(object.definition.kind()));
    let mut resolver = Resolver {
        catalog,
        built_in: if needs_built_in { environment.built_in_names()? } else { &none },
        environment,
        session: path,
        scope,
        clauses: Vec::new(),
        column_names: Vec::new(),
        named_with_schema: BTreeSet::new(),
        lateral_views: BTreeSet::new(),
        names: BTreeSet::new(),
        readers,
        promql_calls: Vec::new(),
        file_tables: Vec::new(),
        calls_timescale: false,
        filtered_tables: 0,
        expanding: Vec::new(),
        parsed: HashMap::new(),
        tables: BTreeMap::new(),
        incremental_views: BTreeSet::new(),
        has_user_states: has_states(tree),
        hidden_names: 0,
        changes: 0,
        depth: 0,
        copied_bytes: 0,
    };
    resolver.note_column_names(tree);
    resolver.part(tree)?;
    let is_changed = resolver.changes > 0;
    // The query of a materialized view is also resolved only to check rights.
    resolver.file_tables.retain(|files| resolver.tables.contains_key(&files.table));
    // Later steps must not know of hidden tables, not even by the name of a WITH clause.
    let tables = (is_changed || path.visible.is_some()).then(|| resolver.tables.into_values().collect());
    let has_trusted_states = !resolver.incremental_views.is_empty() && !resolver.has_user_states;
    let (incremental_views, lateral_views) = (resolver.incremental_views, resolver.lateral_views);
    let is_guarded = resolver.hidden_names > 0;
    Ok(Resolution {
        tables,
        is_changed,
        incremental_views,
        has_trusted_states,
        lateral_views,
        is_guarded,
        names: resolver.names,
        promql_calls: resolver.promql_calls,
        file_tables: resolver.file_tables,
        calls_timescale: resolver.calls_timescale,
    })
}

struct Resolver<'a, E> {
    catalog: &'a Catalog,
    built_in: &'a BuiltInNames,
    environment: &'a E,
    session: &'a SearchPath,
    scope: Scope<'a>,
    /// The names of the WITH clauses around the current node.
    clauses: Vec<String>,
    /// Keywords such as `current_schema` that are names of columns in the statement, or in the current view or policy.
    column_names: Vec<&'static str>,
    /// The names that may be those of tables in columns such as `s.t.c`, in lower case.
    named_with_schema: BTreeSet<String>,
    lateral_views: BTreeSet<String>,
    names: BTreeSet<String>,
    /// Those who read the materialized views around the current node. Their policies apply too.
    readers: Vec<Arc<Rights>>,
    promql_calls: Vec<PromqlCall>,
    file_tables: Vec<FileTable>,
    calls_timescale: bool,
    /// How often policies have applied.
    filtered_tables: usize,
    /// The views and the guarded tables around the current node, each with the rights within it.
    expanding: Vec<(QualifiedName, Arc<Rights>)>,
    parsed: HashMap<String, String>,
    tables: BTreeMap<TableId, Table>,
    incremental_views: BTreeSet<ObjectId>,
    has_user_states: bool,
    /// How often it reads a relation of which the session may not see all.
    hidden_names: usize,
    changes: usize,
    depth: usize,
    copied_bytes: usize,
}

/// What names mean in the statement itself, or in one view.
#[derive(Default)]
struct Scope<'a> {
    path: SearchPath,
    /// The view or macro whose text has the current node.
    within: Option<&'a Object>,
    /// Whether the current node is in a join or an expression, where a subquery can see the columns around it.
    is_lateral: bool,
    /// The number of [`Resolver::clauses`] outside of the view or macro.
    hidden_clauses: usize,
    /// The relations of the queries around the current node, the innermost last.
    relations: Vec<columns::Binding>,
    /// The guarded relations of the current SELECT.
    guarded: Vec<guard::Guarded>,
    /// The arguments of the macro whose body this is.
    arguments: Vec<macros::BoundArgument>,
    /// Whether this is the body of a macro that is only being defined. Its parameters look like columns.
    lacks_arguments: bool,
}

/// Whether an item keeps the name of its column if the names in it change.
fn is_named(item: &Expr) -> bool {
    !item.alias.is_empty() || item.is_column() || item.has_outside_subqueries(Expr::is_star)
}

/// The name that DuckDB gives to the column of any other item.
fn column_name<D: Dialect>(dialect: &D, item: Expr) -> Result<String, D::Error> {
    let text = dialect.unparse(&statement(select(vec![item], TableRef::default())).to_json())?;
    Ok(text.strip_prefix("SELECT ").unwrap_or(&text).to_owned())
}

impl<'a, E: Environment> Resolver<'a, E> {
    fn lookup(&self) -> Lookup<'a, '_> {
        Lookup { catalog: self.catalog, built_in: self.built_in, path: &self.scope.path, within: self.scope.within }
    }

    fn part(&mut self, part: &mut impl Visit) -> Result<(), E::Error> {
        self.nodes(part.roots_mut())
    }

    fn nodes(&mut self, nodes: Vec<NodeMut<'_>>) -> Result<(), E::Error> {
        self.depth += 1;
        let is_lateral = self.scope.is_lateral;
        for node in nodes {
            self.scope.is_lateral |= match &node {
                NodeMut::Query(_) => false,
                NodeMut::Table(table) => table.as_join().is_some(),
                NodeMut::Expr(_) => true,
            };
            match node {
                NodeMut::Query(query) => self.query(query),
                NodeMut::Table(table) => self.relation(table),
                NodeMut::Expr(expr) => self.expression(expr),
            }?;
            self.scope.is_lateral = is_lateral;
        }
        self.depth -= 1;
        Ok(())
    }

    /// WITH clauses have the same scopes as in [`crate::check()`].
    fn query(&mut self, node: &mut Query) -> Result<(), E::Error> {
        let (clauses, relations) = (self.clauses.len(), self.scope.relations.len());
        let mut with = node.replace_with_clauses(Vec::new());
        for clause in &mut with {
            self.part(clause)?;
            self.clauses.push(clause.name.clone());
        }
        match node {
            Query::Select(select) => self.select(select)?,
            Query::Recursive(recursive) => {
                let mut step = std::mem::take(&mut recursive.step);
                self.part(&mut **recursive)?;
                self.clauses.push(recursive.name.clone());
                self.part(&mut step)?;
                recursive.step = step;
            }
            Query::SetOperation(set) => self.part(&mut **set)?,
            // The check refuses these.
            Query::Other(_) => {}
        }
        node.replace_with_clauses(with);
        self.clauses.truncate(clauses);
        self.scope.relations.truncate(relations);
        Ok(())
    }

    fn select(&mut self, node: &mut Select) -> Result<(), E::Error> {
        let (mut from, mut items) = (std::mem::take(&mut node.from), std::mem::take(&mut node.items));
        let outer = std::mem::take(&mut self.scope.guarded);
        self.part(&mut from)?;
        let guarded = std::mem::replace(&mut self.scope.guarded, outer);
        items.iter_mut().try_for_each(|item| self.item(item))?;
        self.part(node)?;
        (node.from, node.items) = (from, items);
        if self.tables.values().any(|table| table.time_travel.is_some() && node.from.is_table(&table.name)) {
            let is_start = changes::is_start(&node.from);
            changes::in_commit_order(node, is_start);
        }
        guarded.iter().try_for_each(|guarded| guarded.complete(node))?;
        self.timescale(node)
    }

    /// DuckDB names a result column after its expression, so an item that changes gets its old text as its alias.
    fn item(&mut self, item: &mut Expr) -> Result<(), E::Error> {
        let (written, changes) = ((!is_named(item)).then(|| item.clone()), self.changes);
        let keyword = item.unqualified_name().filter(|_| item.alias.is_empty()).and_then(expression::session_keyword);
        self.part(item)?;
        match (written, keyword) {
            _ if self.changes == changes => {}
            (Some(written), _) => item.alias = column_name(self.environment, written)?,
            (None, Some(keyword)) => item.alias = keyword.to_owned(),
            (None, None) => {}
        }
        Ok(())
    }

    fn relation(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        match &mut node.kind {
            TableKind::Base(_) => return self.base_table(node),
            TableKind::Function(table) if table.function.as_call().is_some_and(|call| self.is_changes(call)) => {
                return self.changes_of_table(node);
            }
            TableKind::Function(table) if table.function.as_call().is_some_and(|call| self.is_promql(call)) => {
                return self.promql(node);
            }
            TableKind::Function(table) if table.function.as_call().is_some_and(|call| self.reads_files(call)) => {
                return self.file_function(node);
            }
            TableKind::Function(_) => self.table_function(node),
            TableKind::Join(join) => {
                // The condition names the columns of both sides.
                let mut condition = join.condition.take();
                let done = self.part(&mut **join).and_then(|()| self.part(&mut condition));
                join.condition = condition;
                done
            }
            kind => self.part(kind),
        }?;
        self.bind_alias(node);
        Ok(())
    }

    /// Parses the text of a definition, to be put at the current node.
    fn definition(&mut self, sql: &str) -> Result<Query, E::Error> {
        let tree = self.parse(sql)?;
        self.has_user_states |= has_states(&tree);
        Ok(tree.0.query)
    }

    /// The same for a text that no user has written.
    fn parse(&mut self, sql: &str) -> Result<Tree, E::Error> {
        let json = match self.parsed.remove(sql) {
            Some(json) => json,
            None => self.environment.parse(sql)?,
        };
        self.count_copy(&json)?;
        let mut tree = Tree::parse(&json)?;
        self.parsed.insert(sql.to_owned(), json);
        // Its positions would be taken for those of the statement.
        tree.forget_positions();
        tree.visit_relations(|relation| relation.location = Location::default());
        self.note_column_names(&tree);
        self.changes += 1;
        Ok(tree)
    }

    fn defined_expression(&mut self, sql: &str) -> Result<Expr, E::Error> {
        match self.definition(&format!("SELECT ({sql}\n)"))?.items() {
            [item] => Ok(item.clone()),
            _ => Err(TreeError::NotOne.into()),
        }
    }

    fn unique_name(&mut self) -> String {
        self.changes += 1;
        format!("__macro_{}", self.changes)
    }

    fn count_copy(&mut self, json: &str) -> Result<(), CheckError> {
        self.copied_bytes += json.len();
        if self.copied_bytes > COPIED_BYTES {
            return Err(CheckError::TooLarge {
                what: "bytes of syntax from views and macros",
                most: COPIED_BYTES as u64,
            });
        }
        if self.depth * BRACKETS_PER_NODE + json_depth(json) > COPIED_DEPTH {
            return Err(CheckError::Invalid(
                "views and macros nest too deeply, or a macro calls itself".to_owned(),
                None,
            ));
        }
        Ok(())
    }
}
