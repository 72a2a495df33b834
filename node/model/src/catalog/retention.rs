//! What a catalog keeps only for a time: dropped tables and temporary schemas.

use super::{Catalog, DroppedTable};
use crate::access::Securable;
use crate::ids::TableId;
use crate::limits;
use crate::name::SchemaName;
use crate::table::Table;

impl Catalog {
    /// A table that exists, or that can be brought back.
    pub(crate) fn kept_table(&self, id: TableId) -> Option<&Table> {
        self.tables.get(&id).or_else(|| self.dropped.iter().map(|dropped| &dropped.table).find(|table| table.id == id))
    }

    pub(crate) fn kept_tables_mut(&mut self) -> impl Iterator<Item = &mut Table> {
        self.tables.values_mut().chain(self.dropped.iter_mut().map(|dropped| &mut dropped.table))
    }

    /// When the first dropped table or temporary schema expires.
    pub fn next_expiry(&self) -> Option<u64> {
        let schemas = self.schemas.iter().filter_map(|schema| schema.expires);
        self.dropped.iter().map(|dropped| dropped.expires).chain(schemas).min()
    }

    pub(super) fn remove_table(&mut self, id: TableId, keep_until: Option<u64>) {
        if let Some((table, expires)) = self.tables.remove(&id).zip(keep_until)
            && !table.schema.is_temporary()
        {
            let acl = self.access.acl(&Securable::relation(&table.qualified_name())).clone();
            self.put_acl(Securable::Dropped(id), acl);
            self.dropped.push(DroppedTable { table, expires });
        }
    }

    /// Removes a schema with all that is in it.
    pub(super) fn remove_schema(&mut self, name: &SchemaName, keep_until: Option<u64>) {
        let tables = self.tables.values().filter(|table| table.schema == *name);
        for id in tables.map(|table| table.id).collect::<Vec<_>>() {
            self.remove_table(id, keep_until);
        }
        self.objects.retain(|object| object.name.schema != *name);
        self.schemas.retain(|schema| schema.name != *name);
    }

    /// Returns whether anything changed.
    pub(super) fn renew(&mut self, names: &[SchemaName], until: u64) -> bool {
        let schemas = self.schemas.iter_mut().filter(|schema| names.contains(&schema.name));
        let mut is_changed = false;
        for expires in schemas.filter_map(|schema| schema.expires.as_mut()).filter(|expires| **expires < until) {
            (*expires, is_changed) = (until, true);
        }
        is_changed
    }

    /// Returns whether anything changed.
    pub(super) fn purge(&mut self, tables: &[TableId], now: u64) -> bool {
        let before = self.dropped.len() + self.schemas.len();
        self.dropped.retain(|dropped| dropped.expires > now && !tables.contains(&dropped.table.id));
        let expired = self.schemas.iter().filter(|schema| schema.expires.is_some_and(|expires| expires <= now));
        for name in expired.map(|schema| schema.name.clone()).collect::<Vec<_>>() {
            self.remove_schema(&name, None);
        }
        self.dropped.len() + self.schemas.len() < before
    }

    /// Gives up the oldest dropped tables, until the others fit into the limits beside all that exists.
    pub(super) fn trim_dropped(&mut self) {
        if self.dropped.is_empty() {
            return;
        }
        let most = limits::DROPPED_TABLES.min(limits::TABLES.saturating_sub(self.tables.len()));
        let mut bytes = self.bytes();
        let fits = |dropped: &&DroppedTable| {
            bytes += dropped.table.definition_bytes();
            bytes <= limits::CATALOG_BYTES
        };
        let kept = self.dropped.iter().rev().take(most).take_while(fits).count();
        self.dropped.drain(..self.dropped.len() - kept);
    }
}
