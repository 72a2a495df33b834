//! Decides whether a query is spread over all replicas, instead of running on the fewest stores.
//!
//! Spreading is only an attempt. No row is returned before all stores have answered, so whatever goes wrong, the query
//! can still run as it would have.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use raftduck_cluster::view::ClusterView;
use raftduck_model::meta::Meta;
use raftduck_model::{Feature, PartitionId, StoreId};
use raftduck_request::answer::{Answer, ResultItem};
use raftduck_sql::token::{shape, without_comments};
use raftduck_sql::{Division, Plan, Shipment, StorePartitions, plan, spread};
use tokio::time::Instant;

use super::attempts::Means;
use super::history::Strategy;
use super::is_for_all;
use crate::hidden_columns::stored_id;
use crate::prepare::Query;
use crate::remote::{StoreRefusal, size};
use crate::ship::{Effort, Reduction, Spread};
use crate::{Execution, StatementError, system_tables};

/// The default size of the columns that a query reads, from which on it is spread. Scanning them takes several times
/// as long as the further calls and the merge.
const MIN_BYTES: u64 = 8 << 20;
/// If no store has all partitions, the gateway merges a join anyway. Spreading then pays from this part of that size on.
const DIVIDED_FRACTION: u64 = 4;
/// A scanned row counts as this many bytes.
const ROW_BYTES: u64 = 8;
/// With more queries at a time, all replicas have work anyway, and spreading only adds to it.
const MAX_RUNNING: usize = 2;
/// A store gets no share if one of its replicas has this many committed entries left to apply.
const MAX_LAG_ENTRIES: u64 = 4_096;
/// If stores could run a query without the gateway, they may send it a quarter of what they read, within these bounds.
const GATHERED_FRACTION: u64 = 4;
const MIN_GATHERED_BYTES: u64 = 1 << 20;
const MAX_GATHERED_BYTES: u64 = 32 << 20;
/// Stores have done most of their work when they send rows. So a run goes on until they have sent this many times as
/// much as they should. Below that, only later runs may get another plan.
const OVERRUN_FACTOR: u64 = 4;
/// The gateway merges fewer rows than this in about the time that a shuffle adds.
const MIN_SHUFFLED_ROWS: u64 = 200_000;
/// The same for rows with long keys.
const MIN_SHUFFLED_BYTES: u64 = 2 << 20;
/// Each key of a group that a store sends takes at least about this many bytes.
const GROUP_BYTES: u64 = 8;

const TOO_MANY_ROWS: &str = "the gateway would have to gather too many rows";
const BUSY: &str = "other queries keep the stores busy";

/// The attempts to spread one query.
pub(super) struct Spreading<'a> {
    work: Execution<'a>,
    /// The query's key in the history. None if it is never spread.
    shape: Option<String>,
    is_explained: bool,
    strategy: Strategy,
    /// What follows if the stores send too much for the last plan.
    after_overflow: Strategy,
    /// The rows that the request had read before the last plan.
    rows_before: u64,
    /// When that plan was made.
    planned: Instant,
    /// For EXPLAIN: why a query over large tables is not spread.
    pub obstacle: Option<&'static str>,
}

impl<'a> Spreading<'a> {
    pub(crate) fn new(work: Execution<'a>, meta: &Meta, query: &Query, is_allowed: bool, is_explained: bool) -> Self {
        let facts = &query.facts;
        let may_gain = work.control.limits.min_spread_bytes.is_some() || has_several_machines(meta);
        let is_candidate = is_allowed
            && (may_gain || is_explained)
            && meta.stores.len() > 1
            && meta.has(Feature::SpreadQueries)
            && work.asked.led_by.is_none()
            && facts.keys.is_none()
            && !system_tables::are_read(facts)
            && !facts.tables.is_empty();
        let shape = is_candidate.then(|| shape(without_comments(&query.sql).trim()));
        let strategy = match &shape {
            Some(shape) if may_gain => work.statements.history.of(shape).strategy(),
            _ => Strategy::Fewest("the workers share the CPUs of one machine"),
        };
        Self {
            work,
            shape,
            is_explained,
            strategy,
            after_overflow: strategy,
            rows_before: 0,
            planned: Instant::now(),
            obstacle: None,
        }
    }

