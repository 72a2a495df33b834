//! Reads the definitions of columns and constraints.

use std::collections::BTreeMap;

use raftduck_duckdb::{Scratch, in_time_zone};
use raftduck_formats::render;
use raftduck_model::access::Privileges;
use raftduck_model::catalog::{CatalogOp, Definition, Domain, ObjectKind, ObjectName, QualifiedName, Sequence};
use raftduck_model::column::TypeError;
use raftduck_model::ident::{literal, quote};
use raftduck_model::meta::{Meta, MetaError};
use raftduck_model::table::{ColumnChange, Declared, may_depend_on_zone};
use raftduck_model::{Column, ColumnType, Distribution, Feature, Table, limits};
use raftduck_query::error::internal;
use raftduck_query::prepare::checked;
use raftduck_query::{Execution, StatementError, sequences};
use raftduck_sql::dump::columns_like;
use raftduck_sql::expression::{columns_read, replace, sequence_calls, volatile_calls, without_sequences};
use raftduck_sql::head::{ClauseKind, ColumnDefinition, ConstraintClause, HeadError, Identity, Like, TableDefinition};
use raftduck_sql::token::scan;
use raftduck_sql::user_types::{self, expand_columns};

pub(crate) mod constraints;

/// Naming them takes the square of their number.
const MOST_CONSTRAINTS: usize = 1_024;

/// Reads `CREATE TABLE name (…)`. Returns the table without its distribution, and the operations that create the
/// sequences of its SERIAL and IDENTITY columns.
pub(crate) async fn read(
    work: Execution<'_>,
    name: &QualifiedName,
    sql: &str,
) -> Result<(Table, Vec<CatalogOp>), StatementError> {
    let definition = parse(work, sql)?;
    let (mut table, ops) = build(work, name, &definition).await?;
    note_lengths(work, table.columns.iter().flat_map(|column| &column.declared.type_name));
    // Earlier levels keep no names.
    let keeps_names = work.control.view().meta.has(Feature::Declarations);
    let mut checks = std::mem::take(&mut table.checks).into_iter();
    for mut clause in definition.constraints {
        if let ClauseKind::Check(sql) = &mut clause.kind {
            *sql = checks.next().ok_or_else(|| StatementError::Internal("DuckDB has left out a check".to_owned()))?;
        }
        match (&clause.kind, keeps_names && clause.name.is_some()) {
            (ClauseKind::Check(sql), false) => table.checks.push(sql.clone()),
            (ClauseKind::PrimaryKey, false) => {}
            _ => table.constraints.push(constraints::resolve(work, &table, &clause)?),
        }
    }
    Ok((table, ops))
}

/// Reads a further column for a table. Also returns the operation that creates its sequence, and its constraints.
pub(crate) async fn read_column(
    work: Execution<'_>,
    table: &Table,
    sql: &str,
) -> Result<(Column, Vec<CatalogOp>, Vec<ConstraintClause>), StatementError> {
    let TableDefinition { columns, constraints } = parse(work, &format!("({sql}\n)"))?;
    let no_column = || StatementError::statement("ADD COLUMN takes one column's definition");
    let [own] = <[_; 1]>::try_from(columns).map_err(|_| no_column())?;
    let definition = TableDefinition { columns: read_by(sql, table).chain([own]).collect(), constraints: Vec::new() };
    let (mut read, ops) = build(work, &table.qualified_name(), &definition).await?;
    Ok((read.columns.pop().ok_or_else(no_column)?, ops, constraints))
}

/// The condition of a CHECK for a table, as DuckDB prints it.
pub(crate) async fn read_check(work: Execution<'_>, table: &Table, sql: &str) -> Result<String, StatementError> {
    let mut definition = parse(work, &format!("(\"no column\" INTEGER, CHECK ({sql}\n))"))?;
    definition.columns.extend(read_by(sql, table));
    let (mut read, _) = build(work, &table.qualified_name(), &definition).await?;
    read.checks.pop().ok_or_else(|| StatementError::statement("CHECK takes one condition"))
}

/// The names and types of the table's columns that a text may read.
fn read_by(sql: &str, table: &Table) -> impl Iterator<Item = ColumnDefinition> {
    let named: BTreeMap<usize, &Column> = scan(sql).filter_map(|token| table.column(&token.name()?)).collect();
    named
        .into_values()
        .map(|it| ColumnDefinition { sql: format!("{} {}", quote(&it.name), it.kind), ..Default::default() })
}

/// What is declared of a column once it has this type.
pub(crate) fn redeclared(work: Execution<'_>, column: &Column, kind: Option<&str>) -> Declared {
    let parsed = kind.and_then(|kind| parse(work, &format!("(c {kind}\n)")).ok()?.columns.pop());
    let ColumnDefinition { type_name, user_type, .. } = parsed.unwrap_or_default();
    Declared { type_name, user_type, ..column.declared }
}

