//! The rows of the system tables that show the catalog.

use std::collections::HashMap;

use raftduck_model::catalog::{Catalog, DATABASE, DatabaseName, Definition, Object, QualifiedName, SchemaName, View};
use raftduck_model::ident::quote;
use raftduck_model::table::{Constraint, ConstraintKind};
use raftduck_model::{ColumnType, Table, TableId};
use raftduck_sql::constraints::Printer;
use raftduck_sql::expression::with_current_names;
use raftduck_sql::token::{Token, tokens};
use serde_json::{Map, Value, json};

use super::definitions::{self, FUNCTIONS, INFORMATION_SCHEMA, Listing};
use super::of;

type Row = Map<String, Value>;

/// Added to the ids of other objects, so that they differ from those of tables.
const FIRST_OBJECT_OID: u64 = 1 << 32;

pub(super) struct Lister<'a> {
    /// Only what the caller may see.
    catalog: &'a Catalog,
    database: DatabaseName,
    /// Whether the rows are for `information_schema`, which also lists the system tables, and has no booleans.
    is_standard: bool,
    system_tables: Vec<Table>,
    row_counts: HashMap<TableId, u64>,
}

impl<'a> Lister<'a> {
    pub(super) fn new(catalog: &'a Catalog, database: DatabaseName, is_standard: bool) -> Self {
        let system_tables = definitions::all().filter(|table| is_standard && &*table.schema != FUNCTIONS).collect();
        Self { catalog, database, is_standard, system_tables, row_counts: HashMap::new() }
    }

    /// For `estimated_size`, which is NULL for other tables.
    pub(super) fn with_row_counts(self, row_counts: HashMap<TableId, u64>) -> Self {
        Self { row_counts, ..self }
    }

