//! A lock that gateways share: a key that expires unless its holder renews it.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::PartitionId;
use raftduck_model::kv::{Change, Compare, Expected, Expiry};
use tokio::time::{Instant, sleep_until, timeout};
use uuid::Uuid;

use crate::control::Control;
use crate::keys::transact_own;
use crate::route::AppendError;

const LEASE_TIME: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
/// How long to wait for a renewal's response. It counts from when it enters the log, but is answered only once it is
/// applied. Under a full load, waiting for that would make the next one too late.
const RENEWAL_TIME: Duration = Duration::from_secs(5);

pub struct Lease {
    control: Control,
    /// How long it outlasts a renewal.
    time: Duration,
    partition: PartitionId,
    key: Bytes,
    owner: Bytes,
    /// When it was last asked for.
    renewed: Mutex<Instant>,
}

impl Lease {
    pub fn new(control: &Control, partition: PartitionId, key: Bytes) -> Self {
        let (control, owner) = (control.with_waiter(None), Uuid::new_v4().to_string().into());
        Self { control, time: LEASE_TIME, partition, key, owner, renewed: Instant::now().into() }
    }

    pub fn lasting(self, time: Duration) -> Self {
        Self { time, ..self }
    }

    /// The changes that end a lease, whoever holds it.
    pub fn revocation(key: Bytes) -> Vec<Change> {
        [Expiry::mark(&key), key].map(|key| Change { key, value: None }).into()
    }

    /// Returns false if it has a holder.
    pub async fn acquire(&self) -> Result<bool, AppendError> {
        self.transact(Expected::Absent, self.renewal(), self.control.deadline()).await
    }

    /// Whether the key has this value while this is its holder.
    pub fn is_own(&self, holder: &[u8]) -> bool {
        self.owner == holder
    }

    /// Returns false if it was lost.
    pub async fn renew(&self) -> Result<bool, AppendError> {
        self.transact(Expected::Value(self.owner.clone()), self.renewal(), Instant::now() + RENEWAL_TIME).await
    }

    /// Renews it until it is lost.
    pub async fn keep(&self) {
        loop {
            let due = *self.renewed.lock() + RENEWAL_INTERVAL;
            sleep_until(due).await;
            if let Ok(false) = self.renew().await {
                return;
            }
        }
    }

    /// Keeps it until `work` has ended, and then releases it. The work goes on if the lease is lost.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let keep = async {
            self.keep().await;
            pending().await
        };
        let done = tokio::select! {
            done = work => done,
            never = keep => never,
        };
        self.release().await;
        done
    }

    /// If this fails, the lease expires.
    pub async fn release(&self) {
        let _ = timeout(RENEWAL_TIME, self.change(Self::revocation(self.key.clone()))).await;
    }

    /// Changes keys of the lease's partition. Returns false, and changes nothing, if the lease was lost.
    pub async fn change(&self, changes: Vec<Change>) -> Result<bool, AppendError> {
        self.transact(Expected::Value(self.owner.clone()), changes, self.control.deadline()).await
    }

    /// The changes that take or renew it.
    pub fn renewal(&self) -> Vec<Change> {
        *self.renewed.lock() = Instant::now();
        let expiry = Expiry { key: self.key.clone(), after: self.time };
        vec![Change { key: self.key.clone(), value: Some(self.owner.clone()) }, expiry.change()]
    }

    async fn transact(&self, expected: Expected, then: Vec<Change>, deadline: Instant) -> Result<bool, AppendError> {
        let compare = vec![Compare { key: self.key.clone(), expected }];
        transact_own(&self.control, self.partition, compare, then, deadline).await
    }
}
