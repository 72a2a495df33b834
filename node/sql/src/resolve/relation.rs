//! Resolves tables and views, and the columns that are qualified with their names.

use raftduck_model::Table;
use raftduck_model::catalog::{
    DatabaseName, Definition, MaterializedView, NamePattern, Object, ObjectKind, ObjectName, QualifiedName, SchemaName,
    SearchPath, View,
};

use super::{Environment, Resolver, Scope};
use crate::ast::{self, BaseTable, Expr, Query, Select, Star, TableKind, TableRef};
use crate::check::CheckError;
use crate::materialized;
use crate::node::{limit, select, subquery};

/// A relation in a FROM clause.
pub(super) struct Binding {
    /// The name that qualifies its columns in the statement.
    written: String,
    /// The schema that may precede that name.
    schema: Option<SchemaName>,
    /// The name that qualifies them in the resolved tree.
    alias: String,
    is_changed: bool,
}

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn base_table(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        // The check refuses AT.
        let Some(base) = node.as_base().filter(|base| base.at.is_none()) else { return Ok(()) };
        let visible = self.clauses.get(self.scope.hidden_clauses..).unwrap_or_default();
        if base.bare_name().is_some_and(|name| visible.iter().any(|clause| clause.eq_ignore_ascii_case(name))) {
            self.bind_alias(node);
            return Ok(());
        }
        let (catalog, parts, offset) = (self.catalog, &base.qualified_name.path, node.location.offset());
        let elsewhere = || {
            let why = format!("{:?} is not here: information_schema.tables lists all tables", parts.join("."));
            CheckError::Refused(why, offset)
        };
        let written = ObjectName::from_parts(parts).ok_or_else(elsewhere)?;
        let name = catalog.resolve(ObjectKind::Table, &written, &self.scope.path);
        let schema = SchemaName::from(written.schema.as_deref().unwrap_or("system"));
        let may_be_system = written.schema.is_some() || catalog.occupant(ObjectKind::Table, &name).is_none();
        if may_be_system
            && let Some(table) = self.environment.system_table(&QualifiedName::new(schema.clone(), &name.name))
            && self.scope.path.shows_name(&table.qualified_name())
        {
            self.table(node, &table);
        } else if let Some(table) = catalog.table_named(&name) {
            self.table(node, table);
        } else if let Some(object @ Object { definition: Definition::View(view), .. }) =
            catalog.object(ObjectKind::View, &name)
        {
            self.view(node, object, view)?;
        } else if self.scope.path.visible.is_none() && !catalog.has_schema(&name.schema) {
            return Err(elsewhere().into());
        } else {
            return Err(CheckError::NoSuchTable(written.to_string(), offset).into());
        }
        Ok(())
    }

    /// Makes a node that is a base table read this table.
    pub(super) fn table(&mut self, node: &mut TableRef, table: &Table) {
        let is_flat = table.schema.is_main() && !table.name.contains('.');
        let flat = if is_flat { table.name.clone() } else { format!("{}.{}", table.schema, table.name) };
        // A WITH clause does not hide a name that has a schema.
        let is_hidden = self.clauses.iter().any(|clause| clause.eq_ignore_ascii_case(&flat));
        let is_right = |base: &BaseTable| {
            base.catalog.is_empty()
                && (base.schema.eq_ignore_ascii_case("main") || base.schema.is_empty() && !is_hidden)
        };
        let is_changed = !(is_flat && node.as_base().is_some_and(is_right));
        self.bind(node, table.qualified_name(), is_changed);
        if is_changed && let TableKind::Base(base) = &mut node.kind {
            base.qualified_name = ast::QualifiedName::of(&flat);
            (base.catalog, base.schema, base.name) = (String::new(), String::new(), flat.clone());
            if is_hidden {
                base.schema = SchemaName::MAIN.to_string();
                base.qualified_name.path.insert(0, base.schema.clone());
            }
        }
        self.tables.entry(table.id).or_insert_with(|| Table { name: flat, schema: SchemaName::MAIN, ..table.clone() });
    }

    fn view(&mut self, node: &mut TableRef, object: &Object, view: &View) -> Result<(), E::Error> {
        let (id, name) = (object.id, &object.name);
        if self.expanding.contains(&id) {
            return Err(CheckError::Invalid(format!("view {:?} reads itself", name.to_string()), None).into());
        }
        let mut path = view_path(&name.schema, &view.path, self.session);
        let mut query = match view.materialization.as_deref() {
            None => self.definition(&view.sql)?,
            Some(materialization) => {
                self.materialized(MaterializedView { object, view, materialization }, &mut path)?
            }
        };
        let scope = Scope { path, hidden_clauses: self.clauses.len(), ..Scope::default() };
        let outer = std::mem::replace(&mut self.scope, scope);
        let hidden_names = self.hidden_names;
        self.expanding.push(id);
        self.part(&mut query)?;
        self.expanding.pop();
        self.scope = outer;
        if self.hidden_names > hidden_names && !keeps_all_rows(&query) {
            query = behind_barrier(query);
        }
        self.bind(node, name.clone(), true);
        let mut aliases = node.column_aliases().to_vec();
        aliases.extend(view.aliases.iter().skip(aliases.len()).cloned());
        node.kind = subquery(query, "", aliases).kind;
        Ok(())
    }

    /// The query for the rows of a materialized view, whose names are looked up in `path`.
    fn materialized(&mut self, view: MaterializedView<'_>, path: &mut SearchPath) -> Result<Query, E::Error> {
        let sql = materialized::query(view, self.catalog, self.environment.coverage(view.object.id))?;
        if view.incremental().is_none() {
            return self.definition(&sql);
        }
        self.incremental_views.insert(view.object.id);
        *path = storage_path(path.database);
        Ok(self.parse(&sql)?.0.query)
    }

    /// Records that the node reads a table or view, and gives it an alias if it loses its name.
    fn bind(&mut self, node: &mut TableRef, name: QualifiedName, mut is_changed: bool) {
        if node.alias.is_empty() {
            let written = node.exposed_name().to_owned();
            // Without their schemas, `a.t` and `b.t` need different aliases.
            let is_namesake = |other: &Binding| {
                other.written.eq_ignore_ascii_case(&written)
                    && (is_changed || other.is_changed)
                    && other.schema.as_ref().is_some_and(|schema| *schema != name.schema)
            };
            let has_namesake = self.scope.relations.iter().any(is_namesake);
            let alias = if has_namesake { format!("{}.{written}", name.schema) } else { written.clone() };
            is_changed |= has_namesake;
            if is_changed {
                node.alias.clone_from(&alias);
            }
            self.scope.relations.push(Binding { written, schema: Some(name.schema.clone()), alias, is_changed });
        } else {
            self.bind_alias(node);
        }
        self.changes += usize::from(is_changed);
        self.hidden_names += usize::from(!self.session.shows_name(&name));
    }

    /// Records a relation whose name has no schema.
    pub(super) fn bind_alias(&mut self, node: &TableRef) {
        let alias = node.exposed_name().to_owned();
        if !alias.is_empty() {
            self.scope.relations.push(Binding { written: alias.clone(), schema: None, alias, is_changed: false });
        }
    }

    /// The name in the resolved tree of the innermost relation that has this name in the statement.
    pub(super) fn alias_of(&self, written: &str) -> Option<String> {
        let found = self.scope.relations.iter().rfind(|binding| binding.written.eq_ignore_ascii_case(written))?;
        (found.alias != found.written).then(|| found.alias.clone())
    }

    /// Replaces the database, schema and table before a column's name by the table's alias.
    pub(super) fn requalify(&mut self, names: &mut Vec<String>) {
        let qualified = (2..names.len().min(4)).rev().find_map(|length| {
            let written = ObjectName::from_parts(&names[..length])?;
            let schema = written.schema?;
            let resolved = self.catalog.resolve_schema(&schema, &self.scope.path);
            let binding = self.scope.relations.iter().rfind(|binding| {
                binding.written.eq_ignore_ascii_case(&written.name) && binding.schema.as_ref() == Some(&resolved)
            })?;
            let is_right = !binding.is_changed && length == 2 && schema.eq_ignore_ascii_case("main");
            (!is_right).then(|| (length, binding.alias.clone()))
        });
        let bare = || Some((1, self.alias_of(names.first().filter(|_| names.len() > 1)?)?));
        if let Some((length, alias)) = qualified.or_else(bare) {
            names.splice(..length, [alias]);
            self.changes += 1;
        }
    }
}

