//! Runs subqueries before the rest of a statement, if several stores answer it. Their results take their place as
//! constants, so that stores can compare their own rows with them and send fewer.
//!
//! Each subquery is read linearizably, and then the rest. So the rest includes every write that a subquery has seen. If
//! anything here fails, the statement runs as it is written, and then returns the error if it is its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch, StringArray};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use raftduck_cluster::view::ClusterView;
use raftduck_duckdb::Scratch;
use raftduck_model::Table;
use raftduck_model::meta::Meta;
use raftduck_request::answer::Answer;
use raftduck_request::meter::Stage;
use raftduck_rows::batch::value_bytes;
use raftduck_sql::token::without_comments;
use raftduck_sql::{
    EarlySubqueries, EarlySubquery, Explain, MAX_EARLY_ROWS, Params, Plan, StorePartitions, Tree, early_subqueries,
    plan,
};
use raftduck_wire::http::{Consistency, Partial};

use crate::cache::{Cache, MemorySize};
use crate::gather::for_each_batch;
use crate::prepare::{EarlyStep, Names, Query};
use crate::remote::size;
use crate::{Execution, StatementError, StatementRequest, hidden_columns, system_tables};

/// The most bytes of results that are inserted into a statement. Every store gets them.
const MAX_RESULT_BYTES: usize = 32 << 10;
/// The most subqueries that run before a statement, one after the other.
const MAX_SUBQUERIES: usize = 8;
/// If the stores have no larger table to filter, sending its rows takes less time than running subqueries first.
const SMALL_BYTES: u64 = 2 << 20;
/// A tree takes about this many times as much memory as its JSON.
const TREE_MEMORY_FACTOR: usize = 10;

/// The rows of a result, as texts.
pub(super) type TextRows = Vec<Vec<Option<String>>>;

/// A statement with subqueries that can run first.
pub(crate) struct EarlyQueries {
    sql: String,
    tree: Tree,
    tables: Vec<Table>,
    queries: Vec<EarlyQuery>,
    /// The tables whose rows are compared with the results.
    compared: Vec<Table>,
}

struct EarlyQuery {
    subquery: EarlySubquery,
    sql: String,
    /// The names and types of its columns.
    columns: Vec<(String, String)>,
}

impl MemorySize for EarlyQueries {
    fn bytes(&self) -> usize {
        let texts = self.queries.iter().map(|query| query.sql.len() + format!("{:?}", query.columns).len());
        let trees = self.queries.iter().map(|query| &query.subquery.query).chain([&self.tree]);
        let trees = trees.map(|tree| TREE_MEMORY_FACTOR * tree.to_json().len());
        self.sql.len() + texts.chain(trees).sum::<usize>() + format!("{:?}", [&self.tables, &self.compared]).len()
    }
}

impl EarlyQueries {
    /// Finds the subqueries of a statement over these tables.
    pub(crate) fn find(
        scratch: &Scratch,
        sql: String,
        tables: Vec<Table>,
        catalog: &Meta,
    ) -> Result<Self, StatementError> {
        let mut tree = Tree::parse(&scratch.parse(&sql)?)?;
        tree.forget_positions();
        let EarlySubqueries { subqueries, compared } = early_subqueries(&mut tree, catalog);
        let mut queries = Vec::new();
        for subquery in subqueries {
            let sql = scratch.unparse(&subquery.query.to_json())?;
            // DuckDB refuses a subquery that depends on the rest of the statement.
            if let Some(columns) = scratch.result_columns(&sql, &tables)? {
                queries.push(EarlyQuery { subquery, sql, columns });
            }
        }
        let compared = tables.iter().filter(|table| compared.contains(&table.id)).cloned().collect();
        Ok(Self { sql, tree, tables, queries, compared })
    }

    /// Each subquery, and the query that returns its rows as texts.
    pub(crate) fn as_texts(&self) -> BTreeMap<String, String> {
        let as_texts = |EarlyQuery { sql, columns, .. }: &EarlyQuery| {
            let names: Vec<String> = (0..columns.len()).map(|place| format!("c{place}")).collect();
            let items: Vec<String> = names.iter().map(|name| format!("CAST({name} AS VARCHAR) AS {name}")).collect();
            (sql.clone(), format!("SELECT {} FROM ({sql}) AS result({})", items.join(", "), names.join(", ")))
        };
        self.queries.iter().map(as_texts).collect()
    }

    /// The statement with the results of its subqueries. None if constants cannot replace them.
    pub(crate) fn with_results(
        &self,
        scratch: &Scratch,
        results: &BTreeMap<String, TextRows>,
    ) -> Result<Option<String>, StatementError> {
        let mut tree = self.tree.clone();
        for EarlyQuery { subquery, sql, columns } in &self.queries {
            let constants = results.get(sql).and_then(|rows| subquery.constants(columns, rows));
            let Some(constants) = constants else { return Ok(None) };
            subquery.replace(&mut tree, &Tree::parse(&scratch.parse(&constants)?)?);
        }
        let sql = scratch.unparse(&tree.to_json())?;
        // DuckDB names some result columns after their expressions.
        let columns = scratch.result_columns(&sql, &self.tables)?;
        let is_same = columns.is_some() && columns == scratch.result_columns(&self.sql, &self.tables)?;
        Ok(is_same.then_some(sql))
    }
}

