//! Moves a table's expired rows into the histories of its views.
//!
//! One transaction writes their partial results and deletes them, so each row counts once in every snapshot.
//!
//! Below level 9, the results are written as a batch that does not count yet. One change of the catalog then makes it
//! count, and hides those rows of the source from the views. Another ends that, after they are deleted. Any gateway can go
//! on after a crash.

use std::sync::Arc;

use raftduck_cluster::catalog;
use raftduck_cluster::transaction::Transaction;
use raftduck_cluster::write_error::WriteError;
use raftduck_legacy::WritePath;
use raftduck_model::catalog::{CatalogOp, Expired, History, MaterializedView, Storage};
use raftduck_model::meta::Meta;
use raftduck_model::{Table, TableId};
use raftduck_query::materialized::record::try_lease;
use raftduck_query::materialized::source::Source;
use raftduck_query::{Execution, StatementError};
use raftduck_sql::materialized::{BATCH, Rows, committed, expired, partial};

use super::storage::{ViewStorage, change, dropped};

/// Returns the number of deleted rows.
pub(crate) async fn expire_with_history(
    work: Execution<'_>,
    meta: &Meta,
    table: &Table,
    rows: Expired,
) -> Result<u64, StatementError> {
    let is_unfinished = keepers(meta, table).any(|(_, history)| history.deleting.is_some());
    if !is_unfinished && Source::new(work, meta, table).extents(&expired(&rows)).await?.iter().all(Option::is_none) {
        return Ok(0);
    }
    let Some(lease) = try_lease(work, &table.id.to_string()).await? else { return Ok(0) };
    let expire = async {
        let left = delete_committed(work, table.id).await?;
        let meta = catalog::newest_view(work.control, work.asked.deadline).await?.meta.clone();
        let Some(table) = meta.tables.get(&table.id) else { return Ok(left) };
        let extents = Source::new(work, &meta, table).extents(&expired(&rows)).await?;
        let count: u64 = extents.iter().flatten().map(|extent| extent.rows).sum();
        if count == 0 || keepers(&meta, table).any(|(_, history)| history.deleting.is_some()) {
            return Ok(left);
        }
        // Expired rows that arrive from now on are left to the next batch.
        let until = Some(extents.iter().map(|extent| extent.map_or(0, |extent| extent.last)).collect());
        let rows = Expired { until, ..rows };
        if WritePath::of(work.control) == WritePath::Atomic {
            return move_rows(work, &meta, table, &rows, count).await.map(|()| left + count);
        }
        commit(work, &meta, table, rows).await?;
        Ok(left + delete_committed(work, table.id).await?)
    };
    lease.during(Box::pin(expire)).await
}

fn keepers<'a>(meta: &'a Meta, table: &Table) -> impl Iterator<Item = (MaterializedView<'a>, &'a History)> {
    meta.materialized_views()
        .filter(|view| view.keeps_history_of(table))
        .filter_map(|view| Some((view, view.history()?)))
}

/// The rows can only become fewer. So if the DELETE still finds as many, the partial results before it had the same.
async fn move_rows(
    work: Execution<'_>,
    meta: &Meta,
    table: &Table,
    rows: &Expired,
    count: u64,
) -> Result<(), StatementError> {
    let Execution { control, asked, .. } = work;
    let (transaction, condition) = (Arc::new(Transaction::named(control, None)), expired(rows));
    let views = Vec::from_iter(keepers(meta, table));
    for &(view, history) in &views {
        let batch = if let Some((_, last)) = history.committed.last() {
            *last
        } else {
            let batch = history.last_batch + 1;
            let first = History { last_batch: batch, committed: vec![(batch, batch)], deleting: None };
            change(work, vec![set(view, history, first)]).await.map(|_| batch)?
        };
        add_to_history(ViewStorage { work, view, within: Some(&transaction) }, meta, table, batch, &condition).await?;
    }
    let deleted = WritePath::Atomic.delete_where(work, &control.view(), table, &condition, Some(&transaction)).await?;
    let newest = catalog::newest_view(control, asked.deadline).await?;
    let has_same_views = keepers(&newest.meta, table).map(|it| it.0.key()).eq(views.iter().map(|it| it.0.key()));
    if deleted != count || !has_same_views {
        return Err(WriteError::Conflict.into());
    }
    Ok(transaction.commit_named(asked.deadline).await.map(drop)?)
}

async fn add_to_history(
    storage: ViewStorage<'_>,
    meta: &Meta,
    table: &Table,
    batch: u64,
    condition: &str,
) -> Result<(), StatementError> {
    let view = storage.view;
    let (incremental, stored) = view.incremental().zip(meta.storage(view, Storage::History)).ok_or_else(dropped)?;
    let rows = [Rows { table, condition: condition.to_owned() }];
    storage.insert_batch(stored, batch, &partial(view.key(), incremental, &rows)).await
}

/// Adds the rows to all histories or to none, without a transaction.
async fn commit(work: Execution<'_>, meta: &Meta, table: &Table, rows: Expired) -> Result<(), StatementError> {
    let begun = |history: &History| History { last_batch: history.last_batch + 1, ..history.clone() };
    let views: Vec<_> = keepers(meta, table).map(|(view, history)| (view, history, begun(history))).collect();
    change(work, views.iter().map(|(view, from, to)| set(*view, from, to.clone())).collect()).await?;
    for (view, history, begun) in &views {
        let (storage, batch) = (ViewStorage { work, view: *view, within: None }, begun.last_batch);
        if history.committed.last().map_or(0, |(_, last)| *last) < history.last_batch {
            storage.delete(Storage::History, &format!("{BATCH} < {batch} AND NOT {}", committed(history))).await?;
        }
        add_to_history(storage, meta, table, batch, &expired(&rows)).await?;
    }
    change(work, views.iter().map(|(view, _, begun)| set(*view, begun, begun.commit(rows.clone()))).collect()).await?;
    Ok(())
}

/// Deletes the rows that histories have and the table may still have. Returns their number.
async fn delete_committed(work: Execution<'_>, table: TableId) -> Result<u64, StatementError> {
    let cluster = catalog::newest_view(work.control, work.asked.deadline).await?;
    let Some(table) = cluster.meta.tables.get(&table) else { return Ok(0) };
    let deleting: Vec<_> = keepers(&cluster.meta, table).filter(|(_, history)| history.deleting.is_some()).collect();
    // They were committed together, so all have the same.
    let Some(rows) = deleting.first().and_then(|(_, history)| history.deleting.as_ref()) else { return Ok(0) };
    let deleted = WritePath::of(work.control).delete_where(work, &cluster, table, &expired(rows), None).await?;
    let done = |(view, from): &(_, &History)| set(*view, from, History { deleting: None, ..(*from).clone() });
    change(work, deleting.iter().map(done).collect()).await?;
    Ok(deleted)
}

fn set(view: MaterializedView<'_>, from: &History, to: History) -> CatalogOp {
    CatalogOp::SetHistory { key: view.key().to_owned(), from: from.clone(), to }
}
