//! Reads the definitions of columns and constraints.

use raftduck_model::catalog::{Catalog, CatalogOp, Definition, ObjectKind, ObjectName, QualifiedName, Sequence};
use raftduck_model::column::TypeError;
use raftduck_model::table::ColumnChange;
use raftduck_model::{Column, ColumnType, Distribution, Table};
use raftduck_query::prepare::checked;
use raftduck_query::{Execution, StatementError, sequences};
use raftduck_sql::expression::{columns_read, replace, sequence_calls, volatile_calls, without_sequences};
use raftduck_sql::head::{IdentityColumn, extract_identities};
use raftduck_sql::user_types::expand_columns;

/// Reads `CREATE TABLE name (…)`. Returns the table without its distribution, and the operations that create the
/// sequences of its SERIAL and IDENTITY columns.
pub(crate) async fn read(
    work: Execution<'_>,
    name: &QualifiedName,
    sql: &str,
) -> Result<(Table, Vec<CatalogOp>), StatementError> {
    let (meta, path) = (work.control.view().meta.clone(), work.search_path());
    let sql = expand_columns(sql, &meta, &path).map_err(|error| StatementError::statement(error.to_string()))?;
    let (sql, identities) =
        extract_identities(&sql).map_err(|error| StatementError::from(error).map_offset(|_| None))?;
    let table = work.scratch(move |scratch| scratch.read_definition(&sql)).await??;
    let mut table = Table { schema: name.schema.clone(), name: name.name.clone(), ..table };
    check_expressions(work, &table).await?;
    // Rows may be written under another search path.
    for sql in table.columns.iter_mut().filter_map(|column| column.default_expression.as_mut()) {
        let mut calls = Vec::new();
        for (place, written) in sequence_calls(sql) {
            let (sequence, _) = sequences::find(&meta, &written, &path)?;
            if sequence.name.schema.is_temporary() && !name.schema.is_temporary() {
                return Err(StatementError::statement("only a temporary table can depend on a temporary sequence"));
            }
            calls.push((place, Sequence::call(&sequence.name)));
        }
        *sql = replace(sql, calls);
    }
    let mut ops = Vec::new();
    for column in &mut table.columns {
        if let Some(identity) = identities.iter().find(|identity| identity.name.eq_ignore_ascii_case(&column.name)) {
            ops.push(add_identity(work, name, column, identity).await?);
        }
    }
    Ok((table, ops))
}

/// Refuses a change after which the table's expressions could not be evaluated, or would not hold for the stored rows.
pub(crate) fn check_change(table: &Table, name: &str, change: &ColumnChange) -> Result<(), StatementError> {
    let Some((position, column)) = table.column(name) else { return Ok(()) };
    let reads = |sql: &String| columns_read(sql, table).contains(&position);
    let reason = match change {
        ColumnChange::SetType { .. } | ColumnChange::SetDefault { .. } | ColumnChange::SetNullable { .. }
            if column.generated.is_some() =>
        {
            "it is generated".to_owned()
        }
        ColumnChange::Drop | ColumnChange::SetType { .. } => {
            match table.columns.iter().find(|other| other.generated.as_ref().is_some_and(reads)) {
                Some(other) => format!("generated column {:?} depends on it", other.name),
                None if table.checks.iter().any(reads) => "a CHECK constraint depends on it".to_owned(),
                None => return Ok(()),
            }
        }
        _ => return Ok(()),
    };
    Err(StatementError::refused(
        format!("column {name:?} cannot change, since {reason}"),
        "copy the rows into a new table",
    ))
}

/// Reads what follows `CREATE TYPE name AS`.
pub async fn named_type(work: Execution<'_>, name: &ObjectName, sql: &str) -> Result<ColumnType, StatementError> {
    let is_word = name.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_word && !matches!(name.name.parse::<ColumnType>(), Err(TypeError::Unknown(_))) {
        return Err(StatementError::statement(format!("type {:?} exists already: it is built in", name.name)));
    }
    let (table, _) = read(work, &QualifiedName::main("t"), &format!("CREATE TABLE t (value {sql}\n)")).await?;
    match table.columns.as_slice() {
        [only] if *only == Column::new("value", only.kind.clone()) && table.checks.is_empty() => Ok(only.kind.clone()),
        _ => Err(StatementError::statement("CREATE TYPE takes one type, without a default or a constraint")),
    }
}