    pub(super) fn rows(&self, listing: Listing) -> Box<dyn Iterator<Item = Row> + Send + '_> {
        let (tables, views) = (self.catalog.tables.values().chain(&self.system_tables), self.catalog.views());
        match listing {
            Listing::Databases => Box::new(
                [with(self.schema(&SchemaName::MAIN), json!({"type": DATABASE, "readonly": false}))].into_iter(),
            ),
            Listing::Schemas => Box::new(self.schemas()),
            Listing::Relations => Box::new(self.rows(Listing::Tables).chain(self.rows(Listing::Views))),
            Listing::Tables => Box::new(tables.map(|table| self.table(table))),
            Listing::Views => Box::new(views.map(|(object, view)| self.view(object, view))),
            Listing::Columns => {
                let of_views = views.flat_map(|(object, view)| self.view_columns(object, view));
                Box::new(tables.flat_map(|table| self.table_columns(table)).chain(of_views))
            }
            Listing::Constraints => Box::new(tables.flat_map(|table| self.constraints(table))),
            Listing::KeyColumns => Box::new(tables.flat_map(|table| self.key_columns(table))),
            Listing::Sequences | Listing::Types | Listing::Macros => {
                Box::new(self.catalog.objects.iter().flat_map(move |object| self.object(object, listing)))
            }
            Listing::Indexes => Box::new(std::iter::empty()),
            Listing::DroppedTables => Box::new(self.catalog.dropped.iter().map(|dropped| {
                let expires =
                    i64::try_from(dropped.expires).ok().and_then(arrow::temporal_conversions::timestamp_us_to_datetime);
                with(self.of_table(&dropped.table), json!({"expires_at": expires.map(|time| time.to_string())}))
            })),
        }
    }

    /// The fields that say where an object is. As in DuckDB, temporary ones are in `temp.main`.
    fn schema(&self, name: &SchemaName) -> Row {
        let (database, schema) = if name.is_temporary() { ("temp", "main") } else { (self.database.as_str(), &**name) };
        let oid = self.catalog.schema(name).map_or(0, |schema| schema.id.0);
        of(json!({
            "database_name": database, "catalog_name": database, "table_catalog": database, "constraint_catalog": database,
            "schema_name": schema, "table_schema": schema, "constraint_schema": schema, "schema_oid": oid, "oid": oid,
            "database_oid": u8::from(name.is_temporary()), "temporary": name.is_temporary(), "internal": false,
        }))
    }

    fn schemas(&self) -> impl Iterator<Item = Row> {
        let system = [DATABASE, INFORMATION_SCHEMA].into_iter().filter(|_| self.is_standard);
        let built_in = system.chain(["main"]).map(|name| with(self.schema(&name.into()), json!({"internal": true})));
        let others = self.catalog.schemas.iter().filter(|schema| !schema.name.is_temporary());
        built_in.chain(others.map(|schema| with(self.schema(&schema.name), json!({"comment": schema.comment}))))
    }

    fn relation(&self, name: &QualifiedName, oid: u64) -> Row {
        with(self.schema(&name.schema), json!({"table_name": name.name, "table_oid": oid}))
    }

    fn of_table(&self, table: &Table) -> Row {
        self.relation(&table.qualified_name(), table.id.0.into())
    }

    fn table(&self, table: &Table) -> Row {
        let fields = json!({
            "table_type": if table.schema.is_temporary() { "LOCAL TEMPORARY" } else { "BASE TABLE" },
            "is_insertable_into": self.flag(!table.schema.is_system(), ["NO", "YES"]),
            "comment": table.comment, "table_comment": table.comment, "column_count": table.columns.len(),
            "has_primary_key": !table.primary_key.is_empty(),
            "check_constraint_count": table.checks.len() + table.constraints.iter().filter_map(Constraint::check).count(),
            "index_count": 0, "estimated_size": self.row_counts.get(&table.id),
            "sql": (!self.is_standard).then(|| raftduck_sql::dump::table(table, self.catalog).trim_end().to_owned()),
        });
        with(self.of_table(table), fields)
    }

    fn view(&self, object: &Object, view: &View) -> Row {
        let (name, sql) = (&object.name.name, raftduck_sql::dump::view_statement(object, view));
        let fields = json!({
            "view_name": name, "view_oid": oid(object), "table_type": "VIEW", "column_count": view.columns.len(),
            "is_insertable_into": "NO", "is_updatable": "NO", "check_option": "NONE",
            "comment": object.comment, "table_comment": object.comment, "sql": sql, "view_definition": sql,
        });
        with(self.relation(&object.name, oid(object)), fields)
    }

    fn table_columns(&self, table: &Table) -> impl Iterator<Item = Row> {
        (1..).zip(&table.columns).map(|(position, column)| {
            let fields = json!({
                "column_default": column.default_sql(), "is_nullable": self.flag(column.nullable, ["NO", "YES"]),
                "is_generated": self.flag(column.generated.is_some(), ["NEVER", "ALWAYS"]),
                "generation_expression": column.generated.as_ref().map(|sql| with_current_names(sql, table)),
            });
            let common = self.column(position, &column.name, &column.kind.to_string(), column.comment.as_deref());
            with(with(self.of_table(table), common), fields)
        })
    }

    fn view_columns(&self, object: &Object, view: &View) -> impl Iterator<Item = Row> {
        (1..).zip(&view.columns).map(|(position, column)| {
            let fields = self.column(position, &column.name, &column.kind, column.comment.as_deref());
            with(self.relation(&object.name, oid(object)), fields)
        })
    }

    fn column(&self, position: u32, name: &str, kind: &str, comment: Option<&str>) -> Value {
        let numeric = kind.parse().ok().as_ref().and_then(precision);
        json!({
            "column_name": name, "ordinal_position": position, "column_index": position, "data_type": kind,
            "comment": comment, "column_comment": comment,
            "is_nullable": self.flag(true, ["NO", "YES"]), "is_generated": self.flag(false, ["NEVER", "ALWAYS"]),
            "numeric_precision": numeric.map(|[digits, ..]| digits),
            "numeric_precision_radix": numeric.map(|[_, radix, _]| radix),
            "numeric_scale": numeric.map(|[.., scale]| scale),
        })
    }

    fn constraints(&self, table: &Table) -> Vec<Row> {
        let mut rows = Vec::new();
        let mut add = |kind: &str, suffix: &str, positions: Vec<usize>, text: String, expression: Option<&String>| {
            let names = column_names(table, &positions);
            let fields = json!({
                "constraint_index": rows.len(), "constraint_type": kind, "constraint_text": text, "expression": expression,
                "constraint_name": constraint_name(table, &names, suffix),
                "constraint_column_indexes": positions, "constraint_column_names": names,
            });
            rows.push(with(self.of_table(table), fields));
        };
        let key = table.primary_key_positions();
        if !key.is_empty() {
            let text = format!("PRIMARY KEY({})", quoted(&column_names(table, &key)));
            add("PRIMARY KEY", "pkey", key, text, None);
        }
        for check in &table.checks {
            let check = &with_current_names(check, table);
            let named =
                tokens(check).iter().filter_map(Token::name).filter_map(|name| Some(table.column(&name)?.0)).collect();
            add("CHECK", "check", named, format!("CHECK({check})"), Some(check));
        }
        for (position, _) in table.columns.iter().enumerate().filter(|(_, column)| !column.nullable) {
            add(
                if self.is_standard { "CHECK" } else { "NOT NULL" },
                "not_null",
                vec![position],
                "NOT NULL".to_owned(),
                None,
            );
        }
        for constraint in &table.constraints {
            let (printer, positions) = (Printer::new(constraint, table), constraint.positions(table));
            let kind = match constraint.kind {
                ConstraintKind::Unique => "UNIQUE",
                ConstraintKind::Check(_) => "CHECK",
                ConstraintKind::ForeignKey(_) => "FOREIGN KEY",
                ConstraintKind::PrimaryKey | ConstraintKind::Index(_) => continue,
            };
            let mark = if constraint.is_enforced() { "" } else { " NOT ENFORCED" };
            let fields = json!({
                "constraint_index": rows.len(), "constraint_type": kind, "constraint_name": constraint.name,
                "constraint_text": printer.definition(|key| key.table.sql()).map(|text| text + mark),
                "constraint_column_names": column_names(table, &positions), "constraint_column_indexes": positions,
                "expression": printer.condition(),
            });
            rows.push(with(self.of_table(table), fields));
        }
        rows
    }

    fn key_columns(&self, table: &Table) -> impl Iterator<Item = Row> {
        let names = column_names(table, &table.primary_key_positions());
        let constraint = constraint_name(table, &names, "pkey");
        (1_u32..).zip(names).map(move |(position, name)| {
            with(
                self.of_table(table),
                json!({"constraint_name": constraint, "column_name": name, "ordinal_position": position}),
            )
        })
    }

    /// The object's rows in the list of sequences, types or macros.
    fn object(&self, object: &Object, listing: Listing) -> Vec<Row> {
        let name = &object.name.name;
        let row = |fields| with(with(self.schema(&object.name.schema), json!({"comment": object.comment})), fields);
        match (&object.definition, listing) {
            (Definition::Sequence(sequence), Listing::Sequences) => vec![row(json!({
                "sequence_name": name, "sequence_oid": oid(object), "start_value": sequence.start, "cycle": sequence.cycle,
                "min_value": sequence.min, "max_value": sequence.max, "increment_by": sequence.increment,
            }))],
            (Definition::Type { kind, .. }, Listing::Types) => vec![row(json!({"type_name": name, "data_type": kind}))],
            (Definition::Macro(called), Listing::Macros) => {
                let overloads = called.overloads.iter().map(|overload| {
                    let parameters: Vec<_> = overload.parameters.iter().map(|parameter| &parameter.name).collect();
                    row(json!({
                        "function_name": name, "function_type": if called.is_table { "table_macro" } else { "macro" },
                        "parameters": parameters, "macro_definition": overload.body,
                    }))
                });
                overloads.collect()
            }
            _ => Vec::new(),
        }
    }

    fn flag(&self, value: bool, words: [&str; 2]) -> Value {
        if self.is_standard { words[usize::from(value)].into() } else { value.into() }
    }
}

fn with(mut row: Row, fields: Value) -> Row {
    row.extend(of(fields));
    row
}

pub(super) fn oid(object: &Object) -> u64 {
    FIRST_OBJECT_OID + u64::from(object.id.0)
}

fn column_names(table: &Table, positions: &[usize]) -> Vec<String> {
    positions.iter().filter_map(|position| table.columns.get(*position)).map(|column| column.name.clone()).collect()
}

fn constraint_name(table: &Table, columns: &[String], suffix: &str) -> String {
    format!("{}_{}_{suffix}", table.name, columns.join("_").to_lowercase())
}

fn quoted(names: &[String]) -> String {
    names.iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ")
}

/// The digits of a number, their radix, and how many of them follow the point.
fn precision(kind: &ColumnType) -> Option<[u8; 3]> {
    let bits = match kind {
        ColumnType::Decimal { precision, scale } => return Some([*precision, 10, *scale]),
        ColumnType::TinyInt => 8,
        ColumnType::SmallInt => 16,
        ColumnType::Integer => 32,
        ColumnType::BigInt => 64,
        ColumnType::HugeInt => 128,
        ColumnType::Float => 24,
        ColumnType::Double => 53,
        _ => return None,
    };
    Some([bits, 2, 0])
}
