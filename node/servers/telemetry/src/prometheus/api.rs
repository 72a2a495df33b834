//! Prometheus' HTTP API: PromQL, and the look-ups of series and labels.

use axum::Router;
use axum::extract::{Request, State};
use axum::routing::{MethodRouter, get};
use raftduck_control::promql::{PromQuery, SeriesQuery, Times, Value};
use raftduck_control::{Options, Problem, Role, Session};
use raftduck_http::uri::Names;
use raftduck_http::{Answered, App, Protocol, bad, json, meter, request_id, session};
use serde_json::json;

use crate::batch::Budget;
use parameters::{Parameters, unescape};
use response::{Annotations, Metric, QueryData, Sequence, success};

mod exemplars;
mod parameters;
mod response;

/// Clients choose by the version which parameters and which syntax they use.
const PROMETHEUS_VERSION: &str = "3.0.0";

pub(crate) fn protocol() -> Protocol {
    let build = json!({"version": PROMETHEUS_VERSION, "revision": concat!("raftduck-", env!("CARGO_PKG_VERSION"))});
    let routes = Router::new()
        .route("/api/v1/query", get(query).post(query))
        .route("/api/v1/query_range", get(query_range).post(query_range))
        .route("/api/v1/query_exemplars", get(query_exemplars).post(query_exemplars))
        .route("/api/v1/series", get(series).post(series))
        .route("/api/v1/labels", get(label_names).post(label_names))
        .route("/api/v1/label/{name}/values", get(label_values).post(label_values))
        .route("/api/v1/status/buildinfo", constant(build))
        // A cluster stores no metadata and evaluates no rules, but Grafana asks for them.
        .route("/api/v1/metadata", constant(json!({})))
        .route("/api/v1/rules", constant(json!({"groups": []})))
        .route("/api/v1/alerts", constant(json!({"alerts": []})));
    Protocol { routes, public: Router::new(), refusal: response::refusal }
}

fn constant(data: serde_json::Value) -> MethodRouter<App> {
    let body = json!({"status": "success", "data": data});
    get(move || std::future::ready(json(&body)))
}

/// A request whose parameters were read.
struct Call {
    session: Session,
    options: Options,
    parameters: Parameters,
    budget: Budget,
}

impl Call {
    async fn read(app: &App, mut request: Request) -> Result<Self, Problem> {
        let session = session(&request)?;
        session.bearer().role.require(Role::Read)?;
        let (parameters, reservation) = Parameters::read(app, &mut request).await?;
        let (id, timeout) = (Some(request_id(&request)), parameters.timeout()?);
        let options = Options { id, timeout, meter: meter(&request), ..Options::default() };
        let budget = Budget::new(reservation, session.bearer().bounds.memory);
        Ok(Self { session, options, parameters, budget })
    }

    async fn series_query(&self) -> Result<SeriesQuery, Problem> {
        let Self { session, options, parameters, .. } = self;
        let ((start, end), limit, texts) = (parameters.period()?, parameters.limit()?, parameters.matches());
        let selectors = run_blocking(session, move || parameters::selectors(&texts)).await?;
        Ok(SeriesQuery { selectors, start, end, limit, timeout: options.timeout })
    }

    async fn evaluate(self, times: Times) -> Answered {
        let Self { session, options, parameters, budget } = self;
        let (text, limit) = (parameters.required("query")?.to_owned(), parameters.limit()?.unwrap_or(usize::MAX));
        let query = PromQuery { text, times, lookback: parameters.lookback()?, timeout: options.timeout };
        let mut answer = session.promql(query, options).await?;
        let mut annotations = Annotations { warnings: answer.warnings, infos: answer.infos };
        if let Value::Vector(series) | Value::Matrix(series) = &mut answer.value {
            annotations = annotations.truncated_if(series.len() > limit);
            series.truncate(limit);
        }
        let value = answer.value;
        Ok(run_blocking(&session, move || success(QueryData(&value), annotations, budget)).await?)
    }
}

/// For compiling regular expressions and writing JSON, both of which may take long.
async fn run_blocking<T: Send + 'static>(
    session: &Session,
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let (gateway, caller) = (session.gateway(), session.bearer().caller);
    gateway.run_blocking(caller, gateway.control.deadline(), work).await
}

async fn query(State(app): State<App>, request: Request) -> Answered {
    let call = Call::read(&app, request).await?;
    let times = call.parameters.instant()?;
    call.evaluate(times).await
}

async fn query_range(State(app): State<App>, request: Request) -> Answered {
    let call = Call::read(&app, request).await?;
    let times = call.parameters.range()?;
    call.evaluate(times).await
}

async fn query_exemplars(State(app): State<App>, request: Request) -> Answered {
    let Call { session, options, parameters, mut budget } = Call::read(&app, request).await?;
    let (text, period) = (parameters.required("query")?.to_owned(), parameters.period()?);
    let queries = run_blocking(&session, move || exemplars::queries(&text, period)).await?;
    let found = exemplars::select(&session, &queries, &options, &mut budget).await?;
    Ok(run_blocking(&session, move || success(found, Annotations::default(), budget)).await?)
}

async fn series(State(app): State<App>, request: Request) -> Answered {
    let call = Call::read(&app, request).await?;
    let query = call.series_query().await?;
    if query.selectors.is_empty() {
        return Err(bad("no match[] parameter provided").into());
    }
    let Call { session, options, budget, .. } = call;
    let found = session.series(query, options).await?;
    let annotations = Annotations::default().truncated_if(found.is_truncated);
    Ok(run_blocking(&session, move || success(Sequence(found.items.iter().map(Metric)), annotations, budget)).await?)
}

async fn label_names(State(app): State<App>, request: Request) -> Answered {
    labels(&app, None, request).await
}

async fn label_values(State(app): State<App>, Names(name): Names<String>, request: Request) -> Answered {
    labels(&app, Some(unescape(&name).unwrap_or(name)), request).await
}

/// The values of a label, or without one the names of all.
async fn labels(app: &App, name: Option<String>, request: Request) -> Answered {
    let call = Call::read(app, request).await?;
    let query = call.series_query().await?;
    let Call { session, options, budget, .. } = call;
    let found = match name {
        Some(name) => session.label_values(name, query, options).await?,
        None => session.label_names(query, options).await?,
    };
    let annotations = Annotations::default().truncated_if(found.is_truncated);
    Ok(run_blocking(&session, move || success(found.items, annotations, budget)).await?)
}
