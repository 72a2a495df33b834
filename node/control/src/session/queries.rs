//! Lists and ends statements and sessions: those that a token may see, or that with a cancel key.

use std::sync::Weak;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use raftduck_cluster::activity::{self, Survey};
use raftduck_cluster::control::Control;
use raftduck_cluster::running::{CancelKey, Selection, SessionStatus, Signal};
use raftduck_query::{Options, Params, Statement, StatementOutcome, StatementRequest};
use raftduck_request::answer::Answer;
use raftduck_request::caller::{Caller, Role};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{CancelAnswer, QueriesAnswer};
use raftduck_wire::proto::store::CancelQuery;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{Inner, Session};
use crate::gateway::Gateway;

/// How long a store may take to forward a cancellation.
const PATIENCE: Duration = Duration::from_secs(1);

/// Tells the list of sessions about this one, without keeping it open.
pub(super) fn status_of(session: Weak<Inner>) -> impl Fn() -> SessionStatus + Send + Sync + 'static {
    move || {
        let Some(session) = session.upgrade() else { return SessionStatus::default() };
        let advisory_locks = session.advisory_locks();
        let state = session.state.lock();
        let (settings, open) = (state.settings(), state.transaction.as_ref().filter(|open| open.is_explicit));
        let application = settings.get("application_name").filter(|name| !name.is_empty());
        SessionStatus {
            application: application.map(|name| format!("{name:.200}")),
            transaction_began: open.map(|open| open.began),
            has_failed: state.has_failed(),
            advisory_locks,
        }
    }
}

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
        let listing = self.0.listed.begin(None, &asked.sql, asked.call.meter.clone());
        let query = self.gateway().control.running.query(listing.statement.clone());
        let StatementOutcome::Answer(answer) = self.query(asked, query).await? else {
            return Err(Problem::new(Code::Internal, "a query has no result"));
        };
        let pieces = answer.pieces.inspect(move |_| {
            let _held = &listing;
        });
        Ok(Answer { pieces: pieces.boxed(), ..answer })
    }

    /// The gateway outside of any transaction. The transactions and waits of this handle are listed as the session's.
    pub(super) fn listed_control(&self) -> Control {
        self.gateway().control.for_session(&self.0.listed)
    }

    /// The session's number in `raftduck.sessions`.
    pub fn pid(&self) -> i32 {
        self.0.listed.pid
    }

    /// A key with the session's pid, by which PostgreSQL's clients cancel its statements.
    pub fn cancel_key(&self) -> CancelKey {
        self.gateway().control.running.cancel_keys.register(self.pid())
    }

    /// Cancelled when the session is terminated. It then refuses everything, and a server closes its connection.
    pub fn terminated(&self) -> CancellationToken {
        self.0.listed.terminated.clone()
    }

    pub(super) fn check_not_terminated(&self) -> Result<(), Problem> {
        if self.0.listed.terminated.is_cancelled() {
            let problem = Problem::new(Code::Cancelled, "the session was terminated");
            return Err(problem.hint("connect again").with_sqlstate("57P01"));
        }
        Ok(())
    }

    /// Cancels the statement of a session on any gateway. Returns whether there is such a session.
    pub async fn cancel_session(&self, pid: i32) -> Result<bool, Problem> {
        self.signal(pid, Signal::Cancel).await
    }

    /// Ends a session on any gateway, and rolls its transaction back. Returns whether there was such a session.
    pub async fn terminate_session(&self, pid: i32) -> Result<bool, Problem> {
        let outcome = self.signal(pid, Signal::Terminate).await;
        if !matches!(outcome, Ok(false)) {
            self.audit("TERMINATE SESSION", "", format!("-- pid {pid}"), outcome.as_ref().err()).await;
        }
        outcome
    }

    async fn signal(&self, pid: i32, signal: Signal) -> Result<bool, Problem> {
        self.confirm_rights().await?;
        self.require(Role::Read)?;
        activity::signal(&self.gateway().control, &self.bearer(), pid, signal).await
    }

    /// The statements that read tables on this gateway. No other process is asked.
    pub fn queries(&self) -> QueriesAnswer {
        let control = &self.gateway().control;
        let queries = control.running.queries(Selection::of(&self.bearer()));
        QueriesAnswer { gateway: control.name.clone(), queries, notes: Vec::new() }
    }

    /// The statements and uploads that run on all gateways.
    pub async fn all_queries(&self) -> QueriesAnswer {
        let (control, selection) = (&self.gateway().control, Selection::of(&self.bearer()));
        let survey = Survey::of_gateways(control, selection).await;
        QueriesAnswer { gateway: control.name.clone(), queries: survey.queries(), notes: survey.gaps }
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
                .hint("its id is in the header X-Request-Id; GET /v1/queries?all=true lists those that run"));
        }
        Ok(CancelAnswer { cancelled, told })
    }
}

impl Gateway {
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
