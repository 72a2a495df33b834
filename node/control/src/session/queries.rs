//! Lists and cancels queries: those that a token may see, or that of the session with a cancel key.

use std::time::Duration;

use raftduck_query::{Options, Params, Statement, StatementOutcome, StatementRequest};
use raftduck_request::answer::Answer;
use uuid::Uuid;

use futures::future::join_all;
use raftduck_cluster::control::Control;
use raftduck_cluster::running::CancelKey;
use raftduck_request::caller::Caller;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{CancelAnswer, QueryInfo};
use raftduck_wire::proto::store::CancelQuery;
use tokio::time::{Instant, sleep_until, timeout};

use super::Session;
use crate::gateway::Gateway;

/// How long a store may take to forward a cancellation.
const PATIENCE: Duration = Duration::from_secs(1);

impl Session {
    /// The request for a query that the gateway runs for the session.
    pub(crate) fn read_request(
        &self,
        statement: &Statement,
        params: Params,
        timeout: Duration,
    ) -> Result<StatementRequest, Problem> {
        self.request(statement, params, &Options { timeout: Some(timeout), ..Options::default() })
    }

    /// Runs such a query. It is listed and can be cancelled like any.
    pub(crate) async fn query_unlogged(&self, asked: &StatementRequest) -> Result<Answer, Problem> {
        let (id, call) = (Uuid::now_v7().to_string().into(), asked.call());
        let running = &self.gateway().control.running;
        match self
            .query(asked, running.begin(id, call.caller, &asked.sql, call.meter.clone(), call.cancelled.clone()))
            .await?
        {
            StatementOutcome::Answer(answer) => Ok(answer),
            _ => Err(Problem::new(Code::Internal, "a query has no result")),
        }
    }

    /// The queries that run on this gateway.
    pub fn queries(&self) -> Vec<QueryInfo> {
        self.gateway().control.running.list(self.bearer().sees_only())
    }

    /// Cancels the queries with this id, on whichever gateway they run.
    pub async fn cancel_query(&self, id: &str) -> Result<CancelAnswer, Problem> {
        let (control, visible_to) = (&self.gateway().control, self.bearer().sees_only());
        let cancelled = control.running.cancel(id, visible_to);
        let caller = visible_to.and_then(|caller| match caller {
            Caller::Token(digest) => Some(digest),
            Caller::Anonymous | Caller::Jobs | Caller::Views | Caller::Sources => None,
        });
        let request = CancelQuery { id: id.to_owned(), caller };
        let told = if cancelled > 0 { 0 } else { forward_cancellation(control, &request).await };
        if cancelled == 0 && told == 0 {
            let id: String = id.chars().take(200).collect();
            return Err(Problem::new(Code::NoSuchQuery, format!("no query of yours with the id {id:?} runs"))
                .hint("its id is in the header X-Request-Id; GET /v1/queries lists those that run"));
        }
        Ok(CancelAnswer { cancelled, told })
    }
}

impl Gateway {
    /// A key for a new session.
    pub fn cancel_key(&self) -> CancelKey {
        self.control.running.cancel_keys.register()
    }

    /// Cancels the statement of the session with this key, on whichever gateway it runs.
    pub async fn cancel_by_key(&self, pid: i32, secret: i32) {
        if let Some((request, turn)) = self.control.running.cancel_keys.cancel(pid, secret, Instant::now()) {
            sleep_until(turn).await;
            forward_cancellation(&self.control, &request).await;
        }
    }
}

/// Has the stores forward the cancellation to all other gateways, and returns their number.
async fn forward_cancellation(control: &Control, request: &CancelQuery) -> u32 {
    let view = control.view();
    let stores = view.connected().filter_map(|store| control.stores.client(store));
    let told = stores.map(|mut store| async move {
        Some(timeout(PATIENCE, store.tell_cancel(request.clone())).await.ok()?.ok()?.into_inner().gateways)
    });
    // This gateway is connected to the stores as well.
    join_all(told).await.into_iter().flatten().max().unwrap_or_default().saturating_sub(1)
}
