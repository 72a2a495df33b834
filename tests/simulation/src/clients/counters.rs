//! Clients that increment counters, one in each slice, by comparing and setting a key's value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::hash::body_digest;
use raftduck_model::kv::{Change, Compare, Expected, Transaction};
use raftduck_model::{BodyDigest, KeyDigest};
use raftduck_wire::proto::store::{KeysRequest, RowsPart, part_outcome, refused};
use tokio::time::{sleep, timeout};

use super::{Clients, PAUSE, READ_TIMEOUT};
use crate::gateway::{Gateway, leader};
use crate::slices::name_in;

/// The acknowledged numbers of each partition's counter.
#[derive(Default)]
pub struct Counters(Mutex<BTreeMap<u32, Vec<u64>>>);

impl Counters {
    /// The highest number that was acknowledged so far.
    pub(super) fn highest(&self, partition: u32) -> u64 {
        self.0.lock().get(&partition).and_then(|set| set.iter().max().copied()).unwrap_or(0)
    }

    /// Records that a client was told that it has set the counter to this number. Returns false if another client was
    /// told the same.
    fn record(&self, partition: u32, number: u64) -> bool {
        let mut all = self.0.lock();
        let set = all.entry(partition).or_default();
        let is_new = !set.contains(&number);
        set.push(number);
        is_new
    }
}

impl Clients {
    /// Increments counters until no new writes are started. Each number must be set only once, and a read must not
    /// return less than what was acknowledged before it.
    pub async fn run_counter(self: Arc<Self>) {
        while !self.is_finishing() {
            sleep(self.random.up_to(2 * PAUSE)).await;
            self.count(self.random_slice().0).await;
        }
    }

    /// Makes one attempt to read and increment a counter.
    pub(super) async fn count(&self, partition: u32) {
        let least = self.counters.highest(partition);
        let Some(found) = self.read_counter(self.gateway(), partition).await else { return sleep(PAUSE).await };
        if found < least {
            self.check.fail(format!("4: the counter of partition {partition} reads {found} after {least} was set"));
        }
        if self.increment(partition, found).await == Some(true) && !self.counters.record(partition, found + 1) {
            self.check.fail(format!("2: the counter of partition {partition} was set to {} twice", found + 1));
        }
    }

    async fn read_counter(&self, gateway: &Gateway, partition: u32) -> Option<u64> {
        let (prefix, (partition, splits)) = (name_in(partition).into(), gateway.route(partition));
        let request = KeysRequest {
            partition,
            prefix,
            splits: Some(splits),
            exact: true,
            consistency: self.consistency().into(),
            timeout_ms: READ_TIMEOUT.as_millis() as u32,
            ..KeysRequest::default()
        };
        let mut store = gateway.directory.client(gateway.random_store()).ok()?;
        let found = timeout(2 * READ_TIMEOUT, store.keys(request)).await.ok()?.ok()?.into_inner();
        let number = |value: &[u8]| u64::from_le_bytes(value.try_into().unwrap_or_default());
        Some(found.keys.first().map_or(0, |found| number(&found.value)))
    }

    /// Sets the counter to the next number if it is still at `from`. Retries with the same key until it is answered.
    async fn increment(&self, partition: u32, from: u64) -> Option<bool> {
        let value = |number: u64| Bytes::copy_from_slice(&number.to_le_bytes());
        let expected = if from == 0 { Expected::Absent } else { Expected::Value(value(from)) };
        let mut transaction = Transaction {
            request: KeyDigest(0),
            body: BodyDigest(0),
            compare: vec![Compare { key: name_in(partition).into(), expected }],
            then: vec![Change { key: name_in(partition).into(), value: Some(value(from + 1)) }],
            otherwise: Vec::new(),
        };
        transaction.body = body_digest(&transaction.to_bytes());
        transaction.request = KeyDigest(self.number().into());
        let part = RowsPart {
            partition,
            key: Bytes::copy_from_slice(&transaction.request.0.to_le_bytes()),
            body_digest: transaction.body.0,
            data: transaction.to_bytes(),
            transaction: true,
            ..RowsPart::default()
        };
        self.pending.fetch_add(1, Ordering::Relaxed);
        let mut to = self.gateway().random_store();
        let held = loop {
            match self.gateway().append(to, self.gateway().routed(part.clone())).await {
                Some(part_outcome::Outcome::Written(written)) => break Some(written.held),
                Some(part_outcome::Outcome::Refused(refused)) if refused.code() == refused::Code::Invalid => {
                    self.check.fail(format!("a transaction is refused: {}", refused.detail));
                    break None;
                }
                Some(part_outcome::Outcome::NotLeader(hint)) => {
                    to = leader(&hint, to).unwrap_or_else(|| self.gateway().random_store());
                }
                Some(part_outcome::Outcome::Refused(_)) => {}
                None => to = self.gateway().random_store(),
            }
            sleep(Duration::from_millis(10) + self.random.up_to(PAUSE)).await;
        };
        self.pending.fetch_sub(1, Ordering::Relaxed);
        held
    }
}
