//! The queries for series and their samples.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::StreamExt;
use futures::future::try_join;
use raftduck_cluster::view::ClusterView;
use raftduck_model::promql::{HISTOGRAMS, SAMPLES};
use raftduck_model::{Feature, Table};
use raftduck_promql::Selector;
use raftduck_request::answer::{ResultError, ResultItem, ResultStream};
use raftduck_sql::{Authority, MetricTables, Param, Params};
use raftduck_wire::http::{Consistency, Partial};

use super::filter::Filter;
use super::histograms;
use super::resources::evaluation_limit;
use crate::gather::{for_each_batch, numbers};
use crate::hidden_columns::stored_id;
use crate::prepare::Names;
use crate::{Execution, Snapshot, StatementError, StatementRequest};

/// DuckDB cannot spill the state of `list`. So a query collects at most about this many samples, which take 100 MB.
const SLICE_SAMPLES: u64 = 4 << 20;
/// The part of a caller's own memory limit that is allowed for a sample. Series differ in length, and so slices in size.
const SAMPLE_BYTES: u64 = 64;

/// The gateway holds the histograms of a slice. With this for 16 bytes, they take a quarter of an evaluation's limit.
const HISTOGRAM_WEIGHT_BYTES: u64 = 64;

/// How the series of a selector are read. A series is in the same slice of both tables.
#[derive(Clone, Copy)]
pub(super) struct Slices {
    pub count: u64,
    pub has_samples: bool,
    pub has_histograms: bool,
}

impl Slices {
    fn condition(self, slice: u64) -> String {
        if self.count > 1 { format!(" AND hash(labels) % {} = {slice}", self.count) } else { String::new() }
    }
}

/// The tables of metrics, as somebody may read them.
pub(super) struct Source {
    view: Arc<ClusterView>,
    names: Names,
    is_guarded: bool,
    pub present: MetricTables,
    /// With those that their policies read.
    pub tables: Vec<Table>,
}

impl Source {
    pub(super) async fn open(
        work: Execution<'_>,
        view: Arc<ClusterView>,
        authority: Authority,
    ) -> Result<Self, StatementError> {
        let (present, names) = (authority.metric_tables(&view.meta)?, Names::Authorized(authority.into()));
        let (mut is_guarded, mut tables) = (false, Vec::new());
        if let Some(probe) = present.probe() {
            let asked = request(work.asked, Vec::new())?;
            let work = Execution { asked: &asked, ..work };
            is_guarded = work.parse_as(&probe, &view.meta, names.clone()).await.map_err(without_offset)?.is_guarded();
            tables = work.prepare_as(&probe, &view.meta, names.clone()).await.map_err(without_offset)?.tables();
        }
        Ok(Self { view, names, is_guarded, present, tables })
    }

    pub(super) fn filter(&self, selector: &Selector) -> Filter {
        Filter::of(selector, self.is_guarded)
    }

    /// The different values that a table's rows have in these columns.
    pub(super) async fn distinct(
        &self,
        work: Execution<'_>,
        table: &str,
        columns: &str,
        filter: &Filter,
    ) -> Result<ResultStream, StatementError> {
        self.select(
            work,
            &format!("SELECT {columns} FROM main.{table} WHERE {} GROUP BY {columns}", filter.sql),
            filter,
        )
        .await
    }

    pub(super) async fn slices(&self, work: Execution<'_>, filter: &Filter) -> Result<Slices, StatementError> {
        let weight = format!("coalesce(sum({}), 0)::BIGINT", histograms::WEIGHT);
        let samples = self.total(work, self.present.has_samples.then_some(SAMPLES), "count(*)", filter);
        let weight = self.total(work, self.present.has_histograms.then_some(HISTOGRAMS), &weight, filter);
        let (samples, weight) = try_join(samples, weight).await?;
        let allowed = work.asked.call.bounds.memory.map_or(u64::MAX, |memory| memory.0 / SAMPLE_BYTES);
        let allowed_weight = (evaluation_limit(work) as u64 / HISTOGRAM_WEIGHT_BYTES).max(1);
        let count = samples.div_ceil(allowed.clamp(1, SLICE_SAMPLES)).max(weight.div_ceil(allowed_weight));
        Ok(Slices { count, has_samples: samples > 0, has_histograms: weight > 0 })
    }

