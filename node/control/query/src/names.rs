//! What names mean for a statement, and where it may create objects.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftduck_cluster::catalog::{self, temporary};
use raftduck_cluster::view::ClusterView;
use raftduck_model::access::{AUDIT_TABLE, Access, AccessError, Privileges, Rights, Securable, is_audit_table};
use raftduck_model::catalog::{
    Catalog, CatalogOp, Definition, ObjectKind, ObjectName, QualifiedName, SchemaName, SearchPath, Target,
};
use raftduck_model::ident::quote;
use raftduck_model::meta::{Meta, MetaError};
use raftduck_model::promql::tables_behind;
use raftduck_model::{Table, TableId, limits};
use raftduck_request::caller::Role;
use raftduck_sql::head::Existing;
use raftduck_sql::token::scan;

use crate::{Execution, RequestContext, StatementError};

/// The most temporary objects of a cluster, so that tokens which only write cannot use up the catalog.
const TEMPORARY_OBJECTS: usize = 1_024;
/// Two names, even if they consist of quotes.
const QUALIFIED_NAME_BYTES: usize = 5 * limits::NAME_BYTES;

pub type OwnerCheck = fn(&Access, &Rights, &Securable) -> Result<(), AccessError>;

impl RequestContext {
    pub fn search_path(&self) -> SearchPath {
        let schemas = self.settings.search_path().iter().map(|schema| schema.as_str().into()).collect();
        SearchPath {
            database: self.database,
            schemas,
            temporary: Some(self.temporary.name.clone()),
            visible: self.bearer.visible_names(),
            rights: self.bearer.rights(),
            settings: self.settings.for_policies(),
            is_trial: false,
            target: self.target.clone(),
            for_update: self.for_update.clone(),
        }
    }

    /// The state without the temporary objects of other sessions, the tables of materialized views, and what the token
    /// may not see.
    pub fn visible_catalog(&self, meta: &Arc<Meta>) -> Arc<Meta> {
        let path = self.search_path();
        let sees_all = path.visible.is_none() && meta.schemas.iter().all(|schema| path.shows(&schema.name));
        if sees_all && meta.tables.values().all(|table| !table.schema.is_storage()) {
            return meta.clone();
        }
        Arc::new(meta.seen_by(&path))
    }

    /// Checks that the caller has these privileges on the whole object.
    pub fn authorize_change(
        &self,
        catalog: &Catalog,
        kind: ObjectKind,
        name: &QualifiedName,
        needed: Privileges,
    ) -> Result<(), StatementError> {
        self.objects.add(name);
        if name.schema == self.temporary.name {
            Ok(())
        } else {
            self.bearer.check_change(catalog, kind, name, needed).map_err(StatementError::Forbidden)
        }
    }

    /// Lets the statement of a table's owner see all of its rows, as it has to when it alters them.
    pub fn unguard(&mut self, table: QualifiedName) {
        self.target = Some(Arc::new(Target { stand_in: table.clone(), table, tests: Vec::new(), flags: Vec::new() }));
    }
}

