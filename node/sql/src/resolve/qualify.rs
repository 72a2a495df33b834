//! Writes schemas into the text of a view or macro, so that it means to every reader what it meant to its author.
//!
//! The text still names objects, and does not identify them. So a table can be dropped and created again under a view.

use std::collections::BTreeSet;

use raftduck_model::ObjectId;
use raftduck_model::catalog::{
    Catalog, DATABASE, Definition, Object, ObjectKind, ObjectName, QualifiedName, SchemaName, SearchPath,
};
use raftduck_model::ident::quote;

use super::lookup::{Lookup, view_path};
use super::{Dialect, changes, column_name, is_named};
use crate::ast::{BaseTable, Call, ColumnRef, Expr, ExprKind, LiteralKind, Location, NodeMut, Query, TableKind, Visit};
use crate::expression::replace;
use crate::node::constant;
use crate::sketches;
use crate::tree::Tree;

/// A definition whose names have their schemas.
pub struct Qualified {
    pub definition: Definition,
    /// The views, macros and types that it names.
    pub uses: BTreeSet<ObjectId>,
}

/// Qualifies a definition that a session with the search path `author` creates in `schema`.
pub fn qualify_new<D: Dialect>(
    definition: &Definition,
    schema: &SchemaName,
    author: &SearchPath,
    catalog: &Catalog,
    dialect: &D,
) -> Result<Qualified, D::Error> {
    let lookup = Lookup { catalog, built_in: dialect.built_in_names()?, path: author, within: None };
    qualify(definition, schema, lookup, &[], dialect)
}

/// Qualifies the condition of a policy.
pub fn qualify_condition<D: Dialect>(
    sql: &mut String,
    author: &SearchPath,
    catalog: &Catalog,
    dialect: &D,
) -> Result<(), D::Error> {
    let path = SearchPath { temporary: None, ..author.clone() };
    let lookup = Lookup { catalog, built_in: dialect.built_in_names()?, path: &path, within: None };
    Qualifier::new(lookup, dialect).text(sql, Form::Expression)
}

/// Qualifies a definition of the catalog by what its names mean there. Earlier releases stored texts as written.
/// `changing` are the names that the catalog's next change gives or takes, in lower case.
pub fn qualify_stored<D: Dialect>(
    object: &Object,
    catalog: &Catalog,
    changing: &[String],
    dialect: &D,
) -> Result<Qualified, D::Error> {
    let path = SearchPath { schemas: vec![object.name.schema.clone()], ..SearchPath::default() };
    let lookup = Lookup { catalog, built_in: dialect.built_in_names()?, path: &path, within: Some(object) };
    qualify(&object.definition, &object.name.schema, lookup, changing, dialect)
}

fn qualify<D: Dialect>(
    definition: &Definition,
    schema: &SchemaName,
    lookup: Lookup<'_, '_>,
    changing: &[String],
    dialect: &D,
) -> Result<Qualified, D::Error> {
    let mut definition = definition.clone();
    let uses = match &mut definition {
        Definition::View(view) => {
            let path = view_path(schema, &view.path, lookup.path);
            let mut qualifier = Qualifier { changing, ..Qualifier::new(Lookup { path: &path, ..lookup }, dialect) };
            qualifier.has_only_main = path.schemas.iter().all(SchemaName::is_main);
            qualifier.text(&mut view.sql, Form::Query)?;
            qualifier.uses
        }
        Definition::Macro(called) => {
            let mut qualifier = Qualifier { changing, ..Qualifier::new(lookup, dialect) };
            for overload in &mut called.overloads {
                qualifier.variables = overload.parameters.iter().map(|parameter| parameter.name.clone()).collect();
                for parameter in &mut overload.parameters {
                    parameter.kind.iter_mut().try_for_each(|kind| qualifier.text(kind, Form::Type))?;
                    parameter.default.iter_mut().try_for_each(|value| qualifier.text(value, Form::Expression))?;
                }
                qualifier.text(&mut overload.body, if called.is_table { Form::Query } else { Form::Expression })?;
            }
            qualifier.uses
        }
        Definition::Sequence(_) | Definition::Type { .. } => BTreeSet::new(),
    };
    Ok(Qualified { definition, uses })
}

