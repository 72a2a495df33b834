//! Leases this gateway's share of all tasks, runs them, and publishes their status.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use raftduck_cluster::source_status::{self, Board, Phase, TaskId, TaskStatus};
use raftduck_control::{Gateway, Problem, archive};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::client::Client;
use crate::definition::Upstream;
use crate::error::{Error, Result};
use crate::state::{self, State, TaskRow};
use crate::task::Task;
use crate::{Sources, files, kafka, postgres};

const TICK: Duration = Duration::from_secs(1);
/// Without any source. The gateway that creates the first one starts it at once.
const IDLE_TICK: Duration = Duration::from_secs(10);
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

pub(crate) async fn run(gateway: Gateway, sources: Arc<Sources>) {
    let mut supervisor =
        Supervisor { gateway: gateway.clone(), sources, held: BTreeMap::new(), presence: None, has_listed: false };
    gateway.stop.run_until_cancelled(supervisor.supervise()).await;
    // They release their leases, so that other gateways go on at once.
    join_all(supervisor.held.into_values().map(|held| held.handle).chain(supervisor.presence)).await;
}

struct Supervisor {
    gateway: Gateway,
    sources: Arc<Sources>,
    held: BTreeMap<TaskId, HeldTask>,
    /// Keeps the lease by which other gateways count this one, while there are sources.
    presence: Option<AbortOnDropHandle<()>>,
    has_listed: bool,
}

struct HeldTask {
    /// The newest [`TaskRow::epoch`]. None once the source is dropped.
    epoch: watch::Sender<Option<u64>>,
    status: watch::Receiver<TaskStatus>,
    stop: CancellationToken,
    handle: AbortOnDropHandle<()>,
}

impl Supervisor {
    async fn supervise(&mut self) {
        loop {
            let is_idle = self.presence.is_none() && self.held.is_empty() && self.has_listed;
            let _ = timeout(if is_idle { IDLE_TICK } else { TICK }, self.sources.changed.notified()).await;
            let has_work = state::exists(&self.gateway.control.view().meta) || !self.held.is_empty();
            if has_work && let Err(problem) = self.balance().await {
                tracing::warn!(error = problem.body().detail, "the list of sources cannot be read");
            }
        }
    }

    async fn balance(&mut self) -> Result<(), Problem> {
        self.held.retain(|_, held| !held.handle.is_finished());
        let board = Board::read(&self.gateway.control).await?;
        let active = board.sources().into_iter().filter(|status| status.phase != Phase::Paused);
        let figures = active.map(|it| (it.source.clone(), it.lag_seconds().unwrap_or_default(), it.error.is_some()));
        self.gateway.control.metrics.sources(&Vec::from_iter(figures));
        let rows = state::tasks(&Client::new(&self.gateway)?, "true", &[]).await?;
        let epochs: BTreeMap<TaskId, u64> = rows.into_iter().map(|row| ((row.id, row.task), row.epoch)).collect();
        self.has_listed = true;
        for (id, held) in &self.held {
            held.epoch.send_replace(epochs.get(id).copied());
        }
        self.presence.take_if(|presence| presence.is_finished() || epochs.is_empty());
        if self.presence.is_none() && !epochs.is_empty() {
            self.presence = Some(AbortOnDropHandle::new(tokio::spawn(be_present(self.gateway.clone()))));
        }
        let share = epochs.len().div_ceil(board.gateways.max(1));
        // The holder of a dropped source's task deletes its status.
        for id in epochs.keys().chain(board.statuses.keys()).filter(|id| !board.leased.contains(id)) {
            let epoch = epochs.get(id).copied();
            if !self.held.contains_key(id) && (self.held.len() < share || epoch.is_none()) {
                self.start(id, epoch, board.statuses.get(id).cloned().unwrap_or_default());
            }
        }
        let own = Vec::from_iter(self.held.values().filter(|held| held.epoch.borrow().is_some()));
        // A copy would have to begin again elsewhere.
        let movable = own.iter().filter(|held| held.status.borrow().phase != Phase::Copying);
        movable.take(own.len().saturating_sub(share)).for_each(|held| held.stop.cancel());
        Ok(())
    }

    fn start(&mut self, id: &TaskId, epoch: Option<u64>, last: TaskStatus) {
        let (epoch, stop) = (watch::Sender::new(epoch), self.gateway.stop.child_token());
        let (reported, status) = watch::channel(last);
        let (gateway, sources) = (self.gateway.clone(), self.sources.clone());
        let runner = Runner { gateway, sources, id: id.clone(), epoch: epoch.subscribe(), status: reported };
        let handle = AbortOnDropHandle::new(tokio::spawn(runner.hold(stop.clone())));
        self.held.insert(id.clone(), HeldTask { epoch, status, stop, handle });
    }
}

async fn be_present(gateway: Gateway) {
    let lease = source_status::gateway_lease(&gateway.control);
    if let Some(Ok(true)) = gateway.stop.run_until_cancelled(lease.acquire()).await {
        gateway.stop.run_until_cancelled(lease.keep()).await;
        lease.release().await;
    }
}

