//! Copies of the state with only some of its tables.

use crate::access::{READ, Securable};
use crate::catalog::{Catalog, ObjectKind, SearchPath};
use crate::meta::Meta;
use crate::table::Table;

impl Meta {
    /// A copy of the state whose catalog has only what a session may know of.
    pub fn seen_by(&self, path: &SearchPath) -> Self {
        let mut meta = self.with_tables(|table| {
            !table.schema.is_storage() && self.lists(path, ObjectKind::Table, &table.qualified_name())
        });
        meta.catalog.schemas = self.schemas.iter().filter(|schema| path.shows(&schema.name)).cloned().collect();
        meta.catalog.objects = self
            .objects
            .iter()
            .filter(|object| self.lists(path, object.definition.kind(), &object.name))
            .cloned()
            .collect();
        meta.catalog.dropped =
            self.dropped.iter().filter(|dropped| path.shows_name(&dropped.table.qualified_name())).cloned().collect();
        if !path.rights.has_role(READ) && path.rights.patterns.is_empty() {
            meta.catalog
                .dropped
                .retain(|dropped| self.access.owns(&path.rights, &Securable::Dropped(dropped.table.id)));
        }
        meta
    }

    /// A copy of the state whose catalog has only the tables that `keeps` accepts. A whole copy may take 80 MB.
    pub fn with_tables(&self, keeps: impl Fn(&Table) -> bool) -> Self {
        let tables = self.tables.iter().filter(|&(_, table)| keeps(table));
        Self {
            cluster: self.cluster,
            level: self.level,
            history_since: self.history_since,
            epoch: self.epoch,
            catalog_version: self.catalog_version,
            stores: self.stores.clone(),
            draining: self.draining.clone(),
            retired: self.retired.clone(),
            locations: self.locations.clone(),
            restart: self.restart,
            replication: self.replication,
            replicas: self.replicas.clone(),
            change: self.change,
            partitions: self.partitions.clone(),
            everywhere: self.everywhere.clone(),
            growth: self.growth.clone(),
            catalog: Catalog {
                tables: tables.map(|(id, table)| (*id, table.clone())).collect(),
                next_table: self.catalog.next_table,
                access: self.catalog.access.clone(),
                ..Catalog::default()
            },
            drafts: Vec::new(),
            table_dates: self.table_dates.clone(),
            requests: self.requests.clone(),
            next_replica: self.next_replica,
            recovered_stamp: self.recovered_stamp,
        }
    }
}
