//! The query log: who ran what, when, for how long and with what outcome.
//!
//! A gateway sends its entries in compressed batches to two workers, which keep them for a while. A reader asks all
//! workers. So the log outlives any gateway, and the loss of one worker.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use jiff::Timestamp;
use raftduck_model::Feature;
use raftduck_model::access::{AUDIT, AuditLevel};
use raftduck_model::hash::body_digest;
use raftduck_request::caller::Bearer;
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::proto::store::{QueryLogBatch, ReadQueryLogRequest};
use raftduck_wire::rpc;
use rand::seq::SliceRandom;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use crate::audit::{AuditEntry, UsedObjects, is_change};
use crate::control::Control;
use crate::running::{ListedSession, Listing, Run, RunningStatement};

pub(crate) mod entries;
mod shape;
mod text;

use entries::{Entry, Unsent};
use shape::Shape;

const TEXT_BYTES: usize = 1_000;
/// About the size of a batch before it is compressed.
const BATCH_BYTES: usize = 512 << 10;
const OK: &str = "ok";
const INTERVAL: Duration = Duration::from_millis(250);
const COPIES: usize = 2;
/// How long a worker may take to accept or return a batch.
const PATIENCE: Duration = Duration::from_secs(2);

/// A statement or upload in progress. It is logged when this is dropped: as cancelled, unless it has an outcome.
pub struct Logged {
    control: Arc<Control>,
    entry: Entry,
    meter: Meter,
    began: Instant,
    /// Counts the entries of a session that did not end well.
    failures: Option<Arc<AtomicU64>>,
    audited: Option<Box<Audited>>,
    pub objects: UsedObjects,
    /// What it is added to the totals under. None if it does not run.
    shape: Option<String>,
    /// Those of the earlier statements of its script, which has one meter.
    rows_read_before: u64,
    listing: Option<Listing>,
}

/// What the audit log needs beside the entry.
struct Audited {
    bearer: Bearer,
    session: Option<u64>,
    /// Whether it is logged whatever its outcome.
    is_due: bool,
}

fn abridged(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES)].to_owned()
}

/// Whether the text of an entry of this kind is the name of a table.
pub fn is_for_table(kind: &str) -> bool {
    matches!(kind, "UPLOAD" | "CHANGES")
}

impl Logged {
    pub fn begin(control: &Arc<Control>, bearer: &Bearer, protocol: &str, kind: &str, sql: &str) -> Self {
        let mut shape = Shape::default();
        let sql = text::condensed(&text::redacted(sql), |token| shape.push(token));
        let shape = match kind {
            "SQL" | "REQUEST" | "ENQUEUE" | "SCHEDULE" | "DROP SCHEDULE" => None,
            _ if is_for_table(kind) => Some(format!("{kind} {}", abridged(&sql))),
            _ => Some(shape.text),
        };
        let entry = Entry {
            caller: bearer.caller.number(),
            began: format!("{:.6}", Timestamp::now()),
            token: bearer.name().to_owned(),
            protocol: protocol.to_owned(),
            kind: abridged(kind),
            sql,
            outcome: Code::Cancelled.as_str().to_owned(),
            gateway: control.name.clone(),
            ..Entry::default()
        };
        let level = control.view().meta.access.audit_level();
        // It may turn the log on, or follow in a transaction that does.
        let is_audited =
            level > AuditLevel::Off || ["CREATE ROLE", "ALTER ROLE", "GRANT", "ALTER SYSTEM"].contains(&kind);
        let is_due = level == AuditLevel::All || level == AuditLevel::On && is_change(kind);
        let audited = is_audited.then(|| Box::new(Audited { bearer: bearer.clone(), session: None, is_due }));
        let objects = UsedObjects(is_audited.then(Arc::default));
        Self {
            control: control.clone(),
            entry,
            meter: Meter::default(),
            began: Instant::now(),
            failures: None,
            audited,
            objects,
            shape,
            rows_read_before: 0,
            listing: None,
        }
    }

    /// Whether it is a statement or an upload, and not only refused or stored for later.
    pub fn runs(&self) -> bool {
        self.shape.is_some()
    }

    /// Lists it as a statement of the session until it is logged.
    pub fn list_in(&mut self, session: &Arc<ListedSession>) -> Arc<RunningStatement> {
        let sql = self.shape.as_ref().filter(|_| is_for_table(&self.entry.kind)).unwrap_or(&self.entry.sql);
        self.listing.insert(session.begin(self.entry.id.clone(), sql, self.meter.clone())).statement.clone()
    }

    /// With `is_due`, it goes into the audit log at every level.
    pub fn in_session(mut self, id: u64, is_due: bool) -> Self {
        self.audited.iter_mut().for_each(|it| (it.session, it.is_due) = (Some(id), it.is_due || is_due));
        self
    }

    fn audit(&self, Audited { bearer, session, is_due }: &Audited) {
        let Entry { protocol, kind, sql, outcome, error, row_count, gateway, .. } = &self.entry;
        let is_on = || self.control.view().meta.access.audit_level() > AuditLevel::Off;
        let is_first =
            || is_change(kind) && outcome == OK && !self.control.view().meta.access.settings.contains_key(AUDIT);
        if *is_due || (outcome == Code::Forbidden.as_str() || is_change(kind)) && is_on() || is_first() {
            self.control.audit.push(AuditEntry {
                session: session.map(|id| format!("{id:016x}")),
                objects: self.objects.0.as_ref().map(|all| all.lock().clone()).unwrap_or_default(),
                statement: Some(sql.clone()),
                outcome: outcome.clone(),
                error: error.clone(),
                row_count: *row_count,
                ..AuditEntry::of(bearer, gateway, protocol, kind)
            });
        }
    }