impl Execution<'_> {
    pub fn search_path(self) -> SearchPath {
        self.asked.call.search_path()
    }

    /// The table that the statement writes to. The caller has some privilege to write there, perhaps not the right one.
    pub fn target<'c>(self, catalog: &'c Catalog, name: &ObjectName) -> Result<&'c Table, StatementError> {
        let (path, call) = (self.search_path(), &self.asked.call);
        let full = catalog.resolve(ObjectKind::Table, name, &path);
        call.authorize_change(catalog, ObjectKind::Table, &full, Privileges::NONE)?;
        let table = catalog.table_named(&full);
        if call.bearer.acting.is_some() {
            catalog.check_schema_usage(name, &path)?;
            table.map_or(Ok(()), |_| catalog.access.check_writer(&path.rights, &Securable::relation(&full)))?;
        }
        table.ok_or_else(|| {
            let is_system = name.schema.as_deref().is_some_and(|schema| SchemaName::from(schema).is_system());
            match catalog.missing(ObjectKind::Table, &full) {
                _ if is_system => StatementError::refused(
                    format!("{name} is no table that can be written to"),
                    "system tables are read-only",
                ),
                MetaError::NoSuchTable { .. } => StatementError::NoSuchTable { name: name.to_string(), offset: None },
                error => error.into(),
            }
        })
    }

    /// Checks that the caller may change the definition of the table or view.
    pub fn authorize_definition(self, name: &QualifiedName) -> Result<(), StatementError> {
        self.authorize_owner(ObjectKind::Table, name, Access::check_owner)
    }

    /// The same for any object. `check` decides for a user, if the object exists.
    pub fn authorize_owner(
        self,
        kind: ObjectKind,
        name: &QualifiedName,
        check: OwnerCheck,
    ) -> Result<(), StatementError> {
        let (call, meta) = (&self.asked.call, self.control.view().meta.clone());
        let role = if name.schema == call.temporary.name { Role::Write } else { Role::Admin };
        call.bearer.role.require(role).map_err(StatementError::Forbidden)?;
        call.authorize_change(&meta, kind, name, Privileges::NONE)?;
        let acting = call.bearer.acting.as_ref().filter(|_| meta.occupant(kind, name).is_some());
        Ok(acting.map_or(Ok(()), |acting| check(&meta.access, &acting.rights, &Securable::object(kind, name)))?)
    }

    /// Checks that the caller may give an object this name.
    pub fn authorize_creation(self, name: &QualifiedName) -> Result<(), StatementError> {
        let (call, meta) = (&self.asked.call, self.control.view().meta.clone());
        call.objects.add(name);
        if name.schema != call.temporary.name {
            return call.bearer.check_creation(&meta, name).map_err(StatementError::Forbidden);
        }
        call.bearer.role.require(Role::Write).map_err(StatementError::Forbidden)?;
        let acting = call.bearer.acting.as_ref();
        Ok(acting.map_or(Ok(()), |it| meta.access.check(&it.rights, &Securable::Database, Privileges::TEMPORARY))?)
    }

    /// Checks that the caller may create the schema. The catalog checks who changes one that exists.
    pub fn authorize_schema(self, name: &SchemaName, is_new: bool) -> Result<(), StatementError> {
        self.authorize_definition(&QualifiedName::new(name.clone(), ""))?;
        let (meta, acting) = (self.control.view().meta.clone(), self.asked.call.bearer.acting.as_ref());
        let Some(acting) = acting.filter(|acting| is_new && !acting.rights.is_admin()) else { return Ok(()) };
        AccessError::unless(!name.eq_ignore_ascii_case("public"), || {
            "to give the name public another meaning".to_owned()
        })?;
        Ok(meta.access.check(&acting.rights, &Securable::Database, Privileges::CREATE)?)
    }

    /// The full name of an object that the statement creates. Creates the session's temporary schema if it is needed.
    pub async fn new_name(self, name: &ObjectName) -> Result<QualifiedName, StatementError> {
        let name = self.control.view().meta.place(name, &self.search_path());
        self.authorize_creation(&name)?;
        if name.schema == self.asked.call.temporary.name { self.temporary_name(&name.name).await } else { Ok(name) }
    }

    /// The same for a temporary object, without a check of rights.
    pub async fn temporary_name(self, name: &str) -> Result<QualifiedName, StatementError> {
        let (meta, own) = (self.control.view().meta.clone(), &self.asked.call.temporary);
        let objects = meta.objects.iter().map(|object| &object.name.schema);
        let schemas = meta.tables.values().map(|table| &table.schema).chain(objects);
        if schemas.filter(|schema| schema.is_temporary()).count() >= TEMPORARY_OBJECTS {
            return Err(MetaError::invalid(format!(
                "a cluster has at most {TEMPORARY_OBJECTS} temporary objects: drop one first"
            ))
            .into());
        }
        if !meta.has_schema(&own.name) {
            // It outlasts a transaction.
            let command = meta.command(vec![self.control.temporary_schemas.register(own)])?;
            catalog::change(&self.control.outside(), None, command, self.asked.deadline).await?;
        }
        own.is_created.store(true, Ordering::Relaxed);
        Ok(QualifiedName::new(own.name.clone(), name))
    }

    /// The operation that comes before the creation in a CREATE OR REPLACE.
    pub fn replacing(self, kind: ObjectKind, name: &QualifiedName, existing: Existing) -> Option<CatalogOp> {
        let drop = || CatalogOp::Drop { kind, name: name.clone(), if_exists: true, keep_until: self.keep_until() };
        (existing == Existing::Replace).then(drop)
    }

    /// Until when a table that is dropped now can be brought back.
    pub fn keep_until(self) -> Option<u64> {
        Some(self.control.limits.keep_dropped).filter(|time| !time.is_zero()).map(temporary::from_now)
    }

    /// Whether a newer catalog could give the statement another meaning although its tables are unchanged. No store
    /// would notice that.
    pub fn depends_on_names(self) -> bool {
        let meta = self.control.view().meta.clone();
        let names_object = || {
            let names: HashSet<String> = names_in(&self.asked.sql).collect();
            meta.objects.iter().any(|object| names.contains(&object.name.name.to_ascii_lowercase()))
        };
        self.asked.call.temporary.is_created.load(Ordering::Relaxed)
            || self.search_path().schemas.iter().any(|schema| meta.schema(schema).is_some())
            || !meta.objects.is_empty() && names_object()
    }

    /// Fails once if the session's temporary tables have expired, since their names may now mean permanent ones.
    pub async fn check_temporary_schema(self) -> Result<(), StatementError> {
        let own = &self.asked.call.temporary;
        if own.is_missing(&self.control.view().meta)
            && own.is_missing(&catalog::newest_view(self.control, self.asked.deadline).await?.meta)
        {
            own.is_created.store(false, Ordering::Relaxed);
            return Err(StatementError::statement(
                "this session's temporary tables have expired, because its gateway could not reach the cluster for minutes",
            ));
        }
        Ok(())
    }
}

