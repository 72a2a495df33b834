//! Tables, views, sequences and the indexes of primary keys, with their columns and constraints.

use raftduck_model::catalog::{Definition, Object, ObjectKind, QualifiedName};
use raftduck_model::{Column, Table};
use raftduck_postgres_codec::types;
use raftduck_sql::expression::with_current_names;
use raftduck_sql::token::{Token, tokens};
use serde_json::{Value, json};

use super::{FIRST_CHECK_OID, Part, Snapshot, oid, shortest};
use crate::catalog::builtin::quote;
use crate::catalog::views::{INTERNAL, PG_CATALOG, VIEWS};

/// A row of `pg_class`.
pub(super) struct Relation<'a> {
    pub oid: u32,
    name: QualifiedName,
    /// Its `relkind`.
    kind: char,
    is_visible: bool,
    attributes: Vec<Attribute<'a>>,
    comment: Option<&'a str>,
    table: Option<&'a Table>,
    query: Option<&'a str>,
}

#[derive(Default)]
struct Attribute<'a> {
    name: &'a str,
    /// The type's oid and modifier.
    ty: (u32, i32),
    is_required: bool,
    /// Its default, or what generates it.
    expression: Option<&'a str>,
    is_generated: bool,
    comment: Option<&'a str>,
}

impl<'a> Attribute<'a> {
    fn of(column: &'a Column) -> Self {
        Self {
            name: &column.name,
            ty: types::of_column(&column.kind),
            is_required: !column.nullable,
            expression: column.generated.as_deref().or(column.default_sql()),
            is_generated: column.generated.is_some(),
            comment: column.comment.as_deref(),
        }
    }
}

impl<'a> Relation<'a> {
    fn new(oid: u32, name: QualifiedName, kind: char, is_visible: bool, attributes: Vec<Attribute<'a>>) -> Self {
        Self { oid, name, kind, is_visible, attributes, comment: None, table: None, query: None }
    }

    /// Its own comment, then that of each column.
    pub(super) fn comments(&self) -> impl Iterator<Item = Option<&'a str>> {
        [self.comment].into_iter().chain(self.attributes.iter().map(|attribute| attribute.comment))
    }

    pub(super) fn column_rows(&self) -> Vec<Value> {
        let rows = self.attributes.iter().zip(1..).map(|(attribute, number)| {
            let mut row = json!({
                "relation": self.oid, "number": number, "name": attribute.name, "type_id": attribute.ty.0,
                "modifier": attribute.ty.1, "is_required": attribute.is_required,
            });
            if let Some(expression) = attribute.expression {
                let table = self.table.filter(|_| attribute.is_generated);
                row["expression"] =
                    json!(table.map_or(expression.to_owned(), |table| with_current_names(expression, table)));
                row["is_generated"] = json!(attribute.is_generated);
            }
            row
        });
        rows.collect()
    }
}

