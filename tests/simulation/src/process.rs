//! The process of a store: the worker's replicas and tasks, with log, rows and records in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use raftduck_consensus::Timing;
use raftduck_model::meta::LEVEL;
use raftduck_model::{GroupId, StoreId};
use raftduck_replica::{Config, Member, MemberParts, Membership};
use raftduck_wal::{Options, Round, Wal};
use raftduck_wire::credential::RequireCredential;
use raftduck_wire::http::Space;
use raftduck_wire::rpc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use turmoil::net::TcpListener;

use crate::clock;
use crate::machine::{Machine, Process, cluster, credential};
use crate::network::{Connector, PORT, incoming};
use crate::service::StoreService;

/// Small sizes, so that segments are often started and removed, and entries are read from the disk.
const LOG_OPTIONS: Options =
    Options { segment_bytes: 64 << 10, batch_bytes: 16 << 10, cache_bytes: 16 << 10, queue_bytes: 1 << 20 };
/// With more bytes than this, a group's log is purged even if a follower still needs the entries; it then gets a
/// snapshot. Each entry counts as at least half a KiB.
const LOG_BYTES: u64 = 96 << 10;
/// Above the first limit, clients wait until entries are applied. Above the second, their requests are refused. Each
/// request takes 1 KiB.
const UNAPPLIED_BYTES: usize = 16 << 10;
const ARRIVED_BYTES: usize = 32 << 10;
/// A store that was silent for this long is replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(4);
/// The maximum duration of a sync.
const MAX_SYNC_TIME: Duration = Duration::from_millis(5);
/// The range of the time between two checkpoints.
const CHECKPOINT_INTERVAL: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(1500));
/// How often a process checks for suspensions and full volumes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs until the process is killed.
pub async fn run(machine: Arc<Machine>, membership: Membership) -> anyhow::Result<()> {
    clock::set_offset(machine.clock.clone());
    if let Some(bug) = machine.bug {
        machine.rows.inject(bug);
    }
    let disk = Arc::new(machine.disk.lock().clone());
    let hook = machine.clone();
    let opened = Wal::open_driven(disk, "/log".as_ref(), LOG_OPTIONS, Box::new(move |fatal| hook.log_ended(&fatal)));
    let (wal, log) = opened.context("the log does not open")?;
    let (space_sender, space) = watch::channel(Space::Enough);
    let member = Member::open(MemberParts {
        store: machine.store,
        membership,
        config: config(&machine),
        wal,
        rows: Arc::new(machine.rows.clone()),
        records: Arc::new(machine.records.clone()),
        network: Arc::new(Connector),
        space,
        stop: CancellationToken::new(),
    })?;
    machine.note_durable(&member);
    *machine.process.lock() = Some(Process { member: member.clone(), log });
    tokio::spawn(run_log(machine.clone()));
    tokio::spawn(checkpoint(machine.clone()));
    tokio::spawn(apply_suspensions(machine.clone()));
    tokio::spawn(watch_space(machine.clone(), space_sender, member.groups_changed.clone()));
    member.start().await?;
    tokio::spawn(initialize(member.clone()));
    serve(member, machine).await
}

fn config(machine: &Machine) -> Config {
    Config {
        advertise: machine.address(),
        zone: None,
        level: LEVEL,
        replace_after: REPLACE_AFTER,
        log_bytes: LOG_BYTES,
        max_unapplied_bytes: UNAPPLIED_BYTES,
        max_request_bytes: ARRIVED_BYTES,
        timing: Timing::default(),
        credential: credential(),
        incoming: machine.folder.join("incoming"),
        wall_clock: clock::now,
    }
}

/// Does the log thread's work: again and again, pauses for as long as a sync takes and then writes all waiting
/// requests.
async fn run_log(machine: Arc<Machine>) {
    loop {
        tokio::time::sleep(Duration::from_millis(1) + machine.random.up_to(MAX_SYNC_TIME)).await;
        if clock::elapsed() < *machine.stalled_until.lock() {
            continue;
        }
        let mut process = machine.process.lock();
        let Some(Process { member, log }) = process.as_mut() else { return };
        let mut wrote = false;
        while log.round() == Round::Done {
            wrote = true;
        }
        if wrote {
            machine.note_durable(member);
        }
    }
}

/// Creates the meta group, on its first store, as the bootstrap does. Trying again does nothing.
async fn initialize(member: Arc<Member>) {
    let replicas = member.membership.meta.clone();
    let Some(local) = member.group(GroupId::META) else { return };
    if replicas.first() == Some(&local.replica) && local.group.initialize(replicas).await.is_ok() {
        tracing::info!("the meta group is made");
    }
}

async fn checkpoint(machine: Arc<Machine>) {
    loop {
        tokio::time::sleep(machine.random.between(CHECKPOINT_INTERVAL.0, CHECKPOINT_INTERVAL.1)).await;
        machine.rows.checkpoint();
    }
}

/// Moves this process's time forward, as on a machine that was suspended.
async fn apply_suspensions(machine: Arc<Machine>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let suspension = std::mem::take(&mut *machine.suspension.lock());
        if !suspension.is_zero() {
            clock::add_suspension(suspension);
            tokio::time::advance(suspension).await;
        }
    }
}

/// Reports whether the volume is full.
async fn watch_space(machine: Arc<Machine>, space: watch::Sender<Space>, changed: watch::Sender<()>) {
    loop {
        let now = if machine.full.load(Ordering::Relaxed) { Space::Spent } else { Space::Enough };
        if space.send_replace(now) != now {
            changed.send_replace(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn serve(member: Arc<Member>, machine: Arc<Machine>) -> anyhow::Result<()> {
    let store = rpc::server(StoreService { member: member.clone(), machine });
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let serving = Server::builder()
        .initial_stream_window_size(rpc::WINDOW_BYTES)
        .initial_connection_window_size(rpc::CONNECTION_WINDOW_BYTES)
        .add_service(InterceptedService::new(store, RequireCredential(credential())))
        .add_service(member.host.service())
        .serve_with_incoming(incoming(listener));
    tokio::select! {
        served = serving => served.context("the server ended"),
        () = member.stop.cancelled() => anyhow::bail!("a background task of {} ended", member.store),
    }
}

/// The initial membership, which is on every volume. The first stores have the meta group.
pub fn membership(stores: &[(StoreId, String)], replicas: usize, level: u32) -> Membership {
    let meta = stores
        .iter()
        .take(replicas)
        .zip(1..)
        .map(|((store, _), id)| raftduck_model::meta::Replica { id: raftduck_model::ReplicaId(id), store: *store });
    Membership { cluster: cluster(), level, meta: meta.collect(), seeds: stores.to_vec() }
}