/// Whether a column of a new table's or view's query is `jsonb`.
pub(crate) fn is_jsonb(work: Execution<'_>, name: &str, kind: &str) -> bool {
    kind == "JSON"
        && work.asked.column_types.get(&name.to_ascii_lowercase()) == Some(&"jsonb")
        && work.control.view().meta.has(Feature::Declarations)
}

pub(crate) fn note_lengths<'a>(work: Execution<'_>, mut type_names: impl Iterator<Item = &'a String>) {
    if type_names.any(|name| name.starts_with("character") && name.contains('(')) {
        work.asked.call.notices.add("the length of a text is recorded, and not enforced: a CHECK on length() would be");
    }
}

/// Expands LIKE and the user's types.
fn parse(work: Execution<'_>, sql: &str) -> Result<TableDefinition, StatementError> {
    let (meta, path) = (work.control.view().meta.clone(), work.search_path());
    let unplaced = |error: HeadError| StatementError::from(error).map_offset(|_| None);
    let (mut edits, mut copied, mut width) = (Vec::new(), Vec::new(), 0);
    for like in Like::all_in(sql).map_err(unplaced)? {
        let missing = || StatementError::NoSuchTable { name: like.table.to_string(), offset: None };
        let visible = work.asked.call.visible_catalog(&meta);
        let source = visible.find_table(&like.table, &path).ok_or_else(missing)?;
        width += source.columns.len();
        if width > limits::COLUMNS {
            return Err(MetaError::TooManyColumns { columns: width, limit: limits::COLUMNS }.into());
        }
        let all = raftduck_sql::constraints::of(source);
        let included =
            all.iter().filter(|it| like.includes(if it.check().is_some() { "CONSTRAINTS" } else { "INDEXES" }));
        copied.extend(included.filter_map(|constraint| constraints::copied(constraint, source)));
        edits.push((like.span.clone(), columns_like(&like, source)));
    }
    let (sql, mut edits, mut types, mut bytes) = (replace(sql, edits), Vec::new(), Vec::new(), 0);
    for ColumnDefinition { span, .. } in TableDefinition::parse(&sql).map_err(unplaced)?.columns {
        let (object, expanded) = sql.get(span.clone()).and_then(|it| user_types::of_column(it, &meta, &path)).unzip();
        bytes += expanded.iter().flatten().map(String::len).sum::<usize>();
        if bytes > limits::STATEMENT_BYTES {
            return Err(StatementError::statement(user_types::TypeError::TooLong.to_string()));
        }
        types.push(object.map(|object| object.name.clone()));
        edits.extend(expanded.flatten().map(|text| (span, text)));
    }
    let sql = replace(&sql, edits);
    let sql = expand_columns(&sql, &meta, &path).map_err(|error| StatementError::statement(error.to_string()))?;
    let mut definition = TableDefinition::parse(&sql).map_err(unplaced)?;
    for (column, user_type) in definition.columns.iter_mut().zip(types) {
        if meta.has(Feature::DeclaredTypes) {
            column.user_type = user_type;
        } else if column.type_name.as_deref() == Some("inet") {
            meta.require(Feature::DeclaredTypes)?;
        } else {
            column.type_name.take_if(|name| !name.starts_with("character") && !name.starts_with("jsonb"));
        }
    }
    definition.constraints.extend(copied);
    if definition.constraints.len() > MOST_CONSTRAINTS {
        return Err(StatementError::statement(format!(
            "a table is created with at most {MOST_CONSTRAINTS} constraints"
        )));
    }
    Ok(definition)
}