/// What a text of a definition is.
#[derive(Clone, Copy)]
enum Form {
    Query,
    Expression,
    Type,
}

impl Form {
    /// What has to stand before and after it for a query. Its column has a name, so that it needs no alias.
    fn frame(self) -> (&'static str, &'static str) {
        match self {
            Self::Query => ("", ""),
            Self::Expression => ("SELECT (", ") AS x"),
            Self::Type => ("SELECT CAST(NULL AS ", ") AS x"),
        }
    }

    /// The text within DuckDB's print of that query.
    fn within(self, printed: &str) -> &str {
        let (before, after) = if matches!(self, Self::Expression) { ("SELECT ", " AS x") } else { self.frame() };
        printed.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)).unwrap_or(printed)
    }
}

struct Qualifier<'a, D> {
    lookup: Lookup<'a, 'a>,
    dialect: &'a D,
    /// See [`qualify_stored`].
    changing: &'a [String],
    /// Whether every reader looks names up in `main` alone, so that they need no schema.
    has_only_main: bool,
    /// The parameters of the macro, and of its lambdas. In `x.f()`, they hide schemas.
    variables: Vec<String>,
    /// The names of the WITH clauses around the current node.
    clauses: Vec<String>,
    /// For each name that has changed, its place and what now precedes it.
    prefixes: Vec<(Location, String)>,
    uses: BTreeSet<ObjectId>,
}

impl<'a, D: Dialect> Qualifier<'a, D> {
    fn new(lookup: Lookup<'a, 'a>, dialect: &'a D) -> Self {
        let (variables, clauses, prefixes, uses) = Default::default();
        Self { lookup, dialect, changing: &[], has_only_main: false, variables, clauses, prefixes, uses }
    }

    /// Keeps the author's layout and comments if inserting the schemas is enough. Otherwise DuckDB prints the text.
    fn text(&mut self, text: &mut String, form: Form) -> Result<(), D::Error> {
        let (before, after) = form.frame();
        let dialect = self.dialect;
        let parse = |text: &str| dialect.parse(&format!("{before}{text}\n{after}")).map(|json| Tree::parse(&json).ok());
        // What cannot be parsed means nothing to any reader.
        let Some(mut tree) = parse(text)? else { return Ok(()) };
        self.part(&mut tree)?;
        if self.prefixes.is_empty() {
            return Ok(());
        }
        let insertions = self.prefixes.drain(..).filter_map(|(place, prefix)| {
            let at = place.offset()?.checked_sub(before.len())?;
            Some((at..at, prefix))
        });
        *text = replace(text, insertions);
        if parse(text)?.as_ref() != Some(&tree) {
            form.within(&dialect.unparse(&tree.to_json())?).clone_into(text);
        }
        Ok(())
    }

    fn part(&mut self, part: &mut impl Visit) -> Result<(), D::Error> {
        self.nodes(part.roots_mut())
    }

    fn nodes(&mut self, nodes: Vec<NodeMut<'_>>) -> Result<(), D::Error> {
        for node in nodes {
            match node {
                NodeMut::Query(query) => self.query(query)?,
                NodeMut::Expr(expr) => self.expression(expr)?,
                NodeMut::Table(table) => match &mut table.kind {
                    TableKind::Base(base) => self.base_table(base, table.location),
                    TableKind::Function(function) => {
                        self.part(&mut function.function.kind)?;
                        self.part(&mut function.unknown)?;
                        if let Some(call) = function.function.as_call_mut() {
                            self.call(ObjectKind::TableMacro, call, table.location);
                            self.table_of_changes(call);
                        }
                    }
                    kind => self.part(kind)?,
                },
            }
        }
        Ok(())
    }

