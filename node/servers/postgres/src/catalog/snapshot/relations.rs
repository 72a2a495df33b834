//! Tables, views, sequences and indexes, with their columns.

use pgwire::api::Type;
use raftduck_model::access::{Class, Securable};
use raftduck_model::catalog::{Definition, Object, ObjectKind, QualifiedName};
use raftduck_model::ident::quote;
use raftduck_model::table::ConstraintKind;
use raftduck_model::{Column, Table};
use raftduck_postgres_codec::types;
use raftduck_sql::expression::{replace, with_current_names};
use raftduck_sql::token::tokens;
use serde_json::{Value, json};

use super::access::acl_items;
use super::constraints::{Listed, key_positions, listed};
use super::{Part, Snapshot, oid};
use crate::catalog::views::{INTERNAL, PG_CATALOG, VIEWS};
use crate::dialect::untranslate;

/// A row of `pg_class`.
pub(super) struct Relation<'a> {
    pub oid: u32,
    pub name: QualifiedName,
    /// For an index, its table.
    pub securable: Securable,
    /// Its `relkind`.
    pub kind: char,
    is_visible: bool,
    attributes: Vec<Attribute<'a>>,
    comment: Option<&'a str>,
    table: Option<&'a Table>,
    query: Option<&'a str>,
    /// The names that a view gives its query's first columns.
    aliases: &'a [String],
    is_invoker: bool,
}

#[derive(Default)]
struct Attribute<'a> {
    name: &'a str,
    /// The type's oid and modifier.
    ty: (u32, i32),
    column: Option<&'a Column>,
    comment: Option<&'a str>,
}

impl<'a> Attribute<'a> {
    fn of(column: &'a Column, ty: (u32, i32)) -> Self {
        Self { name: &column.name, ty, column: Some(column), comment: column.comment.as_deref() }
    }
}

impl<'a> Relation<'a> {
    fn new(oid: u32, name: QualifiedName, kind: char, is_visible: bool, attributes: Vec<Attribute<'a>>) -> Self {
        let securable = Securable::object(if kind == 'S' { Class::Sequence } else { Class::Relation }, &name);
        Self {
            securable,
            oid,
            name,
            kind,
            is_visible,
            attributes,
            comment: None,
            table: None,
            query: None,
            aliases: &[],
            is_invoker: false,
        }
    }

    pub(super) fn column_number(&self, name: &str) -> usize {
        self.attributes.iter().position(|it| it.name.eq_ignore_ascii_case(name)).map_or(0, |at| at + 1)
    }

    /// Its own comment, then that of each column.
    pub(super) fn comments(&self) -> impl Iterator<Item = Option<&'a str>> {
        [self.comment].into_iter().chain(self.attributes.iter().map(|attribute| attribute.comment))
    }
}