struct Runner {
    gateway: Gateway,
    sources: Arc<Sources>,
    id: TaskId,
    epoch: watch::Receiver<Option<u64>>,
    status: watch::Sender<TaskStatus>,
}

impl Runner {
    /// Works on the task for as long as this gateway has its lease.
    async fn hold(self, stop: CancellationToken) {
        let lease = source_status::task_lease(&self.gateway.control, &self.id);
        let Some(Ok(true)) = stop.run_until_cancelled(lease.acquire()).await else { return };
        let mut reported = self.status.subscribe();
        let publish = async {
            while reported.changed().await.is_ok() {
                let status = reported.borrow_and_update().clone();
                let is_published = source_status::publish(&lease, &self.id, Some(&status)).await;
                let _ = timeout(TICK, reported.clone().wait_for(|now| now.epoch != status.epoch)).await;
                if !is_published {
                    reported.mark_changed();
                }
            }
        };
        tokio::select! {
            () = self.run_until_dropped() => {
                source_status::publish(&lease, &self.id, None).await;
            }
            () = publish => {}
            () = lease.keep() => {}
            () = stop.cancelled() => {}
        }
        lease.release().await;
    }

    async fn run_until_dropped(&self) {
        let mut backoff = FIRST_BACKOFF;
        loop {
            let began = Instant::now();
            let Err(error) = match self.load().await {
                Ok(None) => return,
                Ok(Some(row)) => self.run_epoch(row).await,
                Err(problem) => Err(problem.into()),
            };
            if matches!(error, Error::Superseded) {
                continue;
            }
            tracing::warn!(source = self.status.borrow().source, %error, "a source tries again");
            self.status
                .send_modify(|it| (it.phase, it.error, it.progress) = (Phase::Retrying, Some(error.to_string()), None));
            backoff = if began.elapsed() > MAX_BACKOFF { FIRST_BACKOFF } else { MAX_BACKOFF.min(2 * backoff) };
            let epoch = self.status.borrow().epoch;
            tokio::join!(sleep(FIRST_BACKOFF), async { timeout(backoff, self.superseded(epoch)).await.ok() });
        }
    }

    async fn load(&self) -> Result<Option<TaskRow>, Problem> {
        let (id, task) = &self.id;
        Ok(state::tasks(&Client::new(&self.gateway)?, "id = $1 AND task = $2", &[id, task]).await?.pop())
    }

    async fn superseded(&self, epoch: u64) {
        let _ = self.epoch.clone().wait_for(|newest| newest.is_none_or(|newest| newest > epoch)).await;
    }

    /// Does what the row says, until that is changed.
    async fn run_epoch(&self, row: TaskRow) -> Result<Infallible> {
        self.status.send_modify(|status| describe(status, &row, &self.gateway.control.name));
        let (epoch, is_running) = (row.epoch, row.state == State::Running);
        let mut task = Task::new(Client::new(&self.gateway)?, row, self.status.clone());
        let Err(error) = tokio::select! {
            failed = Box::pin(self.read_upstream(&mut task)), if is_running => failed,
            () = self.superseded(epoch) => Err(Error::Superseded),
        };
        task.client.session.cancel();
        let (Error::Invalid(_) | Error::Fatal(_)) = error else { return Err(error) };
        let commits = task.row.commits;
        drop(task);
        // A former leaseholder may fail only because its successor has moved on.
        if let Some(row) = self.load().await?.filter(|row| (row.epoch, row.commits) == (epoch, commits)) {
            tracing::error!(source = row.source, %error, "a source has stopped");
            Task::new(Client::new(&self.gateway)?, row, self.status.clone()).fail(&error).await?;
        }
        Err(Error::Superseded)
    }

    async fn read_upstream(&self, task: &mut Task) -> Result<Infallible> {
        // Its tables may not have their names yet.
        if archive::is_restoring(&self.gateway.control).await.map_err(Error::transient)? {
            return Err(Error::transient("the cluster is being restored"));
        }
        match &task.row.definition.upstream.clone() {
            Upstream::Kafka(topic) => kafka::run(task, &self.sources.connections, topic).await,
            Upstream::Postgres(publication) => postgres::run(task, &self.sources.connections, publication).await,
            Upstream::Files { path } => files::run(task, path).await,
        }
    }
}

fn describe(status: &mut TaskStatus, row: &TaskRow, gateway: &str) {
    let (phase, error) = match row.state {
        State::Running if (status.phase, status.epoch) == (Phase::Retrying, row.epoch) => {
            (Phase::Retrying, status.error.take())
        }
        State::Running => (Phase::Starting, None),
        State::Paused => (Phase::Paused, None),
        State::Failed => (Phase::Failed, row.error.clone()),
    };
    *status = TaskStatus {
        source: row.source.clone(),
        kind: row.definition.upstream.kind().to_owned(),
        target: row.definition.target.join("."),
        gateway: gateway.to_owned(),
        epoch: row.epoch,
        phase,
        error,
        progress: None,
        complete_to: status.complete_to.or(Some(Timestamp::now())),
        backlog: None,
        records: row.records,
        skipped: row.skipped,
    };
}
