//! Writes the statements that create what a catalog holds.

use raftduck_model::catalog::{
    Catalog, Definition, Incremental, Macro, MacroOverload, MacroParameter, Object, QualifiedName, Refresh, Sequence,
    View,
};
use raftduck_model::ident::{literal, quote};
use raftduck_model::table::ConstraintKind;
use raftduck_model::{Column, Table};

use crate::constraints::Printer;
use crate::expression::{lacks_sequence, with_current_names};
use crate::head::Like;

mod identities;

use identities::{creatable, identity, owner};

/// The comment above a view that has a history.
pub const NO_HISTORY: &str = "-- Without the history of expired rows, which only a backup has.";

/// A script for the schemas, types, sequences and tables, except temporary ones. Sequences go on where they are now.
pub fn tables(catalog: &Catalog) -> String {
    let (catalog, changes) = creatable(catalog);
    let catalog = &catalog;
    // `last` has what needs the sequences of the tables.
    let (mut script, mut last) = (String::new(), String::new());
    for schema in catalog.schemas.iter().filter(|schema| !schema.name.is_temporary()) {
        let name = quote(&schema.name);
        script += &format!("CREATE SCHEMA IF NOT EXISTS {name};\n{}", comment("SCHEMA", &name, &schema.comment));
    }
    for object in lasting(catalog) {
        let name = name(&object.name);
        match &object.definition {
            Definition::Type { kind, domain: Some(domain) } => {
                let base = domain.type_name.clone().unwrap_or_else(|| kind.to_string());
                let default = domain.default.as_ref().map(|sql| format!(" DEFAULT {sql}")).unwrap_or_default();
                let comment = comment("DOMAIN", &name, &object.comment);
                script += &format!("CREATE DOMAIN {name} AS {base}{default}{};\n{comment}", domain.constraints)
            }
            Definition::Type { kind, domain: None } => {
                script += &format!("CREATE TYPE {name} AS {kind};\n{}", comment("TYPE", &name, &object.comment))
            }
            Definition::Sequence(sequence) if owner(object, catalog).is_some() => {
                last += &finish_sequence(object, sequence);
            }
            // One without an owner is that of a dropped table's column, and stays only for UNDROP.
            Definition::Sequence(sequence) if !sequence.is_owned => {
                script += &format!("CREATE SEQUENCE {name} {};\n", options(sequence));
                script += &finish_sequence(object, sequence);
            }
            _ => {}
        }
    }
    let mut tables: Vec<&Table> = catalog.tables.values().filter(|table| table.schema.is_permanent()).collect();
    tables.sort_by_key(|table| (&*table.schema, &table.name));
    script + &tables.into_iter().map(|one| table(one, catalog)).collect::<String>() + &last + &changes
}

/// The statements that follow a sequence's creation.
fn finish_sequence(object: &Object, sequence: &Sequence) -> String {
    let take_last =
        if sequence.next.is_none() { format!("SELECT {};\n", Sequence::call(&object.name)) } else { String::new() };
    comment("SEQUENCE", &name(&object.name), &object.comment) + &take_last
}

