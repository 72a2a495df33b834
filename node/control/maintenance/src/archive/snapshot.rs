//! Opens a snapshot of the cluster: read transactions that cover each partition once, and the catalog that fits them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use raftduck_backup::{
    Batches, Error, Files, KeyExport, PendingWrites, Positions, Since, Snapshot, Source, is_backed_up,
};
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_cluster::view::ClusterView;
use raftduck_model::catalog::{History, MaterializedView, NextValues};
use raftduck_model::meta::Meta;
use raftduck_model::{Feature, ObjectId, PartitionId, SchemaVersion, Stamp, StoreId, Table, TableId};
use raftduck_wire::proto::store::backup_request::Request;
use raftduck_wire::proto::store::{BackupBegin, BackupRequest, CopiedPartition};

use super::connection::{Connection, Failures};
use super::shared_state;

const ATTEMPTS: usize = 10;

pub(super) async fn open(control: &Control, since: &Since, failures: &Failures) -> Result<Snapshot, Error> {
    for _ in 0..ATTEMPTS {
        let began = Timestamp::now();
        let before = newest_view(control).await?;
        shared_state::check_not_restoring(control).await?;
        let stamp = newest_commit(control, &before.meta).await?;
        let mut opening = Vec::new();
        for (store, partitions) in assign(&before, failures)? {
            opening.push(Connection::open(control, store, begin(&before.meta, partitions, since, stamp), failures));
        }
        let connections = try_join_all(opening).await?;
        // The tables must be those of the rows, and sequences must be read after the rows.
        let meta = newest_view(control).await?.meta.clone();
        let next_values = catalog::next_values(control, &meta).await;
        let next_values = next_values.map_err(|error| Error::Cluster(format!("sequences cannot be read: {error}")))?;
        let ended = Timestamp::now();
        let is_same = tables(&meta) == tables(&before.meta) && histories(&meta).eq(histories(&before.meta));
        // A transaction's rows may be committed, and its changes of the catalog not yet.
        let is_committing = meta.tables.keys().any(|table| meta.committer(*table).is_some());
        let is_same = is_same && !is_committing && objects(&meta).eq(objects(&before.meta));
        if is_same && meta.groups().eq(before.meta.groups()) {
            shared_state::check_not_restoring(control).await?;
            return Ok(snapshot(connections, stamp, meta, next_values, began, ended));
        }
    }
    Err(Error::Cluster("tables were created, altered or dropped during each attempt to read them".to_owned()))
}

async fn newest_view(control: &Control) -> Result<Arc<ClusterView>, Error> {
    let view = catalog::newest_view(control, control.deadline()).await;
    view.map_err(|_| Error::Cluster("the catalog cannot be read: no partition has a leader".to_owned()))
}

/// None below level 9, where each partition is read as it is applied.
async fn newest_commit(control: &Control, meta: &Meta) -> Result<Option<Stamp>, Error> {
    if !meta.has(Feature::Transactions) {
        return Ok(None);
    }
    let newest = control.router.newest_commit(control.deadline()).await;
    newest.map(Some).map_err(|_| Error::Cluster("no snapshot can be taken: a partition has no leader".to_owned()))
}

fn tables(meta: &Meta) -> Vec<(TableId, SchemaVersion, u64)> {
    let tables = meta.tables.values().filter(|table| is_backed_up(&table.schema));
    tables.map(|table| (table.id, table.version, table.renames)).collect()
}

fn objects(meta: &Meta) -> impl Iterator<Item = ObjectId> {
    meta.objects.iter().filter(|object| is_backed_up(&object.name.schema)).map(|object| object.id)
}

/// A batch of a view's history must not count unless the snapshot has its rows, and the source's that are left.
fn histories(meta: &Meta) -> impl Iterator<Item = &History> {
    meta.materialized_views().filter_map(MaterializedView::history)
}

