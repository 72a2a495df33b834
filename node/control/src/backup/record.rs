//! The records of operations. They are system keys of one partition, which no backup includes.
//!
//! A gateway runs an operation under a lease, a key that expires. Each write of the record requires the lease, so a
//! gateway that was cut off cannot overwrite the progress of its successor.

use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::{KeyReader, transact_own};
use raftduck_cluster::lease::Lease;
use raftduck_maintenance::archive::RESTORING;
use raftduck_model::kv::{Change, Compare, Expected};
use raftduck_model::{LogIndex, PartitionId};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{Consistency, OperationInfo, OperationKind, OperationRequest, OperationState};
use serde::{Deserialize, Serialize};

use super::retry::retry;

const PARTITION: PartitionId = PartitionId(1);
/// The prefix of both records and leases, so that one read has them all at one moment.
const PREFIX: &[u8] = b"\xffbo";
const RECORDS: &[u8] = b"\xffbor";
const LEASES: &[u8] = b"\xffbol";
/// A renewal is applied after the rows before it, of which a restore sends as many as the stores take.
const LEASE_TIME: Duration = Duration::from_secs(30);
/// How many operations are remembered.
const MAX_RECORDS: usize = 100;
/// How many run at the same time. Each holds some files in memory.
const MAX_RUNNING: usize = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub info: OperationInfo,
    /// Distinguishes it from earlier operations with the same id.
    pub nonce: u32,
    pub checkpoint: Checkpoint,
    /// None until it is stored.
    #[serde(skip)]
    revision: Option<LogIndex>,
}

/// What a restore has finished.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub tables: usize,
    /// Of the table after those.
    pub files: usize,
    /// The backup's partitions whose keys and queues are restored.
    pub partitions: usize,
}

impl Record {
    pub(super) fn new(id: String, request: OperationRequest) -> Self {
        let info = OperationInfo {
            id,
            request,
            state: OperationState::Running,
            started_at: format!("{:.3}", Timestamp::now()),
            backup: String::new(),
            point: None,
            rows: 0,
            bytes: 0,
            total_rows: None,
            notes: Vec::new(),
            error: None,
        };
        Self { info, nonce: rand::random(), checkpoint: Checkpoint::default(), revision: None }
    }

    /// All records, the oldest first.
    pub(super) async fn all(control: &Control) -> Result<Vec<Self>, Problem> {
        let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: control.deadline() };
        let stored = reader.own(PARTITION, PREFIX, Bytes::new()).await?.keys;
        let mut all = Vec::new();
        for one in stored.iter().filter(|one| one.key.starts_with(RECORDS)) {
            let mut record: Self = serde_json::from_slice(&one.value).map_err(|error| Problem::internal(&error))?;
            let lease = record.key(LEASES);
            if record.info.state == OperationState::Running && stored.iter().all(|other| other.key != lease) {
                record.info.state = OperationState::Interrupted;
            }
            all.push(Self { revision: Some(LogIndex(one.revision)), ..record });
        }
        all.sort_by(|one, other| one.info.started_at.cmp(&other.info.started_at));
        Ok(all)
    }

    pub(super) async fn read(control: &Control, id: &str) -> Result<Option<Self>, Problem> {
        Ok(Self::all(control).await?.into_iter().find(|record| record.info.id == id))
    }

    /// Forgets the oldest operations that have left nothing behind, so that one more fits.
    pub(super) async fn make_room(control: &Control, all: &[Self]) -> Result<(), Problem> {
        let is_running = |record: &&Self| record.info.state == OperationState::Running;
        if all.iter().filter(is_running).count() >= MAX_RUNNING {
            return Err(Problem::busy(format!("{MAX_RUNNING} operations are running already")));
        }
        let mut over: Vec<_> =
            all.iter().rev().filter(|record| !is_running(record) && !record.is_unfinished_restore()).collect();
        for _ in MAX_RECORDS..=all.len() {
            let full = || Problem::new(Code::BackupConflict, "too many restores are unfinished: cancel some");
            over.pop().ok_or_else(full)?.delete(control).await?;
        }
        Ok(())
    }

    pub(super) fn is_unfinished_restore(&self) -> bool {
        self.info.request.kind == OperationKind::Restore && self.info.state != OperationState::Done
    }

    /// Whether it is an unfinished restore of the whole cluster. No backup is written meanwhile.
    pub(super) fn holds_cluster(&self) -> bool {
        self.is_unfinished_restore() && self.info.request.table.is_none()
    }

    /// Takes the operation from its gateway, and its progress from any that resumes it.
    pub(super) async fn revoke(&self, control: &Control) -> Result<(), Problem> {
        let mut revoked = Self { checkpoint: Checkpoint::default(), ..self.clone() };
        revoked.fail(Problem::new(Code::Cancelled, "the operation was cancelled"));
        write(control, Vec::new(), [vec![revoked.put()?], self.release()].concat()).await.map(drop)
    }

    pub(super) async fn delete(&self, control: &Control) -> Result<(), Problem> {
        let mut changes = self.release();
        changes.push(deletion(self.key(RECORDS)));
        changes.extend(self.holds_cluster().then(|| deletion(Bytes::from_static(RESTORING))));
        write(control, Vec::new(), changes).await.map(drop)
    }

    fn fail(&mut self, problem: Problem) {
        (self.info.state, self.info.error) = (OperationState::Failed, Some(problem.abridged().body().clone()));
    }

    fn key(&self, prefix: &[u8]) -> Bytes {
        [prefix, self.info.id.as_bytes()].concat().into()
    }

    fn put(&self) -> Result<Change, Problem> {
        let value = serde_json::to_vec(self).map_err(|error| Problem::internal(&error))?;
        Ok(Change { key: self.key(RECORDS), value: Some(value.into()) })
    }

    fn release(&self) -> Vec<Change> {
        Lease::revocation(self.key(LEASES))
    }
}