/// The statements that create one table, with its comments.
pub fn table(table: &Table, catalog: &Catalog) -> String {
    let mut lines: Vec<String> = table.columns.iter().map(|one| column(one, table, catalog)).collect();
    let key = table.primary_key_positions().into_iter().filter_map(|position| table.columns.get(position));
    if !table.primary_key.is_empty() && table.constraints.iter().all(|it| it.kind != ConstraintKind::PrimaryKey) {
        lines.push(format!("PRIMARY KEY ({})", listed(key.map(|column| &column.name))));
    }
    lines.extend(table.checks.iter().map(|check| format!("CHECK ({})", with_current_names(check, table))));
    let mut indexes = String::new();
    for constraint in &table.constraints {
        let (printer, own) = (Printer::new(constraint, table), quote(&constraint.name));
        let mark = if let ConstraintKind::ForeignKey(_) = constraint.kind { " NOT ENFORCED" } else { "" };
        match printer.definition(|key| key.table.sql()) {
            Some(definition) => lines.push(format!("CONSTRAINT {own} {definition}{mark}")),
            None => indexes.extend(printer.index(&name(&table.qualified_name())).map(|sql| sql + ";\n")),
        }
    }
    let placement = table.key_column().map(|key| format!(" PARTITIONED BY ({})", quote(&key.name))).unwrap_or_default();
    let mut options = Vec::from_iter(table.is_replicated().then(|| "replicated".to_owned()));
    options.extend(table.options.iter().map(|(name, value)| format!("{name} = {}", literal(value))));
    let with = if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) };
    let name = name(&table.qualified_name());
    let of_columns = column_comments(&name, table.columns.iter().map(|column| (&column.name, &column.comment)));
    let comment = comment("TABLE", &name, &table.comment);
    format!("CREATE TABLE {name} (\n    {}\n){placement}{with};\n{indexes}{comment}{of_columns}", lines.join(",\n    "))
}

fn column(column: &Column, table: &Table, catalog: &Catalog) -> String {
    let value =
        match (identity(column, table.id, catalog), &column.generated, &column.default_expression, &column.default) {
            (Some((object, sequence)), ..) => {
                let when = if column.is_always_default { "ALWAYS" } else { "BY DEFAULT" };
                let has_default_name = object.name == Sequence::default_name(&table.qualified_name(), &column.name);
                let named =
                    if has_default_name { String::new() } else { format!("SEQUENCE NAME {} ", object.name.sql()) };
                format!(" GENERATED {when} AS IDENTITY ({named}{})", options(sequence))
            }
            (_, Some(sql), ..) => format!(" GENERATED ALWAYS AS ({})", with_current_names(sql, table)),
            // A new sequence would repeat the stored values.
            (_, _, Some(sql), _) if !table.schema.is_temporary() && lacks_sequence(sql, catalog) => {
                " /* no default: its sequence was dropped */".to_owned()
            }
            (_, _, Some(sql), _) => format!(" DEFAULT ({sql})"),
            (.., Some(literal)) => format!(" DEFAULT {literal}"),
            _ => String::new(),
        };
    let kind = column.declared_type();
    format!("{} {kind}{value}{}", quote(&column.name), if column.nullable { "" } else { " NOT NULL" })
}

/// The definitions of the columns that `LIKE table` stands for.
pub fn columns_like(like: &Like, table: &Table) -> String {
    let copy = |column: &Column| {
        let value = match (&column.generated, column.default_sql()) {
            (Some(sql), _) if like.includes("GENERATED") => {
                format!("GENERATED ALWAYS AS ({})", with_current_names(sql, table))
            }
            _ if column.is_identity() && like.includes("IDENTITY") => {
                format!("GENERATED {} AS IDENTITY", if column.is_always_default { "ALWAYS" } else { "BY DEFAULT" })
            }
            (_, Some(sql)) if !column.is_identity() && like.includes("DEFAULTS") => format!("DEFAULT ({sql})"),
            _ => String::new(),
        };
        let required = if column.nullable { "" } else { " NOT NULL" };
        format!("{} {} {value}{required}", quote(&column.name), column.declared_type())
    };
    table.columns.iter().map(copy).collect::<Vec<_>>().join(", ")
}

fn options(&Sequence { increment, min, max, cycle, next, .. }: &Sequence) -> String {
    let start = next.unwrap_or(if increment > 0 { max } else { min });
    format!("START {start} INCREMENT {increment} MINVALUE {min} MAXVALUE {max}{}", if cycle { " CYCLE" } else { "" })
}

/// A script for the views and macros, in the catalog's order. Their names have to be qualified: see
/// [`crate::qualify_stored`].
pub fn views(catalog: &Catalog) -> String {
    lasting(catalog).filter_map(view_or_macro).collect()
}

