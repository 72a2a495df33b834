//! Queries whose rows the workers write to a table themselves.
//!
//! Like spreading, this is only an attempt. Whatever goes wrong, the usual path can still run the query, and has its error.

use std::collections::BTreeSet;

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use raftduck_cluster::view::ClusterView;
use raftduck_model::{Feature, PartitionId, Stamp, StoreId, TableId};
use raftduck_request::meter::Stage;
use raftduck_sql::{Plan, Shipment, explain, plan, spread};
use raftduck_wire::http::Consistency;
use raftduck_wire::proto::store::LoadRequest;
use tokio::time::Instant;

use super::attempts::Means;
use super::pushdown::Pushdown;
use crate::hidden_columns::stored_id;
use crate::prepare::Query;
use crate::remote::{self, Holdings, Permission, StoreRefusal, size};
use crate::{Execution, StatementRequest, system_tables};

/// A query that one store runs in full, or several, each for its own partitions.
pub struct DelegatedQuery {
    query: Query,
    plan: Plan,
    from: Vec<(StoreId, Vec<PartitionId>)>,
}

impl DelegatedQuery {
    /// Its plan, for EXPLAIN.
    pub fn lines(&self) -> Vec<String> {
        explain(&self.plan, &self.query.catalog).into_iter().map(|line| line.text).collect()
    }
}

impl<'a> Execution<'a> {
    /// Plans a query whose rows go to `target`. None if it reads little, needs the gateway, or is wrong.
    pub fn plan_delegated(self, text: &'a str, target: TableId) -> BoxFuture<'a, Option<DelegatedQuery>> {
        Box::pin(async move {
            let (view, asked) = (self.control.view(), StatementRequest { max_rows: None, ..self.asked.clone() });
            let work = Execution { asked: &asked, ..self };
            let query = work.delegable_query(&view, text, target).await?;
            let view = ClusterView { meta: query.catalog.clone(), ..ClusterView::clone(&view) };
            let bytes = work.bytes_read(&view, &query, size::patience(&asked)).await?;
            if bytes < self.control.limits.min_delegated_bytes {
                return None;
            }
            work.choose_stores(&view, query).await
        })
    }

    async fn delegable_query(self, view: &ClusterView, text: &str, target: TableId) -> Option<Query> {
        let asked = self.asked;
        let is_usual = asked.led_by.is_none() && !asked.is_generated && !asked.is_per_store;
        let is_quarantined = self.quarantine().permission(Instant::now()) != Permission::Anywhere;
        if !is_usual || is_quarantined || !view.meta.has(Feature::DelegatedWrites) {
            return None;
        }
        // The gateway checks the stored results of such views after their query.
        let parsed = self.parse(text, &view.meta).await.ok()?;
        if view.meta.materialized_views().any(|stored| parsed.reads(stored.object.id)) {
            return None;
        }
        let query = self.prepare(text, &view.meta).await.ok()?;
        self.check_not_replaced(&query).ok()?;
        // One store would find the rows that another has written.
        let reads_target = query.tables().iter().any(|table| stored_id(table) == target);
        let needs_gateway = query.facts.process.is_some() || system_tables::are_read(&query.facts);
        (!reads_target && !needs_gateway && !query.has_time_travel() && query.unreadable.is_none()).then_some(query)
    }

    /// All stores if each can run the query on a share of the partitions, and otherwise one that has all of them.
    async fn choose_stores(self, view: &ClusterView, query: Query) -> Option<DelegatedQuery> {
        let holdings = Holdings::of(view, self.first_store(&query));
        let fewest = plan(&query.facts, &view.meta, holdings.list()).ok()?;
        let from = match &fewest {
            Plan::Local { store, partitions, missing, .. } if missing.is_empty() => vec![(*store, partitions.clone())],
            Plan::Ship { from, missing, .. } if missing.is_empty() => from.clone(),
            _ => return None,
        };
        let needed: BTreeSet<PartitionId> = from.iter().flat_map(|(_, partitions)| partitions).copied().collect();
        let everywhere = view.meta.everywhere.as_ref().map(|partition| partition.id);
        if let Some(from) = spread(&needed, everywhere, holdings.list()).filter(|from| from.len() > 1) {
            let tables = Shipment::all(&query.facts, &view.meta).ok()?;
            if self.reduction(&query, &view.meta, tables, &from, Means::default()).await.ok()?.is_by_store {
                let plan = Plan::PerStore { from: from.clone(), tables: query.tables(), missing: Vec::new() };
                return Some(DelegatedQuery { query, plan, from });
            }
        }
        matches!(fewest, Plan::Local { .. }).then_some(DelegatedQuery { query, plan: fewest, from })
    }

    /// Has the workers write the query's rows, all from one snapshot. `target` says where to. Returns the number of rows,
    /// and a stamp that none of them exceeds. It does not end at the statement's deadline.
    pub fn run_delegated(
        self,
        delegated: &'a DelegatedQuery,
        target: &'a LoadRequest,
    ) -> BoxFuture<'a, Result<(u64, Stamp), StoreRefusal>> {
        Box::pin(async move {
            let DelegatedQuery { query, plan, from } = delegated;
            let (consistency, splits) = (Consistency::Linearizable, query.catalog.splits());
            let asked = StatementRequest { consistency, splits, ..self.asked.clone() };
            let (tables, quarantine) = (query.tables(), self.quarantine());
            self.control.history_holds.hold(&asked.call.history, tables.iter().map(stored_id));
            asked.call.meter.enter(Stage::Run);
            asked.call.meter.partitions(from.iter().map(|(_, held)| held.len()).sum());
            let shared = Execution { asked: &asked, ..self }.with_shared_snapshot(query, plan, None).await?;
            let work = Execution { asked: shared.as_ref().unwrap_or(&asked), ..self };
            let mut loads = Vec::new();
            for query in (Pushdown { sql: &query.sql, tables: &tables, from, quarantine: &quarantine }).queries(None) {
                loads.push(remote::load(work, query, target).boxed());
            }
            let loaded = try_join_all(loads).await?;
            let stamp = loaded.iter().map(|(_, stamp)| *stamp).max().unwrap_or_default();
            Ok((loaded.iter().map(|(rows, _)| *rows).sum::<u64>(), stamp))
        })
    }
}