    /// WITH clauses have the same scopes as in [`super::resolve`].
    fn query(&mut self, node: &mut Query) -> Result<(), D::Error> {
        let (outer, mut with) = (self.clauses.len(), node.replace_with_clauses(Vec::new()));
        for clause in &mut with {
            self.part(clause)?;
            self.clauses.push(clause.name.clone());
        }
        match node {
            Query::Select(select) => {
                let mut items = std::mem::take(&mut select.items);
                items.iter_mut().try_for_each(|item| self.item(item))?;
                self.part(&mut **select)?;
                select.items = items;
            }
            Query::Recursive(recursive) => {
                let mut step = std::mem::take(&mut recursive.step);
                self.part(&mut **recursive)?;
                self.clauses.push(recursive.name.clone());
                self.part(&mut step)?;
                recursive.step = step;
            }
            Query::SetOperation(set) => self.part(&mut **set)?,
            Query::Other(_) => {}
        }
        node.replace_with_clauses(with);
        self.clauses.truncate(outer);
        Ok(())
    }

    fn item(&mut self, item: &mut Expr) -> Result<(), D::Error> {
        let (written, changes) = ((!is_named(item)).then(|| item.clone()), self.prefixes.len());
        self.expression(item)?;
        if let Some(written) = written.filter(|_| self.prefixes.len() > changes) {
            item.alias = column_name(self.dialect, written)?;
        }
        Ok(())
    }

    fn expression(&mut self, node: &mut Expr) -> Result<(), D::Error> {
        let (outer, place, changes) = (self.variables.len(), node.location, self.prefixes.len());
        if let ExprKind::Lambda(lambda) = &node.kind {
            self.variables.extend(lambda.left.exprs().filter_map(Expr::unqualified_name).map(str::to_owned));
        }
        if let Some(call) = node.as_call_mut() {
            self.call(ObjectKind::Macro, call, place);
        }
        match &mut node.kind {
            // An operator is printed without its schema.
            ExprKind::Function(function) => function.is_operator &= self.prefixes.len() == changes,
            ExprKind::Type(kind) => {
                let path = &mut kind.qualified_name.path;
                if let Some(prefix) = self.prefix_of_object(ObjectKind::Type, path) {
                    (kind.catalog, kind.schema) = self.set_prefix(path, prefix, place);
                }
            }
            _ => {}
        }
        self.part(&mut node.kind)?;
        self.variables.truncate(outer);
        Ok(())
    }

    fn base_table(&mut self, table: &mut BaseTable, place: Location) {
        if table.bare_name().is_some_and(|name| self.clauses.iter().any(|clause| clause.eq_ignore_ascii_case(name))) {
            return;
        }
        let Some(written) = ObjectName::from_parts(&table.qualified_name.path) else { return };
        let Lookup { catalog, path, .. } = self.lookup;
        let mut names = catalog.candidates(&self.lookup.completed(ObjectKind::Table, written.clone()), path);
        names.retain(|name| path.shows_name(name));
        let was_dropped =
            |name: &&QualifiedName| catalog.dropped.iter().any(|dropped| dropped.table.qualified_name() == **name);
        let system = QualifiedName::new("system", &written.name);
        let is_system = written.schema.is_none()
            && written.name.to_ascii_lowercase().starts_with("duckdb_")
            && self.lookup.built_in.has(ObjectKind::TableMacro, &written.name);
        let existing = names.iter().find(|name| catalog.occupant(ObjectKind::Table, name).is_some());
        let Some(name) = existing.or(is_system.then_some(&system)).or_else(|| names.iter().find(was_dropped)) else {
            return;
        };
        self.uses.extend(catalog.object(ObjectKind::View, name).map(|view| view.id));
        if let Some(schema) = self.schema_to_write(ObjectKind::Table, &written, &name.schema) {
            (table.catalog, table.schema) = self.set_prefix(&mut table.qualified_name.path, vec![schema], place);
        }
    }

    fn table_of_changes(&mut self, call: &mut Call) {
        let is_it =
            changes::is_call(call) && self.lookup.object(ObjectKind::TableMacro, &call.qualified_name.path).is_none();
        let Some(mut table) = changes::table_of(call, None).ok().filter(|_| is_it) else { return };
        let Some(argument) = call.arguments.first_mut() else { return };
        if argument.expr.unqualified_name().is_some_and(|name| self.is_variable(name)) {
            return;
        }
        let (written, clauses) = (table.qualified_name.clone(), std::mem::take(&mut self.clauses));
        // Without a place, DuckDB prints the text.
        self.base_table(&mut table, Location::default());
        self.clauses = clauses;
        if let Some(name) =
            ObjectName::from_parts(&table.qualified_name.path).filter(|_| table.qualified_name != written)
        {
            argument.expr = constant(LiteralKind::String, &name.sql());
        }
    }

