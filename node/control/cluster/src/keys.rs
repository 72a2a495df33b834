//! Keys and their values. Transactions go to the leader of the keys' partition, like rows, and any replica can serve
//! reads.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use raftduck_model::hash::{body_digest, key_digest};
use raftduck_model::kv::{self, Change, Compare, SYSTEM_PREFIX, Transaction};
use raftduck_model::{BodyDigest, Feature, KeyDigest, PartitionId, Partitioning, TableId, limits};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{Consistency, KeyInfo};
use raftduck_wire::multiplex::{Answer, Call};
use raftduck_wire::proto::store::{self, KeyWithValue, KeysRequest, KeysResponse, Staleness};
use raftduck_wire::rpc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Response;
use uuid::Uuid;

use crate::control::Control;
use crate::route::{AppendError, WrittenPart};
use crate::write_error::WriteError;

pub mod changes;
mod listing;

use listing::{Listing, share};

/// The shortest timeout of an attempt at a replica, and the pause between two attempts.
const ATTEMPT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(25);
/// How many partitions are read at the same time.
const AT_ONCE: usize = 8;
/// How many keys of one partition are read at a time.
const OWN_PAGE: u32 = 10_000;
/// The size of a listing's keys and values. A single key may be larger.
const LISTED_BYTES: usize = 4 << 20;

/// A client's transaction: changes that are made at one moment, if its conditions are met.
#[derive(Clone, Debug, Default)]
pub struct KeyTransaction {
    pub compare: Vec<Compare>,
    pub then: Vec<Change>,
    pub otherwise: Vec<Change>,
    /// The client's own conditions, if `compare` was derived from them and from a read. A retry may derive others, so
    /// it is recognised by these.
    pub derived_from: Option<Vec<u8>>,
}

impl KeyTransaction {
    /// The client's keys and the leases that it names, without the internal marks of values that expire.
    fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let changes = self.then.iter().chain(&self.otherwise).map(|change| change.key.as_ref());
        let all = self.compare.iter().map(|compare| compare.key.as_ref()).chain(changes);
        all.filter(|key| key.first() != Some(&SYSTEM_PREFIX)).chain(self.leases())
    }

    pub fn leases(&self) -> impl Iterator<Item = &[u8]> {
        self.then.iter().filter_map(kv::lease_of)
    }

    /// The part of each key that determines its partition.
    fn places(&self) -> BTreeSet<&str> {
        // They were sent as text.
        self.keys().filter_map(|key| std::str::from_utf8(key).ok()?.split('/').next()).collect()
    }

    fn check(&self) -> Result<(), Problem> {
        let bad = |detail: String| Err(Problem::new(Code::BadRequest, detail));
        if let Some(key) = self.keys().find(|key| !(1..=limits::KV_KEY_BYTES).contains(&key.len())) {
            return bad(format!("a key has 1 to {} bytes, not {}", limits::KV_KEY_BYTES, key.len()));
        }
        let places = self.places();
        if places.len() > 1 {
            let places = places.into_iter().take(5).collect::<Vec<_>>().join(", ");
            return bad(format!("a transaction's keys are alike up to their first /, and these begin with {places}"));
        }
        if self.keys().count() > limits::TRANSACTION_PARTS {
            return Err(too_many_parts());
        }
        let mut values = self.then.iter().chain(&self.otherwise).filter_map(|change| change.value.as_ref());
        if values.any(|value| value.len() > limits::KV_VALUE_BYTES) {
            return Err(Problem::new(Code::TooLarge, format!("a value has up to {} bytes", limits::KV_VALUE_BYTES)));
        }
        Ok(())
    }
}

pub fn too_many_parts() -> Problem {
    let detail = format!("a transaction has up to {} conditions and changes", limits::TRANSACTION_PARTS);
    Problem::new(Code::BadRequest, detail)
}