/// Has DuckDB read the columns, the primary key and the checks.
async fn build(
    work: Execution<'_>,
    name: &QualifiedName,
    definition: &TableDefinition,
) -> Result<(Table, Vec<CatalogOp>), StatementError> {
    let (meta, path) = (work.control.view().meta.clone(), work.search_path());
    let columns = definition.columns.iter().map(|column| column.sql.clone());
    let elements: Vec<_> = columns.chain(definition.constraints.iter().filter_map(constraints::for_duckdb)).collect();
    let sql = format!("CREATE TABLE {} ({})", quote(&name.name), elements.join(", "));
    let table = work.scratch(move |scratch| scratch.read_definition(&sql)).await??;
    let mut table = Table { schema: name.schema.clone(), name: name.name.clone(), ..table };
    check_expressions(work, &table).await?;
    for column in &mut table.columns {
        if let Some(default) = zone_independent_default(work, column).await? {
            column.default = Some(default);
        }
    }
    // Rows may be written under another search path.
    for sql in table.columns.iter_mut().filter_map(|column| column.default_expression.as_mut()) {
        let mut calls = Vec::new();
        for (place, written) in sequence_calls(sql) {
            let (sequence, _) = sequences::find(&meta, &written, &path)?;
            if sequence.name.schema.is_temporary() && !name.schema.is_temporary() {
                return Err(StatementError::statement("only a temporary table can depend on a temporary sequence"));
            }
            if work.asked.call.bearer.acting.is_some() {
                work.asked.call.authorize_change(&meta, ObjectKind::Sequence, &sequence.name, Privileges::USAGE)?;
            }
            calls.push((place, Sequence::call(&sequence.name)));
        }
        *sql = replace(sql, calls);
    }
    let mut ops = Vec::new();
    for (column, ColumnDefinition { type_name, user_type, identity, .. }) in
        table.columns.iter_mut().zip(&definition.columns)
    {
        column.declared.type_name = type_name.clone().filter(|_| meta.has(Feature::Declarations));
        column.declared.user_type.clone_from(user_type);
        if let Some(identity) = identity {
            ops.push(add_identity(work, name, column, identity).await?);
        }
    }
    Ok((table, ops))
}

/// A literal for the value that a constant default has in the session's time zone, as PostgreSQL stores it. None if the
/// zone does not matter.
pub(crate) async fn zone_independent_default(
    work: Execution<'_>,
    Column { default, kind, .. }: &Column,
) -> Result<Option<String>, StatementError> {
    let zoned = default.clone().filter(|default| may_depend_on_zone(&[], default, kind));
    let (Some(mut constant), kind) = (zoned, kind.clone()) else { return Ok(None) };
    let zone = work.asked.call.settings.time_zone().to_owned();
    let evaluate = move |scratch: &Scratch| {
        for zone in [zone.as_str(), "UTC"] {
            let sql = format!("SELECT CAST(CAST(({constant}\n) AS {kind}) AS VARCHAR)");
            let texts = render::texts(&scratch.evaluate_values(&in_time_zone(&sql, zone))?).map_err(internal)?;
            constant = literal(&texts.concat());
        }
        Ok::<_, StatementError>(Some(constant))
    };
    work.scratch(evaluate).await?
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

/// Reads what follows `CREATE TYPE name AS` or `CREATE DOMAIN name AS`.
pub async fn named_type(
    work: Execution<'_>,
    name: &ObjectName,
    sql: &str,
    domain: Option<Domain>,
) -> Result<Definition, StatementError> {
    check_type_name(&name.name)?;
    if let Some(Domain { default, constraints, .. }) = &domain {
        work.control.view().meta.require(Feature::DeclaredTypes)?;
        let default = default.as_deref().unwrap_or("NULL");
        Box::pin(read(work, &QualifiedName::main("t"), &format!("(value {sql} DEFAULT {default} {constraints})")))
            .await?;
    }
    let (table, _) = read(work, &QualifiedName::main("t"), &format!("CREATE TABLE t (value {sql}\n)")).await?;
    match table.columns.as_slice() {
        [only] if is_only_type(only) && table.checks.is_empty() && table.constraints.is_empty() => {
            let domain = domain.map(|domain| Domain { type_name: only.declared.type_name.clone(), ..domain });
            Ok(Definition::Type { kind: only.kind.clone(), domain })
        }
        _ => Err(StatementError::statement("CREATE TYPE takes one type, without a default or a constraint")),
    }
}

pub(crate) fn check_type_name(name: &str) -> Result<(), StatementError> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_word && !matches!(name.parse::<ColumnType>(), Err(TypeError::Unknown(_))) {
        return Err(StatementError::statement(format!("type {name:?} exists already: it is built in")));
    }
    Ok(())
}

pub(crate) fn is_only_type(column: &Column) -> bool {
    *column == Column { declared: column.declared.clone(), ..Column::new(&column.name, column.kind.clone()) }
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
pub(crate) async fn add_identity(
    work: Execution<'_>,
    table: &QualifiedName,
    column: &mut Column,
    identity: &Identity,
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
    column.declared.is_identity = !identity.is_serial && meta.has(Feature::Declarations);
    let definition = Definition::Sequence(Sequence { is_owned: true, ..identity.sequence });
    Ok(CatalogOp::Create { name, definition, if_not_exists })
}

/// `stem`, or that with the first number that no sequence has.
fn free_sequence_name(meta: &Meta, stem: QualifiedName) -> QualifiedName {
    let (mut name, mut number) = (stem.clone(), 0);
    let gives_way = |object| meta.has(Feature::Declarations) && meta.is_of_dropped_table(object);
    while meta.object(ObjectKind::Sequence, &name).is_some_and(|object| !gives_way(object)) {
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