/// An operation that this gateway runs.
pub(super) struct Claim {
    record: Mutex<Record>,
    lease: Lease,
    /// Keeps an older state from being written after a newer one.
    saving: tokio::sync::Mutex<()>,
}

impl Claim {
    /// Takes the lease, unless the record has changed since it was read.
    pub(super) async fn take(control: &Control, mut record: Record) -> Result<Self, Problem> {
        (record.info.state, record.info.error) = (OperationState::Running, None);
        let expected = record.revision.map_or(Expected::Absent, Expected::Revision);
        let mut compare = vec![Compare { key: record.key(RECORDS), expected }];
        let restoring = (record.holds_cluster() && record.revision.is_none()).then(|| Bytes::from_static(RESTORING));
        let lease = Lease::new(control, PARTITION, record.key(LEASES)).lasting(LEASE_TIME);
        let claim = Self { record: record.into(), lease, saving: Default::default() };
        let mut changes = claim.renewal()?;
        if let Some(key) = restoring {
            compare.push(Compare { key: key.clone(), expected: Expected::Absent });
            changes.push(Change { key, value: Some(Bytes::new()) });
        }
        let is_taken = write(control, compare, changes).await?;
        if is_taken { Ok(claim) } else { Err(Problem::busy("another request is starting an operation")) }
    }

    pub(super) fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// Changes the record in memory. [`Self::save`] stores it.
    pub(super) fn update(&self, change: impl FnOnce(&mut Record)) {
        change(&mut self.record.lock());
    }

    /// Stores the progress and renews the lease. Fails if that is lost.
    pub(super) async fn save(&self) -> Result<(), Problem> {
        let _turn = self.saving.lock().await;
        self.write_held(self.renewal()?).await
    }

    /// Stores the outcome and gives up the lease. Without an outcome, the operation is left as interrupted.
    pub(super) async fn finish(self, outcome: Option<Result<(), Problem>>) -> Result<(), Problem> {
        let mut record = self.record();
        let mut changes = record.release();
        match outcome {
            Some(Ok(())) => {
                changes.extend(record.holds_cluster().then(|| deletion(Bytes::from_static(RESTORING))));
                record.info.state = OperationState::Done;
            }
            Some(Err(problem)) => record.fail(problem),
            None => {}
        }
        changes.push(record.put()?);
        self.write_held(changes).await
    }

    fn renewal(&self) -> Result<Vec<Change>, Problem> {
        Ok([vec![self.record.lock().put()?], self.lease.renewal()].concat())
    }

    async fn write_held(&self, changes: Vec<Change>) -> Result<(), Problem> {
        let change = || async { self.lease.change(changes.clone()).await.map_err(|error| Problem::from(&error)) };
        if retry(change).await? {
            Ok(())
        } else {
            Err(Problem::new(Code::Cancelled, "the operation was cancelled, or its lease expired"))
        }
    }
}

fn deletion(key: Bytes) -> Change {
    Change { key, value: None }
}

/// Returns whether the conditions held.
async fn write(control: &Control, compare: Vec<Compare>, then: Vec<Change>) -> Result<bool, Problem> {
    transact_own(control, PARTITION, compare, then, control.deadline()).await.map_err(|error| Problem::from(&error))
}