    /// The value of an aggregate, or 0 without a table.
    async fn total(
        &self,
        work: Execution<'_>,
        table: Option<&str>,
        aggregate: &str,
        filter: &Filter,
    ) -> Result<u64, StatementError> {
        let Some(table) = table else { return Ok(0) };
        let sql = format!("SELECT {aggregate} AS total FROM main.{table} WHERE {}", filter.sql);
        let (pieces, mut total) = (self.select(work, &sql, filter).await?, 0_u64);
        let add = |batch: RecordBatch| {
            total += numbers::<1>(&batch)?.as_flattened().iter().sum::<u64>();
            Ok(())
        };
        for_each_batch(work.asked, pieces, add).await?;
        Ok(total)
    }

    /// A row for each histogram of a slice.
    pub(super) async fn histograms(
        &self,
        work: Execution<'_>,
        filter: &Filter,
        slice: u64,
        slices: Slices,
    ) -> Result<ResultStream, StatementError> {
        let (columns, share) = (histograms::COLUMNS, slices.condition(slice));
        self.select(work, &format!("SELECT {columns} FROM main.{HISTOGRAMS} WHERE {}{share}", filter.sql), filter).await
    }

    /// A row for each series of a slice. Since `labels` is the partition key, each store completes its groups.
    pub(super) async fn samples(
        &self,
        work: Execution<'_>,
        filter: &Filter,
        slice: u64,
        slices: Slices,
    ) -> Result<ResultStream, StatementError> {
        let share = slices.condition(slice);
        let sql = format!(
            "SELECT name, labels, list(ts) AS times, list(value) AS numbers FROM main.{SAMPLES} WHERE {}{share} \
             GROUP BY name, labels",
            filter.sql
        );
        self.select(work, &sql, filter).await
    }

    async fn select(&self, work: Execution<'_>, sql: &str, filter: &Filter) -> Result<ResultStream, StatementError> {
        let asked = request(work.asked, filter.params.clone())?;
        let work = Execution { asked: &asked, ..work };
        let answer = work.select_as(self.view.clone(), sql, None, self.names.clone(), false).await;
        Ok(answer.map_err(without_offset)?.pieces)
    }
}

/// The next rows. None only at the end of a complete answer.
pub(super) async fn next_batch(
    asked: &StatementRequest,
    pieces: &mut ResultStream,
) -> Result<Option<RecordBatch>, StatementError> {
    match pieces.next().await {
        Some(Ok(ResultItem::Rows(rows))) => Ok(Some(rows)),
        Some(Ok(ResultItem::End { truncated: false })) => Ok(None),
        Some(Err(broken)) => Err(asked.answer_error(broken)),
        Some(Ok(ResultItem::End { truncated: true })) | None => {
            Err(ResultError::Lost("the result has no end".to_owned()).into())
        }
    }
}

/// The request with a snapshot that all queries of these tables share. A transaction may have one already.
pub(super) async fn with_snapshot(
    work: Execution<'_>,
    view: &ClusterView,
    tables: &[Table],
) -> Result<StatementRequest, StatementError> {
    let mut asked = StatementRequest { consistency: Consistency::Linearizable, ..work.asked.clone() };
    if asked.snapshot == Snapshot::Newest && !tables.is_empty() {
        view.meta.require(Feature::Transactions)?;
        work.control.history_holds.hold(&asked.call.history, tables.iter().map(stored_id));
        let mut meta = view.meta.with_tables(|_| false);
        meta.catalog.tables.extend(tables.iter().map(|table| (table.id, table.clone())));
        let view = ClusterView { meta: Arc::new(meta), ..view.clone() };
        asked.snapshot = Snapshot::At(work.newest_commit_to_all(&view, tables).await?);
    }
    Ok(asked)
}

/// The request for one of the queries: for all of its rows, and in UTC.
fn request(asked: &StatementRequest, params: Vec<Param>) -> Result<StatementRequest, StatementError> {
    let whole = StatementRequest {
        params: Params::typed(params),
        partial: Partial::Deny,
        max_rows: None,
        led_by: None,
        is_per_store: false,
        read_indexes: Arc::default(),
        ..asked.clone()
    };
    whole.with_settings([])
}

/// A place in a generated query means nothing to the user.
pub(super) fn without_offset(error: StatementError) -> StatementError {
    error.map_offset(|_| None)
}