fn view_or_macro(object: &Object) -> Option<String> {
    let name = name(&object.name);
    match &object.definition {
        Definition::View(view) => {
            // The line break is for a query that ends in a comment.
            let create = format!("CREATE {}\n;\n", view_definition(&name, view));
            let create = if keeps_history(view) { format!("{NO_HISTORY}\n{create}") } else { create };
            let zone = view.materialization.as_ref().map(|stored| &stored.time_zone).filter(|zone| *zone != "UTC");
            let create = match zone {
                Some(zone) => format!("SET TimeZone = {};\n{create}RESET TimeZone;\n", literal(zone)),
                None => create,
            };
            let of_columns = column_comments(&name, view.columns.iter().map(|column| (&column.name, &column.comment)));
            Some(create + &comment("VIEW", &name, &object.comment) + &of_columns)
        }
        Definition::Macro(Macro { is_table, overloads }) => {
            let table = if *is_table { " TABLE" } else { "" };
            let overload = |MacroOverload { parameters, body }: &MacroOverload| {
                format!("({}) AS{table} {body}\n", parameters.iter().map(parameter).collect::<Vec<_>>().join(", "))
            };
            let overloads = overloads.iter().map(overload).collect::<Vec<_>>().join(", ");
            Some(format!(
                "CREATE MACRO {name}{overloads};\n{}",
                comment(&format!("MACRO{table}"), &name, &object.comment)
            ))
        }
        Definition::Sequence(_) | Definition::Type { .. } => None,
    }
}

/// The statement that listings show for a view.
pub fn view_statement(Object { name, .. }: &Object, view: &View) -> String {
    let is_temporary = name.schema.is_temporary();
    let written = if name.schema.is_main() || is_temporary { quote(&name.name).into_owned() } else { name.sql() };
    format!("CREATE {}{};", if is_temporary { "TEMP " } else { "" }, view_definition(&written, view))
}

/// What follows CREATE in the statement for a view. `name` is SQL.
fn view_definition(name: &str, view: &View) -> String {
    let aliases = if view.aliases.is_empty() { String::new() } else { format!(" ({})", listed(&view.aliases)) };
    let options = if view.is_invoker { " WITH (security_invoker)" } else { "" };
    let Some(materialization) = &view.materialization else {
        return format!("VIEW {name}{aliases}{options} AS {}", view.sql);
    };
    let history = if keeps_history(view) { ", keep_history" } else { "" };
    let refresh = literal(materialization.refresh.option());
    let large = match &materialization.refresh {
        Refresh::Incremental(it) if view.is_joined_rollup() => {
            format!(", large_table = {}", literal(&it.source.to_string()))
        }
        _ => String::new(),
    };
    format!("MATERIALIZED VIEW {name}{aliases} WITH (refresh = {refresh}{history}{large}) AS {}", view.sql)
}

fn keeps_history(view: &View) -> bool {
    let refresh = view.materialization.as_ref().map(|materialization| &materialization.refresh);
    matches!(refresh, Some(Refresh::Incremental(Incremental { history: Some(_), .. })))
}

fn parameter(MacroParameter { name, kind, default }: &MacroParameter) -> String {
    let kind = kind.as_ref().map(|kind| format!(" {kind}")).unwrap_or_default();
    format!("{}{kind}{}", quote(name), default.as_ref().map(|sql| format!(" := {sql}")).unwrap_or_default())
}

fn lasting(catalog: &Catalog) -> impl Iterator<Item = &Object> {
    catalog.objects.iter().map(AsRef::as_ref).filter(|object: &&Object| !object.name.schema.is_temporary())
}

fn column_comments<'a>(relation: &str, columns: impl Iterator<Item = (&'a String, &'a Option<String>)>) -> String {
    columns.map(|(name, text)| comment("COLUMN", &format!("{relation}.{}", quote(name)), text)).collect()
}

fn comment(kind: &str, name: &str, text: &Option<String>) -> String {
    text.as_ref().map(|text| format!("COMMENT ON {kind} {name} IS {};\n", literal(text))).unwrap_or_default()
}

fn name(name: &QualifiedName) -> String {
    if name.schema.is_main() { quote(&name.name).into_owned() } else { name.sql() }
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ")
}
