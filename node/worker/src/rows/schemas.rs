//! The Arrow schemas of the tables that rows were last sent for. For a wide table, making the schema takes longer than
//! checking a row.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use parking_lot::Mutex;
use raftduck_model::{SchemaVersion, Table, TableId};
use raftduck_rows::arrow_schema;

/// The memory for all schemas together, in bytes. The widest tables take some 200 kB each.
const MAX_BYTES: usize = 4 << 20;

/// The cached schemas. When they would take too much memory, all are removed, and those in use soon return.
#[derive(Default)]
pub(crate) struct SchemaCache(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    schemas: HashMap<(TableId, SchemaVersion), SchemaRef>,
    bytes: usize,
}

impl SchemaCache {
    /// The same as [`arrow_schema::of_table`].
    pub(crate) fn of_table(&self, table: &Table) -> SchemaRef {
        let key = (table.id, table.version);
        if let Some(schema) = self.0.lock().schemas.get(&key) {
            return Arc::clone(schema);
        }
        let schema = arrow_schema::of_table(table);
        self.0.lock().insert(key, &schema);
        schema
    }
}

impl Cached {
    fn insert(&mut self, key: (TableId, SchemaVersion), schema: &SchemaRef) {
        let bytes = schema.fields().size();
        // A definition with many nested fields may be too large by itself.
        if bytes > MAX_BYTES {
            return;
        }
        if self.bytes + bytes > MAX_BYTES {
            *self = Self::default();
        }
        if self.schemas.insert(key, Arc::clone(schema)).is_none() {
            self.bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::{Column, ColumnType};

    use super::*;

    fn table(id: u32, version: u32, columns: usize) -> Table {
        let column = |place: usize| {
            let name = format!("c{place}");
            Column::new(name, ColumnType::BigInt)
        };
        let columns = (0..columns).map(column).collect();
        Table { id: TableId(id), name: "t".to_owned(), version: SchemaVersion(version), columns, ..Table::default() }
    }

    #[test]
    fn a_schema_is_made_once_for_each_version_of_a_table() {
        let cache = SchemaCache::default();
        let first = cache.of_table(&table(1, 1, 1));
        assert!(Arc::ptr_eq(&first, &cache.of_table(&table(1, 1, 1))));
        assert_eq!(cache.of_table(&table(1, 2, 2)).fields().len(), 2);
    }

    #[test]
    fn many_wide_tables_do_not_take_more_memory_than_the_limit() {
        let cache = SchemaCache::default();
        for id in 0..100 {
            cache.of_table(&table(id, 1, 1_600));
            let cached = cache.0.lock();
            let held: usize = cached.schemas.values().map(|schema| schema.fields().size()).sum();
            assert!(held == cached.bytes && (1..=MAX_BYTES).contains(&held), "{held}");
        }
    }
}
