//! Evaluates the calls of the table function `promql`, before the rest of their statement runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::catalog::newest_view;
use raftduck_cluster::view::ClusterView;
use raftduck_promql::{Labels, Series, Times, Value};
use raftduck_sql::PromqlCall;

use super::PromQuery;
use super::evaluate::evaluate;
use super::resources::reserve;
use super::source::{Source, with_snapshot, without_offset};
use crate::cache::MemorySize;
use crate::gather::for_each_batch;
use crate::prepare::{Names, Query};
use crate::select::early::texts;
use crate::{Execution, StatementError, StatementRequest, system_tables};

impl<'a> Execution<'a> {
    /// The request with the results of the calls, and with their snapshot for the statement's other tables.
    ///
    /// This comes before the statement takes a query process, since the queries for samples may need one too.
    pub(crate) fn with_promql_results(
        self,
        query: &'a Query,
    ) -> BoxFuture<'a, Result<Box<StatementRequest>, StatementError>> {
        Box::pin(async move { self.asked.in_time(self.evaluate_calls(query)).await?.map(Box::new) })
    }

    async fn evaluate_calls(self, query: &Query) -> Result<StatementRequest, StatementError> {
        // No store would notice that a table which seems to be missing exists by now.
        let view = newest_view(self.control, self.asked.deadline).await?;
        let (mut tables, mut calls) = (query.tables(), Vec::new());
        tables.retain(|table| !system_tables::contains(table.id));
        for call in &query.promql_calls {
            let source = Source::open(self, view.clone(), call.authority.clone()).await?;
            tables.extend_from_slice(&source.tables);
            calls.push((call.table, source, self.query_of(view.clone(), call).await?));
        }
        let mut asked = with_snapshot(self, &view, &tables).await?;
        let (mut results, mut bytes) = (BTreeMap::new(), 0);
        for (table, source, query) in calls {
            let answer = evaluate(Execution { asked: &asked, ..self }, &source, &query, bytes).await?;
            answer.warnings.into_iter().for_each(|warning| asked.call.notices.warn(warning));
            answer.infos.into_iter().for_each(|info| asked.call.notices.add(info));
            let series = series_of(answer.value)?;
            bytes += series.iter().map(|it| it.labels.bytes() + size_of_val(it.points.as_slice())).sum::<usize>();
            reserve(&asked.call.room, bytes)?;
            results.insert(table, series);
        }
        asked.call.promql_results = Arc::new(results);
        Ok(asked)
    }

    /// Evaluates a call's arguments.
    async fn query_of(self, view: Arc<ClusterView>, call: &PromqlCall) -> Result<PromQuery, StatementError> {
        let asked = self.asked.for_part(&call.arguments);
        let answer = Execution { asked: &asked, ..self }.select_as(view, &call.arguments, None, Names::Resolved, false);
        let (answer, mut values) = (answer.await.map_err(without_offset)?, Vec::new());
        let unusable =
            || StatementError::of_class("22023", "an argument of promql() is NULL, infinite or no single value");
        let mut rows = 0;
        let add = |batch: RecordBatch| {
            rows += batch.num_rows();
            if rows > 1 {
                return Err(unusable());
            }
            values.extend(texts(&batch).concat());
            Ok(())
        };
        for_each_batch(&asked, answer.pieces, add).await?;
        parse_arguments(values, asked.clock.micros).ok_or_else(unusable)
    }
}

/// See [`PromqlCall::arguments`]. `now` is in microseconds.
fn parse_arguments(values: Vec<Option<String>>, now: i64) -> Option<PromQuery> {
    let mut values = values.into_iter();
    let text = values.next()??;
    let millis = values.map(|micros| Some(micros?.parse::<i64>().ok()?.div_euclid(1_000)));
    let times = match *millis.collect::<Option<Vec<_>>>()?.as_slice() {
        [] => Times::Instant(now.div_euclid(1_000)),
        [time] => Times::Instant(time),
        [start, end, step] => Times::Range { start, end, step },
        _ => return None,
    };
    Some(PromQuery { text, times, lookback: None, timeout: None })
}

fn series_of(value: Value) -> Result<Vec<Series>, StatementError> {
    match value {
        Value::Vector(series) | Value::Matrix(series) if series.iter().any(|it| !it.histograms.is_empty()) => {
            let problem = "the query of promql() has to return numbers, not native histograms: \
                apply histogram_quantile, histogram_count or histogram_sum";
            Err(StatementError::of_class("42804", problem))
        }
        Value::Vector(series) | Value::Matrix(series) => Ok(series),
        Value::Scalar(time, value) => Ok(vec![Series::new(Labels::default(), vec![(time, value)])]),
        Value::String(..) => {
            Err(StatementError::of_class("42804", "the query of promql() has to return numbers, not a string"))
        }
    }
}