/// Picks few stores, since a scan of some partitions costs nearly as much as one of all. It picks the same ones each
/// time, since only they record which keys change.
fn assign(view: &ClusterView, failures: &Failures) -> Result<BTreeMap<StoreId, Vec<PartitionId>>, Error> {
    let mut assigned: BTreeMap<StoreId, Vec<PartitionId>> = BTreeMap::new();
    for partition in view.meta.all_partitions() {
        let stores = partition.replicas.iter().map(|replica| replica.store);
        let connected = stores.filter(|store| view.stores.get(store).is_some_and(|store| store.connected));
        let best = connected.min_by_key(|store| {
            (failures.last(*store), view.is_slow(*store), Reverse(assigned.contains_key(store)), *store)
        });
        let best = best.ok_or_else(|| Error::Cluster(format!("no store of partition {} responds", partition.id)))?;
        assigned.entry(best).or_default().push(partition.id);
    }
    Ok(assigned)
}

fn begin(meta: &Meta, partitions: Vec<PartitionId>, Since { rows, keys }: &Since, stamp: Option<Stamp>) -> BackupBegin {
    let copied = |id: PartitionId| CopiedPartition { partition: id.0, rows: rows.get(id), keys: keys.get(id) };
    let tables = tables(meta).into_iter().map(|(id, ..)| id.0).collect();
    BackupBegin {
        tables,
        splits: meta.splits(),
        partitions: partitions.into_iter().map(copied).collect(),
        stamp: stamp.map(|stamp| stamp.0),
    }
}

fn snapshot(
    connections: Vec<Connection>,
    stamp: Option<Stamp>,
    meta: Arc<Meta>,
    next_values: NextValues,
    began: Timestamp,
    ended: Timestamp,
) -> Snapshot {
    let (mut positions, mut changed_tables, mut changed_keys) =
        (Positions::default(), BTreeSet::new(), BTreeMap::new());
    let (mut row_bounds, mut pending) = (Positions::default(), BTreeMap::<_, Vec<_>>::new());
    // Before the first commit with a stamp, a row's `_idx` is its log index.
    let stamp = stamp.filter(|stamp| *stamp >= Stamp::FIRST);
    for Connection { begun, .. } in &connections {
        for table in &begun.pending_tables {
            let writes = table.writes.iter();
            let writes =
                writes.map(|it| PendingWrites { partition: PartitionId(it.partition), first: it.first, last: it.last });
            pending.entry(TableId(table.table)).or_default().extend(writes);
        }
        changed_tables.extend(begun.changed_tables.iter().copied().map(TableId));
        for pinned in &begun.partitions {
            let partition = PartitionId(pinned.partition);
            positions.set(partition, pinned.applied);
            row_bounds.set(partition, stamp.map_or(pinned.applied, Stamp::last_row_index));
            if pinned.all_keys || pinned.keys > 0 {
                changed_keys.insert(partition, if pinned.all_keys { KeyExport::All } else { KeyExport::Changes });
            }
        }
    }
    let source = Box::new(Stores(connections));
    Snapshot { began, ended, meta, next_values, positions, row_bounds, pending, changed_tables, changed_keys, source }
}

struct Stores(Vec<Connection>);

fn about(table: &Table, request: Request) -> BackupRequest {
    // A definition can always be written as JSON.
    BackupRequest { request: Some(request), table: table.to_json().unwrap_or_default().into() }
}

impl Source for Stores {
    fn query_ids(&mut self, table: &Table, sql: String) -> Batches<'_> {
        let request = about(table, Request::Ids(sql));
        stream::select_all(self.0.iter_mut().map(|connection| connection.ask(request.clone()))).boxed()
    }

    fn rows(&mut self, table: &Table, condition: String) -> Files<'_> {
        let request = about(table, Request::Rows(condition));
        stream::select_all(self.0.iter_mut().map(|connection| connection.ask_for_files(request.clone()))).boxed()
    }

    fn keys(&mut self, partition: PartitionId) -> Batches<'_> {
        let request = BackupRequest { request: Some(Request::Keys(partition.0)), table: Bytes::new() };
        let holder = self.0.iter_mut().find(|one| one.begun.partitions.iter().any(|it| it.partition == partition.0));
        stream::select_all(holder.map(|connection| connection.ask(request))).boxed()
    }
}
