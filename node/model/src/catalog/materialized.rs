//! The materialized views of a catalog, and what they need of its tables.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Catalog;
use super::materialization::{History, Incremental, Materialization, Refresh, Storage};
use super::object::{Object, View};
use crate::access::is_audit_table;
use crate::reply::MetaError;
use crate::table::Table;
use crate::table_options::parse_duration;

#[derive(Clone, Copy)]
pub struct MaterializedView<'a> {
    pub object: &'a Object,
    pub view: &'a View,
    pub materialization: &'a Materialization,
}

impl<'a> MaterializedView<'a> {
    pub fn key(self) -> &'a str {
        &self.materialization.key
    }

    pub fn incremental(self) -> Option<&'a Incremental> {
        match &self.materialization.refresh {
            Refresh::Incremental(incremental) => Some(incremental),
            Refresh::Complete { .. } => None,
        }
    }

    pub fn history(self) -> Option<&'a History> {
        self.incremental()?.history.as_ref()
    }

    /// Whether it keeps the expired rows of this table.
    pub fn keeps_history_of(self, table: &Table) -> bool {
        self.incremental().is_some_and(|view| view.history.is_some() && view.source == table.qualified_name())
    }

    /// The time between scheduled refreshes.
    pub fn interval(self) -> Option<Duration> {
        match &self.materialization.refresh {
            Refresh::Complete { interval } => parse_duration(interval.as_ref()?),
            Refresh::Incremental(_) => None,
        }
    }
}

impl View {
    /// Whether it is an incremental view of several tables.
    pub fn is_joined_rollup(&self) -> bool {
        let refresh = self.materialization.as_ref().map(|materialization| &materialization.refresh);
        matches!(refresh, Some(Refresh::Incremental(incremental)) if !incremental.joined.is_empty())
    }

    pub fn history_mut(&mut self) -> Option<&mut History> {
        match &mut self.materialization.as_mut()?.refresh {
            Refresh::Incremental(incremental) => incremental.history.as_mut(),
            Refresh::Complete { .. } => None,
        }
    }
}

impl Catalog {
    pub fn materialized_views(&self) -> impl Iterator<Item = MaterializedView<'_>> {
        self.views().filter_map(|(object, view)| {
            Some(MaterializedView { object, view, materialization: view.materialization.as_deref()? })
        })
    }

    pub fn materialized_view(&self, key: &str) -> Option<MaterializedView<'_>> {
        self.materialized_views().find(|view| view.key() == key)
    }

    pub fn storage(&self, view: MaterializedView<'_>, storage: Storage) -> Option<&Table> {
        self.table_named(&view.materialization.table(storage))
    }

    /// Refuses to drop or change a table if a view could not add to its history afterwards. Unlike all other rows of a
    /// view, those cannot be computed again.
    pub(super) fn check_histories(&self, old: &Table, new: Option<&Table>) -> Result<(), MetaError> {
        let is_broken = |view: &MaterializedView<'_>| {
            let deleting = view.history().and_then(|history| history.deleting.as_ref());
            !new.zip(view.incremental()).is_some_and(|(new, incremental)| {
                view.keeps_history_of(new)
                    && incremental.fits([new])
                    && deleting.is_none_or(|rows| new.column(&rows.column).is_some())
            })
        };
        match self.materialized_views().filter(|view| view.keeps_history_of(old)).find(is_broken) {
            None => Ok(()),
            Some(view) => Err(MetaError::invalid(format!(
                "materialized view {:?} keeps the history of table {:?}, and needs its name and the columns that it \
                 reads: drop the view first",
                view.object.name.to_string(),
                old.name
            ))),
        }
    }

    /// Refuses to give a column other values if a history has the old ones. To a view, that is like losing the column.
    pub fn check_conversion(&self, table: &Table, column: &str) -> Result<(), MetaError> {
        let mut without = table.clone();
        without.columns.retain(|other| other.name != column);
        self.check_histories(table, Some(&without))
    }

    /// Drops the tables of materialized views that are gone.
    pub(super) fn drop_orphaned_storage(&mut self) {
        let keys: BTreeSet<String> = self.materialized_views().map(|view| view.key().to_owned()).collect();
        let has_view = |table: &Table| table.name.split_once('_').is_some_and(|(key, _)| keys.contains(key));
        self.tables.retain(|_, table| !table.schema.is_storage() || has_view(table) || is_audit_table(table));
    }
}
