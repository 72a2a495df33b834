//! The gateway's metrics.

use std::time::{Duration, SystemTime};

use prometheus::core::Collector;
use prometheus::{
    Gauge, GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry, TextEncoder,
};
use raftduck_request::problem::Code;
use raftduck_wire::follow;
use raftduck_wire::metric::{Definition, Kind};

use crate::view::{ClusterView, status};

const NONE: &[&str] = &[];

const fn define(kind: Kind, name: &'static str, labels: &'static [&'static str], help: &'static str) -> Definition {
    Definition { name, kind, labels, help }
}

const UP: Definition = define(Kind::Gauge, "raftduck_control_up", NONE, "1 while the gateway serves.");
const STARTED: Definition =
    define(Kind::Gauge, "process_start_time_seconds", NONE, "When the gateway started, in seconds since 1970.");
const REQUESTS: Definition =
    define(Kind::Counter, "raftduck_http_requests_total", &["route", "method", "status"], "Requests served.");
const REQUEST_SECONDS: Definition = define(
    Kind::Histogram,
    "raftduck_http_request_seconds",
    &["route"],
    "From a request's head to its response's head.",
);
const PROBLEMS: Definition =
    define(Kind::Counter, "raftduck_http_problems_total", &["code"], "Requests that ended in an error, by its code.");
const IN_FLIGHT: Definition =
    define(Kind::Gauge, "raftduck_http_requests_in_flight", NONE, "Requests without a response yet.");
const BODIES: Definition =
    define(Kind::Gauge, "raftduck_http_body_bytes", NONE, "Bytes set aside for request bodies and their rows.");
const POSTGRES_CONNECTIONS: Definition =
    define(Kind::Gauge, "raftduck_postgres_connections", NONE, "Authenticated connections of PostgreSQL clients.");
const POSTGRES_ERRORS: Definition = define(
    Kind::Counter,
    "raftduck_postgres_errors_total",
    &["sqlstate"],
    "Errors of PostgreSQL clients' logins, statements and connections.",
);
const ROWS: Definition = define(
    Kind::Counter,
    "raftduck_rows_written_total",
    &["duplicate"],
    "Rows acknowledged; duplicate: some of the request was in before.",
);
const STATEMENTS: Definition = define(
    Kind::Counter,
    "raftduck_statements_total",
    &["plan"],
    "Statements by how they were run: local, ship, process, insert, update, delete, create, ddl, explain, catalog.",
);
const STATEMENT_SECONDS: Definition = define(
    Kind::Histogram,
    "raftduck_statement_seconds",
    &["plan"],
    "From a statement's arrival to its response's first byte.",
);
const ROUND_TRIPS: Definition = define(
    Kind::Histogram,
    "raftduck_store_call_seconds",
    &["call", "outcome"],
    "Calls to stores: append, query, meta, read_index; outcome: ok, broken or timeout.",
);
const STORES: Definition = define(Kind::Gauge, "raftduck_stores", &["state"], "Registered stores, connected and not.");
const LEADERLESS: Definition = define(
    Kind::Gauge,
    "raftduck_partitions_without_leader",
    NONE,
    "Partitions without a leader that has a quorum and takes writes.",
);
const EPOCH: Definition = define(Kind::Gauge, "raftduck_map_epoch", NONE, "The partition map's version here.");
const ARCHIVE_LAG: Definition = define(
    Kind::Gauge,
    "raftduck_archive_lag_seconds",
    NONE,
    "Age of the newest state in the archive; 0 without an archive.",
);
const ARCHIVE_INTERVAL: Definition = define(
    Kind::Gauge,
    "raftduck_archive_interval_seconds",
    NONE,
    "The setting `--archive-interval`; 0 without an archive.",
);
const ARCHIVE_FAILING: Definition =
    define(Kind::Gauge, "raftduck_archive_failing", NONE, "1 if the last attempt to archive failed.");
const ARCHIVE_BYTES: Definition =
    define(Kind::Counter, "raftduck_archive_bytes_total", NONE, "Bytes of Parquet that this gateway has archived.");
const DEAD_FILES_DELETED: Definition = define(
    Kind::Counter,
    "raftduck_dead_files_deleted_total",
    NONE,
    "Files of moved rows that this gateway has deleted, since nothing named them.",
);
const DEAD_FILES_FAILING: Definition =
    define(Kind::Gauge, "raftduck_dead_files_failing", NONE, "1 if the last attempt to delete such files failed.");
const SOURCE_LAG: Definition = define(
    Kind::Gauge,
    "raftduck_source_lag_seconds",
    &["source"],
    "How far a source that is not paused is behind its upstream.",
);
const SOURCE_FAILING: Definition = define(
    Kind::Gauge,
    "raftduck_source_failing",
    &["source"],
    "1 if a source has stopped at an error, or keeps trying again.",
);
const FILE_ERRORS: Definition = define(
    Kind::Gauge,
    "raftduck_file_errors",
    NONE,
    "Files of tokens or certificates that cannot be reloaded in full; the log says why.",
);

/// The definitions of all gateway metrics.
pub const DEFINITIONS: &[Definition] = &[
    UP,
    STARTED,
    REQUESTS,
    REQUEST_SECONDS,
    PROBLEMS,
    IN_FLIGHT,
    BODIES,
    POSTGRES_CONNECTIONS,
    POSTGRES_ERRORS,
    ROWS,
    STATEMENTS,
    STATEMENT_SECONDS,
    ROUND_TRIPS,
    STORES,
    LEADERLESS,
    EPOCH,
    ARCHIVE_LAG,
    ARCHIVE_INTERVAL,
    ARCHIVE_FAILING,
    ARCHIVE_BYTES,
    DEAD_FILES_DELETED,
    DEAD_FILES_FAILING,
    SOURCE_LAG,
    SOURCE_FAILING,
    FILE_ERRORS,
];

/// Fine for appends and point queries, coarse for scans.
const SECONDS: &[f64] = &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

pub struct Metrics {
    registry: Registry,
    requests: IntCounterVec,
    request_seconds: HistogramVec,
    problems: IntCounterVec,
    in_flight: Gauge,
    bodies: Gauge,
    postgres_connections: Gauge,
    postgres_errors: IntCounterVec,
    rows: IntCounterVec,
    statements: IntCounterVec,
    statement_seconds: HistogramVec,
    round_trips: HistogramVec,
    stores: GaugeVec,
    leaderless: Gauge,
    epoch: Gauge,
    archive_lag: Gauge,
    archive_interval: Gauge,
    archive_failing: Gauge,
    archive_bytes: IntCounter,
    pub dead_files_deleted: IntCounter,
    pub dead_files_failing: Gauge,
    source_lag: GaugeVec,
    source_failing: GaugeVec,
    file_errors: Gauge,
}

impl Metrics {
    pub fn new() -> prometheus::Result<Self> {
        let registry = Registry::new();
        let counters = |of: Definition| add(&registry, IntCounterVec::new(Opts::new(of.name, of.help), of.labels)?);
        let histograms = |of: Definition| {
            let opts = HistogramOpts::new(of.name, of.help).buckets(SECONDS.to_vec());
            add(&registry, HistogramVec::new(opts, of.labels)?)
        };
        let gauge = |of: Definition| add(&registry, Gauge::new(of.name, of.help)?);
        let gauges = |of: Definition| add(&registry, GaugeVec::new(Opts::new(of.name, of.help), of.labels)?);
        gauge(UP)?.set(1.0);
        gauge(STARTED)?.set(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64());
        let problems = counters(PROBLEMS)?;
        // An alert watches the increase of this counter. Without an initial 0, the first problem would not count as
        // one.
        problems.with_label_values(&[Code::DiskFull.as_str()]).reset();
        Ok(Self {
            requests: counters(REQUESTS)?,
            request_seconds: histograms(REQUEST_SECONDS)?,
            problems,
            in_flight: gauge(IN_FLIGHT)?,
            bodies: gauge(BODIES)?,
            postgres_connections: gauge(POSTGRES_CONNECTIONS)?,
            postgres_errors: counters(POSTGRES_ERRORS)?,
            rows: counters(ROWS)?,
            statements: counters(STATEMENTS)?,
            statement_seconds: histograms(STATEMENT_SECONDS)?,
            round_trips: histograms(ROUND_TRIPS)?,
            stores: gauges(STORES)?,
            leaderless: gauge(LEADERLESS)?,
            epoch: gauge(EPOCH)?,
            archive_lag: gauge(ARCHIVE_LAG)?,
            archive_interval: gauge(ARCHIVE_INTERVAL)?,
            archive_failing: gauge(ARCHIVE_FAILING)?,
            archive_bytes: add(&registry, IntCounter::new(ARCHIVE_BYTES.name, ARCHIVE_BYTES.help)?)?,
            dead_files_deleted: add(&registry, IntCounter::new(DEAD_FILES_DELETED.name, DEAD_FILES_DELETED.help)?)?,
            dead_files_failing: gauge(DEAD_FILES_FAILING)?,
            source_lag: gauges(SOURCE_LAG)?,
            source_failing: gauges(SOURCE_FAILING)?,
            file_errors: gauge(FILE_ERRORS)?,
            registry,
        })
    }

    /// Counts a request as in flight until the guard is dropped.
    pub fn request_begins(&self) -> InFlight {
        self.in_flight.inc();
        InFlight(self.in_flight.clone())
    }

    /// Counts an answered request. `route` is the path's pattern, so that no client can create labels.
    pub fn request(&self, route: &str, method: &str, status: &str, elapsed: Duration) {
        self.requests.with_label_values(&[route, method, status]).inc();
        self.request_seconds.with_label_values(&[route]).observe(elapsed.as_secs_f64());
    }

    pub fn problem(&self, code: &str) {
        self.problems.with_label_values(&[code]).inc();
    }

    /// Counts a connection until the guard is dropped.
    pub fn postgres_connection(&self) -> InFlight {
        self.postgres_connections.inc();
        InFlight(self.postgres_connections.clone())
    }

    pub fn postgres_error(&self, sqlstate: &'static str) {
        self.postgres_errors.with_label_values(&[sqlstate]).inc();
    }

    pub fn rows(&self, rows: u64, duplicate: bool) {
        self.rows.with_label_values(&[if duplicate { "true" } else { "false" }]).inc_by(rows);
    }

    pub fn statement(&self, plan: &'static str, elapsed: Duration) {
        self.statements.with_label_values(&[plan]).inc();
        self.statement_seconds.with_label_values(&[plan]).observe(elapsed.as_secs_f64());
    }

    /// Records a call to a store. `outcome` is `ok`, `broken` or `timeout`.
    pub fn store_call(&self, call: &'static str, outcome: &'static str, elapsed: Duration) {
        self.round_trips.with_label_values(&[call, outcome]).observe(elapsed.as_secs_f64());
    }

    pub fn archive(&self, lag: Duration, interval: Duration, is_failing: bool, new_bytes: u64) {
        self.archive_lag.set(lag.as_secs_f64());
        self.archive_interval.set(interval.as_secs_f64());
        self.archive_failing.set(is_failing.into());
        self.archive_bytes.inc_by(new_bytes);
    }

    /// Takes the name and the lag in seconds of each source that is not paused, and whether it fails.
    pub fn sources(&self, sources: &[(String, f64, bool)]) {
        self.source_lag.reset();
        self.source_failing.reset();
        for (name, lag, is_failing) in sources {
            self.source_lag.with_label_values(&[name]).set(*lag);
            self.source_failing.with_label_values(&[name]).set((*is_failing).into());
        }
    }

    /// All metrics in Prometheus' text format. Some are computed from `view` and the bytes reserved for bodies.
    pub fn text(&self, view: &ClusterView, body_bytes: usize) -> prometheus::Result<String> {
        let connected = view.meta.stores.keys().filter(|id| view.stores.get(id).is_some_and(|s| s.connected)).count();
        self.stores.with_label_values(&["connected"]).set(connected as f64);
        self.stores.with_label_values(&["missing"]).set(view.meta.stores.len().saturating_sub(connected) as f64);
        self.leaderless
            .set(view.meta.all_partitions().count().saturating_sub(status::partitions_with_leader(view)) as f64);
        self.epoch.set(view.meta.epoch.0 as f64);
        self.bodies.set(body_bytes as f64);
        self.file_errors.set(follow::errors().len() as f64);
        TextEncoder::new().encode_to_string(&self.registry.gather())
    }
}

fn add<M: Collector + Clone + 'static>(registry: &Registry, metric: M) -> prometheus::Result<M> {
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}