/// The cluster with only the tables and objects that the statement can reach. Each statement that changes rows keeps a
/// copy while it runs or waits, and the whole catalog may take 80 MB.
pub fn with_named_tables(view: &ClusterView, sql: &str) -> ClusterView {
    let names = reachable_names(&view.meta, sql);
    let mut meta = view.meta.with_tables(|table| {
        names.contains(&table.name.to_ascii_lowercase()) || is_audit_table(table) && names.contains(AUDIT_TABLE)
    });
    meta.catalog.schemas.clone_from(&view.meta.schemas);
    meta.catalog.objects.clone_from(&view.meta.objects);
    ClusterView { meta: Arc::new(meta), ..view.clone() }
}

/// Whether any policy may look rows up in one of these tables, by today's definitions of its views and macros.
pub fn is_read_by_policies(catalog: &Catalog, tables: &[TableId]) -> bool {
    let used = catalog.access.policies().flat_map(|(_, _, policy)| &policy.uses);
    let used = Vec::from_iter(used.filter_map(|(on, _)| Some(quote(&on.qualified_name()?.name).to_string())));
    if used.is_empty() {
        return false;
    }
    let names = reachable_names(catalog, &used.join(" "));
    tables.iter().filter_map(|id| catalog.tables.get(id)).any(|table| names.contains(&table.name.to_ascii_lowercase()))
}

/// The names in a statement, and in all views, macros and policies that it may use.
fn reachable_names(catalog: &Catalog, sql: &str) -> HashSet<String> {
    let mut names: HashSet<String> = names_in(sql).collect();
    let mut unused: Vec<_> =
        catalog.objects.iter().map(|object| (object.name.name.to_ascii_lowercase(), &object.definition)).collect();
    let mut guarded = Vec::from_iter(catalog.access.acls.iter().filter(|(_, acl)| acl.has_row_security));
    loop {
        let used: Vec<_> = unused.extract_if(.., |(name, _)| names.contains(name)).collect();
        let is_named = |on: &Securable| matches!(on, Securable::Object { name, .. } if names.contains(name));
        let policies =
            Vec::from_iter(guarded.extract_if(.., |(on, _)| is_named(on)).flat_map(|(_, acl)| acl.policies.values()));
        if used.is_empty() && policies.is_empty() {
            return names;
        }
        names.extend(policies.iter().flat_map(|it| it.using.iter().chain(&it.check)).flat_map(|sql| names_in(sql)));
        for (_, definition) in used {
            match definition {
                Definition::View(view) => {
                    let tables = view.materialization.iter().flat_map(|materialization| materialization.tables());
                    names.extend(names_in(&view.sql).chain(tables.map(|table| table.name.to_ascii_lowercase())));
                }
                Definition::Macro(called) => {
                    for overload in &called.overloads {
                        names.extend(names_in(&overload.body).chain(names_in(&overload.signature())));
                    }
                }
                Definition::Sequence(_) | Definition::Type { .. } => {}
            }
        }
    }
}

/// Everything in a text that may be a name, in lower case.
fn names_in(sql: &str) -> impl Iterator<Item = String> {
    let names = scan(sql).filter_map(|token| token.name_or_text());
    // A text may have a name with its schema, as in `changes('s.t')`.
    let with_parts = |name: String| {
        let has_parts = name.len() <= QUALIFIED_NAME_BYTES && name.contains(['.', '"']);
        let last = has_parts.then(|| scan(&name).filter_map(|token| token.name()).last()).flatten();
        last.into_iter().chain([name])
    };
    let with_implied = |name: String| tables_behind(&name).iter().map(|table| (*table).to_owned()).chain([name]);
    names.flat_map(with_parts).map(|name| name.to_ascii_lowercase()).flat_map(with_implied)
}
