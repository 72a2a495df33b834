//! Deletes the files of moved rows that no partition names any more.
//!
//! A file is named before it exists, and never again once it is not. So one that is listed, and afterwards not named, is dead
//! for good, however long this gateway takes to delete it. It stays for a while, for running queries and for snapshots of
//! volumes. A cluster from copied volumes names the same files, so each cluster publishes a [`Claim`].

mod claim;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::KeyReader;
use raftduck_cluster::lease::Lease;
use raftduck_model::kv::Change;
use raftduck_model::{Feature, PartitionId, tier};
use raftduck_objects::{Location, Purpose};
use raftduck_query::remote::tiers;
use raftduck_wire::http::Consistency;
use raftduck_wire::proto::store::TiersRequest;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use self::claim::Claim;

const PARTITION: PartitionId = PartitionId(1);
const RECORD: &[u8] = b"\xffbm";
const LEASE: &[u8] = b"\xffbn";
/// There are so many rounds in the time for which a dead file is kept, but within the following intervals.
const ROUNDS: u32 = 4;
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(3_600);
/// The longest time until a round is tried again that has failed, or has met that of another gateway.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
const CONCURRENT_DELETIONS: usize = 16;
const LOST_LEASE: &str = "another gateway has taken over";

/// What gateways share.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
struct Record {
    /// The addresses of the stores when it was written. If none is left, this may be a copy of that cluster.
    addresses: BTreeSet<String>,
    /// For each location that may have files, the names of this cluster's claims there.
    claims: BTreeMap<String, Vec<String>>,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Never returns.
pub fn collect_dead_files(control: &Control) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let interval = (control.limits.keep_dead_files / ROUNDS).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let (mut known, mut next) = (BTreeSet::new(), Instant::now());
        let (mut used, mut version) = (BTreeSet::new(), None);
        loop {
            let (view, before) = (control.view(), known.len());
            if version.replace(view.meta.catalog_version) != Some(view.meta.catalog_version) {
                used = view.meta.tables.values().filter_map(|it| Some(it.tiering()?.location.to_owned())).collect();
                // A location is recorded at once, since its table may be gone by the next round.
                known.extend(used.iter().cloned());
            }
            if (known.len() > before || next <= Instant::now())
                && view.meta.has(Feature::Tiering)
                && view.reaches_all_leaders()
            {
                let outcome = round(control, &known).await;
                let outcome =
                    outcome.inspect_err(|error| tracing::warn!(%error, "dead files of moved rows are left for later"));
                control.metrics.dead_files_failing.set(if outcome.is_err() { 1.0 } else { 0.0 });
                let is_done = outcome.unwrap_or(false);
                known.retain(|name| !is_done || used.contains(name));
                let pause = if is_done { interval } else { interval.min(RETRY_INTERVAL) };
                next = Instant::now() + pause.mul_f64(rand::random_range(0.5..1.0));
            }
            sleep(MIN_INTERVAL).await;
        }
    })
}

/// Returns false if another gateway has the lease.
async fn round(control: &Control, used: &BTreeSet<String>) -> Result<bool, Failure> {
    if used.is_empty() && read_record(control).await?.claims.is_empty() {
        return Ok(true);
    }
    let lease = Lease::new(control, PARTITION, LEASE.into());
    if !lease.acquire().await? {
        return Ok(false);
    }
    let visit_all = async {
        let mut record = read_record(control).await?;
        let addresses = BTreeSet::from_iter(control.view().meta.stores.values().map(|store| store.address.clone()));
        if record.addresses.is_disjoint(&addresses) {
            record.claims.values_mut().for_each(Vec::clear);
        }
        record.addresses = addresses;
        used.iter().for_each(|name| _ = record.claims.entry(name.clone()).or_default());
        let mut round = Round { control, lease: &lease, record };
        round.save().await?;
        let mut outcome = Ok(true);
        for name in Vec::from_iter(round.record.claims.keys().cloned()) {
            if let Err(error) = round.visit(&name, used.contains(&name)).await {
                outcome = Err(error);
            }
        }
        outcome
    };
    lease.during(visit_all).await
}

