//! Decides what a restore adds to the catalog. Pure.

use std::sync::Arc;

use raftduck_backup::STAGING_PREFIX;
use raftduck_model::Table;
use raftduck_model::access::{AUDIT_TABLE, Access, AccessOp, Acl, Securable, is_audit_table};
use raftduck_model::catalog::{
    Catalog, CatalogOp, CommentTarget, Definition, Object, ObjectKind, QualifiedName, Schema, SchemaName, Sequence,
    TableChange,
};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::constraints::without_history;

use crate::backup::record::Record;

/// The table options that delete old rows.
const RETENTION: [&str; 2] = ["retention", "retention_column"];

#[derive(Default)]
pub(super) struct Plan {
    schemas: Vec<Schema>,
    pub objects: Vec<Object>,
    pub tables: Vec<PlannedTable>,
    pub notes: Vec<String>,
    access: Arc<Access>,
}

pub(super) struct PlannedTable {
    /// Its definition in the backup.
    pub source: Table,
    /// Its definition while it is loaded.
    pub staged: Table,
    pub name: QualifiedName,
    pub acl: Option<Acl>,
    /// It is set last, since it would delete rows before they are counted.
    retention: Vec<(String, String)>,
}

pub(super) fn staging_schema(record: &Record) -> SchemaName {
    format!("{STAGING_PREFIX}{:08x}", record.nonce).as_str().into()
}

/// Restored rows get new ids, so the positions that a view's history has in the logs mean nothing.
fn restored(object: &Object) -> Object {
    let mut object = object.clone();
    if let Definition::View(view) = &mut object.definition
        && let Some(rows) = view.history_mut().and_then(|history| history.deleting.as_mut())
    {
        rows.until = None;
    }
    object
}

/// A name as in a URL, except that it may begin with the schema `main`. Released URLs make that part of the name.
fn name_of_path(catalog: &Catalog, path: &str) -> QualifiedName {
    match path.split_once('.') {
        Some((schema, name)) if SchemaName::from(schema).is_main() && catalog.table(path).is_none() => {
            QualifiedName::main(name)
        }
        _ => catalog.name_of_path(path),
    }
}

impl Plan {
    pub(super) fn new(backup: &Catalog, live: &Catalog, record: &Record) -> Result<Self, Problem> {
        let Some(path) = &record.info.request.table else {
            return Ok(Self {
                schemas: backup.schemas.clone(),
                objects: backup.objects.iter().map(|object| restored(object)).collect(),
                tables: backup.tables.values().map(|table| PlannedTable::new(table, backup, record)).collect(),
                notes: Vec::new(),
                access: backup.access.clone(),
            });
        };
        let name = name_of_path(backup, path);
        let source = backup.table_named(&name).ok_or_else(|| {
            let time = record.info.point.as_ref().map_or("", |point| &point.ended);
            let is_view = backup.object(ObjectKind::View, &name).is_some();
            let hint = match backup.tables.values().find(|table| table.name.eq_ignore_ascii_case(path)) {
                _ if is_view => "it is a view, which only a restore of the whole cluster brings back".to_owned(),
                Some(table) => format!("name it with its schema: {}", table.qualified_name()),
                None => "if it was dropped or renamed, name a time before that".to_owned(),
            };
            Problem::new(Code::NoSuchTable, format!("the backup has no table {path:?} at {time}")).hint(hint)
        })?;
        let mut table = PlannedTable::new(source, backup, record);
        // Its grants and policies may have been taken away since. Without policies, row security shows no rows.
        let is_secured = |catalog: &Catalog| catalog.access.acl(&Securable::relation(&name)).has_row_security;
        let mut acl = Acl::default();
        acl.has_row_security = is_secured(backup) || is_secured(live) || is_audit_table(source);
        let had_acl = table.acl.is_some();
        table.acl = (had_acl || acl.has_row_security).then_some(acl);
        if let Some(path) = &record.info.request.new_name {
            // The name may be in a schema that was dropped since.
            let schemas = [&live.schemas[..], &backup.schemas].concat();
            table.name = name_of_path(&Catalog { schemas, ..Catalog::default() }, path);
        }
        let mut plan = Self { objects: table.take_sequences(backup, record.nonce), ..Self::default() };
        let is_needed = |schema: &&Schema| {
            schema.name == table.name.schema || plan.objects.iter().any(|object| object.name.schema == schema.name)
        };
        plan.schemas = backup.schemas.iter().filter(is_needed).cloned().collect();
        if !table.retention.is_empty() {
            let option = |(name, value): (String, String)| format!("{name} = '{}'", value.replace('\'', "''"));
            let options: Vec<String> = table.retention.drain(..).map(option).collect();
            let set = format!("ALTER TABLE {} SET ({})", table.name.sql(), options.join(", "));
            plan.notes.push(format!("the retention is left off, so that old rows stay. To set it again: {set}"));
        }
        if had_acl {
            plan.notes.push("the table comes back without its owner, grants and policies: set them again".to_owned());
        }
        plan.tables.push(table);
        Ok(plan)
    }

