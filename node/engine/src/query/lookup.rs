//! Asks indexes which rows a query can need.

use std::collections::BTreeMap;

use duckdb::Connection;
use raftduck_duckdb::sql::{check_one_select, quoted};
use raftduck_duckdb::{Fault, Operator};
use raftduck_model::ident::{literal, mentions};
use raftduck_model::lookup::{Lookup, Values};
use raftduck_model::{PartitionId, SchemaVersion, Table};

use super::spec::QuerySpec;
use crate::index::Index;
use crate::index::key_set::KeySet;
use crate::index::probe::{MAX_KEYS, Probe};
use crate::scan::Scan;
use crate::store::shared::Shared;

/// Parsing a longer statement once more would take longer than it saves.
const MAX_SQL_BYTES: usize = 64 << 10;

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
        // The query may see other values than are stored.
        let is_as_stored = |physical: &Table| !table.is_provisional() && !table.is_revised_since(physical.version);
        let Some(physical) = shared.schemas.definition(table.id).filter(|it| is_as_stored(it)) else { continue };
        for index in shared.indexes.of(&physical) {
            if !may_compare(&spec.sql, table, &index) || !shared.is_worth_probing(&index, Some(parts)) {
                continue;
            }
            let lookups = lookups.get_or_insert_with(|| find(shared, connection, spec));
            let own = Vec::from_iter(lookups.iter().filter(|lookup| lookup.table == table.name));
            // The query itself reports what is wrong with its values.
            let Ok(Some(keys)) = keys(connection, table, &index, &own) else { continue };
            let Some(probe) = shared.probe(&index, parts.iter().map(|part| (*part, &keys))) else { continue };
            if scans.get(&place).is_none_or(|best| best.probe.skipped_rows < probe.skipped_rows) {
                scans.insert(place, IndexScan { operator: operator(&index, &probe), probe, version: physical.version });
            }
        }
    }
    scans
}

/// A quick test that spares most statements the parsing.
fn may_compare(sql: &str, table: &Table, index: &Index) -> bool {
    let mut names = index.key.iter().map(|id| Some(&table.columns[table.position_of(*id)?].name));
    sql.len() <= MAX_SQL_BYTES
        && ["where", "join"].into_iter().any(|word| mentions(sql, word))
        && names.all(|name| name.is_some_and(|it| !it.is_empty() && mentions(sql, it)))
}

fn find(shared: &Shared, connection: &Connection, spec: &QuerySpec) -> Vec<Lookup> {
    let given = Vec::from_iter(spec.query_tables.iter().map(|given| &given.table));
    let tree = check_one_select(connection, &spec.sql);
    tree.map(|tree| (shared.options.find_lookups)(&tree, &spec.tables, &given)).unwrap_or_default()
}

/// All keys that the lookups allow. None unless they restrict each of the index's columns to a few values.
fn keys(connection: &Connection, table: &Table, index: &Index, lookups: &[&Lookup]) -> Result<Option<KeySet>, Fault> {
    let (mut relations, mut values) = (Vec::new(), Vec::new());
    for (number, id) in index.key.iter().enumerate() {
        let Some(column) = table.position_of(*id).map(|position| &table.columns[position]) else { return Ok(None) };
        let Some(lookup) = lookups.iter().find(|lookup| lookup.column == column.name) else { return Ok(None) };
        let (relation, value) = match &lookup.values {
            Values::Listed(texts) => {
                let list = Vec::from_iter(texts.iter().map(|text| literal(text))).join(", ");
                (format!("unnest([{list}]::VARCHAR[]) AS listed{number}(it)"), format!("listed{number}.it"))
            }
            Values::Given { table, column } => (quoted(table), format!("{}.{}", quoted(table), quoted(column))),
        };
        relations.extend((!relations.contains(&relation)).then_some(relation));
        values.push(format!("TRY_CAST({value} AS {}) AS {}", column.kind, index.columns[number]));
    }
    let wanted = format!("({} LIMIT {MAX_KEYS} + 1)", Scan::of(relations.join(", ")).select(values.join(", ")));
    let is_few =
        lookups.iter().map(|lookup| lookup.values.count()).try_fold(1_usize, |all, count| all.checked_mul(count?));
    if is_few.is_none_or(|count| count > MAX_KEYS)
        && connection.query_row(&format!("SELECT count(*) > {MAX_KEYS} FROM {wanted}"), [], |row| row.get(0))?
    {
        return Ok(None);
    }
    Ok(Some(KeySet::read_all(connection, Scan::of(wanted), &index.columns)?))
}

fn operator(index: &Index, probe: &Probe) -> Operator {
    let details = [
        ("Table", format!("store.main.{}", index.id.table.physical_name())),
        ("Key", index.columns.join("\n")),
        ("Skipped", format!("{} of {}", probe.skipped_rows, probe.rows)),
    ];
    let details = details.map(|(name, value)| (name.to_owned(), value)).into();
    Operator { kind: "INDEX_FILTER".to_owned(), details, rows: probe.rows - probe.skipped_rows, ..Operator::default() }
}
