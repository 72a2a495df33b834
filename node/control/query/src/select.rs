//! Runs a query: plans it, asks stores, and plans it again without a store that fails before its first rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::future::{BoxFuture, join_all};
use raftduck_cluster::view::ClusterView;
use raftduck_duckdb::Scratch;
use raftduck_model::meta::Meta;
use raftduck_model::{Feature, PartitionId, StoreId, TableId};
use raftduck_request::answer::{Answer, Coverage};
use raftduck_request::meter::Stage;
use raftduck_sql::token::without_comments;
use raftduck_sql::{Division, Explain, Plan, Shipment, SplitContext, all_read_replicated};
use raftduck_wire::http::{Consistency, Partial};
use tokio::time::Instant;

use crate::names::with_named_tables;
use crate::prepare::{Names, Query};
use crate::remote::size::{self, Size};
use crate::remote::{Holdings, Permission, QuarantineHandle, StoreRefusal};
use crate::ship::{self, Reduction, ShippedStatement, Spread, Validity};
use crate::{Execution, StatementError, StatementRequest, hidden_columns, system_tables};

mod attempts;
pub(crate) mod delegated;
pub(crate) mod early;
mod explain;
mod files;
pub(crate) mod history;
mod operators;
mod pushdown;
mod recent;
mod replaced;
mod spread;

use attempts::{Attempts, Means};
use explain::Explained;
use pushdown::Pushdown;
use spread::Spreading;

/// Stores that have all partitions divide rows by a column without moving them, so that pays from this size on.
const MIN_IN_PLACE_BYTES: u64 = 1 << 20;
/// A gateway gathers fewer bytes in about the time that the calls for a worker's query process take.
const MIN_CONTAINED_BYTES: u64 = 1 << 20;

impl<'a> Execution<'a> {
    /// Runs a query on the cluster as `view` describes it.
    pub async fn select(
        self,
        view: Arc<ClusterView>,
        text: &str,
        explain: Option<Explain>,
    ) -> Result<Answer, StatementError> {
        self.select_written(view, text, explain, false).await
    }

    /// The same for a query whose rows go to the client. If it is large, all replicas work on it.
    pub async fn select_for_client(self, text: &str, explain: Option<Explain>) -> Result<Answer, StatementError> {
        self.select_written(self.view_for(text), text, explain, true).await
    }