/// Executes a transaction exactly once. If it is repeated under a client's key, this returns the result of the first
/// time.
pub fn transact<'a>(
    control: &'a Control,
    wanted: KeyTransaction,
    key: Option<&'a str>,
    deadline: Instant,
) -> BoxFuture<'a, Result<WrittenPart, Problem>> {
    Box::pin(async move {
        wanted.check()?;
        let has_lease = wanted.leases().next().is_some();
        let (what, level) =
            if has_lease { ("leases", Feature::Leases.level()) } else { ("keys", Feature::KeyValues.level()) };
        require(control, what, level)?;
        let Some(first) = wanted.places().pop_first().map(str::to_owned) else {
            return Err(Problem::new(Code::BadRequest, "a transaction has conditions or changes"));
        };

        let KeyTransaction { compare, then, otherwise, derived_from } = wanted;
        let mut transaction = Transaction { request: KeyDigest(0), body: BodyDigest(0), compare, then, otherwise };
        if transaction.bytes() > limits::TRANSACTION_BYTES {
            let detail = format!("a transaction's keys and values have up to {} bytes", limits::TRANSACTION_BYTES);
            return Err(Problem::new(Code::TooLarge, detail));
        }
        transaction.body = match derived_from {
            None => body_digest(&transaction.to_bytes()),
            Some(stated) => {
                let changes = Transaction { compare: Vec::new(), ..transaction.clone() }.to_bytes();
                body_digest(&[&changes[..], &stated].concat())
            }
        };
        // If the outcome is unknown, the client learns the generated key.
        let name = key.map_or_else(|| format!("raftduck-{}", Uuid::new_v4().simple()), str::to_owned);
        transaction.request = key_digest(TableId::OF_KEYS, &name);
        let (router, first, transaction) = (&control.router, &first, &transaction);
        let send = |map| async move { router.by(map).transact(map.of_name(first), transaction, deadline).await };
        router.across_splits(deadline, send).await.map_err(|error| commit_unknown(error, name))
    })
}

/// Changes the gateways' own keys, which may be any of the partition. Returns whether the conditions held.
pub async fn transact_own(
    control: &Control,
    partition: PartitionId,
    compare: Vec<Compare>,
    then: Vec<Change>,
    deadline: Instant,
) -> Result<bool, AppendError> {
    let transaction = Transaction { request: KeyDigest(rand::random()), compare, then, ..Transaction::default() };
    Ok(control.router.transact(partition, &transaction, deadline).await?.held)
}

/// The error of a transaction that is not known to be committed. It was sent under `key`.
fn commit_unknown(error: AppendError, key: String) -> Problem {
    let hint = format!("send the same request again with the header `Idempotency-Key: {key}`: nothing changes twice");
    let problem = Problem::from(WriteError::Append { error, key: Some(key), created: false });
    if problem.body().idempotency_key.is_none() {
        return problem;
    }
    problem.detail("no majority of the replicas responded in time: the change may have been made").hint(hint)
}

/// Fails if there is no cluster yet, or if its level is too low for the feature `what`.
pub fn require(control: &Control, what: &str, level: u32) -> Result<(), Problem> {
    let meta = control.view().meta.clone();
    meta.bucket_count().ok_or_else(Problem::not_ready)?;
    if meta.level < level {
        let detail = format!("{what} begin with the release that this cluster is being moved to");
        return Err(
            Problem::new(Code::NotReady, detail).hint("when every store runs it, `raftduck finalise` ends the upgrade")
        );
    }
    Ok(())
}

/// A key with its value, if it exists, and how outdated that may be.
pub type KeyRead = (Option<KeyWithValue>, Option<Staleness>);

/// Reads keys for one request.
#[derive(Clone, Copy)]
pub struct KeyReader<'a> {
    pub control: &'a Control,
    pub consistency: Consistency,
    pub deadline: Instant,
}

impl<'a> KeyReader<'a> {
    /// Reads one key.
    pub async fn get(self, key: &str) -> Result<KeyRead, Problem> {
        self.get_beside(key, key.to_owned().into()).await
    }

    /// Like [`Self::get`], for a key in the partition of the key `other`. A queue's own keys are in that of its name.
    pub fn get_beside(self, other: &'a str, key: Bytes) -> BoxFuture<'a, Result<KeyRead, Problem>> {
        Box::pin(async move {
            self.control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
            let stays = kv::is_gateway_state(&key);
            let wanted = KeysRequest { prefix: key, exact: true, limit: 1, ..request(self.consistency) };
            let read = |map: Partitioning| {
                let (partition, splits) = if stays {
                    (kv::bucket_of(other, map.buckets), None)
                } else {
                    (map.of_name(other), Some(map.splits))
                };
                self.read(vec![partition], KeysRequest { splits, ..wanted.clone() }, 1, limits::KV_VALUE_BYTES)
            };
            let found = self.control.router.across_splits(self.deadline, read).await?;
            Ok((found.keys.into_iter().next(), found.staleness))
        })
    }

    /// The index up to which a replica has applied the partition's log. If the read is linearizable, that includes all
    /// entries that were committed before.
    pub fn applied_index(self, partition: PartitionId) -> BoxFuture<'a, Result<Option<u64>, Problem>> {
        Box::pin(async move {
            let prefix = Bytes::from_static(&[SYSTEM_PREFIX]);
            let wanted = KeysRequest { prefix, exact: true, limit: 1, ..request(self.consistency) };
            let found = ask(self.control, partition, wanted, self.deadline, rpc::MESSAGE_BYTES).await?;
            Ok(found.staleness.and_then(|staleness| staleness.applied))
        })
    }