/// See [`Metrics::request_begins`].
pub struct InFlight(Gauge);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_definition_is_registered_under_its_name_once() {
        let metrics = Metrics::new().unwrap();
        metrics.request("/v1/sql", "POST", "200", Duration::from_millis(3));
        metrics.problem("busy");
        metrics.postgres_error("42601");
        metrics.rows(3, false);
        metrics.sources(&[("shop".to_owned(), 1.0, false)]);
        metrics.statement("local", Duration::ZERO);
        metrics.store_call("append", "ok", Duration::ZERO);
        let text = metrics.text(&ClusterView::default(), 7).unwrap();
        for definition in DEFINITIONS {
            let kind = match definition.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
            };
            let line = format!("# TYPE {} {kind}\n", definition.name);
            assert_eq!(text.matches(&line).count(), 1, "{line} in {text}");
        }
        assert!(text.contains("raftduck_http_body_bytes 7"), "{text}");
        assert!(text.contains("raftduck_http_problems_total{code=\"disk_full\"} 0"), "{text}");
    }

    #[test]
    fn a_request_counts_as_under_way_until_it_ends() {
        let metrics = Metrics::new().unwrap();
        let guard = metrics.request_begins();
        assert_eq!(metrics.in_flight.get(), 1.0);
        drop(guard);
        assert_eq!(metrics.in_flight.get(), 0.0);
    }
}
