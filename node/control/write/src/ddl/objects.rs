//! Turns statements about schemas, views, macros, names and comments into operations on the catalog.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_formats::names::distinct;
use raftduck_model::access::Access;
use raftduck_model::catalog::{
    CatalogOp, CommentTarget, Definition, Macro, MacroOverload, ObjectKind, ObjectName, QualifiedName, SchemaName,
    SearchPath, View, ViewColumn,
};
use raftduck_model::ident::quote;
use raftduck_model::meta::{Meta, MetaError};
use raftduck_model::{Feature, Table};
use raftduck_query::names::OwnerCheck;
use raftduck_query::prepare::Names;
use raftduck_query::{Execution, StatementError, offset_of, sequences};
use raftduck_request::caller::Role;
use raftduck_sql::expression::lacks_sequence;
use raftduck_sql::head::{CatalogStatement, Commented, Existing};
use raftduck_sql::token::{Token, tokens};
use raftduck_sql::{qualify_new, view_path};
use raftduck_wire::http::DdlAnswer;

use super::policies::follow_rename;
use super::{altered_sequence, apply, check_hides_nothing, views};
use crate::alter::{indexes, labels};
use crate::definition::{check_type_name, is_jsonb};

pub fn run(work: Execution<'_>, statement: CatalogStatement) -> BoxFuture<'_, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let done = statement.tag();
        let ops = Planner { work, meta: work.control.view().meta.clone() }.ops(statement).await?;
        apply(work, ops, done).await
    })
}

/// The full name and the definition of a view that the statement creates.
pub async fn new_view(
    work: Execution<'_>,
    name: &ObjectName,
    aliases: Vec<String>,
    sql: String,
) -> Result<(QualifiedName, View), StatementError> {
    let (planner, offset) =
        (Planner { work, meta: work.control.view().meta.clone() }, offset_of(&work.asked.sql, &sql));
    let name = planner.name_for_code(name).await?;
    let view = planner.view(&name, aliases, sql).await.map_err(|error| error.shifted(offset))?;
    match planner.qualified(&name, Definition::View(view)).await? {
        Definition::View(view) => Ok((name, view)),
        _ => Err(StatementError::Internal("a view has become another kind of object".to_owned())),
    }
}

/// The operations that create a view or macro.
pub fn creation(
    work: Execution<'_>,
    meta: &Meta,
    name: QualifiedName,
    definition: Definition,
    existing: Existing,
) -> Result<Vec<CatalogOp>, StatementError> {
    if has_history(meta, &name) && existing == Existing::Replace && definition.kind() == ObjectKind::View {
        let what = format!("replacing {:?} would delete its history", name.to_string());
        return Err(StatementError::refused(what, "copy its rows with CREATE TABLE … AS, and drop it first"));
    }
    let drop = work.replacing(definition.kind(), &name, existing);
    let create = CatalogOp::Create { name, definition, if_not_exists: existing == Existing::Keep };
    Ok(drop.into_iter().chain([create]).collect())
}

fn has_history(meta: &Meta, name: &QualifiedName) -> bool {
    meta.materialized_views().any(|view| view.object.name == *name && view.history().is_some())
}

struct Planner<'a> {
    work: Execution<'a>,
    meta: Arc<Meta>,
}