    /// The first `limit` keys with this prefix that come after `after`, and whether there are more. Each partition is
    /// read at one moment, but different partitions at different moments.
    pub fn list(
        self,
        prefix: &'a str,
        after: &'a str,
        limit: u32,
        keys_only: bool,
    ) -> BoxFuture<'a, Result<KeysResponse, Problem>> {
        Box::pin(async move {
            self.control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
            self.control
                .router
                .across_splits(self.deadline, |map| self.list_by(map, prefix, after, limit, keys_only))
                .await
        })
    }

    async fn list_by(
        self,
        map: Partitioning,
        prefix: &str,
        after: &str,
        limit: u32,
        keys_only: bool,
    ) -> Result<KeysResponse, Problem> {
        let partitions = if prefix.contains('/') { vec![map.of_name(prefix)] } else { map.partitions().collect() };
        let wanted = KeysRequest {
            prefix: prefix.to_owned().into(),
            after: after.to_owned().into(),
            limit,
            keys_only,
            splits: Some(map.splits),
            ..request(self.consistency)
        };
        let share = share(limit, partitions.len());
        let found = self.read(partitions.clone(), wanted.clone(), share, LISTED_BYTES).await?;
        let bytes: usize = found.keys.iter().map(|found| found.key.len() + found.value.len()).sum();
        let is_full = found.keys.len() >= limit as usize || bytes >= LISTED_BYTES / 2;
        if share == limit || is_full || !found.more {
            return Ok(found);
        }
        // One partition has more keys than expected, for example because all keys are equal up to their first `/`.
        self.read(partitions, wanted, limit, LISTED_BYTES).await
    }

    /// Reads the keys of these partitions. Each is asked for `share` keys and may answer up to `each` bytes.
    async fn read(
        self,
        partitions: Vec<PartitionId>,
        wanted: KeysRequest,
        share: u32,
        each: usize,
    ) -> Result<KeysResponse, Problem> {
        let count = partitions.len().max(1);
        // Memory is also needed for the keys found so far, and while the next answer is merged into them.
        let bytes = (AT_ONCE.min(count) + 2) * each;
        let gather = |most: Option<usize>| {
            let most = most.map_or(rpc::MESSAGE_BYTES, |most| most / count);
            self.gather(partitions.clone(), &wanted, share, most)
        };
        self.control.answers.read(bytes, gather).await
    }

    /// The first keys of all these partitions, none of which may answer more than `most` bytes. If one exceeds that,
    /// this fails only after all have answered: the caller then reserves memory, and must not do that for a partition
    /// that is down.
    async fn gather(
        self,
        partitions: Vec<PartitionId>,
        wanted: &KeysRequest,
        share: u32,
        most: usize,
    ) -> Result<KeysResponse, Problem> {
        let request = KeysRequest { limit: share, ..wanted.clone() };
        let asked =
            partitions.into_iter().map(|partition| ask(self.control, partition, request.clone(), self.deadline, most));
        let mut answers = stream::iter(asked).buffer_unordered(AT_ONCE);
        let mut listing = Listing { keys: Vec::new(), end: None, limit: wanted.limit as usize };
        let (mut stale, mut too_large) = (Vec::new(), None);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(answer) => {
                    stale.push(answer.staleness);
                    listing.add(answer);
                }
                Err(problem) if problem.code() == Code::TooLarge => too_large = Some(problem),
                Err(problem) => return Err(problem),
            }
        }
        match too_large {
            Some(problem) => Err(problem),
            None => Ok(KeysResponse {
                keys: listing.keys,
                more: listing.end.is_some(),
                staleness: combined_staleness(stale),
            }),
        }
    }

    /// The next keys of one partition that have this prefix and come after `after`, and whether there are more.
    /// Internal keys are included only if the prefix is one of theirs.
    pub fn own(
        self,
        partition: PartitionId,
        prefix: &'static [u8],
        after: Bytes,
    ) -> BoxFuture<'a, Result<KeysResponse, Problem>> {
        Box::pin(async move { self.page(partition, None, prefix, after).await })
    }

    /// The same, but it fails if the partition has split since the map with so many `splits`.
    pub fn page(
        self,
        partition: PartitionId,
        splits: Option<u32>,
        prefix: &'static [u8],
        after: Bytes,
    ) -> BoxFuture<'a, Result<KeysResponse, Problem>> {
        Box::pin(async move {
            let prefix = Bytes::from_static(prefix);
            let wanted = KeysRequest { prefix, after, splits, limit: OWN_PAGE, ..request(self.consistency) };
            ask(self.control, partition, wanted, self.deadline, rpc::MESSAGE_BYTES).await
        })
    }
}

