//! The worker's metrics. Counters are kept where the events happen, and a scrape reads them there.

use std::collections::HashMap;
use std::time::Duration;

use prometheus::{CounterVec, GaugeVec, Opts, Registry, TextEncoder};
use raftduck_consensus::Role;
use raftduck_model::LogIndex;
use raftduck_replica::LocalReplica;
use raftduck_wire::follow;
use raftduck_wire::http::{JobState, JobTotals, QueueInfo};
use raftduck_wire::metric::{Definition, Kind};

use crate::store::Store;
use crate::volume::space;

const GROUP: &[&str] = &["group"];
const NONE: &[&str] = &[];

const fn counter(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Definition {
    Definition { name, kind: Kind::Counter, labels, help }
}

const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Definition {
    Definition { name, kind: Kind::Gauge, labels, help }
}

/// Defines the metrics, and [`DEFINITIONS`] with all of them.
macro_rules! metrics {
    ($($name:ident = $definition:expr;)*) => {
        $(const $name: Definition = $definition;)*

        /// Every metric of a worker.
        pub const DEFINITIONS: &[Definition] = &[$($name),*];
    };
}

metrics! {
    UP = gauge("raftduck_node_up", NONE, "1 while the process serves.");
    FILE_ERRORS = gauge("raftduck_file_errors", NONE, "Files of tokens or certificates that cannot be reloaded in full; the log says why.");
    LEADERS = gauge("raftduck_node_leaders", NONE, "Groups this store leads and takes writes for.");
    STORAGE = gauge("raftduck_storage_bytes", &["part"], "Bytes on the volume: `log`, `rows`, or the `cache` of moved rows.");
    MOVED = gauge("raftduck_moved_bytes", NONE, "Bytes of moved rows in the partitions that this store leads.");
    MOVE_BYTES = counter(
        "raftduck_moved_traffic_bytes_total",
        &["what"],
        "Bytes of files of moved rows that were `uploaded`, `downloaded`, or read as `cached`.",
    );
    MOVE_REQUESTS = counter("raftduck_moved_requests_total", &["outcome"], "Requests for these files: `ok` or `failed`.");
    FAILING_MOVES = gauge("raftduck_failing_moves", NONE, "Tables whose rows this store fails to move; `raftduck.moved_rows` says why.");
    VOLUME = gauge("raftduck_volume_bytes", NONE, "Bytes of the volume's file system.");
    VOLUME_FREE = gauge("raftduck_volume_free_bytes", NONE, "Bytes of it that are free.");
    TERM = gauge("raft_current_term", GROUP, "The group's term, as this replica knows it.");
    COMMIT = gauge("raft_commit_index", GROUP, "The last index this replica knows to be committed.");
    APPLIED = gauge("raft_last_applied", GROUP, "The last index applied to the rows.");
    LENGTH = gauge("raft_log_length", GROUP, "Entries kept in the log.");
    STATE = gauge(
        "raft_state",
        GROUP,
        "0 learner, 1 follower, 2 candidate or leader without quorum, 3 leader; -1 stopped for good.",
    );
    LAG = gauge(
        "raft_follower_lag_entries",
        &["group", "replica"],
        "On the leader: entries a follower has not confirmed yet.",
    );
    PROPOSED = counter("raft_proposals_total", GROUP, "Entries proposed here.");
    PROPOSED_OK = counter("raft_proposals_committed_total", GROUP, "Proposals that were committed.");
    PROPOSED_BAD = counter(
        "raft_proposals_failed_total",
        GROUP,
        "Proposals refused, or with an outcome that this replica did not learn.",
    );
    ELECTIONS = counter("raft_elections_total", GROUP, "Leaders this replica saw elected.");
    COMMIT_SECONDS = counter(
        "raft_commit_seconds_total",
        GROUP,
        "Time from proposal to commit, summed over `raft_proposals_committed_total`.",
    );
    APPLY_SECONDS = counter(
        "raft_apply_seconds_total",
        GROUP,
        "Time in applying, summed over `raft_apply_batches_total`.",
    );
    APPLY_BATCHES = counter("raft_apply_batches_total", GROUP, "Batches of entries applied.");
    FRAMES = counter(
        "raftduck_peer_frames_total",
        NONE,
        "Messages with Raft's requests sent to other stores: heartbeats, entries, votes, pieces of snapshots.",
    );
    LOG_SYNCS = counter("raftduck_log_syncs_total", NONE, "Syncs of the log.");
    LOG_SYNC_SECONDS = counter("raftduck_log_sync_seconds_total", NONE, "Time in syncs of the log.");
    LOG_QUEUE = gauge("raftduck_log_queue_bytes", NONE, "Bytes that wait to be written to the log.");
    APPLY_QUEUE = gauge("raftduck_apply_queue_bytes", NONE, "Bytes that wait to be applied.");
    BUFFERED = gauge("raftduck_write_buffer_bytes", NONE, "Bytes of memory that loaded rows take until they are written in runs.");
    CACHE = gauge("raftduck_block_cache_bytes", NONE, "Bytes of memory that cache the file of rows. Queries and writes take them when they need to.");
    UNAPPLIED = gauge(
        "raftduck_unapplied_bytes",
        NONE,
        "Unpacked bytes admitted here and not applied yet. Writers wait so that they take about a second to apply.",
    );
    VALUES = gauge("raftduck_value_bytes", NONE, "Bytes of memory that keys and jobs take.");
    VALUE_LIMIT = gauge(
        "raftduck_value_limit_bytes",
        NONE,
        "Bytes of memory that keys and jobs may take; then new ones are refused with `memory_full`.",
    );
    ROWS = counter("raftduck_rows_applied_total", NONE, "Rows applied, of all replicas here.");
    TRANSACTIONS = counter("raftduck_apply_transactions_total", NONE, "DuckDB transactions of apply.");
    CHECKPOINTS = counter("raftduck_checkpoints_total", NONE, "Checkpoints.");
    CHECKPOINT_SECONDS = counter("raftduck_checkpoint_seconds_total", NONE, "Time in checkpoints.");
    COMPACTED = counter("raftduck_compaction_rows_total", NONE, "Rows that compaction has rewritten.");
    UNINDEXED = gauge("raftduck_index_pending_partitions", NONE, "Partitions of an index whose filters are being built.");
    UNCOMPACTED = gauge("raftduck_compaction_pending_rows", NONE, "Rows that await compaction, or are in the write buffer.");
    BLOCKED = gauge(
        "raftduck_blocked_entry",
        &["partition"],
        "The log entry that this store cannot apply, at which the partition is blocked here. Absent if there is none.",
    );
    QUERIES = gauge("raftduck_queries_running", NONE, "Statements that run on this store now.");
    QUEUE_JOBS = gauge(
        "raftduck_queue_jobs",
        &["queue", "state"],
        "Jobs by state, of the queues that this store leads. Beyond 1,000 queues, the last by name share the label \
         `(others)`.",
    );
    QUEUE_AGE = gauge(
        "raftduck_queue_oldest_ready_seconds",
        &["queue"],
        "The longest time that a ready job has waited, of any priority. Absent if no job is ready.",
    );
    JOBS = counter(
        "raftduck_jobs_total",
        &["queue", "what"],
        "Jobs `added` and `completed`, and attempts that `failed`, since this store leads their queue.",
    );
}

/// The most queues that have metrics of their own. Those of 100,000 queues took more than a gigabyte while they were
/// written.
const MAX_QUEUES: usize = 1_000;
/// The label of all other queues together. No queue can have this name.
const OTHER_QUEUES: &str = "(others)";

/// A leader that has heard from no quorum for this long does not count as one. Followers answer several times within
/// it.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the replica leads its group and has a quorum. One that lost its quorum still considers itself the leader.
pub(crate) fn is_leader(local: &LocalReplica) -> bool {
    let has_quorum = local.group.time_since_contact() < QUORUM_TIMEOUT;
    has_quorum && local.group.status().borrow().role == Role::Leader
}

/// The current metrics in Prometheus' text format, including those of `queues`, which this store leads.
///
/// # Errors
/// If Prometheus rejects one of the definitions above.
pub(crate) fn text(store: Option<&Store>, queues: &[QueueInfo]) -> prometheus::Result<String> {
    // A new registry for each scrape, so that groups that have left the store are not reported.
    let registry = Registry::new();
    let mut samples = vec![Sample::new(UP, [], 1.0), Sample::new(FILE_ERRORS, [], follow::errors().len() as f64)];
    if let Some(store) = store {
        add_store_samples(store, &mut samples);
        for local in store.member.replicas() {
            add_group_samples(&local, &mut samples);
        }
    }
    let mut queues: Vec<&QueueInfo> = queues.iter().collect();
    queues.sort_unstable_by(|one, other| one.queue.cmp(&other.queue));
    let (own, others) = queues.split_at(queues.len().min(MAX_QUEUES));
    own.iter().for_each(|queue| add_queue_samples(queue, &mut samples));
    if !others.is_empty() {
        add_queue_samples(&sum_of(others), &mut samples);
    }
    // There may be tens of thousands of samples: too many to search for each definition.
    let mut by_name: HashMap<&str, Vec<Sample>> = HashMap::new();
    for sample in samples {
        by_name.entry(sample.definition.name).or_default().push(sample);
    }
    for definition in DEFINITIONS {
        let values = by_name.remove(definition.name).unwrap_or_default();
        let opts = Opts::new(definition.name, definition.help);
        match definition.kind {
            Kind::Counter => {
                let metric = CounterVec::new(opts, definition.labels)?;
                for sample in values {
                    metric.get_metric_with_label_values(&sample.labels)?.inc_by(sample.value);
                }
                registry.register(Box::new(metric))?;
            }
            Kind::Gauge | Kind::Histogram => {
                let metric = GaugeVec::new(opts, definition.labels)?;
                for sample in values {
                    metric.get_metric_with_label_values(&sample.labels)?.set(sample.value);
                }
                registry.register(Box::new(metric))?;
            }
        }
    }
    TextEncoder::new().encode_to_string(&registry.gather())
}

struct Sample {
    definition: Definition,
    labels: Vec<String>,
    value: f64,
}

impl Sample {
    fn new<const LABELS: usize>(definition: Definition, labels: [&str; LABELS], value: f64) -> Self {
        Self { definition, labels: labels.map(str::to_owned).to_vec(), value }
    }
}

/// Adds the samples that describe the whole store.
fn add_store_samples(store: &Store, samples: &mut Vec<Sample>) {
    let member = &store.member;
    let (log, rows) = (member.wal.stats(), store.engine.stats());
    let leaders = member.replicas().iter().filter(|local| local.is_ready()).count();
    let values = [
        (LEADERS, leaders as f64),
        (FRAMES, member.host.frames_sent() as f64),
        (LOG_SYNCS, log.syncs as f64),
        (LOG_SYNC_SECONDS, seconds(log.sync_micros)),
        (LOG_QUEUE, log.queue_bytes as f64),
        (APPLY_QUEUE, rows.queued_bytes as f64),
        (BUFFERED, rows.buffered_bytes as f64),
        (UNAPPLIED, member.unapplied_bytes() as f64),
        (VALUES, store.engine.value_bytes() as f64),
        (VALUE_LIMIT, store.engine.value_limit() as f64),
        (ROWS, rows.rows as f64),
        (TRANSACTIONS, rows.transactions as f64),
        (CHECKPOINTS, rows.checkpoints as f64),
        (COMPACTED, rows.compacted_rows as f64),
        (UNINDEXED, rows.pending_index_partitions as f64),
        (UNCOMPACTED, rows.pending_compaction_rows as f64),
        (CHECKPOINT_SECONDS, seconds(rows.checkpoint_micros)),
        (QUERIES, rows.running_queries as f64),
        (MOVED, member.moved_bytes() as f64),
        (FAILING_MOVES, member.failing_moves() as f64),
    ];
    samples.extend(values.map(|(definition, value)| Sample::new(definition, [], value)));
    samples.extend(store.engine.cache_bytes().map(|bytes| Sample::new(CACHE, [], bytes as f64)));
    for blocked in store.engine.blocked() {
        samples.push(Sample::new(BLOCKED, [&blocked.partition.to_string()], blocked.entry.index as f64));
    }
    samples.push(Sample::new(STORAGE, ["log"], log.disk_bytes as f64));
    samples.push(Sample::new(STORAGE, ["rows"], rows.file_bytes as f64));
    samples.push(Sample::new(STORAGE, ["cache"], store.files.cache_bytes() as f64));
    let traffic = store.files.traffic();
    let labelled = [
        (MOVE_BYTES, "uploaded", traffic.uploaded_bytes),
        (MOVE_BYTES, "downloaded", traffic.downloaded_bytes),
        (MOVE_BYTES, "cached", traffic.cached_bytes),
        (MOVE_REQUESTS, "ok", traffic.requests - traffic.failed_requests),
        (MOVE_REQUESTS, "failed", traffic.failed_requests),
    ];
    samples.extend(labelled.map(|(definition, label, value)| Sample::new(definition, [label], value as f64)));
    // If the file system does not answer, there are no samples. A 0 would look like a full volume.
    if let Ok((total, free)) = space::bytes(&store.records.folder) {
        samples.push(Sample::new(VOLUME, [], total as f64));
        samples.push(Sample::new(VOLUME_FREE, [], free as f64));
    }
}

fn add_group_samples(local: &LocalReplica, samples: &mut Vec<Sample>) {
    let id = local.id().to_string();
    // These borrow the status too, so they come before the borrow below.
    let (leads, committed) = (is_leader(local), local.committed());
    let status = local.group.status();
    let status = status.borrow();
    let totals = local.group.totals();
    let state = match status.role {
        _ if status.halted.is_some() => -1.0,
        Role::Learner => 0.0,
        Role::Follower => 1.0,
        Role::Leader if leads => 3.0,
        Role::Candidate | Role::Leader => 2.0,
    };
    let values = [
        (TERM, status.term as f64),
        (COMMIT, index_value(committed)),
        (APPLIED, index_value(status.applied)),
        (LENGTH, entries_between(status.last, status.purged) as f64),
        (STATE, state),
        (PROPOSED, totals.proposed as f64),
        (PROPOSED_OK, totals.committed as f64),
        (PROPOSED_BAD, totals.failed as f64),
        (ELECTIONS, totals.elections as f64),
        (COMMIT_SECONDS, seconds(totals.commit_micros)),
        (APPLY_SECONDS, seconds(totals.apply_micros)),
        (APPLY_BATCHES, totals.batches as f64),
    ];
    samples.extend(values.map(|(definition, value)| Sample::new(definition, [&id], value)));
    for follower in &status.followers {
        let lag = entries_between(status.last, follower.matched);
        samples.push(Sample::new(LAG, [&id, &follower.replica.id.to_string()], lag as f64));
    }
}

/// The jobs of all these queues together.
fn sum_of(queues: &[&QueueInfo]) -> QueueInfo {
    let mut sum = QueueInfo { queue: OTHER_QUEUES.to_owned(), ..QueueInfo::default() };
    for queue in queues {
        for (state, count) in &queue.jobs {
            *sum.jobs.entry(*state).or_default() += count;
        }
        sum.oldest_ready_ms = sum.oldest_ready_ms.max(queue.oldest_ready_ms);
        sum.totals.added += queue.totals.added;
        sum.totals.completed += queue.totals.completed;
        sum.totals.failed += queue.totals.failed;
    }
    sum
}

fn add_queue_samples(queue: &QueueInfo, samples: &mut Vec<Sample>) {
    let name = &queue.queue;
    // Include states without jobs. The first dead job counts as an increase only if there was a 0 before.
    for state in JobState::ALL {
        let count = queue.jobs.get(&state).copied().unwrap_or_default();
        samples.push(Sample::new(QUEUE_JOBS, [name, state.as_str()], count as f64));
    }
    if let Some(age) = queue.oldest_ready_ms {
        samples.push(Sample::new(QUEUE_AGE, [name], age as f64 / 1e3));
    }
    let JobTotals { added, completed, failed } = queue.totals;
    for (what, total) in [("added", added), ("completed", completed), ("failed", failed)] {
        samples.push(Sample::new(JOBS, [name, what], total as f64));
    }
}

/// The log index as a sample's value, or -1 if there is no entry yet. The first entry has index 0.
fn index_value(index: Option<LogIndex>) -> f64 {
    index.map_or(-1.0, |index| index.0 as f64)
}

/// The number of entries after `first`, up to and including `last`.
pub(crate) fn entries_between(last: Option<LogIndex>, first: Option<LogIndex>) -> u64 {
    let next = |index: Option<LogIndex>| index.map_or(0, |index| index.0 + 1);
    next(last).saturating_sub(next(first))
}

/// Converts microseconds to seconds, Prometheus' unit of time. An `f64` counts microseconds exactly for 285 years.
fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Duplicate names would be rejected.
    #[test]
    fn every_definition_is_one_that_prometheus_takes() {
        let text = text(None, &[]).unwrap();
        assert!(text.contains("raftduck_node_up 1"), "{text}");
    }

    #[test]
    fn a_queue_without_dead_jobs_says_so() {
        let text = text(None, &[QueueInfo { queue: "mail".to_owned(), ..QueueInfo::default() }]).unwrap();
        assert!(text.contains("raftduck_queue_jobs{queue=\"mail\",state=\"dead\"} 0"), "{text}");
    }

    /// Clients choose the names of queues, and each label takes a kilobyte.
    #[test]
    fn the_last_of_very_many_queues_share_their_metrics() {
        let queue = |number: u64| {
            let totals = JobTotals { added: 2, ..JobTotals::default() };
            let (queue, jobs) = (format!("q{number:05}"), [(JobState::Dead, 1)].into());
            QueueInfo { queue, jobs, oldest_ready_ms: Some(number * 1_000), totals, ..QueueInfo::default() }
        };
        let queues: Vec<QueueInfo> = (0..MAX_QUEUES as u64 + 7).rev().map(queue).collect();
        let text = text(None, &queues).unwrap();
        for sample in [
            "raftduck_queue_jobs{queue=\"q00999\",state=\"dead\"} 1\n",
            "raftduck_queue_jobs{queue=\"(others)\",state=\"dead\"} 7\n",
            "raftduck_queue_oldest_ready_seconds{queue=\"(others)\"} 1006\n",
            "raftduck_jobs_total{queue=\"(others)\",what=\"added\"} 14\n",
        ] {
            assert!(text.contains(sample), "{sample}");
        }
        assert!(!text.contains("q01000"));
    }
}
