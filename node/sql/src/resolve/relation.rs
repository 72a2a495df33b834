//! Resolves tables and views.

use std::sync::Arc;

use raftduck_model::Table;
use raftduck_model::access::{AUDIT_TABLE, AccessError, RowTest, Securable};
use raftduck_model::catalog::{
    DATABASE, Definition, MaterializedView, Object, ObjectKind, ObjectName, QualifiedName, SchemaName, SearchPath,
    Storage, View,
};

use super::expression::session_keyword;
use super::guard::{Guarded, POLICY, items_without};
use super::{Environment, FileFormat, Resolver, Scope, changes, storage_path, view_path};
use crate::ast::{self, BaseTable, Call, Expr, Query, Select, Star, TableKind, TableRef, Visit};
use crate::check::CheckError;
use crate::materialized;
use crate::node::{limit, select, statement, subquery};

impl<'a, E: Environment> Resolver<'a, E> {
    pub(super) fn base_table(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        let Some(base) = node.as_base() else { return Ok(()) };
        let visible = self.clauses.get(self.scope.hidden_clauses..).unwrap_or_default();
        if base.bare_name().is_some_and(|name| visible.iter().any(|clause| clause.eq_ignore_ascii_case(name))) {
            check_is_current(node, "a WITH clause")?;
            self.bind_alias(node);
            return Ok(());
        }
        self.named_relation(node, false)
    }

    pub(super) fn is_changes(&self, call: &Call) -> bool {
        changes::is_call(call) && self.find_macro(ObjectKind::TableMacro, &call.qualified_name.path).is_none()
    }

    pub(super) fn changes_of_table(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        let TableKind::Function(function) = &mut node.kind else { return Ok(()) };
        // The table's name may be an argument of a macro.
        self.part(&mut function.function.kind)?;
        let Some(call) = function.function.as_call() else { return Ok(()) };
        let table = changes::table_of(call, node.location.offset())?;
        node.kind = BaseTable { column_aliases: function.column_aliases.clone(), ..table }.into();
        if node.alias.is_empty() {
            node.alias = changes::FUNCTION.to_owned();
        }
        self.named_relation(node, true)
    }