impl Planner<'_> {
    async fn ops(&self, statement: CatalogStatement) -> Result<Vec<CatalogOp>, StatementError> {
        let (work, meta) = (self.work, &self.meta);
        Ok(match statement {
            CatalogStatement::CreateSchema { name, existing } => {
                let if_not_exists = existing == Existing::Keep;
                // A tool that makes sure of `public` must not hide the tables that it has under this name.
                let name = if if_not_exists {
                    self.schema(&name)?
                } else {
                    self.schema(&name).map(|_| name.as_str().into())?
                };
                work.authorize_schema(&name, !(if_not_exists && meta.has_schema(&name)))?;
                let drop =
                    CatalogOp::DropSchema { name: name.clone(), if_exists: true, cascade: false, keep_until: None };
                let create = CatalogOp::CreateSchema { name, if_not_exists, expires: None };
                if existing == Existing::Replace { vec![drop, create] } else { vec![create] }
            }
            CatalogStatement::CreateView { name, aliases, sql, existing, is_invoker } => {
                let (name, view) = new_view(work, &name, aliases, sql).await?;
                creation(work, meta, name, Definition::View(View { is_invoker, ..view }), existing)?
            }
            CatalogStatement::AlterView { name, if_exists, is_invoker } => {
                let (kind, view) = self.existing(ObjectKind::View, &name)?;
                self.authorize_code(&view, "alter permanent views")?;
                if if_exists && meta.occupant(kind, &view).is_none() {
                    return Ok(Vec::new());
                }
                meta.plain_view(&view)?;
                Vec::from_iter(is_invoker.map(|is_invoker| CatalogOp::SetInvoker { view, is_invoker }))
            }
            CatalogStatement::CreateMacro { name, definition, existing } => {
                let name = self.name_for_code(&name).await?;
                let kind = if definition.is_table { ObjectKind::TableMacro } else { ObjectKind::Macro };
                check_hides_nothing(work, kind, &name).await?;
                self.check_macro(&definition).await.map_err(|error| error.map_offset(|_| None))?;
                let definition = self.qualified(&name, Definition::Macro(definition)).await?;
                creation(work, meta, name, definition, existing)?
            }
            CatalogStatement::CreateIndex { table, index, if_not_exists } => {
                indexes::create(work, &table, index, if_not_exists).await?
            }
            CatalogStatement::DropIndex { names } => indexes::drop(work, &names)?,
            CatalogStatement::RenameIndex { name, to, if_exists } => {
                indexes::rename(work, &name, to, if_exists).await.map(|()| Vec::new())?
            }
            CatalogStatement::AddLabel(new) => {
                let (_, name) = self.existing(ObjectKind::Type, &new.name)?;
                labels::add(work, &name, &new).await.map(|()| Vec::new())?
            }
            CatalogStatement::AlterSequence { name, if_exists, options } => {
                let (_, full) = self.existing(ObjectKind::Sequence, &name)?;
                match sequences::find(meta, &name, &work.search_path()) {
                    Err(_) if if_exists => Vec::new(),
                    found => vec![altered_sequence(&full, found?.1, &options)?],
                }
            }
            CatalogStatement::Ignored { notice, .. } => {
                work.asked.call.notices.add(notice);
                Vec::new()
            }
            CatalogStatement::Drop { kind, names, if_exists, purge, is_materialized } => {
                let keep_until = work.keep_until().filter(|_| !purge);
                let drop = |name| {
                    let (kind, name) = self.checked(kind, name, Access::check_drop)?;
                    if kind == ObjectKind::View && !is_materialized && has_history(meta, &name) {
                        let what = format!("DROP VIEW would delete the history of {:?}", name.to_string());
                        return Err(StatementError::refused(what, "if you mean that, use DROP MATERIALIZED VIEW"));
                    }
                    Ok(CatalogOp::Drop { kind, name, if_exists, keep_until })
                };
                names.iter().map(drop).collect::<Result<_, _>>()?
            }
            CatalogStatement::DropSchema { names, if_exists, cascade, purge } => {
                let keep_until = work.keep_until().filter(|_| !purge);
                let drop = |name| CatalogOp::DropSchema { name, if_exists, cascade, keep_until };
                names.iter().map(|name| self.schema(name).map(drop)).collect::<Result<_, _>>()?
            }
            CatalogStatement::Undrop { name } => {
                let path = work.search_path();
                let is_kept =
                    |name: &QualifiedName| meta.dropped.iter().any(|dropped| dropped.table.qualified_name() == *name);
                let name =
                    meta.candidates(&name, &path).into_iter().find(is_kept).unwrap_or_else(|| meta.place(&name, &path));
                work.authorize_creation(&name)?;
                let dropped = meta.dropped.iter().rfind(|dropped| dropped.table.qualified_name() == name);
                for column in dropped.into_iter().flat_map(|dropped| &dropped.table.columns) {
                    if let Some(sql) = column.default_expression.as_deref().filter(|sql| lacks_sequence(sql, meta)) {
                        work.asked.call.notices.warn(format!(
                            "the default of column {:?}, {sql}, has lost its sequence: create it again, with a START \
                             beyond the stored values",
                            column.name
                        ));
                    }
                }
                vec![CatalogOp::Undrop { name }]
            }
            CatalogStatement::Rename { kind, name, to, if_exists, cascade } => {
                let (_, name) = self.existing(kind, &name)?;
                work.authorize_creation(&QualifiedName::new(name.schema.clone(), &to))?;
                if kind == ObjectKind::Type {
                    check_type_name(&to)?;
                    check_hides_nothing(work, kind, &QualifiedName::new(name.schema.clone(), &to)).await?;
                }
                match meta.occupant(kind, &name) {
                    None if if_exists => Vec::new(),
                    // ALTER TABLE renames views too.
                    Some(ObjectKind::View) => vec![CatalogOp::Rename { kind: ObjectKind::View, name, to }],
                    Some(ObjectKind::Table) => {
                        let policies = follow_rename(meta, &name, &QualifiedName::new(name.schema.clone(), &to));
                        let views = match meta.table_named(&name).filter(|_| cascade) {
                            Some(table) => views::follow_rename(work, meta.clone(), table, None, &to).await?,
                            None => Vec::new(),
                        };
                        [views, vec![CatalogOp::Rename { kind, name, to }], policies].concat()
                    }
                    _ => vec![CatalogOp::Rename { kind, name, to }],
                }
            }
            CatalogStatement::Move { name, schema, if_exists } => {
                let (kind, table) = self.existing(ObjectKind::Table, &name)?;
                if table.schema.is_temporary() {
                    return Err(StatementError::refused(
                        "a temporary table cannot move",
                        "copy it with CREATE TABLE … AS",
                    ));
                }
                let name = meta.table_named(&table).map_or(&table.name, |table| &table.name);
                let to = QualifiedName::new(self.schema(&schema)?, name);
                work.authorize_creation(&to)?;
                let is_skipped = if_exists && meta.occupant(kind, &table).is_none();
                if is_skipped { Vec::new() } else { vec![CatalogOp::MoveTable { table, to }] }
            }
            CatalogStatement::Comment { on, comment } => {
                vec![CatalogOp::Comment { on: self.comment_target(on)?, comment }]
            }
        })
    }

    /// The name of a new view or macro.
    async fn name_for_code(&self, name: &ObjectName) -> Result<QualifiedName, StatementError> {
        let name = self.work.new_name(name).await?;
        self.authorize_code(&name, "create permanent views and macros")?;
        Ok(name)
    }

    /// A token cannot own a view or macro, so a permanent one would run with all rights.
    fn authorize_code(&self, name: &QualifiedName, what: &str) -> Result<(), StatementError> {
        let bearer = &self.work.asked.call.bearer;
        if name.schema.is_temporary() || bearer.acting.is_some() {
            return Ok(());
        }
        bearer.check_unlimited(Role::Admin, what).map_err(StatementError::Forbidden)
    }

    /// The definition with the schemas that its names mean to this session.
    async fn qualified(&self, name: &QualifiedName, definition: Definition) -> Result<Definition, StatementError> {
        let (schema, path, meta) = (name.schema.clone(), self.work.search_path(), self.meta.clone());
        let qualified =
            self.work.scratch(move |scratch| qualify_new(&definition, &schema, &path, &meta, &ScratchDialect(scratch)));
        Ok(qualified.await??.definition)
    }

    /// Resolves the name of an object that the statement changes. MACRO may stand for MACRO TABLE.
    fn existing(&self, kind: ObjectKind, name: &ObjectName) -> Result<(ObjectKind, QualifiedName), StatementError> {
        self.checked(kind, name, Access::check_owner)
    }

    fn checked(
        &self,
        kind: ObjectKind,
        name: &ObjectName,
        check: OwnerCheck,
    ) -> Result<(ObjectKind, QualifiedName), StatementError> {
        self.meta.check_schema_usage(name, &self.work.search_path())?;
        let resolve = |kind| (kind, self.meta.resolve(kind, name, &self.work.search_path()));
        let kinds = [kind].into_iter().chain((kind == ObjectKind::Macro).then_some(ObjectKind::TableMacro));
        let found = kinds.map(resolve).find(|(kind, name)| self.meta.occupant(*kind, name).is_some());
        let (kind, name) = found.unwrap_or_else(|| resolve(kind));
        self.work.authorize_owner(kind, &name, check)?;
        Ok((kind, name))
    }

    /// Resolves the name of a schema that the statement changes.
    fn schema(&self, written: &str) -> Result<SchemaName, StatementError> {
        let name = self.meta.resolve_schema(written, &self.work.search_path());
        if name.is_temporary() {
            return Err(MetaError::invalid(format!("the schema name {written:?} is reserved")).into());
        }
        self.work.authorize_schema(&name, false)?;
        Ok(name)
    }

    fn comment_target(&self, on: Commented) -> Result<CommentTarget, StatementError> {
        Ok(match on {
            Commented::Schema(name) => CommentTarget::Schema(self.schema(&name)?),
            Commented::Object(kind, name) => {
                let (kind, name) = self.existing(kind, &name)?;
                CommentTarget::Object { kind: self.meta.occupant(kind, &name).unwrap_or(kind), name }
            }
            Commented::Column(name, column) => {
                CommentTarget::Column { relation: self.existing(ObjectKind::Table, &name)?.1, column }
            }
        })
    }

    /// Binds the query as it will be when the view is read.
    async fn view(&self, name: &QualifiedName, aliases: Vec<String>, sql: String) -> Result<View, StatementError> {
        let mut path = self.work.search_path().schemas;
        path.retain(|schema| self.meta.has_schema(schema) && !schema.is_temporary());
        let names =
            Names::Written(SearchPath { is_trial: true, ..view_path(&name.schema, &path, &self.work.search_path()) });
        let parsed = self.work.parse_as(&sql, &self.meta, names.clone()).await?;
        if parsed.has_parameters() {
            return Err(StatementError::refused("a view cannot have parameters", "create a table macro"));
        }
        if parsed.calls_timescale() {
            self.meta.require(Feature::TimescaleViews)?;
        }
        if parsed.reads_files() {
            self.meta.require(Feature::FileViews)?;
        }
        let query = self.work.prepare_as(&sql, &self.meta, names).await?;
        let Some(found) = self.work.result_columns(query).await? else {
            // Running the query gives the error.
            self.work.select(self.work.view_for(&sql), &sql, None).await?;
            return Err(StatementError::statement("the query's columns are unknown"));
        };
        if aliases.len() > found.len() {
            let detail = format!("the view names {} columns, and its query has {}", aliases.len(), found.len());
            return Err(StatementError::statement(detail));
        }
        let own = found.iter().map(|(name, _)| name).skip(aliases.len());
        let names = distinct(aliases.iter().chain(own).map(String::as_str));
        let columns = names.into_iter().zip(found).map(|(name, (_, kind))| ViewColumn {
            is_jsonb: is_jsonb(self.work, &name, &kind),
            name,
            kind,
            comment: None,
        });
        let original =
            self.work.asked.original_query.as_deref().filter(|it| *it != sql && self.meta.has(Feature::DeclaredTypes));
        Ok(View {
            original: original.map(str::to_owned),
            sql,
            aliases,
            columns: columns.collect(),
            path,
            ..View::default()
        })
    }

    /// Checks the syntax, and the tables and functions that the macro names.
    async fn check_macro(&self, definition: &Macro) -> Result<(), StatementError> {
        let names = Names::Body(self.work.search_path());
        for overload in &definition.overloads {
            let kinds = overload.parameters.iter().filter_map(|parameter| parameter.kind.as_ref());
            let values = overload.parameters.iter().filter_map(|parameter| parameter.default.as_ref());
            let items = values.chain([&overload.body]).map(|value| format!("({value}\n)"));
            let items: Vec<String> = items.chain(kinds.map(|kind| format!("CAST(NULL AS {kind}\n)"))).collect();
            let query = format!("SELECT {}", items.join(", "));
            if self.work.parse_as(&query, &self.meta, names.clone()).await?.has_parameters() {
                return Err(StatementError::statement("a macro cannot contain $1 or ?: give it a parameter instead"));
            }
            if definition.is_table {
                self.work.parse_as(&overload.body, &self.meta, names.clone()).await?;
            } else {
                self.check_macro_columns(overload).await?;
            }
        }
        Ok(())
    }

    /// Checks that each column in a scalar macro is either a parameter or a column of its own tables.
    async fn check_macro_columns(
        &self,
        MacroOverload { parameters, body }: &MacroOverload,
    ) -> Result<(), StatementError> {
        let names = || parameters.iter().map(|parameter| parameter.name.as_str());
        for default in parameters.iter().filter_map(|parameter| parameter.default.as_ref()) {
            self.bind(default, Vec::new()).await?;
        }
        let (tables, tokens) = (self.bind(body, names().collect()).await?, tokens(body));
        for name in names().filter(|name| tables.iter().any(|table| table.column(name).is_some())) {
            let is_use = |pair: &[Token<'_>]| {
                !pair[0].is_symbol('.') && pair[1].name().is_some_and(|own| own.eq_ignore_ascii_case(name))
            };
            // In `WHERE id = id`, both sides would be the argument.
            if tokens.windows(2).any(is_use)
                && self.bind(body, names().filter(|other| *other != name).collect()).await.is_ok()
            {
                return Err(StatementError::statement(format!(
                    "{name:?} is both a parameter and a column: rename the parameter"
                )));
            }
        }
        Ok(())
    }

    /// Binds an expression with NULL for these parameters, and returns its tables. Of the binder's errors, only an
    /// unknown column counts: the others may depend on the arguments' types.
    async fn bind(&self, expression: &str, parameters: Vec<&str>) -> Result<Vec<Table>, StatementError> {
        let nulls: String = parameters.into_iter().map(|name| format!(", NULL AS {}", quote(name))).collect();
        let bound: Result<_, StatementError> = async {
            let query =
                self.work.prepare(&format!("SELECT ({expression}\n) FROM (SELECT 1{nulls})"), &self.meta).await?;
            let tables = query.tables();
            Ok(self.work.scratch(move |scratch| scratch.try_plan(&query.sql, &tables).map(|()| tables)).await??)
        }
        .await;
        match bound {
            Err(StatementError::Statement { detail, .. }) if !detail.contains("Referenced column") => Ok(Vec::new()),
            bound => bound,
        }
    }
}