    pub fn counted_in(mut self, failures: &Arc<AtomicU64>) -> Self {
        self.failures = Some(failures.clone());
        self
    }

    pub fn of_request(mut self, id: &str, meter: &Meter) -> Self {
        (self.entry.id, self.meter) = (Some(id.to_owned()), meter.clone());
        self.rows_read_before = meter.rows_read();
        self
    }

    /// Sets the outcome: the number of rows that were returned or written, if there is one, or the error.
    pub fn end(mut self, outcome: Result<Option<u64>, &Problem>) {
        self.entry.outcome = outcome.map_or_else(|problem| problem.code().as_str(), |_| OK).to_owned();
        self.entry.error = outcome.err().map(|problem| abridged(&problem.body().detail));
        self.entry.row_count = outcome.ok().flatten();
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        // Several a second would push out those of people.
        if self.entry.caller == raftduck_request::caller::Caller::Sources.number() {
            return;
        }
        self.entry.elapsed_ms = self.began.elapsed().as_micros() as f64 / 1e3;
        self.entry.rows_read = self.meter.statistics().and_then(|statistics| statistics.rows_read);
        if let Some(failures) = self.failures.as_ref().filter(|_| self.entry.outcome != OK) {
            failures.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(shape) = &self.shape {
            self.control.running.totals.add(Run {
                caller: self.entry.caller,
                user_name: &self.entry.token,
                shape,
                has_failed: self.entry.outcome != OK,
                elapsed_ms: self.entry.elapsed_ms,
                rows: self.entry.row_count.unwrap_or_default(),
                rows_read: self.entry.rows_read.unwrap_or_default().saturating_sub(self.rows_read_before),
            });
        }
        self.audited.iter().for_each(|audited| self.audit(audited));
        self.control.query_log.unsent.lock().push(std::mem::take(&mut self.entry));
    }
}

/// Sends this gateway's entries as they come, until `stop`.
pub(crate) async fn keep_sending(control: Arc<Control>, stop: CancellationToken) {
    while stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
        flush(&control).await;
    }
}

fn workers(control: &Control) -> Vec<rpc::Store> {
    let view = control.view();
    view.connected()
        .filter(|_| view.meta.has(Feature::QueryLog))
        .filter_map(|store| control.stores.client(store))
        .collect()
}

/// Sends the entries so far. While no worker is connected, they wait.
pub fn flush(control: &Control) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let (_sending, mut workers) = (control.query_log.sending.lock().await, workers(control));
        if workers.is_empty() {
            return;
        }
        let Unsent { entries, lost, .. } = std::mem::take(&mut *control.query_log.unsent.lock());
        if lost > 0 {
            tracing::warn!(lost, "entries of the query log are lost: no worker took them in time");
        }
        let entries = Vec::from(entries);
        workers.shuffle(&mut rand::rng());
        let send = |entries: Bytes| {
            workers.iter().take(COPIES).cloned().map(move |mut worker| {
                let batch = QueryLogBatch { entries: entries.clone() };
                async move { timeout(PATIENCE, worker.append_query_log(batch)).await.is_ok_and(|sent| sent.is_ok()) }
            })
        };
        let calls: Vec<_> = batches(&entries).filter_map(encode).flat_map(send).collect();
        if join_all(calls).await.contains(&false) {
            tracing::debug!("a worker did not take its copy of the query log");
        }
    })
}

fn batches(mut entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let has_room = bytes < BATCH_BYTES;
            bytes += entry.bytes();
            has_room
        };
        let (batch, rest) = entries.split_at_checked(entries.iter().take_while(fits).count())?;
        entries = rest;
        (!batch.is_empty()).then_some(batch)
    })
}

fn encode(entries: &[Entry]) -> Option<Bytes> {
    zstd::bulk::compress(&serde_json::to_vec(entries).ok()?, 1).ok().map(Bytes::from)
}

fn decode(batch: &[u8]) -> Option<Vec<Entry>> {
    serde_json::from_slice(&zstd::decode_all(batch).ok()?).ok()
}

/// Reads the entries of all gateways from the workers that respond.
pub struct Reader {
    workers: Vec<rpc::Store>,
    batches: Option<Streaming<QueryLogBatch>>,
    /// The digests of the batches so far.
    seen: HashSet<u64>,
}

impl Reader {
    pub async fn open(control: &Control) -> Self {
        flush(control).await;
        Self { workers: workers(control), batches: None, seen: HashSet::new() }
    }

    /// The next entries, in no order.
    pub async fn next(&mut self) -> Option<Vec<Entry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(batch) = self.next_batch().await
        {
            if self.seen.insert(body_digest(&batch).0) {
                let more = decode(&batch).unwrap_or_default();
                bytes += more.iter().map(Entry::bytes).sum::<usize>();
                entries.extend(more);
            }
        }
        (!entries.is_empty()).then_some(entries)
    }

    pub async fn next_batch(&mut self) -> Option<Bytes> {
        loop {
            if let Some(batches) = &mut self.batches
                && let Ok(Ok(Some(batch))) = timeout(PATIENCE, batches.message()).await
            {
                return Some(batch.entries);
            }
            self.batches = None;
            let opened = timeout(PATIENCE, self.workers.pop()?.read_query_log(ReadQueryLogRequest {})).await;
            self.batches = opened.ok().and_then(Result::ok).map(tonic::Response::into_inner);
        }
    }
}