/// The distribution of a table that has a primary key, and says no other.
pub(crate) fn by_primary_key(table: &Table) -> Result<Distribution, StatementError> {
    let key = table.primary_key_positions().into_iter().find(|position| table.columns[*position].kind.is_key());
    key.map(Distribution::Hash).ok_or_else(|| {
        let advice = "add an integer, a text, a date, a timestamp or a UUID to it, or use WITH (replicated)";
        StatementError::refused("no column of the PRIMARY KEY can be a partition key", advice)
    })
}

/// Gives the column a sequence of its own.
async fn add_identity(
    work: Execution<'_>,
    table: &QualifiedName,
    column: &mut Column,
    identity: &IdentityColumn,
) -> Result<CatalogOp, StatementError> {
    if !column.kind.is_integer() || column.default.is_some() || column.is_computed() {
        return Err(StatementError::statement(format!(
            "identity column {:?} has to be an integer without a default",
            column.name
        )));
    }
    let meta = work.control.view().meta.clone();
    let name = match &identity.sequence_name {
        None => free_sequence_name(&meta, Sequence::default_name(table, &column.name)),
        Some(ObjectName { schema, name }) => {
            let schema = schema.clone().unwrap_or_else(|| table.schema.to_string());
            work.new_name(&ObjectName { schema: Some(schema), name: name.clone() }).await?
        }
    };
    if name.schema.is_temporary() != table.schema.is_temporary() {
        return Err(StatementError::statement("a table and its own sequence are both temporary, or neither is"));
    }
    // Another gateway may be creating the same table, and IF NOT EXISTS finds the sequence with its table.
    let if_not_exists = identity.sequence_name.is_none()
        || meta.table_named(table).and_then(|table| table.column(&column.name)?.1.default_sql())
            == Some(&Sequence::call(&name));
    column.default_expression = Some(Sequence::call(&name));
    (column.nullable, column.is_always_default) = (false, identity.is_always);
    let definition = Definition::Sequence(Sequence { is_owned: true, ..identity.sequence });
    Ok(CatalogOp::Create { name, definition, if_not_exists })
}

/// `stem`, or that with the first number that no sequence has.
fn free_sequence_name(catalog: &Catalog, stem: QualifiedName) -> QualifiedName {
    let (mut name, mut number) = (stem.clone(), 0);
    while catalog.object(ObjectKind::Sequence, &name).is_some() {
        number += 1;
        name.name = format!("{}{number}", stem.name);
    }
    name
}

/// Refuses functions that a query could not call either, and expressions that could not be evaluated for a row.
async fn check_expressions(work: Execution<'_>, table: &Table) -> Result<(), StatementError> {
    let mut all = table.checks.clone();
    for column in &table.columns {
        if column.generated.as_ref().is_some_and(|sql| !volatile_calls(sql).is_empty()) {
            let what = format!("generated column {:?} is stored, so it cannot be volatile", column.name);
            return Err(StatementError::refused(what, "make the expression its DEFAULT, or put it into a view"));
        }
        all.extend(column.generated.clone());
        all.extend(column.default_expression.as_deref().map(without_sequences));
    }
    if all.is_empty() {
        return Ok(());
    }
    let (select, meta) = (format!("SELECT {}", all.join(", ")), work.control.view().meta.clone());
    let input = Table { name: "input".to_owned(), columns: table.columns.clone(), ..Table::default() };
    let tried = work.scratch(move |scratch| -> Result<(), StatementError> {
        checked(&scratch.parse(&select)?, &meta)?;
        Ok(scratch.try_plan(&format!("{select} FROM input"), &[input])?)
    });
    tried.await?.map_err(|error| error.map_offset(|_| None))
}
