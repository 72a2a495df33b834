//! What the servers of one gateway share: its tokens, budgets and caches.

use std::ops::Deref;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, join3};
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::changes;
use raftduck_cluster::{catalog, query_log};
use raftduck_duckdb::{FairQueue, QueuePermit};
use raftduck_maintenance::dead_files::collect_dead_files;
use raftduck_maintenance::retention::enforce_retention;
use raftduck_maintenance::views::maintain_views;
use raftduck_model::meta::Meta;
use raftduck_query::Statements;
use raftduck_request::caller::{Auth, Bodies, Caller, CallerLimits};
use raftduck_request::config::Limits;
use raftduck_request::problem::Problem;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::jobs::statements::{self, Runner};
use crate::login::state::Logins;
use crate::session::sources::SourceCommands;

/// One of this many connections is reserved for other tokens than the one that uses all the rest.
const RESERVED_SHARE: usize = 8;

/// A handle of the gateway.
#[derive(Clone)]
pub struct Gateway(Arc<Shared>);

pub struct Shared {
    pub control: Arc<Control>,
    pub auth: Auth,
    pub(crate) logins: Logins,
    pub bodies: Bodies,
    /// Limits the bodies that are parsed at the same time. Each may take [`raftduck_formats::ROWS_BYTES`].
    reading: FairQueue,
    pub(crate) statements: Arc<Statements>,
    /// The shared streams of watched keys and jobs.
    pub(crate) changes: changes::Streams,
    /// Limits the sessions of each caller.
    sessions: CallerLimits,
    /// Limits the event streams of each caller.
    pub streams: CallerLimits,
    /// Statements that continue after their clients have disconnected.
    pub writes: TaskTracker,
    pub source_commands: OnceLock<Arc<dyn SourceCommands>>,
    /// Cancelled when the process is about to stop.
    pub stop: CancellationToken,
}

impl Deref for Gateway {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Gateway {
    pub fn new(control: Arc<Control>, auth: Auth, stop: CancellationToken) -> Self {
        Self(Arc::new(Shared {
            bodies: Bodies::new(control.limits.bodies_bytes),
            // No place is reserved, since parsing does not take long.
            reading: FairQueue::new(control.threads.clamp(1, 4), 0),
            statements: Arc::new(Statements::new(&control, auth.clone())),
            control,
            auth,
            logins: Logins::default(),
            changes: changes::Streams::default(),
            sessions: CallerLimits::default(),
            streams: CallerLimits::default(),
            writes: TaskTracker::new(),
            source_commands: OnceLock::new(),
            stop,
        }))
    }

    #[allow(clippy::unwrap_used)]
    pub fn without_tokens(control: Arc<Control>) -> Self {
        Self::new(control, Auth::load(None, None).unwrap(), CancellationToken::new())
    }

    pub fn limits(&self) -> Limits {
        self.control.limits
    }

    /// Whether every client has all rights, because no tokens are configured.
    pub fn is_open(&self) -> bool {
        self.auth.is_open()
    }

    /// The sessions of one token may use all connections except the reserved ones. There can be more sessions than
    /// connections, because writes continue after their clients have disconnected.
    pub(crate) fn take_place(&self, caller: Caller) -> Result<OwnedSemaphorePermit, Problem> {
        let most = self.control.limits.connections;
        let (reserved, whose) = match caller {
            Caller::Anonymous => (0, ""),
            _ => (most.div_ceil(RESERVED_SHARE), " with this token"),
        };
        let busy = || Problem::busy(format!("too many requests{whose} are in progress")).with_sqlstate("53300");
        self.sessions.try_take(caller, most - reserved, 1).ok_or_else(busy)
    }

    /// The whole catalog, with every change that was acknowledged before the call.
    pub async fn catalog(&self) -> Result<Arc<Meta>, Problem> {
        current_catalog(&self.control).await
    }

    /// Waits until a body of this caller may be parsed.
    pub async fn parsing_turn(&self, caller: Caller, deadline: Instant) -> Result<QueuePermit, Problem> {
        let turn = timeout_at(deadline, self.reading.take(caller.number())).await;
        turn.ok().flatten().ok_or_else(|| Problem::busy("too many request bodies are being read"))
    }

    /// Runs `work` on a thread that may block, as soon as fewer than the allowed number of bodies are being parsed.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        caller: Caller,
        deadline: Instant,
        work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let turn = self.parsing_turn(caller, deadline).await?;
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        match done.await {
            Ok(done) => done,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(error) => Err(Problem::internal(&error)),
        }
    }

    /// Runs the statements of the job queue and does all maintenance, until the gateway stops.
    pub fn run_jobs(self, exports: Option<PathBuf>) -> BoxFuture<'static, ()> {
        let (control, statements, bodies) = (self.control.clone(), self.statements.clone(), self.bodies.clone());
        let jobs = statements::run(Runner { control, statements, bodies, exports }.into(), self.stop.clone());
        Box::pin(async move {
            let retention = enforce_retention(&self.control, &self.statements, &self.bodies);
            let views = maintain_views(&self.control, &self.statements, &self.bodies);
            tokio::join!(
                jobs,
                self.stop.run_until_cancelled(join3(retention, views, collect_dead_files(&self.control)))
            );
        })
    }

    /// Waits until the gateway stops, and then for the writes whose clients have disconnected. No open connection
    /// delays the shutdown for these.
    pub async fn drain(&self) {
        self.stop.cancelled().await;
        self.writes.close();
        let _ = timeout(self.limits().drain_time, self.writes.wait()).await;
        tokio::join!(query_log::flush(&self.control), self.control.audit.flush());
    }
}

pub(crate) async fn current_catalog(control: &Control) -> Result<Arc<Meta>, Problem> {
    control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
    Ok(catalog::newest_view(control, Instant::now() + catalog::FRESH_TIMEOUT).await?.meta.clone())
}
