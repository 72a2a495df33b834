//! The core's door: what one client does, in a connection or in a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_cluster::catalog::temporary::TemporarySchema;
use raftduck_cluster::running::{ListedSession, RunningQuery};
use raftduck_formats::MemoryReserver;
use raftduck_model::access::Privileges;
use raftduck_model::catalog::{DatabaseName, SearchPath};
use raftduck_model::meta::Meta;
use raftduck_query::{
    Options, Params, RequestContext, Statement, StatementError, StatementKind, StatementOutcome, StatementRequest,
};
use raftduck_request::caller::{Bearer, Role, Target};
use raftduck_request::meter::Meter;
use raftduck_request::notice::{Notice, Notices};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::ParsedStatement;
use raftduck_sql::session::SessionStatement;
use tokio::sync::OwnedSemaphorePermit;
use tracing::Instrument;
use uuid::Uuid;

use crate::gateway::{Gateway, current_catalog};
use crate::statement::{self, Description};

mod batch;
mod commands;
mod commit;
mod detached;
mod given_time;
mod held;
mod keys;
mod legacy;
mod locks;
mod logging;
mod portable;
mod prepared;
mod promql;
mod queries;
mod queues;
mod results;
mod rights;
mod script;
mod sequences;
pub(crate) mod sources;
mod state;
#[cfg(test)]
mod tests;
mod transaction;
mod vacuum;

pub use batch::BatchOutcome;
pub use locks::{AdvisoryLock, LockScope};
pub use logging::Refused;
pub use script::{is_chain, leaves_transaction_open, split_script};
use state::State;
pub use state::{BLOCK_SAVEPOINT, TransactionStatus};

/// A handle of a session, which runs one statement at a time. With the last handle, its open transaction is dropped.
#[derive(Clone)]
pub struct Session(Arc<Inner>);

struct Inner {
    gateway: Gateway,
    /// As it has logged in.
    bearer: Arc<Bearer>,
    renewed: Mutex<rights::Renewed>,
    /// Whether it has changed definitions, and rights, that are not settled yet.
    has_changes: AtomicBool,
    changes_rights: AtomicBool,
    temporary: Mutex<Arc<TemporarySchema>>,
    protocol: &'static str,
    database: DatabaseName,
    state: Mutex<State>,
    /// Tells its locks from those of other sessions.
    id: u64,
    locks: Mutex<Option<locks::SessionLocks>>,
    notices: Notices,
    /// See [`Session::logged_failures`].
    failures: Arc<AtomicU64>,
    /// How others see it, cancel its statements and terminate it.
    listed: Arc<ListedSession>,
    _place: OwnedSemaphorePermit,
}

impl Gateway {
    /// Opens a session, unless the token has too many. `protocol` is only for lists and logs.
    pub fn session(&self, bearer: Bearer, protocol: &'static str, database: DatabaseName) -> Result<Session, Problem> {
        let (place, bearer) = (self.take_place(bearer.caller)?, Arc::new(bearer));
        let session = Session(Arc::new_cyclic(|inner| Inner {
            _place: place,
            listed: self.control.running.open(&bearer, protocol, queries::status_of(inner.clone())),
            gateway: self.clone(),
            renewed: Mutex::new((bearer.clone(), None)),
            has_changes: AtomicBool::default(),
            changes_rights: AtomicBool::default(),
            bearer,
            temporary: Mutex::default(),
            protocol,
            database,
            state: Mutex::default(),
            id: Uuid::new_v4().as_u64_pair().1,
            locks: Mutex::default(),
            notices: Notices::default(),
            failures: Arc::default(),
        }));
        session.take_role_settings();
        Ok(session)
    }
}

// The futures of statements are boxed, so that no server compiles all of this crate again.
impl Session {
    pub fn gateway(&self) -> &Gateway {
        &self.0.gateway
    }

