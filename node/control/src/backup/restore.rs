//! Restores a cluster or a table through the ordinary write path, so the numbers of stores and partitions may differ.
//!
//! Rows go into tables of a staging schema, then keys and queues follow. Only when every file was read and every table
//! counted do the tables get their names. Each step can be repeated, so a restore resumes from its last checkpoint.

use raftduck_backup::{Backup, Manifest};
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::KeyReader;
use raftduck_model::access::is_audit_table;
use raftduck_model::catalog::{Catalog, CatalogOp, ObjectKind};
use raftduck_model::limits;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::Consistency;

use super::record::{Claim, Record};
use super::retry::retry;
use crate::gateway::Gateway;
use crate::jobs;

mod keys;
mod plan;
mod rows;
mod sequences;

use plan::Plan;

/// The most operations in one change of the catalog. The meta group measures the whole catalog for each.
const BATCH_OPS: usize = 512;
/// The most names in a note for the user.
const NOTED_NAMES: usize = 20;

struct Restore<'a> {
    gateway: &'a Gateway,
    control: &'a Control,
    claim: &'a Claim,
    backup: &'a Backup,
    manifest: &'a Manifest,
}

/// Refuses a cluster whose content a restore would mix with the backup's.
pub(super) async fn check_empty(control: &Control) -> Result<(), Problem> {
    let (live, deadline) = (live_catalog(control).await?, control.deadline());
    let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline };
    let found = if let Some(table) =
        live.tables.values().find(|table| !table.schema.is_temporary() && !is_audit_table(table))
    {
        format!("table {}", table.qualified_name())
    } else if let Some(object) = live.objects.iter().find(|object| !object.name.schema.is_temporary()) {
        format!("{} {}", object.definition.kind(), object.name)
    } else if let Some(found) = reader.list("", "", 1, true).await?.keys.first() {
        format!("key {}", String::from_utf8_lossy(&found.key))
    } else if let Some(found) = jobs::queues(control, deadline).await?.first() {
        format!("queue {}", found.queue)
    } else {
        return Ok(());
    };
    Err(Problem::new(Code::BackupConflict, format!("this cluster is not empty: it has the {found}"))
        .hint("restore into a new cluster, or restore one table"))
}

/// Checks that the tables' names are free. Returns the number of their rows.
pub(super) async fn check(control: &Control, record: &Record, manifest: &Manifest) -> Result<u64, Problem> {
    let live = live_catalog(control).await?;
    let plan = Plan::new(&manifest.catalog, &live, record)?;
    for table in plan.tables.iter().filter(|table| live.has_schema(&table.name.schema)) {
        let taken = |error| Problem::from(error).hint("restore it under another name");
        live.check_vacant(ObjectKind::Table, &table.name).map_err(taken)?;
    }
    Ok(plan.tables.iter().map(|table| rows::expected(manifest, table)).sum())
}

pub(super) async fn run(gateway: &Gateway, claim: &Claim, backup: &Backup, manifest: &Manifest) -> Result<(), Problem> {
    let (control, record) = (&*gateway.control, claim.record());
    let restore = Restore { gateway, control, claim, backup, manifest };
    let mut plan = Plan::new(&manifest.catalog, &retry(|| live_catalog(control)).await?, &record)?;
    Box::pin(restore.load_tables(&plan.tables)).await?;
    let mut notes = plan.notes.clone();
    notes.extend(Box::pin(restore.position_sequences(&mut plan)).await?);
    if record.holds_cluster() {
        notes.extend(Box::pin(restore.load_keys()).await?);
    }
    // From here on, no attempt may stage the tables again.
    claim.save().await?;
    retry(|| publish(control, &plan, record.holds_cluster())).await?;
    retry(|| discard(control, &record)).await?;
    claim.update(|record| record.info.notes = notes);
    Ok(())
}

/// Gives the tables their names, and creates all else. That is one change, unless the catalog is very large.
async fn publish(control: &Control, plan: &Plan, is_whole: bool) -> Result<(), Problem> {
    let apply = |ops: Vec<CatalogOp>| async move {
        if !is_whole {
            return change(control, ops).await;
        }
        let command = control.view().meta.command(ops)?;
        catalog::change_verbatim(control, None, command, control.deadline()).await?;
        Ok(())
    };
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for step in plan.remaining_steps(&live_catalog(control).await?)? {
        let size = serde_json::to_vec(&step).map_or(0, |json| json.len());
        if !batch.is_empty() && (bytes + size > limits::ENTRY_BYTES || batch.len() >= BATCH_OPS) {
            apply(std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bytes += size;
        batch.extend(step);
    }
    apply(batch).await
}

/// Drops the staging schema with what is left in it.
pub(super) async fn discard(control: &Control, record: &Record) -> Result<(), Problem> {
    let name = plan::staging_schema(record);
    change(control, vec![CatalogOp::DropSchema { name, if_exists: true, cascade: true, keep_until: None }]).await
}

/// None without names.
fn note(text: &str, mut names: Vec<String>) -> Option<String> {
    if names.len() > NOTED_NAMES {
        names.splice(NOTED_NAMES.., ["…".to_owned()]);
    }
    (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
}

async fn live_catalog(control: &Control) -> Result<Catalog, Problem> {
    Ok(catalog::newest_view(control, control.deadline()).await?.meta.catalog.clone())
}

async fn change(control: &Control, ops: Vec<CatalogOp>) -> Result<(), Problem> {
    let command = control.view().meta.command(ops)?;
    catalog::change(control, None, command, control.deadline()).await?;
    Ok(())
}