    fn call(&mut self, kind: ObjectKind, call: &mut Call, place: Location) {
        let parts = call.qualified_name.path.clone();
        let Some((_, before)) = parts.split_last() else { return };
        let is_argument = |first: &String| {
            self.is_variable(first) || !self.lookup.is_schema(first) && self.lookup.object(kind, &parts).is_none()
        };
        let is_chained = kind == ObjectKind::Macro && before.first().is_some_and(is_argument);
        let name = if is_chained { std::slice::from_ref(&call.name) } else { parts.as_slice() };
        let Some(mut prefix) = self.prefix_of_object(kind, name) else { return };
        if matches!(prefix.as_slice(), [schema] if self.is_variable(schema)) {
            prefix.splice(..0, [DATABASE.to_owned()]);
        }
        if is_chained {
            call.arguments.insert(0, Expr::new(ColumnRef { names: before.to_vec(), ..ColumnRef::default() }).into());
        }
        (call.catalog, call.schema) = self.set_prefix(&mut call.qualified_name.path, prefix, place);
    }

    fn is_variable(&self, name: &str) -> bool {
        self.variables.iter().any(|variable| variable.eq_ignore_ascii_case(name))
    }

    /// What has to precede the name of a function or type. None if it can stay as it is.
    fn prefix_of_object(&mut self, kind: ObjectKind, parts: &[String]) -> Option<Vec<String>> {
        let written = ObjectName::from_parts(parts)?;
        if let Some(object) = self.lookup.object(kind, parts) {
            self.uses.insert(object.id);
            return Some(vec![self.schema_to_write(kind, &written, &object.name.schema)?]);
        }
        let hides =
            |object: &Object| object.definition.kind() == kind && object.name.name.eq_ignore_ascii_case(&written.name);
        let name = written.name.to_ascii_lowercase();
        // Views of earlier releases may mean a younger macro by the name of a sketch's function, so any macro hides that.
        let will_be_hidden = sketches::is_function(&name) && self.changing.contains(&name);
        let may_be_hidden = kind != ObjectKind::Type
            && written.schema.is_none()
            && self.is_built_in(kind, &name)
            && (will_be_hidden || self.lookup.catalog.objects.iter().any(|object| hides(object)));
        may_be_hidden.then(|| vec!["system".to_owned(), SchemaName::MAIN.to_string()])
    }

    fn is_built_in(&self, kind: ObjectKind, name: &str) -> bool {
        self.lookup.built_in.has(kind, name)
            || kind == ObjectKind::Macro && sketches::is_function(&name.to_ascii_lowercase())
    }

    /// The schema to write for a name that means an object of the schema `meant`. None if it can mean no other.
    fn schema_to_write(&self, kind: ObjectKind, written: &ObjectName, meant: &SchemaName) -> Option<String> {
        let is_fixed = match written.schema.as_deref() {
            // `public` means `main` only until there is a schema of that name.
            Some(schema) => meant.is_temporary() || SchemaName::from(schema) == *meant,
            None => self.has_only_main && meant.is_main() && !self.is_built_in(kind, &written.name),
        };
        (!is_fixed).then(|| if meant.is_temporary() { "temp".to_owned() } else { meant.to_string() })
    }

    /// Replaces all parts of a name but the last. Returns its database and its schema.
    fn set_prefix(&mut self, path: &mut Vec<String>, mut prefix: Vec<String>, place: Location) -> (String, String) {
        self.prefixes.push((place, prefix.iter().map(|part| format!("{}.", quote(part))).collect()));
        path.splice(..path.len().saturating_sub(1), prefix.clone());
        let schema = prefix.pop().unwrap_or_default();
        (prefix.pop().unwrap_or_default(), schema)
    }
}