    /// The steps that `live` still lacks. The operations of one step belong into one batch.
    pub(super) fn remaining_steps(&self, live: &Catalog) -> Result<Vec<Vec<CatalogOp>>, Problem> {
        let commented = |create, on, comment: Option<String>| match comment {
            None => vec![create],
            comment => vec![create, CatalogOp::Comment { on, comment }],
        };
        let roles =
            self.access.roles.clone().into_iter().map(|(name, role)| AccessOp::PutRole { name, role: role.into() });
        let settings =
            self.access.settings.clone().into_iter().map(|(name, value)| AccessOp::Set { name, value: Some(value) });
        let mut steps = Vec::from_iter(roles.chain(settings).map(|op| vec![op.into()]));
        for Schema { name, comment, .. } in self.schemas.iter().filter(|schema| !live.has_schema(&schema.name)).cloned()
        {
            let create = CatalogOp::CreateSchema { name: name.clone(), if_not_exists: true, expires: None };
            steps.push(commented(create, CommentTarget::Schema(name), comment));
        }
        for Object { name, comment, definition, .. } in self.objects.iter().cloned() {
            let kind = definition.kind();
            if live.object(kind, &name).is_none() {
                let create = CatalogOp::Create { name: name.clone(), definition, if_not_exists: false };
                // Without its owner, a view would run with all rights.
                let owned = self.access.acls.get_key_value(&Securable::object(kind, &name));
                let owned = owned.map(|(on, acl)| AccessOp::PutAcl { on: on.clone(), acl: acl.clone() }.into());
                steps.push(
                    commented(create, CommentTarget::Object { kind, name }, comment).into_iter().chain(owned).collect(),
                );
            }
        }
        for PlannedTable { staged, name, retention, .. } in &self.tables {
            let staged = staged.qualified_name();
            if live.table_named(&staged).is_some() {
                let mut step = vec![CatalogOp::MoveTable { table: staged, to: name.clone() }];
                if !retention.is_empty() {
                    let options = retention.iter().cloned().map(|(option, value)| (option, Some(value))).collect();
                    step.push(CatalogOp::AlterTable { table: name.clone(), change: TableChange::SetOptions(options) });
                }
                steps.push(step);
            } else if live.table_named(name).is_none() {
                let detail = format!("{staged}, which had the rows of table {name}, was dropped");
                return Err(Problem::new(Code::BackupConflict, detail).hint("cancel the restore, and start it again"));
            }
        }
        steps.extend(self.access.acls.clone().into_iter().map(|(on, acl)| vec![AccessOp::PutAcl { on, acl }.into()]));
        Ok(steps)
    }
}

impl PlannedTable {
    /// The new table has the columns that the source had last, and none of its history.
    fn new(source: &Table, backup: &Catalog, record: &Record) -> Self {
        let mut staged =
            Table { schema: staging_schema(record), name: format!("table_{}", source.id), ..without_history(source) };
        let retention = RETENTION.into_iter().filter_map(|name| staged.options.remove_entry(name)).collect();
        let mut name = source.qualified_name();
        let acl = backup.access.acls.get(&Securable::relation(&name)).cloned();
        if is_audit_table(source) {
            // This cluster has a log of its own.
            name.name = format!("{AUDIT_TABLE}_{:08x}_{}", record.nonce, source.id);
        }
        Self { retention, source: source.clone(), staged, name, acl }
    }

    /// The sequences that the table's defaults call. Those of SERIAL and IDENTITY columns get new names: one with the
    /// old name may belong to a newer table, and would repeat the restored values.
    fn take_sequences(&mut self, backup: &Catalog, nonce: u32) -> Vec<Object> {
        let mut taken = Vec::new();
        for object in &backup.objects {
            let Definition::Sequence(sequence) = object.definition else { continue };
            let own =
                || QualifiedName::new(self.name.schema.clone(), format!("restored_{nonce:08x}_{}_seq", object.id.0));
            let (name, call) =
                (if sequence.is_owned { own() } else { object.name.clone() }, Sequence::call(&object.name));
            let defaults = self.staged.columns.iter_mut().filter_map(|column| column.default_expression.as_mut());
            let mut callers = defaults.filter(|sql| sql.contains(&call)).peekable();
            if callers.peek().is_some() {
                callers.for_each(|sql| *sql = sql.replace(&call, &Sequence::call(&name)));
                taken.push(Object { name, ..Object::clone(object) });
            }
        }
        taken
    }
}
