//! The sequences that belong to columns. `CREATE TABLE` gives each of them one `IDENTITY` column, but later statements
//! can change that column, or give the sequence further ones.

use std::sync::Arc;

use raftduck_model::catalog::{Catalog, Definition, Object, QualifiedName, Sequence};
use raftduck_model::hash::body_digest;
use raftduck_model::ident::quote;
use raftduck_model::{Column, ColumnType, ObjectId, Table, TableId};

use crate::expression::lacks_sequence;

/// The columns whose defaults call a sequence.
fn callers<'a>(sequence: &Object, catalog: &'a Catalog) -> impl Iterator<Item = (&'a Table, &'a Column)> + use<'a> {
    let (call, is_temporary) = (Sequence::call(&sequence.name), sequence.name.schema.is_temporary());
    let tables = catalog.tables.values().filter(move |table| table.schema.is_temporary() == is_temporary);
    let columns = tables.flat_map(|table| table.columns.iter().map(move |column| (table, column)));
    columns.filter(move |(_, column)| column.default_expression.as_ref().is_some_and(|sql| sql.contains(&call)))
}

/// The column whose IDENTITY creates the sequence, if the sequence was made for one and IDENTITY still describes one.
pub(super) fn owner<'a>(sequence: &Object, catalog: &'a Catalog) -> Option<(TableId, &'a String)> {
    let Definition::Sequence(Sequence { is_owned: true, .. }) = sequence.definition else { return None };
    let call = Sequence::call(&sequence.name);
    let identities = callers(sequence, catalog)
        .filter(|(_, column)| column.default_sql() == Some(&call) && column.kind.is_integer() && !column.nullable);
    let first = identities.min_by_key(|(table, column)| (!column.is_always_default, &*table.schema, &table.name));
    first.map(|(table, column)| (table.id, &column.name))
}

/// The sequence that the column's IDENTITY creates.
pub(super) fn identity<'a>(
    column: &Column,
    table: TableId,
    catalog: &'a Catalog,
) -> Option<(&'a Object, &'a Sequence)> {
    let sql = column.default_expression.as_ref()?;
    let called = catalog.sequences().find(|(object, _)| *sql == Sequence::call(&object.name));
    called.filter(|(object, _)| owner(object, catalog) == Some((table, &column.name)))
}

/// A catalog that `CREATE` statements can make in any order of its tables, and the statements that turn it into `real`.
pub(super) fn creatable(real: &Catalog) -> (Catalog, String) {
    let (mut catalog, mut script) = (real.clone(), String::new());
    let owned =
        || real.sequences().filter(|(object, sequence)| sequence.is_owned && !object.name.schema.is_temporary());
    let calls: Vec<String> = owned().map(|(object, _)| Sequence::call(&object.name)).collect();
    let Catalog { tables, objects, .. } = &mut catalog;
    for table in tables.values_mut().filter(|table| table.schema.is_permanent()) {
        let name = table.qualified_name();
        for column in table.columns.iter_mut().filter(|column| identity(column, table.id, real).is_none()) {
            let default = column.default_expression.as_ref().filter(|sql| !lacks_sequence(sql, real));
            let default = default.map(|sql| format!("({sql})")).or(column.default.clone());
            let mut changes = Vec::new();
            if column.is_always_default {
                // Only IDENTITY makes a column refuse values. Its sequence goes with its default.
                let stand_in = stand_in_name(&name, &column.name);
                changes = into_identity(column, &stand_in);
                let definition = Definition::Sequence(Sequence { is_owned: true, ..Sequence::default() });
                objects.push(Arc::new(Object { id: ObjectId::default(), name: stand_in, comment: None, definition }));
            } else if default.as_ref().is_some_and(|sql| calls.iter().any(|call| sql.contains(call))) {
                // The sequence exists only once its own table does.
                column.default_expression = None;
            } else {
                continue;
            }
            changes.extend(default.map(|sql| format!("SET DEFAULT {sql}")));
            let alter = |change| format!("ALTER TABLE {} ALTER COLUMN {} {change};\n", name.sql(), quote(&column.name));
            script.extend(changes.into_iter().map(alter));
        }
    }
    // Only a table creates a sequence that is dropped with its last caller.
    for (object, _) in owned().filter(|(it, _)| owner(it, real).is_none() && callers(it, real).next().is_some()) {
        let mut column = Column::new("n", ColumnType::BigInt);
        into_identity(&mut column, &object.name);
        let (id, QualifiedName { schema, name }) = (catalog.next_table, stand_in_name(&object.name, ""));
        let table = Table { id, schema, name, columns: vec![column], ..Table::default() };
        script += &format!("DROP TABLE {} PURGE;\n", table.qualified_name().sql());
        catalog.tables.insert(id, table);
        catalog.next_table.0 += 1;
    }
    (catalog, script)
}

/// The name of an object that the script creates for this one or its column, and drops again.
fn stand_in_name(of: &QualifiedName, column: &str) -> QualifiedName {
    let digest = body_digest(format!("{}\0{column}", of.name).as_bytes());
    QualifiedName::new(of.schema.clone(), format!("raftduck_dump_{:x}", digest.0))
}

/// Makes the column the IDENTITY of a sequence. Returns the changes of `ALTER COLUMN` that undo that, but for its default.
fn into_identity(column: &mut Column, sequence: &QualifiedName) -> Vec<String> {
    let mut changes = vec!["DROP DEFAULT".to_owned()];
    changes.extend(column.nullable.then(|| "DROP NOT NULL".to_owned()));
    if !column.kind.is_integer() {
        let kind = std::mem::replace(&mut column.kind, ColumnType::BigInt);
        changes.push(format!("TYPE {kind} USING NULL::{kind}"));
    }
    (column.nullable, column.default, column.default_expression) = (false, None, Some(Sequence::call(sequence)));
    changes
}
