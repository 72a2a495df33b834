//! Restores keys and queues, each into the partition that its name has in this cluster.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use raftduck_cluster::control::Control;
use raftduck_jobs::{last_queue_time, restore_calls};
use raftduck_model::hash::key_digest;
use raftduck_model::kv::{self, Change, Expiry, TimePoint, Transaction, VersionedValue};
use raftduck_model::{KeyDigest, Partitioning, TableId, limits};
use raftduck_request::caller::reserved_keys::INSERT_KEYS;
use raftduck_request::problem::{Code, Problem};

use super::{Restore, note};
use crate::backup::retry::retry;
use crate::jobs;

/// All keys of one partition of the backup.
type Keys = BTreeMap<Bytes, VersionedValue>;

impl Restore<'_> {
    /// Returns a note if there are queues.
    pub(super) async fn load_keys(&self) -> Result<Option<String>, Problem> {
        let (control, record, sources) = (self.control, self.claim.record(), self.manifest.key_partitions());
        let partitions = control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
        let read = |source| retry(move || self.backup.keys(self.manifest, source));
        // Keys are visible at once, so none is written unless all can be read.
        for source in sources.iter().skip(record.checkpoint.partitions) {
            read(*source).await?;
        }
        for source in sources.iter().skip(record.checkpoint.partitions) {
            self.claim.save().await?;
            let keys = read(*source).await?;
            for (number, then) in transactions(&keys, partitions).into_iter().enumerate() {
                let request = key_digest(TableId::OF_KEYS, &format!("restore\0{}/{source}/{number}", record.nonce));
                let write = |map| write(control, map, request, &then);
                // It fails only if its keys' lease has expired meanwhile, which would have deleted them anyway.
                retry(|| control.router.across_splits(control.deadline(), write)).await?;
            }
            for call in
                restore_calls(&keys, log_time(&keys)).map_err(|reason| Problem::new(Code::BackupDamaged, reason))?
            {
                retry(|| jobs::call(control, call.clone(), control.deadline())).await?;
            }
            self.claim.update(|record| record.checkpoint.partitions += 1);
        }
        let queues = retry(|| jobs::queues(control, control.deadline())).await?;
        let names = queues.iter().map(|info| info.queue.to_string()).collect();
        Ok(note("queues are paused until `raftduck queue resume QUEUE`", names))
    }
}

/// Writes keys of one bucket. A partition knows the request if its parent has had it.
async fn write(control: &Control, map: Partitioning, request: KeyDigest, changes: &[Change]) -> Result<(), Problem> {
    let mut by_partition = BTreeMap::<_, Vec<_>>::new();
    for change in changes {
        let name = String::from_utf8_lossy(change.key.strip_prefix(Expiry::PREFIX).unwrap_or(&change.key));
        by_partition.entry(map.of_name(&name)).or_default().push(change.clone());
    }
    for (partition, then) in by_partition {
        let transaction = Transaction { request, then, ..Transaction::default() };
        control
            .router
            .by(map)
            .transact(partition, &transaction, control.deadline())
            .await
            .map_err(|error| Problem::from(&error))?;
    }
    Ok(())
}

fn time_points(keys: &Keys) -> impl Iterator<Item = TimePoint> {
    keys.range(Bytes::from_static(TimePoint::PREFIX)..).map_while(|(key, stored)| TimePoint::read(key, &stored.value))
}

/// The latest log time that the partition has recorded. The true one is later, so no delay ends early.
fn log_time(keys: &Keys) -> u64 {
    time_points(keys).map(|point| point.time.0).fold(last_queue_time(keys), u64::max)
}

/// The transactions that write users' keys, with their leases and the time that they have left.
fn transactions(keys: &Keys, partitions: NonZeroU32) -> Vec<Vec<Change>> {
    let (points, now): (Vec<_>, _) = (time_points(keys).collect(), log_time(keys));
    // By bucket and lease. Keys without a lease come first, and the leases are among them.
    let mut groups: BTreeMap<_, Vec<(Vec<Change>, usize)>> = BTreeMap::new();
    for (key, stored) in keys {
        // System keys are not UTF-8. The rows that a job was about to write are split for the old partitions.
        let Some(name) = str::from_utf8(key).ok().filter(|name| !name.starts_with(INSERT_KEYS)) else { continue };
        let mut changes = vec![Change { key: key.clone(), value: Some(stored.value.clone()) }];
        if let Some((key, mark)) =
            keys.get_key_value(&Expiry::mark(key)).filter(|(_, mark)| mark.revision == stored.revision)
        {
            let written = points.get(points.partition_point(|point| point.entry < stored.revision));
            let age = Duration::from_micros(written.map_or(0, |point| now - point.time.0));
            changes.push(match Expiry::read(key, &mark.value) {
                Some(expiry) => {
                    Expiry { after: expiry.after.saturating_sub(age).max(Duration::from_millis(1)), ..expiry }.change()
                }
                None => Change { key: key.clone(), value: Some(mark.value.clone()) },
            });
        }
        let lease = changes.last().and_then(kv::lease_of).map(Bytes::copy_from_slice);
        let size: usize =
            changes.iter().map(|change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len)).sum();
        let batches = groups.entry((kv::bucket_of(name, partitions), lease)).or_default();
        match batches.last_mut() {
            Some((open, bytes))
                if open.len() < limits::TRANSACTION_PARTS && *bytes + size <= limits::TRANSACTION_BYTES =>
            {
                open.extend(changes);
                *bytes += size;
            }
            _ => batches.push((changes, size)),
        }
    }
    groups.into_values().flatten().map(|(changes, _)| changes).collect()
}

#[cfg(test)]
mod tests {
    use raftduck_model::{LogIndex, LogTime};

    use super::*;

    #[test]
    fn keys_keep_their_leases_and_the_time_that_they_have_left() {
        let put = |key: &'static str| Change { key: key.into(), value: Some("v".into()) };
        let expiry =
            |key: &'static str, seconds| Expiry { key: key.into(), after: Duration::from_secs(seconds) }.change();
        let point =
            |entry, seconds: u64| TimePoint { entry: LogIndex(entry), time: LogTime(seconds * 1_000_000) }.change();
        let leased = kv::with_lease(b"a/held", b"a/lease");
        let entries = [
            vec![put("a/lease"), expiry("a/lease", 600), expiry("a/rewritten", 5)],
            vec![point(0, 100)],
            vec![put("a/held"), leased.clone(), put("a/rewritten"), put("inserts/job/1")],
            vec![point(2, 300)],
        ];
        let mut keys = Keys::new();
        for (index, changes) in (0..).zip(entries) {
            let stored = |change: Change| {
                (change.key, VersionedValue { value: change.value.unwrap(), revision: LogIndex(index) })
            };
            keys.extend(changes.into_iter().map(stored));
        }
        let expected = [vec![put("a/lease"), expiry("a/lease", 400), put("a/rewritten")], vec![put("a/held"), leased]];
        assert_eq!(transactions(&keys, NonZeroU32::MIN), expected);
    }
}
