//! What gateways share about the archive, as keys of the first partition: who writes it, and how far it is.

use bytes::Bytes;
use raftduck_backup::Error;
use raftduck_cluster::archive_status::ArchiveRecord;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::KeyReader;
use raftduck_cluster::lease::Lease;
use raftduck_cluster::route::AppendError;
use raftduck_model::PartitionId;
use raftduck_model::kv::Change;
use raftduck_wire::http::Consistency;

const PARTITION: PartitionId = PartitionId(1);
/// While this key exists, the cluster is incomplete, and no restore point is made of it.
pub const RESTORING: &[u8] = b"\xffbr";
const RECORD: &[u8] = b"\xffba";
const LEASE: &[u8] = b"\xffbl";

/// The record is padded to this size, since a full volume takes only values that do not grow.
const RECORD_BYTES: usize = 1 << 10;

pub async fn is_restoring(control: &Control) -> Result<bool, Error> {
    Ok(get(control, RESTORING).await?.is_some())
}

pub(super) async fn check_not_restoring(control: &Control) -> Result<(), Error> {
    match is_restoring(control).await? {
        true => Err(Error::Cluster("the cluster is being restored: backups begin when that is done".to_owned())),
        false => Ok(()),
    }
}

/// The record of the archive at this location. It is empty if the cluster has archived elsewhere, or never.
pub(super) async fn record(control: &Control, location: &str) -> Result<ArchiveRecord, Error> {
    let stored = get(control, RECORD).await?.and_then(|json| serde_json::from_slice::<ArchiveRecord>(&json).ok());
    let empty = || ArchiveRecord { location: location.to_owned(), ..ArchiveRecord::default() };
    Ok(stored.filter(|record| record.location == location).unwrap_or_else(empty))
}

async fn get(control: &Control, key: &'static [u8]) -> Result<Option<Bytes>, Error> {
    let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: control.deadline() };
    let found = Box::pin(reader.own(PARTITION, key, Bytes::new())).await;
    let found = found.map_err(|problem| Error::Cluster(problem.body().detail.clone()))?;
    Ok(found.keys.into_iter().find(|found| found.key == key).map(|found| found.value))
}

/// The right to write the archive.
pub(super) fn lease(control: &Control) -> Lease {
    Lease::new(control, PARTITION, LEASE.into())
}

/// Returns false if another gateway has the lease. Finding that out writes nothing.
pub(super) async fn acquire(control: &Control, lease: &Lease) -> Result<bool, Error> {
    match get(control, LEASE).await? {
        None => lease.acquire().await.map_err(unsaved),
        Some(holder) if lease.is_own(&holder) => lease.renew().await.map_err(unsaved),
        Some(_) => Ok(false),
    }
}

/// Fails unless this gateway still has the lease.
pub(super) async fn save(lease: &Lease, record: &ArchiveRecord) -> Result<(), Error> {
    let mut json = serde_json::to_vec(record).map_err(|error| Error::Encode(error.to_string()))?;
    json.resize(json.len().max(RECORD_BYTES), b' ');
    if lease.change(vec![Change { key: RECORD.into(), value: Some(json.into()) }]).await.map_err(unsaved)? {
        Ok(())
    } else {
        Err(Error::Cluster("this gateway's lease on the archive has expired".to_owned()))
    }
}

fn unsaved(error: AppendError) -> Error {
    Error::Cluster(format!("the archive's state cannot be saved: {error}"))
}