impl Snapshot<'_> {
    fn tables(&self) -> impl Iterator<Item = &Table> {
        self.catalog.tables.values().filter(|table| self.path.shows(&table.schema))
    }

    pub(super) fn relations(&self) -> impl Iterator<Item = Relation<'_>> {
        let system = VIEWS.iter().filter(|view| view.schema != INTERNAL).map(|view| {
            let columns =
                view.columns.iter().map(|(name, ty)| Attribute { name, ty: (ty.oid(), -1), ..Attribute::default() });
            let name = QualifiedName::new(view.schema, &view.name);
            Relation::new(view.oid, name, 'v', view.schema == PG_CATALOG, columns.collect())
        });
        let tables = self.tables().flat_map(|table| self.table_and_index(table));
        system.chain(tables).chain(self.objects().filter_map(|(oid, object)| self.view_or_sequence(oid, object)))
    }

    fn table_and_index<'t>(&self, table: &'t Table) -> Vec<Relation<'t>> {
        let name = table.qualified_name();
        let is_visible = self.is_visible(ObjectKind::Table, &name);
        let columns = table.columns.iter().map(Attribute::of).collect();
        let relation = Relation::new(oid(table.id.0, Part::Table), name, 'r', is_visible, columns);
        let mut relations = vec![Relation { comment: table.comment.as_deref(), table: Some(table), ..relation }];
        if !table.primary_key.is_empty() {
            let key = table.primary_key_positions().into_iter().filter_map(|position| table.columns.get(position));
            let key =
                key.map(Attribute::of).map(|Attribute { name, ty, .. }| Attribute { name, ty, ..Attribute::default() });
            let name = QualifiedName::new(table.schema.clone(), key_name(table));
            relations.push(Relation::new(oid(table.id.0, Part::Index), name, 'i', is_visible, key.collect()));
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
            let comment = column.comment.as_deref();
            Attribute { name: &column.name, ty: (ty.oid(), modifier), comment, ..Attribute::default() }
        });
        let is_visible = self.is_visible(object.definition.kind(), &object.name);
        let relation = Relation::new(oid, object.name.clone(), kind, is_visible, columns.collect());
        Some(Relation { comment: object.comment.as_deref(), query: view.map(|view| view.sql.as_str()), ..relation })
    }

    pub(super) fn relation_row(&self, relation: &Relation<'_>) -> Value {
        let Relation { name, table, is_visible, .. } = relation;
        let mut privileges = vec!["SELECT"];
        if table.is_some() && (self.may_write)(name) {
            privileges.extend(["INSERT", "UPDATE", "DELETE"]);
        }
        json!({
            "id": relation.oid, "name": name.name, "schema_id": self.schema_oid(&name.schema),
            "schema_name": name.schema, "kind": relation.kind, "width": relation.attributes.len(),
            "checks": table.map_or(0, |table| table.checks.len()),
            "has_key": table.is_some_and(|table| !table.primary_key.is_empty()),
            "is_temporary": name.schema.is_temporary(), "is_visible": is_visible, "privileges": privileges,
            "regclass": shortest(name, *is_visible), "definition": relation.query,
        })
    }

    pub(super) fn constraints(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        for table in self.tables() {
            let names = |positions: &[usize]| -> Vec<&str> {
                positions.iter().filter_map(|position| Some(table.columns.get(*position)?.name.as_str())).collect()
            };
            let constraint = |id: u32, name: String, kind: char, positions: &[usize], definition: String| {
                json!({
                    "id": id, "name": name, "schema_id": self.schema_oid(&table.schema), "schema_name": table.schema,
                    "relation": oid(table.id.0, Part::Table), "table_name": table.name, "kind": kind, "index_id": 0,
                    "numbers": Vec::from_iter(positions.iter().map(|position| position + 1)), "names": names(positions),
                    "definition": definition,
                })
            };
            if !table.primary_key.is_empty() {
                let (id, key) = (oid(table.id.0, Part::PrimaryKey), table.primary_key_positions());
                let list = names(&key).into_iter().map(quote).collect::<Vec<_>>().join(", ");
                let (index, on) = (quote(&key_name(table)), shortest(&table.qualified_name(), false));
                let mut row = constraint(id, key_name(table), 'p', &key, format!("PRIMARY KEY ({list})"));
                row["index_id"] = json!(oid(table.id.0, Part::Index));
                row["index_definition"] = json!(format!("CREATE UNIQUE INDEX {index} ON {on} USING btree ({list})"));
                rows.push(row);
            }
            for (check, number) in table.checks.iter().map(|check| with_current_names(check, table)).zip(1..) {
                let (id, name) = (FIRST_CHECK_OID + rows.len() as u32, format!("{}_check{number}", table.name));
                let mut row = constraint(id, name, 'c', &named_in(&check, table), format!("CHECK ({check})"));
                row["expression"] = json!(check);
                rows.push(row);
            }
        }
        rows
    }
}

fn key_name(table: &Table) -> String {
    format!("{}_pkey", table.name)
}

/// The positions of the columns that an expression names.
fn named_in(expression: &str, table: &Table) -> Vec<usize> {
    let names: Vec<_> = tokens(expression).iter().filter_map(Token::name).collect();
    let is_named = |column: &Column| names.iter().any(|name| name.eq_ignore_ascii_case(&column.name));
    table.columns.iter().enumerate().filter(|(_, column)| is_named(column)).map(|(position, _)| position).collect()
}