impl<'a> Execution<'a> {
    /// Runs subqueries of a query that several stores have to answer, and returns the query with their results. None if
    /// it has no such subqueries, or if they cannot be replaced.
    pub(crate) async fn with_early_results(
        self,
        view: &Arc<ClusterView>,
        query: &Query,
        holdings: &[StorePartitions],
        explain: Option<Explain>,
        shared: &mut Option<StatementRequest>,
    ) -> Option<Query> {
        // The rest of a stale read could be older than the results.
        let may_be_later = self.asked.consistency == Consistency::Linearizable && self.asked.led_by.is_none();
        if !query.facts.has_early_subqueries || !may_be_later || system_tables::are_read(&query.facts) {
            return None;
        }
        let Ok(plan @ Plan::Ship { .. }) = plan(&query.facts, &view.meta, holdings) else { return None };
        *shared = Box::pin(self.with_shared_snapshot(query, &plan, None)).await.ok()?;
        let work = Execution { asked: shared.as_ref().unwrap_or(self.asked), ..self };
        let known = work.run_early(view, query, explain == Some(Explain::Analyze)).await;
        self.asked.call.meter.enter(Stage::Plan);
        known.unwrap_or_else(|error| {
            tracing::debug!(error = error.to_string(), "a statement runs without running its subqueries first");
            None
        })
    }

    async fn run_early(
        self,
        view: &Arc<ClusterView>,
        query: &Query,
        is_traced: bool,
    ) -> Result<Option<Query>, StatementError> {
        let (sql, catalog, version) = (query.sql.clone(), view.meta.clone(), view.meta.catalog_version);
        let (key, ids) = (without_comments(&query.sql), query.facts.tables.clone().into_keys());
        let find = move |scratch: &Scratch| {
            let tables = ids.filter_map(|id| catalog.tables.get(&id)).cloned().collect();
            EarlyQueries::find(scratch, sql, tables, &catalog)
        };
        let found = self.cached_or(&self.statements.early_queries, &key, version, find).await?;
        if !(1..=MAX_SUBQUERIES).contains(&found.queries.len()) || !self.is_any_large(&found.compared).await {
            return Ok(None);
        }
        let asked = StatementRequest {
            params: Params::default(),
            partial: Partial::Deny,
            max_rows: Some(MAX_EARLY_ROWS as u64),
            ..self.asked.clone()
        };
        let (work, meter) = (Execution { asked: &asked, ..self }, &asked.call.meter);
        let (mut results, mut early) = (BTreeMap::new(), Vec::new());
        for (sql, as_texts) in found.as_texts() {
            if is_traced {
                meter.trace();
            }
            results.insert(sql.clone(), work.text_rows(view.clone(), &as_texts).await?);
            early.push(EarlyStep { sql, traced: meter.traced() });
        }
        let key = format!("{:?} {key}", results.values());
        let insert = move |scratch: &Scratch| found.with_results(scratch, &results);
        let sql = self.cached_or(&self.statements.with_early_results, &key, version, insert).await?;
        let Some(sql) = sql.as_deref() else { return Ok(None) };
        Ok(Some(Query { early, ..work.prepare_as(sql, &view.meta, Names::Resolved).await? }))
    }

    /// The cached value under `key`, or else the result of `work`, which is then cached.
    async fn cached_or<V: MemorySize + Send + Sync + 'static>(
        self,
        cache: &Cache<V>,
        key: &str,
        version: u64,
        work: impl FnOnce(&Scratch) -> Result<V, StatementError> + Send + 'static,
    ) -> Result<Arc<V>, StatementError> {
        if let Some(value) = cache.get(key, version) {
            return Ok(value);
        }
        let value = Arc::new(self.scratch(work).await??);
        cache.put(key, version, value.clone());
        Ok(value)
    }

    /// Whether one of the tables is so large that stores should filter it. That is assumed if its size is unknown.
    async fn is_any_large(self, tables: &[Table]) -> bool {
        let (sizes, patience) = (&self.statements.sizes, size::patience(self.asked));
        let sizes = tables.iter().map(|table| sizes.of(self.control, hidden_columns::stored_id(table), patience));
        join_all(sizes).await.into_iter().any(|size| size.is_none_or(|size| size.bytes > SMALL_BYTES))
    }

    /// Runs a query whose columns are texts, and returns its rows.
    async fn text_rows(self, view: Arc<ClusterView>, sql: &str) -> Result<TextRows, StatementError> {
        let answer = self.select_apart(view, sql).await?;
        let (mut rows, mut bytes) = (TextRows::new(), 0);
        let is_truncated = for_each_batch(self.asked, answer.pieces, |batch| {
            bytes += value_bytes(&batch);
            rows.extend(texts(&batch));
            if bytes > MAX_RESULT_BYTES { Err(too_large()) } else { Ok(()) }
        });
        if is_truncated.await? { Err(too_large()) } else { Ok(rows) }
    }

    /// Runs a part of the statement as a query of its own. The future has a fixed type, because [`Self::select`] is
    /// called within itself here.
    fn select_apart(self, view: Arc<ClusterView>, sql: &'a str) -> BoxFuture<'a, Result<Answer, StatementError>> {
        self.select_as(view, sql, None, Names::Resolved, true).boxed()
    }
}

/// The rows of a batch whose columns are texts.
pub(crate) fn texts(batch: &RecordBatch) -> TextRows {
    let columns: Vec<&StringArray> =
        batch.columns().iter().filter_map(|column| column.as_string_opt::<i32>()).collect();
    let values = |row: usize| -> Vec<Option<String>> {
        columns.iter().map(|texts| texts.is_valid(row).then(|| texts.value(row).to_owned())).collect()
    };
    (0..batch.num_rows()).map(values).collect()
}

fn too_large() -> StatementError {
    StatementError::Resources("the result of a subquery is too large to be inserted".to_owned())
}
