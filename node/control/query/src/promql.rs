//! Answers PromQL. SQL only selects the samples of each series (`source`, `filter`), and `raftduck_promql` computes with
//! them on the gateway (`evaluate`). So rights, policies, snapshots and the choice of stores are those of any query.

use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_cluster::catalog::{newest_view, with_current_catalog};
use raftduck_promql::{Answer, Labels, METRIC_NAME, Matcher, Times};
use raftduck_sql::Authority;

use crate::cache::MemorySize;
use crate::{Execution, StatementError, StatementRequest};

mod evaluate;
mod filter;
mod function;
mod histograms;
mod listing;
mod resources;
mod rows;
mod source;

use source::Source;

#[derive(Clone, Debug)]
pub struct PromQuery {
    pub text: String,
    pub times: Times,
    /// In milliseconds.
    pub lookback: Option<i64>,
    pub timeout: Option<Duration>,
}

/// The series that have a sample in a period, whose ends are included.
#[derive(Clone, Debug, Default)]
pub struct SeriesQuery {
    /// A series has to match one of them, if there are any.
    pub selectors: Vec<Vec<Matcher>>,
    pub start: Option<i64>,
    pub end: Option<i64>,
    pub limit: Option<usize>,
    pub timeout: Option<Duration>,
}

#[derive(Clone, Debug)]
pub struct Listed<T> {
    /// Sorted.
    pub items: Vec<T>,
    /// Whether [`SeriesQuery::limit`] has left some out.
    pub is_truncated: bool,
}

impl<'a> Execution<'a> {
    pub fn promql(self, query: PromQuery) -> BoxFuture<'a, Result<Answer, StatementError>> {
        Box::pin(async move {
            let attempt = || async {
                let (source, asked) = self.open_metrics().await?;
                evaluate::evaluate(Execution { asked: &asked, ..self }, &source, &query, 0).await
            };
            let attempts =
                with_current_catalog(self.control, self.asked.deadline, true, StatementError::staleness, attempt);
            self.asked.in_time(attempts).await?
        })
    }

    pub fn series(self, query: SeriesQuery) -> BoxFuture<'a, Result<Listed<Labels>, StatementError>> {
        self.list_metrics(query, None, |labels, _| vec![labels])
    }

    pub fn label_names(self, query: SeriesQuery) -> BoxFuture<'a, Result<Listed<String>, StatementError>> {
        self.list_metrics(query, None, |labels, _| labels.iter().map(|(name, _)| name.to_owned()).collect())
    }

    pub fn label_values(
        self,
        name: String,
        query: SeriesQuery,
    ) -> BoxFuture<'a, Result<Listed<String>, StatementError>> {
        self.list_metrics(query, Some(name), |labels, name| labels.get(name).map(str::to_owned).into_iter().collect())
    }

    /// `items` gets each series, and `label` if only that one matters.
    fn list_metrics<T: Ord + MemorySize + Send + 'static>(
        self,
        query: SeriesQuery,
        label: Option<String>,
        items: fn(Labels, &str) -> Vec<T>,
    ) -> BoxFuture<'a, Result<Listed<T>, StatementError>> {
        Box::pin(async move {
            let label = label.unwrap_or_default();
            let attempt = || async {
                let (source, asked) = self.open_metrics().await?;
                let found = listing::Found::new(query.limit, label.clone(), items);
                let work = Execution { asked: &asked, ..self };
                listing::list(work, &source, &query, label == METRIC_NAME, found).await
            };
            let attempts =
                with_current_catalog(self.control, self.asked.deadline, true, StatementError::staleness, attempt);
            self.asked.in_time(attempts).await?
        })
    }

    /// The tables as the session sees them, and its request with a snapshot of them.
    async fn open_metrics(self) -> Result<(Source, StatementRequest), StatementError> {
        // No store would notice that a table which seems to be missing exists by now.
        let view = newest_view(self.control, self.asked.deadline).await?;
        let source = Source::open(self, view.clone(), Authority::of(&self.search_path())).await?;
        let asked = source::with_snapshot(self, &view, &source.tables).await?;
        Ok((source, asked))
    }
}