    /// Resolves a base table that is no WITH clause. With `as_changes`, its AT is resolved already.
    fn named_relation(&mut self, node: &mut TableRef, as_changes: bool) -> Result<(), E::Error> {
        if !as_changes && node.at().is_some() {
            self.part(&mut node.kind)?;
        }
        let Some(base) = node.as_base() else { return Ok(()) };
        let (catalog, parts, offset) = (self.catalog, &base.qualified_name.path, node.location.offset());
        let elsewhere = || {
            let why = format!("{:?} is not here: information_schema.tables lists all tables", parts.join("."));
            CheckError::Refused(why, offset)
        };
        let written = ObjectName::from_parts(parts).ok_or_else(elsewhere)?;
        let meant = self.lookup().completed(ObjectKind::Table, written.clone());
        let name = catalog.resolve(ObjectKind::Table, &meant, &self.scope.path);
        let schema = SchemaName::from(written.schema.as_deref().unwrap_or("system"));
        let may_be_system = written.schema.is_some() || catalog.occupant(ObjectKind::Table, &name).is_none();
        let system_name = QualifiedName::new(schema, &name.name);
        if system_name == QualifiedName::new(DATABASE, AUDIT_TABLE) && self.scope.path.shows_name(&system_name) {
            check_is_current(node, "a system table")?;
            self.audit_log(node, &system_name)?;
        } else if may_be_system
            && let Some(table) = self.environment.system_table(&system_name)
            && self.scope.path.shows_name(&system_name)
        {
            check_is_current(node, "a system table")?;
            if system_name.schema.is_storage() {
                self.denied_columns(&system_name, &[])?;
            }
            self.table(node, &table);
        } else if let Some(table) = catalog.table_named(&name) {
            let changes = as_changes.then(|| changes::definition(table, offset)).transpose()?;
            self.guarded_table(node, table, changes.as_ref().unwrap_or(table))?;
        } else if let Some(object @ Object { definition: Definition::View(view), .. }) =
            catalog.object(ObjectKind::View, &name)
        {
            // A view decides which rows its readers may see now, perhaps by other tables.
            check_is_current(node, "a view")?;
            self.view(node, object, view)?;
        } else if let Some(format) = FileFormat::of_name(&written).filter(|_| !as_changes) {
            check_is_current(node, "a file")?;
            self.named_files(node, format, written.name)?;
        } else if self.scope.path.visible.is_none() && !catalog.has_schema(&name.schema) {
            return Err(elsewhere().into());
        } else {
            self.catalog.check_schema_usage(&written, &self.scope.path).map_err(CheckError::from)?;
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
        // A table with an AT gets another name later.
        let is_changed = !(is_flat && node.as_base().is_some_and(is_right)) || node.at().is_some();
        match self.environment.target_of(table).filter(|target| target.name.eq_ignore_ascii_case(&node.alias)) {
            Some(target) => self.bind_in_schema(node, &target.schema, true),
            None => self.bind(node, &table.qualified_name(), is_changed),
        }
        self.changes += usize::from(is_changed);
        if is_changed && let TableKind::Base(base) = &mut node.kind {
            base.qualified_name = ast::QualifiedName::of(&flat);
            (base.catalog, base.schema, base.name) = (String::new(), String::new(), flat.clone());
            if is_hidden {
                base.schema = SchemaName::MAIN.to_string();
                base.qualified_name.path.insert(0, base.schema.clone());
            }
        }
        self.column_names.extend(table.columns.iter().filter_map(|column| session_keyword(&column.name)));
        self.tables.entry(table.id).or_insert_with(|| Table { name: flat, schema: SchemaName::MAIN, ..table.clone() });
    }

    fn view(&mut self, node: &mut TableRef, object: &'a Object, view: &'a View) -> Result<(), E::Error> {
        let (name, columns) = (&object.name, Vec::from_iter(view.columns.iter().map(|column| &column.name)));
        let denied = self.denied_columns(name, &columns)?;
        let mut path = view_path(&name.schema, &view.path, &self.scope.path);
        if let Some(owner) = self.catalog.owner_rights(ObjectKind::View, name).filter(|_| !view.is_invoker) {
            (path.visible, path.rights) = (self.catalog.access.visible_names(&owner), Arc::new(owner));
        } else {
            (path.visible, path.rights) = (self.session.visible.clone(), self.session.rights.clone());
        }
        let hidden_names = self.hidden_names;
        let mut query = match view.materialization.as_deref() {
            None => self.within(object, name, path, |it| it.resolved(&view.sql))?,
            Some(materialization) => self.materialized(MaterializedView { object, view, materialization }, path)?,
        };
        self.note_if_lateral(&query)?;
        if self.hidden_names > hidden_names && !keeps_all_rows(&query) {
            query = behind_barrier(query);
        }
        self.bind(node, name, true);
        let mut aliases = node.column_aliases().to_vec();
        if denied.is_empty() {
            aliases.extend(view.aliases.iter().skip(aliases.len()).cloned());
        } else {
            query = select(items_without(&columns, &denied), subquery(query, "named", view.aliases.clone())).into();
            self.scope.guarded.push(Guarded::new(node, name, denied)?);
        }
        node.kind = subquery(query, "", aliases).kind;
        Ok(())
    }

    /// Resolves the text of a view or policy, which sees nothing of the statement around it.
    pub(super) fn within<T>(
        &mut self,
        object: &'a Object,
        name: &QualifiedName,
        path: SearchPath,
        resolve: impl FnOnce(&mut Self) -> Result<T, E::Error>,
    ) -> Result<T, E::Error> {
        if self.expanding.contains(&(name.clone(), path.rights.clone())) {
            let what = if object.name == *name { "view" } else { "a policy of table" };
            return Err(CheckError::Invalid(format!("{what} {:?} reads itself", name.to_string()), None).into());
        }
        self.expanding.push((name.clone(), path.rights.clone()));
        let scope = Scope { path, within: Some(object), hidden_clauses: self.clauses.len(), ..Scope::default() };
        let (outer, column_names) = (std::mem::replace(&mut self.scope, scope), std::mem::take(&mut self.column_names));
        let resolved = resolve(self)?;
        self.expanding.pop();
        self.scope = outer;
        self.column_names.extend(column_names);
        Ok(resolved)
    }

    pub(super) fn resolved(&mut self, sql: &str) -> Result<Query, E::Error> {
        let mut query = self.definition(sql)?;
        self.part(&mut query).map(|()| query)
    }

    pub(super) fn note_if_lateral(&mut self, query: &Query) -> Result<(), E::Error> {
        if self.scope.is_lateral {
            self.lateral_views.insert(self.environment.unparse(&statement(query.clone()).to_json())?);
        }
        Ok(())
    }

    /// The query for the rows of a materialized view, whose names are looked up in `path`.
    fn materialized(&mut self, view: MaterializedView<'a>, path: SearchPath) -> Result<Query, E::Error> {
        if let Some(query) = self.filtered(view, &path)? {
            return Ok(query);
        }
        let (object, sql) =
            (view.object, materialized::query(view, self.catalog, self.environment.coverage(view.object.id))?);
        if view.incremental().is_none() {
            let path =
                if self.catalog.storage(view, Storage::Rows).is_some() { storage_path(path.database) } else { path };
            return self.within(object, &object.name, path, |it| it.resolved(&sql));
        }
        self.incremental_views.insert(object.id);
        self.within(object, &object.name, storage_path(path.database), |it| it.generated(&sql))
    }

    /// Like [`Self::resolved`], for a text that no user has written.
    fn generated(&mut self, sql: &str) -> Result<Query, E::Error> {
        let mut query = self.parse(sql)?.0.query;
        self.part(&mut query).map(|()| query)
    }

    /// A materialized view's own query, if its stored rows would show what policies hide. Fails if its owner may not
    /// run that.
    fn filtered(&mut self, view: MaterializedView<'a>, path: &SearchPath) -> Result<Option<Query>, E::Error> {
        let (access, name) = (&self.catalog.access, &view.object.name);
        self.readers.push(self.scope.path.rights.clone());
        let is_filtered =
            |on: &Securable| self.readers.iter().any(|it| access.condition(it, on, &[RowTest::SELECT]).is_some());
        let (must_run, may_run) = match view.incremental() {
            Some(stored) => (
                !self.catalog.may_read_source(&path.rights, stored)
                    || stored.inputs().any(|(table, _)| is_filtered(&Securable::relation(table))),
                false,
            ),
            None => {
                let is_guarded = self.catalog.storage(view, Storage::Rows).is_some_and(|stored| {
                    self.readers.iter().any(|reader| self.catalog.is_guarded_by_lineage(stored, &path.rights, reader))
                });
                // A view around this one has stored the same rows.
                self.filtered_tables += usize::from(is_guarded);
                let may_guard = self.readers.iter().any(|reader| !reader.is_admin())
                    && self.catalog.tables.values().any(|table| table.lineage.is_some());
                (is_guarded, may_guard || access.acls.keys().any(is_filtered))
            }
        };
        if must_run && view.history().is_some() {
            return Err(CheckError::from(AccessError::Denied(format!(
                "for the history of {name}: its source's rows are restricted"
            )))
            .into());
        }
        let before =
            (self.tables.clone(), self.incremental_views.clone(), self.lateral_views.clone(), self.hidden_names);
        let (filtered_tables, is_tried) = (self.filtered_tables, must_run || may_run || !path.rights.is_admin());
        let query = match view.incremental().filter(|_| must_run) {
            // Unlike the view's text, its two steps keep the columns, macros and estimates of its stored rows.
            Some(steps) => {
                let sql = materialized::over_tables(view.key(), steps);
                Some(self.within(&POLICY, name, path.clone(), |it| it.generated(&sql))?)
            }
            None if is_tried => {
                let query = self.within(view.object, name, path.clone(), |it| it.resolved(&view.view.sql))?;
                Some(with_own_columns(query, view.view))
            }
            None => None,
        };
        self.readers.pop();
        if must_run || self.filtered_tables > filtered_tables {
            return Ok(query);
        }
        (self.tables, self.incremental_views, self.lateral_views, self.hidden_names) = before;
        Ok(None)
    }
}

/// Refuses AT and `changes` for a relation that has no history.
fn check_is_current(node: &TableRef, kind: &str) -> Result<(), CheckError> {
    if node.at().is_none() {
        return Ok(());
    }
    let (what, advice) = (format!("reading the history of {kind}"), ": use AT and changes() on tables");
    Err(CheckError::Unsupported { what, advice, offset: node.location.offset() })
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

/// Leaves out the columns that a `*` has gained since a materialized view was created. Its readers have no right to those.
fn with_own_columns(query: Query, view: &View) -> Query {
    if query.as_select().is_some_and(|own| !own.items.has_outside_subqueries(Expr::is_star)) {
        return query;
    }
    let columns = Vec::from_iter(view.columns.iter().map(|column| &column.name));
    select(items_without(&columns, &[]), subquery(query, "named", view.aliases.clone())).into()
}

/// No predicate moves below an OFFSET. There it could fail on a row that the view leaves out, and quote it.
fn behind_barrier(query: Query) -> Query {
    let all = select(vec![Expr::new(Star::default())], subquery(query, "", Vec::new()));
    Select { modifiers: vec![limit(None, Some(0))], ..all }.into()
}
