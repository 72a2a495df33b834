//! The rows of `raftduck.materialized_views`.

use serde_json::{Value, json};

use super::record::Record;
use crate::{Execution, StatementError};

impl Execution<'_> {
    pub(crate) async fn view_statuses(self) -> Result<Vec<Value>, StatementError> {
        let (meta, mut rows) = (self.asked.call.visible_catalog(&self.control.view().meta), Vec::new());
        // An error may quote rows that the view leaves out.
        let path = self.search_path();
        let sees_all = path.visible.is_none() && (path.rights.bypasses_policies || !meta.access.has_policies());
        for view in meta.materialized_views() {
            let Record { refreshed, error, segments, .. } = Record::load(self, view.key()).await?;
            let refreshed = refreshed.and_then(arrow::temporal_conversions::timestamp_us_to_datetime);
            let large_table = view.incremental().map(|it| &it.source).filter(|name| meta.table_named(name).is_some());
            rows.push(json!({
                "schema_name": view.object.name.schema, "view_name": view.object.name.name,
                "refresh": view.materialization.refresh.option(), "keep_history": view.history().is_some(),
                "refreshed_at": refreshed.map(|time| time.to_string()),
                "covered_rows": view.incremental().filter(|_| sees_all).map(|_| segments.stored_rows()),
                "large_table": large_table.map(ToString::to_string),
                "error": error.map(|error| if sees_all { error } else { "the last refresh failed".to_owned() }),
            }));
        }
        Ok(rows)
    }
}
