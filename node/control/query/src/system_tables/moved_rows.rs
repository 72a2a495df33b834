//! The rows of `raftduck.moved_rows`: one for each location that a table has rows in, or moves them to.

use std::collections::BTreeMap;

use raftduck_model::{Feature, Table, TableId};
use raftduck_wire::proto::store::{MovedRows, TiersRequest};
use serde_json::{Value, json};

use super::sizes::may_read;
use crate::remote::tiers;
use crate::{Execution, StatementError};

/// The statement reads the columns of `read`.
pub(super) async fn rows(work: Execution<'_>, read: &Table) -> Result<Vec<Value>, StatementError> {
    let (Execution { control, asked, .. }, view) = (work, work.control.view());
    if !view.meta.has(Feature::Tiering) {
        return Ok(Vec::new());
    }
    let request = TiersRequest { counts_pending: read.column("pending_rows").is_some(), ..TiersRequest::default() };
    let answers = tiers::of_all(control, request, asked.deadline.min(control.deadline()))
        .await
        .map_err(StatementError::NoQuorum)?;
    let (visible, rights) = (asked.call.visible_catalog(&view.meta), asked.call.bearer.rights());
    let wanted = visible.tables.values().filter_map(|table| Some((table.id.0, table.tiering()?.location.to_owned())));
    let mut sums = BTreeMap::from_iter(wanted.map(|key| (key, MovedRows::default())));
    for MovedRows { table, location, files, rows, bytes, pending_rows, error } in
        answers.into_iter().flat_map(|it| it.tables)
    {
        let sum = sums.entry((table, location)).or_default();
        (sum.files, sum.rows, sum.bytes) = (sum.files + files, sum.rows + rows, sum.bytes + bytes);
        (sum.pending_rows, sum.error) = (sum.pending_rows + pending_rows, error.max(sum.error.clone()));
    }
    let row = |((id, location), sum): ((u32, String), MovedRows)| {
        let name = visible.tables.get(&TableId(id))?.qualified_name();
        let schema = if name.schema.is_temporary() { "temp" } else { &*name.schema };
        may_read(&visible, &rights, &name).then(|| {
            json!({
                "table_id": id, "schema_name": schema, "table_name": name.name, "location": location, "files": sum.files,
                "rows": sum.rows, "bytes": sum.bytes, "pending_rows": sum.pending_rows,
                "error": Some(sum.error).filter(|error| !error.is_empty()),
            })
        })
    };
    Ok(sums.into_iter().filter_map(row).collect())
}