    /// A plan for all replicas. None if the fewest stores are to run the query.
    pub(crate) async fn plan(
        &mut self,
        view: &ClusterView,
        query: &Query,
        holdings: &[StorePartitions],
    ) -> Option<(Plan, Spread)> {
        let Execution { statements, control, asked } = self.work;
        let rows_read = statements.history.of(self.shape.as_ref()?).rows_read;
        let is_divided = query.facts.tables.len() > 1
            && holdings.iter().all(|held| held.partitions.len() < view.meta.partitions.len());
        let min_bytes =
            control.limits.min_spread_bytes.unwrap_or(MIN_BYTES) / if is_divided { DIVIDED_FRACTION } else { 1 };
        (self.rows_before, self.obstacle) = (asked.call.meter.rows_read(), None);
        let obstacle = match self.strategy {
            Strategy::Fewest(why) => Some(why),
            // With any other strategy, merging its groups takes long, however few rows it scans.
            Strategy::Gather if rows_read.is_some_and(|rows| rows < min_bytes / ROW_BYTES) => {
                Some("its last run scanned few rows")
            }
            _ => (control.running.count() > MAX_RUNNING).then_some(BUSY),
        };
        if obstacle.is_some() && !self.is_explained {
            return None;
        }
        // A query that may be small does not wait for the sizes.
        let waits = self.is_explained || rows_read.is_some() || min_bytes == 0;
        let bytes = self.work.bytes_read(view, query, if waits { size::patience(asked) } else { Duration::ZERO }).await;
        let bytes = bytes.filter(|bytes| *bytes >= min_bytes)?;
        let planned = match obstacle {
            Some(why) => Err(why),
            None => Box::pin(self.plan_large(view, query, holdings, bytes)).await,
        };
        self.planned = Instant::now();
        planned.inspect_err(|why| self.obstacle = Some(*why)).ok()
    }