    /// Boxed, or each crate that runs queries would compile all of their path again.
    pub(crate) fn select_as(
        self,
        view: Arc<ClusterView>,
        text: &'a str,
        explain: Option<Explain>,
        names: Names,
        may_spread: bool,
    ) -> BoxFuture<'a, Result<Answer, StatementError>> {
        Box::pin(self.attempt_until_answered(view, text, explain, names, may_spread))
    }

    async fn attempt_until_answered(
        self,
        view: Arc<ClusterView>,
        text: &str,
        explain: Option<Explain>,
        names: Names,
        may_spread: bool,
    ) -> Result<Answer, StatementError> {
        let (asked, quarantine) = (self.asked, self.quarantine());
        if let Permission::Refused(again) = quarantine.permission(Instant::now()) {
            return Err(StatementError::StoreEnded { why: "a query process that ran it ended too".to_owned(), again });
        }
        let mut query = self.prepare_as(text, &view.meta, names).await?;
        if let Some(error) = query.unreadable.take() {
            return Err(error);
        }
        self.check_not_replaced(&query)?;
        let tables = query.facts.tables.keys().filter_map(|id| query.catalog.tables.get(id));
        self.control.history_holds.hold(&asked.call.history, tables.map(hidden_columns::stored_id));
        // Changes from stores without a common snapshot would have gaps.
        let consistency = if query.has_time_travel() { Consistency::Linearizable } else { asked.consistency };
        let splits = query.catalog.splits();
        let adapted = ((consistency, splits) != (asked.consistency, asked.splits))
            .then(|| Box::new(StatementRequest { consistency, splits, ..asked.clone() }));
        let asked = adapted.as_deref().unwrap_or(asked);
        let evaluated = if query.promql_calls.is_empty() || explain == Some(Explain::Plan) {
            None
        } else {
            Some(Execution { asked, ..self }.with_promql_results(&query).await?)
        };
        let asked = evaluated.as_deref().unwrap_or(asked);
        let work = Execution { asked, ..self };
        let view = if Arc::ptr_eq(&view.meta, &query.catalog) {
            view
        } else {
            Arc::new(ClusterView { meta: query.catalog.clone(), ..ClusterView::clone(&view) })
        };
        if system_tables::are_read(&query.facts) {
            let what = if query.files.is_empty() { "the cluster's own tables" } else { "files" };
            query.facts.process.get_or_insert_with(|| format!("it reads {what}"));
        }
        if query.facts.is_newest_first
            && explain.is_none()
            && let Some(answer) = Box::pin(work.answer_from_recent_rows(&view, &query, may_spread)).await?
        {
            return Ok(answer);
        }
        let meter = &asked.call.meter;
        meter.enter(Stage::Plan);
        let holdings = Holdings::of(&view, work.first_store(&query));
        // The request with a snapshot for all of the plan's queries, once it needs one.
        let mut shared = None;
        // The query with the results of some subqueries, which it needs no more.
        let mut known = match quarantine.permission(Instant::now()) {
            Permission::Anywhere => work.with_early_results(&view, &query, holdings.list(), explain, &mut shared).await,
            _ => None,
        };
        let mut spreading = Spreading::new(work, &view.meta, &query, may_spread, explain.is_some());
        let mut attempts = Attempts::new(work, holdings);
        loop {
            let is_quarantined =
                explain != Some(Explain::Plan) && quarantine.permission(Instant::now()) != Permission::Anywhere;
            if is_quarantined {
                query.facts.process = Some("a store ended while it ran the statement".to_owned());
                known = None;
            }
            let query = known.as_ref().unwrap_or(&query);
            let spread = if is_quarantined { None } else { spreading.plan(&view, query, attempts.holdings()).await };
            let (plan, spread) = match spread {
                Some((plan, spread)) => (plan, Some(spread)),
                None => (attempts.plan(&view, query, is_quarantined).await?, None),
            };
            let explained = Explained { query, plan: &plan, obstacle: spreading.obstacle };
            if explain == Some(Explain::Plan) {
                meter.plan("explain");
                return Ok(Answer::of(explained.planned()?, coverage(&view), asked.max_rows));
            }
            meter.enter(Stage::Run);
            if explain.is_some() {
                meter.trace();
            }
            let run = async {
                if shared.is_none() {
                    shared = Box::pin(work.with_shared_snapshot(query, &plan, spread.as_ref())).await?;
                }
                let work = Execution { asked: shared.as_ref().unwrap_or(asked), ..work };
                work.run_plan(&view, query, &plan, spread.as_ref(), &quarantine).await
            };
            match run.await {
                Ok(answer) => {
                    if spread.is_none() {
                        attempts.remember_reduction_error(&view, query, &plan);
                    }
                    let answer = spreading.observe(answer, spread.as_ref());
                    meter.plan(plan_name(&plan));
                    return match explain {
                        Some(_) => Box::pin(explained.analyzed(asked, answer)).await,
                        None => Ok(answer),
                    };
                }
                Err(refusal) if spread.is_some() => {
                    if let Some(refusal) = spreading.handle_refusal(refusal, spread.is_some_and(|it| it.in_place)) {
                        attempts.handle_refusal(refusal, &plan, &quarantine, is_quarantined)?;
                    }
                }
                // The statement may fail only with the results of its subqueries in it.
                Err(StoreRefusal::Final(StatementError::Statement { .. })) if known.is_some() => known = None,
                Err(refusal) => attempts.handle_refusal(refusal, &plan, &quarantine, is_quarantined)?,
            }
        }
    }

    fn quarantine(self) -> QuarantineHandle {
        QuarantineHandle::new(self.statements.quarantine.clone(), self.asked.digest())
    }

    /// The store to begin with, for [`Holdings::of`]. Queries of the same tables begin with the same store, which has
    /// them in memory. Queries that run at the same time are spread over the stores.
    fn first_store(self, query: &Query) -> usize {
        let tables = query.facts.tables.keys().map(|table| table.0 as usize).sum::<usize>();
        // Several that arrive together are parsed first, so here their number would be the same for all of them.
        let turn =
            if self.control.running.count() > 1 { self.statements.rotation.fetch_add(1, Ordering::Relaxed) } else { 0 };
        tables + turn + self.statements.store_failures.load(Ordering::Relaxed)
    }

    async fn run_plan(
        self,
        view: &ClusterView,
        query: &Query,
        plan: &Plan,
        spread: Option<&Spread>,
        quarantine: &QuarantineHandle,
    ) -> Result<Answer, StoreRefusal> {
        let (asked, version, files) = (self.asked, view.meta.catalog_version, &query.files);
        match plan {
            Plan::Catalog => {
                let rows = self.evaluated(asked.zoned(&query.sql)).await?;
                Ok(Answer::of(rows, coverage(view), asked.max_rows))
            }
            Plan::Process(_) => {
                let shipped =
                    ShippedStatement { sql: &query.sql, tables: &[], version, from: &[], quarantine, spread, files };
                self.ship(shipped, coverage(view)).await
            }
            Plan::Local { store, partitions, tables, missing } => {
                asked.call.meter.partitions(partitions.len());
                let from = [(*store, partitions.clone())];
                let pushdown = Pushdown { sql: &query.sql, tables, from: &from, quarantine };
                self.run_pushdown(pushdown, self.permitted(view, missing)?).await
            }
            Plan::PerStore { from, tables, missing } => {
                asked.call.meter.partitions(from.iter().map(|(_, held)| held.len()).sum());
                let pushdown = Pushdown { sql: &query.sql, tables, from, quarantine };
                self.run_pushdown(pushdown, self.permitted(view, missing)?).await
            }
            Plan::Ship { tables, from, statement, missing, .. } => {
                asked.call.meter.partitions(from.iter().flat_map(|(_, held)| held).collect::<BTreeSet<_>>().len());
                let coverage = self.permitted(view, missing)?;
                let sql = statement.as_deref().unwrap_or(&query.sql);
                self.ship(ShippedStatement { sql, tables, version, from, quarantine, spread, files }, coverage).await
            }
        }
    }

    /// Returns which part of the data the answer will cover, or an error if partitions are missing and the caller does
    /// not accept a partial answer.
    fn permitted(self, view: &ClusterView, missing: &[PartitionId]) -> Result<Coverage, StatementError> {
        let missing = missing.to_vec();
        if self.asked.partial == Partial::Deny && !missing.is_empty() {
            return Err(StatementError::Partial { missing, total: view.meta.all_partitions().count() as u32 });
        }
        Ok(Coverage { missing, ..coverage(view) })
    }

    /// Evaluates a query that reads no tables and calls no function of unbounded cost.
    async fn evaluated(self, sql: String) -> Result<RecordBatch, StatementError> {
        Ok(self.scratch(move |scratch| scratch.evaluate_values(&sql)).await??)
    }

    /// Has the stores do as much of a statement as possible, so that they send fewer rows or run all of it. Plans that
    /// send no rows stay unchanged.
    async fn reduced(
        self,
        query: &Query,
        catalog: &Arc<Meta>,
        plan: Plan,
        means: Means,
    ) -> Result<Plan, StatementError> {
        // Stores do not have the system tables.
        if system_tables::are_read(&query.facts) {
            return if query.files.is_empty() { Ok(plan) } else { Box::pin(self.beside_files(query, plan)).await };
        }
        let Plan::Ship { tables, from, reason, missing, .. } = plan else { return Ok(plan) };
        if self.asked.is_per_store {
            return Ok(Plan::PerStore { from, tables: query.tables(), missing });
        }
        let reduction = self.reduction(query, catalog, tables, &from, means).await?;
        let has_turn = self.statements.pushdowns.available_permits() > 0;
        if reduction.is_by_store && query.facts.process.is_none() && catalog.has(Feature::TypedAnswers) && has_turn {
            return Ok(Plan::PerStore { from, tables: query.tables(), missing });
        }
        let Reduction { tables, statement, refused, .. } = Reduction::clone(&reduction);
        Ok(Plan::Ship { tables, from, statement, reason, refused, missing })
    }

    /// Splits a query for the stores in `from`, which would otherwise send `tables`.
    async fn reduction(
        self,
        query: &Query,
        catalog: &Arc<Meta>,
        mut tables: Vec<Shipment>,
        from: &[(StoreId, Vec<PartitionId>)],
        means: Means,
    ) -> Result<Arc<Reduction>, StatementError> {
        let (version, everywhere, division) = (catalog.catalog_version, all_read_replicated(from), means.division);
        let (reductions, key) = (&self.statements.reductions, self.reduction_key(query, division));
        let may_exchange = means.exchange && from.len() > 1;
        let may_contain = means.exchange && query.facts.process.is_some() && query.facts.keys.is_none();
        let sizes = self.sizes_of(&tables, everywhere, may_exchange, may_contain).await;
        if means == (Means { division, ..Means::default() })
            && let Some(known) = reductions.get(&key, version)
            && known.everywhere == everywhere
            && known.validity.holds(&sizes)
        {
            return Ok(known);
        }
        let bytes: BTreeMap<TableId, u64> = sizes.iter().map(|(id, size)| (*id, size.bytes)).collect();
        let statistics = sizes.iter().map(|(id, size)| (*id, size.statistics.clone())).collect();
        let least = self.control.limits.min_exchange_bytes;
        let least = if division.in_place { least.min(MIN_IN_PLACE_BYTES) } else { least };
        let least_contained = self.control.limits.min_spread_bytes.unwrap_or(u64::MAX).min(MIN_CONTAINED_BYTES);
        tables.sort_by_key(|shipment| bytes.get(&shipment.table.id).copied().unwrap_or(u64::MAX));
        let (sql, catalog, max_rows) = (query.sql.clone(), catalog.clone(), self.asked.max_rows);
        let reduce = move |scratch: &Scratch| {
            let known = SplitContext {
                catalog: &catalog,
                bytes: &bytes,
                statistics: &statistics,
                can_broadcast: means.give && catalog.has(Feature::BroadcastTables),
                can_broadcast_groups: means.give_groups,
                everywhere,
                min_exchange_bytes: may_exchange.then_some(least),
                min_contained_bytes: may_contain.then_some(least_contained),
                division,
            };
            ship::reduce(scratch, &sql, tables, &known, max_rows)
        };
        let reduction = Arc::new(Reduction { validity: Validity::Sizes(sizes), ..self.scratch(reduce).await?? });
        if means.exchange && (means.give_groups || is_for_all(self.asked)) {
            reductions.put(&key, version, reduction.clone());
        }
        Ok(reduction)
    }

    /// The cache key of a query's reduction. It includes the row limit, because stores send fewer rows for a lower one.
    fn reduction_key(self, query: &Query, division: Division) -> String {
        format!("{division:?} {:?} {}", self.asked.max_rows, without_comments(&query.sql))
    }

    /// The known sizes of tables. With `everywhere`, no store has to be given replicated tables, so nothing waits for
    /// their sizes.
    async fn sizes_of(
        self,
        tables: &[Shipment],
        everywhere: bool,
        may_exchange: bool,
        may_contain: bool,
    ) -> BTreeMap<TableId, Size> {
        // The plan for a single table depends on its size only if stores can exchange its rows.
        if tables.len() < 2 && !may_exchange && !may_contain {
            return BTreeMap::new();
        }
        let sizes = tables.iter().map(async |shipment| {
            // Few statements over one table need an exchange.
            let waits = (tables.len() > 1 || may_contain) && !(everywhere && shipment.is_everywhere());
            let patience = if waits { size::patience(self.asked) } else { Duration::ZERO };
            let size = self.statements.sizes.of(self.control, hidden_columns::stored_id(&shipment.table), patience);
            Some((shipment.table.id, size.await?))
        });
        join_all(sizes).await.into_iter().flatten().collect()
    }

    /// The cluster as the query sees it.
    pub fn view_for(self, text: &str) -> Arc<ClusterView> {
        let view = self.control.view();
        match self.asked.led_by {
            // This copies the catalog, so it is reduced first.
            Some(store) => with_named_tables(&view, text).led_by(store).into(),
            None => view,
        }
    }
}

/// Whether the outcome of this request tells something about the requests of other callers. A caller with a memory
/// limit of its own may fail where others do not.
fn is_for_all(asked: &StatementRequest) -> bool {
    asked.call.bounds.memory.is_none()
}

/// The plan's name in metrics and in the answer's statistics.
fn plan_name(plan: &Plan) -> &'static str {
    match plan {
        Plan::Catalog => "catalog",
        Plan::Process(_) => "process",
        Plan::Local { .. } | Plan::PerStore { .. } => "local",
        Plan::Ship { .. } => "ship",
    }
}

/// The coverage of an answer that includes all partitions.
pub(crate) fn coverage(view: &ClusterView) -> Coverage {
    let connected = view.connected().filter(|store| view.meta.stores.contains_key(store));
    let (total_nodes, responding_nodes) = (view.meta.stores.len() as u32, connected.count() as u32);
    Coverage { total_nodes, responding_nodes, missing: Vec::new() }
}

#[cfg(test)]
mod tests;