fn keeps_all_rows(query: &Query) -> bool {
    query.as_select().is_some_and(|select| {
        let filters = [&select.where_clause, &select.having, &select.qualify];
        select.from.as_base().is_some()
            && select.with.clauses.is_empty()
            && select.modifiers.is_empty()
            && filters.iter().all(|filter| filter.is_none())
            && select.items.iter().all(|item| item.is_column() || item.is_star())
    })
}

/// No predicate moves below an OFFSET. There it could fail on a row that the view leaves out, and quote it.
fn behind_barrier(query: Query) -> Query {
    let all = select(vec![Expr::new(Star::default())], subquery(query, "", Vec::new()));
    Select { modifiers: vec![limit(None, Some(0))], ..all }.into()
}

/// The search path within the queries of an incremental view. They are resolved already, so no macro may change them.
pub fn storage_path(database: DatabaseName) -> SearchPath {
    let storage = NamePattern { name: QualifiedName::new(SchemaName::STORAGE, ""), is_prefix: true };
    SearchPath { database, visible: Some([storage].into()), ..SearchPath::default() }
}

/// The search path within a view of this schema, whose creator had the path `creators`. Only a permanent view
/// sees more than the session.
pub fn view_path(schema: &SchemaName, creators: &[SchemaName], session: &SearchPath) -> SearchPath {
    let schemas = [schema].into_iter().chain(creators).cloned().collect();
    SearchPath {
        database: session.database,
        schemas,
        temporary: schema.is_temporary().then(|| schema.clone()),
        visible: session.visible.clone().filter(|_| schema.is_temporary()),
    }
}