    async fn plan_large(
        &mut self,
        view: &ClusterView,
        query: &Query,
        holdings: &[StorePartitions],
        bytes: u64,
    ) -> Result<(Plan, Spread), &'static str> {
        let Replicas { from, fewest, stores, in_place } =
            self.replicas(view, query, holdings).ok_or("no further store has up-to-date replicas")?;
        loop {
            if let Strategy::Fewest(why) = self.strategy {
                return Err(why);
            }
            let division = Division { in_place, many_groups: self.strategy == Strategy::Divide };
            let means = Means { division, ..Means::default() };
            let tables = Shipment::all(&query.facts, &view.meta).map_err(|_| "a table was dropped")?;
            let reduction = self.work.reduction(query, &view.meta, tables, &from, means).await.ok();
            let reduction = reduction.filter(|it| it.statement.is_some()).ok_or("it cannot be split")?;
            let Reduction { tables, statement, refused, is_by_store, gathered_bytes, can_divide, .. } =
                Reduction::clone(&reduction);
            let is_optional = in_place || is_by_store && query.facts.process.is_none();
            let max_bytes = if is_optional {
                (bytes / GATHERED_FRACTION).clamp(MIN_GATHERED_BYTES, MAX_GATHERED_BYTES)
            } else if can_divide {
                self.work.control.limits.min_exchange_bytes
            } else {
                u64::MAX
            };
            self.after_overflow = if can_divide { Strategy::Divide } else { Strategy::Fewest(TOO_MANY_ROWS) };
            let (groups, is_nested) = (reduction.gathered_groups, !refused.is_empty());
            // To merge them in place, each store scans all rows. Only a run can tell whether that is faster, unless it would
            // fail, or the gateway would go on with about as many groups as there are rows.
            let is_sure = !in_place || is_nested && groups.are_small(from.len());
            let most = if is_sure { MIN_SHUFFLED_ROWS } else { max_bytes.saturating_mul(OVERRUN_FACTOR) / GROUP_BYTES };
            let are_wide = is_sure && groups.values_sent_by(from.len()) >= MIN_SHUFFLED_BYTES / GROUP_BYTES;
            let are_many = can_divide && (groups.sent_by(from.len()) >= most || are_wide);
            if gathered_bytes <= max_bytes && !are_many || tables.iter().any(|sent| sent.merge.is_some()) {
                let reason = format!("it is spread over {} stores, to read about {} MiB", from.len(), bytes >> 20);
                let plan = Plan::Ship { tables, from, statement, reason, refused, missing: Vec::new() };
                let max_bytes = max_bytes.saturating_mul(OVERRUN_FACTOR);
                let effort = Default::default();
                return Ok((plan, Spread { stores, fewest, in_place, is_optional, max_bytes, effort }));
            }
            self.strategy = self.after_overflow;
        }
    }

    /// Divides the query's partitions. None unless several stores together have all of them.
    fn replicas(&self, view: &ClusterView, query: &Query, holdings: &[StorePartitions]) -> Option<Replicas> {
        let fewest_of = |holdings: &[StorePartitions]| match plan(&query.facts, &view.meta, holdings).ok()? {
            Plan::Local { store, partitions, missing, .. } if missing.is_empty() => Some(vec![(store, partitions)]),
            Plan::Ship { from, missing, .. } if missing.is_empty() => Some(from),
            _ => None,
        };
        let fewest = fewest_of(holdings)?;
        let needed: BTreeSet<PartitionId> = fewest.iter().flat_map(|(_, partitions)| partitions).copied().collect();
        // A query process on a worker has only the rows that it is given.
        let (in_place, mut stores) = (fewest.len() == 1 && query.facts.process.is_none(), holdings.to_vec());
        // Caches hold a broadcast table as certain stores have sent it. So only a failure changes which are asked.
        let failures = self.work.statements.store_failures.load(Ordering::Relaxed);
        stores.sort_by_key(|held| held.store);
        stores.rotate_left(failures.checked_rem(holdings.len())?);
        stores.retain(|held| !self.work.statements.history.is_slow(held.store) && !is_behind(view, held.store));
        stores.retain(|held| !in_place || held.partitions.is_superset(&needed));
        let fewest = fewest_of(&stores)?;
        // In a balanced cluster, each store then reads the partitions that it leads, and closes them without a call.
        let leads = |store, id: &PartitionId| view.leader(id.group()).is_some_and(|leader| leader.store == store);
        stores
            .sort_by_cached_key(|held| (held.partitions.iter().copied().find(|id| leads(held.store, id)), held.store));
        let from = spread(&needed, view.meta.everywhere.as_ref().map(|partition| partition.id), &stores)?;
        (from.len() > 1).then_some(Replicas { from, fewest, stores, in_place })
    }

    /// Handles the failure of a spread plan. Returns the refusal if it would be that of any plan.
    pub(crate) fn handle_refusal(&mut self, refusal: StoreRefusal, in_place: bool) -> Option<StoreRefusal> {
        let (strategy, may_repeat) = match &refusal {
            StoreRefusal::Elsewhere { .. } | StoreRefusal::PremiseFailed => return Some(refusal),
            StoreRefusal::TooMuchGathered => (self.after_overflow, true),
            // The fewest stores find a plan that gives less, which later runs use too. A single one needs none.
            StoreRefusal::TooMuchGiven => (Strategy::Fewest("the tables for the stores are too large"), in_place),
            StoreRefusal::Behind { .. } => (Strategy::Fewest("a table that several stores read keeps changing"), true),
            StoreRefusal::Final(StatementError::Busy) => (Strategy::Fewest(BUSY), false),
            StoreRefusal::Final(error) if error.may_be_due_to_plan() || matches!(error, StatementError::Killed(_)) => {
                (Strategy::Fewest("it failed when it was spread"), is_for_all(self.work.asked))
            }
            StoreRefusal::Final(_) => return Some(refusal),
        };
        tracing::debug!(?refusal, ?strategy, "a spread query runs again");
        self.strategy = strategy;
        if let Some(shape) = self.shape.as_ref().filter(|_| may_repeat) {
            self.work.statements.history.note_strategy(shape, strategy);
        }
        None
    }

    /// Notes whether the gateway has held the query up, and how many rows the query has scanned once its answer ends.
    pub(crate) fn observe(&mut self, answer: Answer, spread: Option<&Spread>) -> Answer {
        let Some(shape) = self.shape.take() else { return answer };
        let (history, meter) = (self.work.statements.history.clone(), self.work.asked.call.meter.clone());
        let before = self.rows_before;
        let run_time = self.planned.elapsed();
        if let Some(next) = spread.and_then(|spread| next_strategy(spread, self.after_overflow, run_time)) {
            history.note_strategy(&shape, next);
        }
        let pieces = answer.pieces.inspect(move |piece| {
            if matches!(piece, Ok(ResultItem::End { .. })) {
                history.note_rows(&shape, meter.rows_read().saturating_sub(before));
            }
        });
        Answer { pieces: pieces.boxed(), ..answer }
    }
}

