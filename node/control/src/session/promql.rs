//! PromQL, and the look-ups of series and labels. Each counts as one statement, whatever queries it takes.

use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_cluster::query_log::Logged;
use raftduck_promql::{Answer, Labels, MatchOp, Matcher, Value};
use raftduck_query::promql::{Listed, PromQuery, SeriesQuery};
use raftduck_query::{Execution, Options, StatementError};
use raftduck_request::problem::Problem;
use uuid::Uuid;

use super::Session;
use crate::statement::take_turn;

/// The kind of their entries in the query log.
const KIND: &str = "PROMQL";

type Work<T> = Box<dyn for<'w> FnOnce(Execution<'w>) -> BoxFuture<'w, Result<T, StatementError>> + Send>;

// Dropping one of the futures ends its query. No answer is partial or stale, whatever the options allow.
impl Session {
    pub fn promql(&self, query: PromQuery, options: Options) -> BoxFuture<'_, Result<Answer, Problem>> {
        let (text, options) = (query.text.clone(), with_timeout(options, query.timeout));
        self.run_promql(text, options, Box::new(move |work| work.promql(query)), series_count)
    }

    pub fn series(&self, query: SeriesQuery, options: Options) -> BoxFuture<'_, Result<Listed<Labels>, Problem>> {
        let (text, options) = (call_text("series", &query, None), with_timeout(options, query.timeout));
        self.run_promql(text, options, Box::new(move |work| work.series(query)), item_count)
    }

    pub fn label_names(&self, query: SeriesQuery, options: Options) -> BoxFuture<'_, Result<Listed<String>, Problem>> {
        let (text, options) = (call_text("label_names", &query, None), with_timeout(options, query.timeout));
        self.run_promql(text, options, Box::new(move |work| work.label_names(query)), item_count)
    }

    pub fn label_values(
        &self,
        name: String,
        query: SeriesQuery,
        options: Options,
    ) -> BoxFuture<'_, Result<Listed<String>, Problem>> {
        let (text, options) = (call_text("label_values", &query, Some(&name)), with_timeout(options, query.timeout));
        self.run_promql(text, options, Box::new(move |work| work.label_values(name, query)), item_count)
    }

    /// `text` is what lists and logs show, and `count` their number of rows.
    fn run_promql<T: Send + 'static>(
        &self,
        text: String,
        options: Options,
        work: Work<T>,
        count: fn(&T) -> usize,
    ) -> BoxFuture<'_, Result<T, Problem>> {
        Box::pin(async move {
            let id = options.id.clone().unwrap_or_else(|| Uuid::now_v7().to_string().into());
            let (given, mut logged) =
                (self.given_time(&options), self.entry(KIND, &text).of_request(&id, &options.meter));
            let outcome = self.or_fail(self.admit_promql(text, &options, &mut logged, work)).await;
            let outcome = outcome.map_err(|problem| self.name_timeout(problem, given));
            logged.end(outcome.as_ref().map(|found| Some(count(found) as u64)));
            outcome
        })
    }

    async fn admit_promql<T: Send + 'static>(
        &self,
        text: String,
        options: &Options,
        logged: &mut Logged,
        work: Work<T>,
    ) -> Result<T, Problem> {
        self.confirm_rights().await?;
        let (running, mut asked) = (logged.list_in(&self.0.listed), self.bare_request(options)?);
        (asked.sql, asked.call.objects, asked.call.cancelled) =
            (text, logged.objects.clone(), running.cancelled.clone());
        let asked = &self.join(asked).await?;
        self.store_held(None, false).await?;
        let (control, _listed) = (&self.control(), self.gateway().control.running.query(running));
        let execution = Execution { statements: &self.gateway().statements, control, asked };
        let _turn = take_turn(execution).await?;
        let found = work(execution).await?;
        if let Some(plan) = asked.call.meter.planned() {
            asked.record_plan(control, plan);
        }
        Ok(found)
    }
}

fn with_timeout(options: Options, timeout: Option<Duration>) -> Options {
    Options { timeout: timeout.or(options.timeout), ..options }
}

fn series_count(answer: &Answer) -> usize {
    match &answer.value {
        Value::Vector(series) | Value::Matrix(series) => series.len(),
        Value::Scalar(..) | Value::String(..) => 1,
    }
}

fn item_count<T>(listed: &Listed<T>) -> usize {
    listed.items.len()
}

/// A look-up as Grafana's variables spell it, such as `label_values({job="api"}, instance)`.
fn call_text(function: &str, query: &SeriesQuery, label: Option<&str>) -> String {
    let matcher = |Matcher { name, op, value, .. }: &Matcher| {
        let op = match op {
            MatchOp::Equal => "=",
            MatchOp::NotEqual => "!=",
            MatchOp::Regex => "=~",
            MatchOp::NotRegex => "!~",
        };
        format!("{name}{op}{value:?}")
    };
    let selectors =
        query.selectors.iter().map(|all| format!("{{{}}}", Vec::from_iter(all.iter().map(matcher)).join(", ")));
    format!("{function}({})", Vec::from_iter(selectors.chain(label.map(str::to_owned))).join(", "))
}
