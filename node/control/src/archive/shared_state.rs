//! What gateways share about the archive, as keys of the first partition: who writes it, and how far it is.

use std::time::Duration;

use bytes::Bytes;
use raftduck_backup::Error;
use raftduck_model::kv::{Change, Compare, Expected, Expiry, Transaction};
use raftduck_model::{KeyDigest, PartitionId};
use raftduck_wire::http::Consistency;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::archive_status::ArchiveRecord;
use crate::control::Control;
use crate::keys::KeyReader;
use crate::route::Part;

const PARTITION: PartitionId = PartitionId(1);
/// While this key exists, the cluster is incomplete, and no restore point is made of it.
pub const RESTORING: &[u8] = b"\xffbr";
const RECORD: &[u8] = b"\xffba";
const LEASE: &[u8] = b"\xffbl";

const LEASE_TIME: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
const CALL_TIME: Duration = Duration::from_secs(5);
/// The record is padded to this size, since a full volume takes only values that do not grow.
const RECORD_BYTES: usize = 1 << 10;

pub(super) async fn check_not_restoring(control: &Control) -> Result<(), Error> {
    match get(control, RESTORING).await? {
        Some(_) => Err(Error::Cluster("the cluster is being restored: backups begin when that is done".to_owned())),
        None => Ok(()),
    }
}

/// The record of the archive at this location. It is empty if the cluster has archived elsewhere, or never.
pub(super) async fn record(control: &Control, location: &str) -> Result<ArchiveRecord, Error> {
    let stored = get(control, RECORD).await?.and_then(|json| serde_json::from_slice::<ArchiveRecord>(&json).ok());
    let empty = || ArchiveRecord { location: location.to_owned(), ..ArchiveRecord::default() };
    Ok(stored.filter(|record| record.location == location).unwrap_or_else(empty))
}

async fn get(control: &Control, key: &'static [u8]) -> Result<Option<Bytes>, Error> {
    let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: Instant::now() + CALL_TIME };
    let found = Box::pin(reader.own(PARTITION, key, Bytes::new())).await;
    let found = found.map_err(|problem| Error::Cluster(problem.body().detail.clone()))?;
    Ok(found.keys.into_iter().find(|found| found.key == key).map(|found| found.value))
}

/// The right to write the archive.
pub(super) struct Lease<'a> {
    control: &'a Control,
    owner: Bytes,
}

impl<'a> Lease<'a> {
    pub(super) fn new(control: &'a Control) -> Self {
        Self { control, owner: Uuid::new_v4().to_string().into() }
    }

    /// Returns false if another gateway has it.
    pub(super) async fn acquire(&self) -> Result<bool, Error> {
        match get(self.control, LEASE).await? {
            None => self.change(Expected::Absent, self.renewal()).await,
            Some(owner) if owner == self.owner => self.change(self.owned(), self.renewal()).await,
            Some(_) => Ok(false),
        }
    }

    /// Renews it until it is lost.
    pub(super) async fn keep(&self) {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if let Ok(false) = self.change(self.owned(), self.renewal()).await {
                return;
            }
        }
    }

    /// If this fails, the lease expires.
    pub(super) async fn release(&self) {
        let deletions = [Expiry::mark(LEASE), LEASE.into()].map(|key| Change { key, value: None });
        let _ = self.change(self.owned(), deletions.into()).await;
    }

    /// Fails unless this gateway still has the lease.
    pub(super) async fn save(&self, record: &ArchiveRecord) -> Result<(), Error> {
        let mut json = serde_json::to_vec(record).map_err(|error| Error::Encode(error.to_string()))?;
        json.resize(json.len().max(RECORD_BYTES), b' ');
        let is_saved = self.change(self.owned(), vec![Change { key: RECORD.into(), value: Some(json.into()) }]).await?;
        if is_saved {
            Ok(())
        } else {
            Err(Error::Cluster("this gateway's lease on the archive has expired".to_owned()))
        }
    }

    fn owned(&self) -> Expected {
        Expected::Value(self.owner.clone())
    }

    fn renewal(&self) -> Vec<Change> {
        let expiry = Expiry { key: LEASE.into(), after: LEASE_TIME };
        vec![Change { key: LEASE.into(), value: Some(self.owner.clone()) }, expiry.change()]
    }

    /// Returns whether the lease was as expected.
    async fn change(&self, expected: Expected, then: Vec<Change>) -> Result<bool, Error> {
        let (key, compare) = (KeyDigest(rand::random()), vec![Compare { key: LEASE.into(), expected }]);
        let transaction = Transaction { request: key, compare, then, ..Transaction::default() };
        let (digest, data) = (transaction.body, transaction.to_bytes());
        let part = Part { partition: PARTITION, key, digest, rows: 0, data, gone: Bytes::new() };
        let written = Box::pin(self.control.router.transact(part, Instant::now() + CALL_TIME)).await;
        Ok(written.map_err(|error| Error::Cluster(format!("the archive's state cannot be saved: {error}")))?.held)
    }
}