impl Execution<'_> {
    /// The approximate size of the columns that the query reads from partitioned tables. None if it has no such table
    /// of a known size.
    pub(super) async fn bytes_read(self, view: &ClusterView, query: &Query, patience: Duration) -> Option<u64> {
        let mut bytes = None;
        for (id, columns) in &query.facts.tables {
            if let Some(table) = view.meta.tables.get(id).filter(|table| !table.is_replicated())
                && let Some(size) = self.statements.sizes.of(self.control, stored_id(table), patience).await
            {
                *bytes.get_or_insert(0) += columns.bytes_of(table, size.bytes);
            }
        }
        bytes
    }
}

struct Replicas {
    from: Vec<(StoreId, Vec<PartitionId>)>,
    /// See [`Spread::fewest`].
    fewest: Vec<(StoreId, Vec<PartitionId>)>,
    /// See [`Spread::stores`].
    stores: Vec<StorePartitions>,
    in_place: bool,
}

/// The strategy for later runs, if the gateway has held this one up. `fallback` is the next that can send it less.
fn next_strategy(spread: &Spread, fallback: Strategy, run_time: Duration) -> Option<Strategy> {
    let Effort { gathered_bytes, gathered_rows, process_time } = *spread.effort.lock();
    if spread.is_optional {
        // While the stores take much longer than the gateway, fewer would be slower, and so would scanning all rows on each.
        return (gathered_bytes > MIN_GATHERED_BYTES && process_time > run_time / 3).then_some(fallback);
    }
    // A shuffle waits for its slowest store, so it has to save a noticeable part of the run.
    let are_many = gathered_rows >= MIN_SHUFFLED_ROWS || gathered_bytes >= MIN_SHUFFLED_BYTES;
    (fallback == Strategy::Divide && are_many && process_time >= run_time / 10).then_some(fallback)
}

fn is_behind(view: &ClusterView, store: StoreId) -> bool {
    let mut groups = view.stores.get(&store).into_iter().flat_map(|status| status.groups.values());
    groups.any(|group| group.committed.saturating_sub(group.applied) > MAX_LAG_ENTRIES)
}

/// Whether the stores' addresses name several hosts. On a single one, each store can use all CPUs by itself.
fn has_several_machines(meta: &Meta) -> bool {
    let mut hosts = meta.stores.values().map(|store| host_of(&store.address));
    hosts.next().is_some_and(|first| hosts.any(|host| host != first))
}

fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) { "localhost" } else { host }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a run of 100 ms.
    fn next(in_place: bool, fallback: Strategy, gathered_rows: u64, millis: u64) -> Option<Strategy> {
        let process_time = Duration::from_millis(millis);
        let effort = Effort { gathered_bytes: 8 * gathered_rows, gathered_rows, process_time }.into();
        let (stores, fewest) = Default::default();
        let spread = Spread { stores, fewest, in_place, is_optional: in_place, max_bytes: 32 << 20, effort };
        next_strategy(&spread, fallback, Duration::from_millis(100))
    }

    /// Regression: TPC-H's Q16 stayed spread while the gateway took longer than one store, as its rows compress well.
    #[test]
    fn only_a_gateway_that_takes_a_third_of_a_run_for_many_rows_changes_a_plan_in_place() {
        for (rows, millis, expected) in [(250_000, 40, true), (250_000, 30, false), (1_000, 99, false)] {
            assert_eq!(next(true, Strategy::Divide, rows, millis).is_some(), expected, "{rows} {millis}");
        }
    }

    #[test]
    fn many_groups_are_shuffled_if_merging_them_takes_long() {
        use Strategy::{Divide, Fewest};
        for (fallback, rows, millis, expected) in [
            (Divide, 1_000, 99, None),
            (Divide, 500_000, 5, None),
            (Divide, 500_000, 30, Some(Divide)),
            (Fewest(TOO_MANY_ROWS), 5_000_000, 99, None),
        ] {
            assert_eq!(next(false, fallback, rows, millis), expected, "{fallback:?} {rows} {millis}");
        }
    }
}