/// The staleness of several partitions' keys together, or `None` if one partition does not report it. The log indexes
/// of different partitions cannot be compared.
fn combined_staleness(stale: Vec<Option<Staleness>>) -> Option<Staleness> {
    let older = |one: Option<Staleness>, other: Option<Staleness>| {
        Some(Staleness { leader_heard_ms: one?.leader_heard_ms.max(other?.leader_heard_ms), applied: None })
    };
    stale.into_iter().reduce(older).flatten()
}

/// A key with its value, as the API returns it.
pub fn info(KeyWithValue { key, value, revision, ttl_ms, lease }: KeyWithValue) -> KeyInfo {
    // Takes over the bytes if nothing else uses them, as in listings, and copies them otherwise.
    let text = |key: Bytes| {
        String::from_utf8(key.into()).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
    };
    let (value, base64) = match String::from_utf8(value.into()) {
        Ok(value) => (Some(value), None),
        Err(error) => (None, Some(BASE64.encode(error.as_bytes()))),
    };
    KeyInfo { key: text(key), value, base64, revision, ttl_ms, lease: lease.map(text) }
}

fn request(consistency: Consistency) -> KeysRequest {
    let consistency = match consistency {
        Consistency::Linearizable => store::Consistency::Linearizable,
        Consistency::Stale => store::Consistency::Stale,
    };
    KeysRequest { consistency: consistency.into(), ..KeysRequest::default() }
}

/// Asks the partition's leader, and then its other replicas in turn. An answer may have up to `most` bytes.
async fn ask(
    control: &Control,
    partition: PartitionId,
    request: KeysRequest,
    deadline: Instant,
    most: usize,
) -> Result<KeysResponse, Problem> {
    let began = Instant::now();
    for turn in 0.. {
        let stores = control.view().stores_of(partition);
        let store = stores.get(turn % stores.len().max(1)).copied();
        let left = deadline.saturating_duration_since(Instant::now());
        if let Some(connection) = store.and_then(|store| control.stores.connection(store)) {
            let allowed = attempt_time(began.elapsed()).min(left);
            let timeout_ms = allowed.as_millis() as u32;
            let request = KeysRequest { partition: partition.0, timeout_ms, ..request.clone() };
            let answer = async {
                if request.exact
                    && let Ok(Some(Answer::Keys(answer))) = connection.call(Call::Keys(request.clone())).await
                {
                    return Ok(answer);
                }
                Box::pin(connection.client().max_decoding_message_size(most).keys(request))
                    .await
                    .map(Response::into_inner)
            };
            match timeout(allowed, answer).await {
                Ok(Ok(answer)) => return Ok(answer),
                // The length comes first, and the rest of the answer is not read.
                Ok(Err(status)) if status.code() == tonic::Code::OutOfRange => {
                    return Err(Problem::new(Code::TooLarge, format!("the keys have more than {most} bytes")));
                }
                _ => {}
            }
        }
        if left.is_zero() || request.splits.is_some_and(|splits| control.router.map().generation(partition) > splits) {
            break;
        }
        sleep(left.min(PAUSE)).await;
    }
    Err(unanswered(partition))
}

/// The timeout of an attempt after `waited` without an answer. It grows, because stores that are slow to apply a large
/// load would otherwise exceed it every time. A few attempts that fail at once do not make it longer.
fn attempt_time(waited: Duration) -> Duration {
    ATTEMPT.max(waited / 2)
}

/// The error if no replica of a partition answered before the deadline.
pub(crate) fn unanswered(partition: PartitionId) -> Problem {
    Problem::no_leader(format!("no replica of partition {partition} responded before the time was up"))
}

#[cfg(test)]
mod tests;