    /// The types of a statement's parameters and result. `declared` has DuckDB's names of those that the client knows.
    pub fn describe<'a>(
        &'a self,
        statement: &'a Statement,
        declared: &'a [Option<String>],
    ) -> BoxFuture<'a, Result<Description, Problem>> {
        let given = self.given_time(&Options::default());
        let described = self.or_fail(async move {
            if let StatementKind::Session(command) = &statement.kind {
                return Ok(Description {
                    parameters: declared.to_vec(),
                    schema: self.result_of(command)?.map(|rows| rows.schema()),
                });
            }
            self.confirm_rights().await?;
            let (gateway, asked) = (self.gateway(), self.request(statement, Params::default(), &Options::default())?);
            if declared.contains(&None) {
                Box::pin(self.wait_for_new_columns(&asked)).await?;
            }
            let control = self.control();
            let work = statement::describe(&control, &gateway.statements, &asked, statement, declared);
            Ok(asked.call().cancelled.run_until_cancelled(work).await.unwrap_or(Err(StatementError::Cancelled))?)
        });
        // A client does not run a statement that fails here, so nothing else would log it.
        let log = move |problem: &Problem| self.log(statement.tag(), statement.original()).end(Err(problem));
        Box::pin(async move { described.await.map_err(|problem| self.name_timeout(problem, given)).inspect_err(log) })
    }

    /// Runs a statement. Dropping the future or the result ends a query, but not a write.
    pub fn execute<'a>(
        &'a self,
        statement: &'a Statement,
        params: Params,
        options: Options,
    ) -> BoxFuture<'a, Result<StatementOutcome, Problem>> {
        Box::pin(async move {
            let given = self.given_time(&options);
            let outcome = self.or_fail(self.run(statement, params, options)).await;
            let outcome = outcome.map_err(|problem| self.name_timeout(problem, given));
            self.settle_changes().await;
            outcome
        })
    }

    async fn run(&self, statement: &Statement, params: Params, options: Options) -> Result<StatementOutcome, Problem> {
        let id = options.id.clone().unwrap_or_else(|| Uuid::now_v7().to_string().into());
        self.check_not_terminated()?;
        // A ROLLBACK needs no rights, and so no quorum.
        if statement.tag() != "ROLLBACK" {
            self.confirm_rights().await?;
        }
        self.note_change(statement);
        let mut logged = self.entry(statement.tag(), statement.original()).of_request(&id, &options.meter);
        let running = logged.list_in(&self.0.listed);
        if let StatementKind::Session(command) = &statement.kind {
            if let SessionStatement::Chain(ending) = command {
                return Box::pin(self.chain(*ending, options, logged)).await;
            }
            return results::logged(self.run_command(command, &options).await, logged);
        }
        let asked = async {
            let mut asked = self.request(statement, params, &options)?;
            asked.call.objects = logged.objects.clone();
            asked.call.cancelled = running.cancelled.clone();
            if statement.locks.tables.is_empty() {
                return self.join(asked).await;
            }
            Box::pin(self.lock_and_join(asked, &statement.locks, &options)).await
        };
        let asked = match asked.await {
            Ok(asked) => asked,
            Err(problem) => return results::logged(Err(problem), logged),
        };
        let list = || self.gateway().control.running.query(running);
        if statement.is_read_only() {
            return results::logged(self.query(&asked, list()).await, logged);
        }
        let listed = (!statement.is_plain_insert()).then(list);
        let (session, statement) = (self.clone(), statement.clone());
        self.to_end(async move {
            let _held = (listed, options.reservation);
            results::logged(session.change(&statement, &asked).await, logged)
        })
        .await
    }

    async fn query(&self, asked: &StatementRequest, listed: RunningQuery) -> Result<StatementOutcome, Problem> {
        self.store_if_read(asked).await?;
        let control = self.control();
        let work = statement::run(&control, &self.gateway().statements, asked);
        let mut outcome = listed.run(work).await.unwrap_or(Err(StatementError::Cancelled))?;
        if let StatementOutcome::Answer(mut answer) = outcome {
            answer.pieces = listed.answer(results::with_timeout(answer.pieces, asked));
            outcome = StatementOutcome::Answer(answer);
        }
        Ok(outcome)
    }

    /// Runs a write on a task of its own. It continues if the client disconnects, since it may have to clean up.
    async fn to_end<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Problem>> + Send + 'static,
    ) -> Result<T, Problem> {
        self.gateway().writes.spawn(work.in_current_span()).await.map_err(|error| Problem::internal(&error))?
    }

    /// Every statement for the database passes here.
    fn request(&self, statement: &Statement, params: Params, options: &Options) -> Result<StatementRequest, Problem> {
        self.require_to_run(statement)?;
        if statement.advances_sequences() {
            self.require(Role::Write)?;
        }
        if let Some(ParsedStatement::Select { explain: Some(_), .. } | ParsedStatement::ExplainWrite(_)) =
            statement.head().map(Arc::as_ref)
            && self.0.bearer.scope.is_some()
        {
            // A plan names and counts the rows behind a view.
            self.bearer().check_unlimited(Role::Read, "use EXPLAIN")?;
        }
        let (Inner { gateway, notices, listed, .. }, bearer) = (&*self.0, self.bearer());
        let beside = options.reservation.as_ref().map_or(0, |reservation| reservation.bytes());
        let call = RequestContext {
            key: options.key.clone(),
            cancelled: listed.cancelled().child_token(),
            notices: notices.clone(),
            room: bearer.bounds.within(gateway.bodies.growing(bearer.caller, beside)?),
            ..self.context(options.meter.clone())
        };
        Ok(StatementRequest::new(statement, params, options, call)?)
    }

    fn context(&self, meter: Meter) -> RequestContext {
        let (bearer, settings) = (Bearer::clone(&self.bearer()), self.0.state.lock().settings());
        RequestContext {
            settings,
            database: self.0.database,
            temporary: self.0.temporary.lock().clone(),
            ..RequestContext::of(bearer, meter)
        }
    }

    pub fn search_path(&self) -> SearchPath {
        self.context(Meter::default()).search_path()
    }

    /// Checks that the session may now do with tables what this role may.
    pub(crate) fn require(&self, role: Role) -> Result<(), Problem> {
        let bearer = self.bearer();
        self.admit(role, if bearer.has_tables() { Ok(()) } else { bearer.check_unlimited(Role::Read, "use tables") })
    }

    /// The same for a statement. EXPLAIN needs the role of its write, but a read-only transaction allows it.
    fn require_to_run(&self, statement: &Statement) -> Result<(), Problem> {
        let role = statement.required_role();
        self.require(if statement.is_read_only() { Role::Read } else { role })?;
        self.bearer().role.require(role)
    }

    /// The same for keys and queues.
    fn require_for(&self, needed: Privileges, target: Target<'_>) -> Result<(), Problem> {
        let role = if needed == Privileges::SELECT { Role::Read } else { Role::Write };
        self.admit(role, self.bearer().check_for(target, Some(needed)))
    }

    fn admit(&self, role: Role, in_scope: Result<(), Problem>) -> Result<(), Problem> {
        self.check_not_terminated()?;
        if !self.gateway().auth.is_current(&self.0.bearer) {
            return Err(Problem::new(Code::Unauthorized, "the token was removed or changed").hint("connect again"));
        }
        self.current_bearer()?;
        in_scope?;
        self.check_advisory_locks()?;
        self.bearer().role.require(role)?;
        let state = self.0.state.lock();
        state.check_not_failed()?;
        if role > Role::Read && state.settings().is_read_only() {
            return Err(Problem::new(Code::BadStatement, "the transaction is read-only").with_sqlstate("25006"));
        }
        Ok(())
    }

    /// An error fails the open transaction.
    async fn or_fail<T>(&self, work: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
        work.await.map_err(Problem::abridged).inspect_err(|_| self.fail())
    }

    /// The catalog as the token may see it, with every change that was acknowledged before the call.
    pub async fn catalog(&self) -> Result<Arc<Meta>, Problem> {
        self.require(Role::Read)?;
        self.finish_rollback().await;
        let meta = current_catalog(&self.control()).await?;
        Ok(self.context(Meter::default()).visible_catalog(&meta))
    }

    /// The same without asking, so it may lack what another gateway has just changed.
    pub fn known_catalog(&self) -> Arc<Meta> {
        let meta = self.control().view().meta.clone();
        let context = self.context(Meter::default());
        // Only a limited token must not learn what exists. A copy for each statement of a user would take too long.
        if context.bearer.scope.is_some() { context.visible_catalog(&meta) } else { meta }
    }

    /// The version of [`Self::known_catalog`].
    pub fn catalog_version(&self) -> u64 {
        self.gateway().control.catalog_version()
    }

    /// Stores a statement in the cluster, and returns the id by which any client can run it.
    pub fn store_statement<'a>(&'a self, sql: &'a str) -> BoxFuture<'a, Result<String, Problem>> {
        Box::pin(async move {
            self.require(Role::Write)?;
            self.bearer().check_unlimited(Role::Write, "store statements")?;
            let (gateway, options) = (self.gateway(), Options::default());
            let call = RequestContext::of(Bearer::clone(&self.bearer()), options.meter.clone());
            let asked = StatementRequest::new(&Statement::parse(sql)?, Params::default(), &options, call)?;
            gateway.statements.keep(&gateway.control, &asked).await
        })
    }

    /// The text of a stored statement.
    pub async fn stored_statement(&self, id: &str) -> Result<String, Problem> {
        self.require(Role::Read)?;
        let gateway = self.gateway();
        gateway.statements.text(&gateway.control, id, gateway.control.deadline()).await
    }

    /// Cancels the statement that runs, and the results that are still open.
    pub fn cancel(&self) {
        self.0.listed.cancel();
    }

    pub fn take_notices(&self) -> Vec<Notice> {
        self.0.notices.take()
    }

    /// A budget for a server's buffers, which is to be called with their total size.
    pub fn reserve(&self) -> Result<MemoryReserver, Problem> {
        Ok(self.bearer().bounds.within(self.gateway().bodies.growing(self.bearer().caller, 0)?))
    }
}
