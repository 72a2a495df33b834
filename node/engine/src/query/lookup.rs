//! Asks indexes which rows a query can need.

use std::collections::BTreeMap;

use duckdb::Connection;
use raftduck_duckdb::sql::{check_one_select, quoted};
use raftduck_duckdb::{Fault, Operator};
use raftduck_model::ident::{literal, mentions};
use raftduck_model::lookup::{Lookup, Values};
use raftduck_model::{Column, PartitionId, SchemaVersion, Table};

use super::spec::QuerySpec;
use crate::expression_columns::ExpressionColumn;
use crate::index::Index;
use crate::index::key_set::KeySet;
use crate::index::probe::{MAX_KEYS, Probe};
use crate::scan::Scan;
use crate::store::shared::Shared;

/// Parsing a longer statement once more would take longer than it saves.
pub(super) const MAX_SQL_BYTES: usize = 64 << 10;

/// The answer of an index for one of a query's tables.
pub(crate) struct IndexScan {
    pub probe: Probe,
    /// That of the physical table at the time.
    pub version: SchemaVersion,
    /// For EXPLAIN ANALYZE.
    pub operator: Operator,
}

/// By the places of their tables in the query.
pub(crate) type IndexScans = BTreeMap<usize, IndexScan>;

/// The connection has the query's given tables.
pub(super) fn probe(shared: &Shared, connection: &Connection, spec: &QuerySpec, parts: &[PartitionId]) -> IndexScans {
    let (mut scans, mut lookups) = (IndexScans::new(), None);
    for (place, table) in spec.tables.iter().enumerate() {
        let Some(physical) = shared.schemas.as_stored(table) else { continue };
        for index in shared.indexes.of(&physical, &shared.schemas.expressions(table.id)) {
            let Some(columns) = columns(spec, table, &index) else { continue };
            if !may_compare(&spec.sql, &columns) || !shared.is_worth_probing(&index, parts) {
                continue;
            }
            let lookups = lookups.get_or_insert_with(|| find(shared, connection, spec));
            let own = Vec::from_iter(lookups.iter().filter(|lookup| lookup.table == table.name));
            // The query itself reports what is wrong with its values.
            let Ok(Some(keys)) = keys(connection, &columns, &own) else { continue };
            let Some(probe) = shared.probe(&index, parts.iter().map(|part| (*part, &keys))) else { continue };
            if scans.get(&place).is_none_or(|best| best.probe.skipped_rows < probe.skipped_rows) {
                scans.insert(place, IndexScan { operator: operator(&index, &probe), probe, version: physical.version });
            }
        }
    }
    scans
}

/// The columns of the query's table that the index is about.
fn columns(spec: &QuerySpec, table: &Table, index: &Index) -> Option<Vec<Column>> {
    let Some(stored) = &index.expression else {
        return index.key.iter().map(|id| Some(table.columns[table.position_of(*id)?].clone())).collect();
    };
    let (name, expression) =
        spec.expressions.get(&table.name)?.iter().find(|(_, it)| ExpressionColumn::of(it) == *stored)?;
    Some(vec![Column::new(name, expression.kind())])
}

/// A quick test that spares most statements the parsing.
fn may_compare(sql: &str, columns: &[Column]) -> bool {
    sql.len() <= MAX_SQL_BYTES
        && ["where", "join"].into_iter().any(|word| mentions(sql, word))
        && columns.iter().all(|column| !column.name.is_empty() && mentions(sql, &column.name))
}

fn find(shared: &Shared, connection: &Connection, spec: &QuerySpec) -> Vec<Lookup> {
    let given = Vec::from_iter(spec.query_tables.iter().map(|given| &given.table));
    let mut tables = spec.tables.clone();
    for table in &mut tables {
        let expressions = spec.expressions.get(&table.name).into_iter().flatten();
        table.columns.extend(expressions.map(|(name, expression)| Column::new(name, expression.kind())));
    }
    let tree = check_one_select(connection, &spec.sql);
    tree.map(|tree| (shared.options.find_lookups)(&tree, &tables, &given)).unwrap_or_default()
}

/// All keys that the lookups allow. None unless they restrict each of the index's columns to a few values.
fn keys(connection: &Connection, columns: &[Column], lookups: &[&Lookup]) -> Result<Option<KeySet>, Fault> {
    let (mut relations, mut values) = (Vec::new(), Vec::new());
    let names = Vec::from_iter((0..columns.len()).map(|number| format!("c{number}")));
    for (number, column) in columns.iter().enumerate() {
        let Some(lookup) = lookups.iter().find(|lookup| lookup.column == column.name) else { return Ok(None) };
        let (relation, value) = match &lookup.values {
            Values::Listed(texts) => {
                let list = Vec::from_iter(texts.iter().map(|text| literal(text))).join(", ");
                (format!("unnest([{list}]::VARCHAR[]) AS listed{number}(it)"), format!("listed{number}.it"))
            }
            Values::Given { table, column } => (quoted(table), format!("{}.{}", quoted(table), quoted(column))),
        };
        relations.extend((!relations.contains(&relation)).then_some(relation));
        values.push(format!("TRY_CAST({value} AS {}) AS {}", column.kind, names[number]));
    }
    let wanted = format!("({} LIMIT {MAX_KEYS} + 1)", Scan::of(relations.join(", ")).select(values.join(", ")));
    let is_few =
        lookups.iter().map(|lookup| lookup.values.count()).try_fold(1_usize, |all, count| all.checked_mul(count?));
    if is_few.is_none_or(|count| count > MAX_KEYS)
        && connection.query_row(&format!("SELECT count(*) > {MAX_KEYS} FROM {wanted}"), [], |row| row.get(0))?
    {
        return Ok(None);
    }
    Ok(Some(KeySet::read_all(connection, Scan::of(wanted), &names)?))
}

fn operator(index: &Index, probe: &Probe) -> Operator {
    let details = [
        ("Table", format!("store.main.{}", index.id.table.physical_name())),
        ("Key", index.expression.as_ref().map_or_else(|| index.columns.join("\n"), |it| it.sql().to_owned())),
        ("Skipped", format!("{} of {}", probe.skipped_rows, probe.rows)),
    ];
    let details = details.map(|(name, value)| (name.to_owned(), value)).into();
    Operator { kind: "INDEX_FILTER".to_owned(), details, rows: probe.rows - probe.skipped_rows, ..Operator::default() }
}
