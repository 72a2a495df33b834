//! Reads the definitions of the catalog's tables from the `.sql` files beside this one:
//!
//! ```text
//! CREATE VIEW name [OID number] (column type [= expression], …) [FROM … | WHERE …];
//! ```
//!
//! Types have PostgreSQL's names. Without an expression, a number is 0, a `bool` false, a `char` empty, and anything
//! else NULL. `FROM $input` takes the columns from the fields of that input's JSON objects.

use std::sync::LazyLock;

use pgwire::api::Type;
use raftduck_postgres_codec::parser::Parser;

use crate::error::Result;

pub(crate) const PG_CATALOG: &str = "pg_catalog";
pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";
/// The schema of the views that only other definitions read.
pub(crate) const INTERNAL: &str = "";

const FILES: [(&str, &str); 6] = [
    (INTERNAL, include_str!("inputs.sql")),
    (PG_CATALOG, include_str!("pg_catalog.sql")),
    (PG_CATALOG, include_str!("access.sql")),
    (PG_CATALOG, include_str!("empty.sql")),
    (PG_CATALOG, include_str!("activity.sql")),
    (INFORMATION_SCHEMA, include_str!("information_schema.sql")),
];

/// The types of columns, each with its name in DuckDB and its default.
const TYPES: &[(Type, &str, &str)] = &[
    (Type::BOOL, "BOOLEAN", "false"),
    (Type::BYTEA, "BLOB", "NULL"),
    (Type::CHAR, "VARCHAR", "''"),
    (Type::FLOAT4, "REAL", "0"),
    (Type::FLOAT8, "DOUBLE", "0"),
    (Type::INET, "VARCHAR", "NULL"),
    (Type::INT2, "SMALLINT", "0"),
    (Type::INT2_ARRAY, "SMALLINT[]", "NULL"),
    (Type::INT2_VECTOR, "SMALLINT[]", "NULL"),
    (Type::INT4, "INTEGER", "0"),
    (Type::INT8, "BIGINT", "0"),
    (Type::NAME, "VARCHAR", "NULL"),
    (Type::NUMERIC, "DECIMAL(38, 0)", "0"),
    (Type::OID, "UINTEGER", "0"),
    (Type::OID_ARRAY, "UINTEGER[]", "NULL"),
    (Type::OID_VECTOR, "UINTEGER[]", "NULL"),
    (Type::REGPROC, "VARCHAR", "NULL"),
    (Type::TEXT, "VARCHAR", "NULL"),
    (Type::TEXT_ARRAY, "VARCHAR[]", "NULL"),
    (Type::TIMESTAMP, "TIMESTAMP", "NULL"),
    (Type::TIMESTAMPTZ, "TIMESTAMPTZ", "NULL"),
];

/// PostgreSQL's own views have no fixed oids either.
const FIRST_FREE_OID: u32 = 12_000;

pub(crate) static VIEWS: LazyLock<Vec<View>> = LazyLock::new(|| definitions().flatten().collect());

pub(crate) struct View {
    pub schema: &'static str,
    pub name: String,
    pub oid: u32,
    pub columns: Vec<(String, Type)>,
    /// In PostgreSQL's dialect.
    pub query: String,
}

impl View {
    /// The name of its WITH clause. Those of `information_schema` must not hide the user's `tables` or `columns`.
    pub(crate) fn clause_name(&self) -> String {
        if self.schema == INFORMATION_SCHEMA { format!("_pg_standard_{}", self.name) } else { self.name.clone() }
    }
}

pub(crate) fn find(schema: &str, name: &str) -> Option<&'static View> {
    VIEWS.iter().find(|view| view.schema == schema && view.name == name)
}

/// The type of a column. Names in `pg_catalog` begin with a prefix of their table, so the table is not needed.
pub(crate) fn column_type(name: &str) -> Option<&'static Type> {
    let mut columns = VIEWS.iter().filter(|view| view.schema == PG_CATALOG).flat_map(|view| &view.columns);
    columns.find(|(known, _)| known == name).map(|(_, ty)| ty)
}

pub(crate) fn is_vector(column: &str) -> bool {
    column_type(column).is_some_and(|ty| [Type::INT2_VECTOR, Type::OID_VECTOR].contains(ty))
}

fn definitions() -> impl Iterator<Item = Result<View>> {
    let statements = FILES.into_iter().flat_map(|(schema, file)| {
        let mut parser = Parser::new(file);
        std::iter::from_fn(move || parser.statement().map(|(_, sql)| (schema, sql)))
    });
    statements.zip(FIRST_FREE_OID..).map(|((schema, sql), oid)| parse(schema, sql, oid))
}

fn parse(schema: &'static str, sql: &str, mut oid: u32) -> Result<View> {
    let mut parser = Parser::new(sql);
    parser.require("CREATE VIEW")?;
    let name = parser.identifier()?;
    if parser.eat("OID") {
        oid = parser.next().and_then(|number| number.parse().ok()).ok_or_else(|| parser.expected("an oid"))?;
    }
    parser.require("(")?;
    let mut list = Parser::new(parser.until(")"));
    parser.require(")")?;
    let (mut columns, mut items, mut fields) = (Vec::new(), Vec::new(), Vec::new());
    while list.peek().is_some() {
        let (name, written) = (list.identifier()?, list.identifier()?);
        let known = TYPES.iter().find(|(ty, ..)| ty.name() == written);
        let (ty, kind, default) = known.ok_or_else(|| list.expected("a type"))?;
        let value = if list.eat("=") { list.until(",") } else { default };
        list.eat(",");
        items.push(format!("CAST({value} AS {kind}) AS {name}"));
        fields.push(format!("\"{name}\": \"{kind}\""));
        columns.push((name, ty.clone()));
    }
    let query = match parser.rest().strip_prefix("FROM $") {
        // A parameter is NULL while the statement is described, and then has to have the same columns.
        Some(input) => {
            format!("SELECT unnest(from_json(coalesce(${input}, '[]'), '[{{{}}}]'), max_depth := 2)", fields.join(", "))
        }
        None => format!("SELECT {} {}", items.join(", "), parser.rest()),
    };
    Ok(View { schema, name, oid, columns, query })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_definitions_parse_and_have_oids_of_their_own() {
        let oids: BTreeSet<_> = definitions().map(|view| view.unwrap().oid).collect();
        assert_eq!(oids.len(), VIEWS.len());
    }
}