async fn read_record(control: &Control) -> Result<Record, Failure> {
    let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: control.deadline() };
    let found =
        Box::pin(reader.own(PARTITION, RECORD, Bytes::new())).await?.keys.into_iter().find(|it| it.key == RECORD);
    Ok(found.map(|found| serde_json::from_slice(&found.value)).transpose()?.unwrap_or_default())
}

struct Round<'a> {
    control: &'a Control,
    lease: &'a Lease,
    record: Record,
}

impl Round<'_> {
    async fn visit(&mut self, name: &str, is_used: bool) -> Result<(), Failure> {
        let control = self.control;
        let cluster = control.view().meta.cluster.ok_or("there is no cluster yet")?;
        let (root, folder) = (control.locations.resolve(name, Purpose::Move)?, tier::folder(cluster));
        let listed: Vec<String> = root.list(&folder).map_ok(|object| object.path).try_collect().await?;
        let listed = BTreeSet::from_iter(listed.into_iter().filter(|path| path.ends_with(".parquet")));
        let request = TiersRequest { lists_files: true, ..TiersRequest::default() };
        let files = tiers::of_all(control, request, control.deadline()).await?.into_iter().flat_map(|it| it.files);
        // Two names may lead to one folder.
        let named = files.filter(|file| file.location == name || listed.contains(&file.path)).map(|file| file.path);
        let (named, claims) = (BTreeSet::from_iter(named), root.child(&format!("{folder}/claims"))?);

        let own = self.record.claims.get(name).cloned().unwrap_or_default();
        let (earlier, others): (Vec<_>, Vec<_>) =
            claim::read_all(&claims).await?.into_iter().partition(|(it, _)| own.contains(it));
        let [earlier, others] = [earlier, others].map(|all| Vec::from_iter(all.into_iter().map(|(_, claim)| claim)));
        let claim = Claim::new(self.record.addresses.clone(), named, &listed, (&earlier, &others), Timestamp::now());
        let is_over = !is_used && claim.named.is_empty() && claim.dead.is_empty();
        self.replace_claim(name, &claims, Some(&claim).filter(|_| !is_over)).await?;

        let due = Vec::from_iter(claim.due(control.limits.keep_dead_files).map(|path| root.delete(path)));
        let deleted = stream::iter(due).buffer_unordered(CONCURRENT_DELETIONS).try_collect::<Vec<()>>().await?.len();
        control.metrics.dead_files_deleted.inc_by(deleted as u64);
        tracing::debug!(location = name, deleted, claims = others.len(), "dead files of moved rows were deleted");
        Ok(())
    }

    /// A claim is recorded before it is written, so that none stays behind. Without one, the location is forgotten.
    async fn replace_claim(&mut self, name: &str, claims: &Location, claim: Option<&Claim>) -> Result<(), Failure> {
        let (old, new) =
            (self.record.claims.get(name).cloned().unwrap_or_default(), format!("{}.json", Uuid::new_v4().simple()));
        if let Some(claim) = claim {
            self.record.claims.entry(name.to_owned()).or_default().push(new.clone());
            self.save().await?;
            claims.create(&new, serde_json::to_vec(claim)?.into()).await?;
        }
        for path in &old {
            claims.delete(path).await?;
        }
        match claim {
            Some(_) => self.record.claims.insert(name.to_owned(), vec![new.clone()]),
            None => self.record.claims.remove(name),
        };
        let is_saved = self.try_save().await?;
        // The gateway that took over has neither found this claim nor kept its name.
        if !is_saved && !read_record(self.control).await?.claims.get(name).is_some_and(|own| own.contains(&new)) {
            claims.delete(&new).await?;
        }
        if is_saved { Ok(()) } else { Err(LOST_LEASE.into()) }
    }

    async fn save(&self) -> Result<(), Failure> {
        if self.try_save().await? { Ok(()) } else { Err(LOST_LEASE.into()) }
    }

    async fn try_save(&self) -> Result<bool, Failure> {
        let value = Some(serde_json::to_vec(&self.record)?.into());
        Ok(self.lease.change(vec![Change { key: RECORD.into(), value }]).await?)
    }
}