impl Snapshot<'_> {
    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.catalog.tables.values().filter(|table| self.path.shows(&table.schema))
    }

    pub(super) fn relations(&self) -> impl Iterator<Item = Relation<'_>> {
        let system = VIEWS.iter().filter(|view| view.schema != INTERNAL).map(|view| {
            let columns =
                view.columns.iter().map(|(name, ty)| Attribute { name, ty: (ty.oid(), -1), ..Attribute::default() });
            let name = QualifiedName::new(view.schema, &view.name);
            Relation::new(view.oid, name, 'v', view.schema == PG_CATALOG, columns.collect())
        });
        let tables = self.tables().flat_map(|table| self.table_and_indexes(table));
        system.chain(tables).chain(self.objects().filter_map(|(oid, object)| self.view_or_sequence(oid, object)))
    }

    fn table_and_indexes<'t>(&self, table: &'t Table) -> Vec<Relation<'t>> {
        let name = table.qualified_name();
        let is_visible = self.is_visible(ObjectKind::Table, &name);
        let attribute = |column| Attribute::of(column, self.type_of(table, column));
        let columns = table.columns.iter().map(attribute).collect();
        let relation = Relation::new(oid(table.id.0, Part::Table), name, 'r', is_visible, columns);
        let mut relations = vec![Relation { comment: table.comment.as_deref(), table: Some(table), ..relation }];
        for Listed { constraint, index_id, .. } in listed(table) {
            let key = key_positions(&constraint, table).into_iter().map(|position| match position {
                Some(position) => Attribute { column: None, comment: None, ..attribute(&table.columns[position]) },
                None => Attribute { name: "expr", ty: (Type::TEXT.oid(), -1), ..Attribute::default() },
            });
            let name = QualifiedName::new(table.schema.clone(), &constraint.name);
            relations.extend(index_id.map(|oid| Relation {
                securable: Securable::relation(&table.qualified_name()),
                ..Relation::new(oid, name, 'i', is_visible, key.collect())
            }));
        }
        relations
    }

    fn view_or_sequence<'o>(&self, oid: u32, object: &'o Object) -> Option<Relation<'o>> {
        let (kind, view) = match &object.definition {
            Definition::View(view) => (if view.materialization.is_some() { 'm' } else { 'v' }, Some(view)),
            Definition::Sequence(_) => ('S', None),
            Definition::Macro(_) | Definition::Type { .. } => return None,
        };
        let columns = view.into_iter().flat_map(|view| &view.columns).map(|column| {
            let types::Column { ty, modifier, .. } = types::Column::new(&column.name, &column.kind);
            let (ty, comment) = (if column.is_jsonb { Type::JSONB } else { ty }, column.comment.as_deref());
            Attribute { name: &column.name, ty: (ty.oid(), modifier), comment, ..Attribute::default() }
        });
        let is_visible = self.is_visible(object.definition.kind(), &object.name);
        let relation = Relation::new(oid, object.name.clone(), kind, is_visible, columns.collect());
        Some(Relation {
            comment: object.comment.as_deref(),
            // Only the translation has the schemas of its names.
            query: view.map(|view| view.original.as_ref().filter(|_| self.has_path).unwrap_or(&view.sql).as_str()),
            aliases: view.map(|view| view.aliases.as_slice()).unwrap_or_default(),
            is_invoker: view.is_some_and(|view| view.is_invoker),
            ..relation
        })
    }

    pub(super) fn relation_row(&self, relation: &Relation<'_>) -> Value {
        let Relation { name, table, is_visible, .. } = relation;
        let constraints: Vec<_> = table.iter().flat_map(|table| listed(table)).collect();
        let definition = relation.query.map(|sql| self.view_definition(sql, relation.aliases));
        let row = json!({
            "id": relation.oid, "name": name.name, "schema_id": self.schema_oid(&name.schema),
            "schema_name": self.shown(&name.schema), "kind": relation.kind, "width": relation.attributes.len(),
            "checks": constraints.iter().filter(|it| it.constraint.check().is_some()).count(),
            "has_key": constraints.iter().any(|it| it.index_id.is_some()),
            "has_references": constraints.iter().any(|it| matches!(it.constraint.kind, ConstraintKind::ForeignKey(_))),
            "is_temporary": name.schema.is_temporary(), "is_visible": is_visible, "is_invoker": relation.is_invoker,
            "is_listed": *is_visible && (!name.schema.is_main() || self.lists_main()),
            "regclass": self.shortest(name, *is_visible), "definition": definition,
        });
        self.with_acl(&relation.securable, row)
    }

    pub(super) fn column_rows(&self, relation: &Relation<'_>) -> Vec<Value> {
        let rows = relation.attributes.iter().zip(1..).map(|(attribute, number)| {
            let mut row = json!({
                "relation": relation.oid, "number": number, "name": attribute.name, "type_id": attribute.ty.0,
                "modifier": attribute.ty.1, "is_required": attribute.column.is_some_and(|column| !column.nullable),
            });
            let items = acl_items(self.catalog.access.acl(&relation.securable), Some(attribute.name));
            if !items.is_empty() && relation.kind != 'i' {
                row["acl"] = json!(items);
            }
            match attribute.column.zip(relation.table) {
                Some((Column { generated: Some(sql), .. }, table)) => {
                    (row["expression"], row["is_generated"]) =
                        (json!(untranslate(&with_current_names(sql, table))), json!(true));
                }
                Some((column, _)) if column.is_identity() && self.catalog.owned_sequence(column).is_some() => {
                    row["identity"] = json!(if column.is_always_default { 'a' } else { 'd' });
                }
                Some((column, table)) => row["expression"] = json!(self.default_of(table, column)),
                None => {}
            }
            row
        });
        rows.collect()
    }

    /// A view's query as PostgreSQL writes it. pg_dump cuts its last character off, and takes the columns' names from it.
    fn view_definition(&self, sql: &str, aliases: &[String]) -> String {
        let query = self.with_shown_schemas(sql);
        if aliases.is_empty() {
            return query + ";";
        }
        let names = Vec::from_iter(aliases.iter().map(|name| quote(name))).join(", ");
        format!("SELECT * FROM ({query}\n) AS named({names});")
    }

    pub(super) fn with_shown_schemas(&self, sql: &str) -> String {
        let tokens = tokens(sql);
        let schemas =
            tokens.windows(2).filter(|pair| pair[0].name().as_deref() == Some("main") && pair[1].is_symbol('.'));
        replace(sql, schemas.map(|pair| (pair[0].offset..pair[1].offset, self.shown("main").to_owned())))
    }
}
