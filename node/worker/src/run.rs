//! The worker's lifecycle: open the volume, serve, rejoin the cluster, shut down in order.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::middleware::from_fn;
use futures::future::BoxFuture;
use raftduck_wire::credential::RequireCredential;
use raftduck_wire::listen::bind_when_free;
use raftduck_wire::proto::peer::peer_server::PeerServer;
use raftduck_wire::rpc;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use crate::admin;
use crate::config::WorkerConfig;
use crate::join::{Worker, invite};
use crate::server::encryption::require_encryption;
use crate::server::incoming::{FIRST_BYTE_TIMEOUT, incoming};
use crate::server::service::StoreService;
use crate::volume::{Volume, VolumeError, retry_while_locked};

/// How long a process that is told to end may take to transfer its leaderships. Each takes about 25 ms.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long open calls may take to finish after the last leadership was transferred.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval and timeout of keep-alive pings. So the queries of a gateway that has frozen or vanished end after twice
/// this time, whatever their timeouts are.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Serves until `stop` is cancelled, then transfers its leaderships to other stores and returns.
///
/// # Errors
/// If the volume, the log or the rows cannot be opened, or if the worker cannot listen on its address.
pub fn run(config: WorkerConfig, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    // Boxed, so that programs that await this future do not compile the whole worker again.
    Box::pin(serve_until(config, stop))
}

async fn serve_until(config: WorkerConfig, stop: CancellationToken) -> anyhow::Result<()> {
    raftduck_consensus::exclude_pauses();
    let in_use = || format!("cannot listen on {}: is another process using it?", config.listen);
    let socket = bind_when_free(config.listen).await.with_context(in_use)?;
    let open = || Volume::open(&config.data, config.level);
    let mut volume = retry_while_locked(open, |error| matches!(error, VolumeError::InUse(_)))?;
    let cluster_addresses = invite::set_aside_if_retired(&mut volume, &config).await?;
    // The port starts to listen only here. Stores that start together ask each other in `set_aside_if_retired`. A
    // refused connection fails at once, but a connection to a port that listens would wait for an answer.
    let listener = socket.listen(ACCEPT_BACKLOG).with_context(in_use)?;
    tracing::info!(store = %volume.store(), data = %config.data.display(), listen = %config.listen, "worker starts");
    // The store still transfers its leaderships after `stop`, so its tasks have a signal of their own.
    let ended = CancellationToken::new();
    let worker = Arc::new(Worker::new(volume, config, ended.clone()));
    let serving = tokio::spawn(serve(listener, worker.clone(), ended.clone()));
    let joined = async {
        if worker.resume().await?.is_none() {
            if cluster_addresses.is_empty() {
                tracing::info!(
                    "this store is empty and waits for `raftduck bootstrap`: to add it to a cluster that is there \
                     already, start the worker with --join"
                );
            } else {
                invite::join(worker.clone(), cluster_addresses).await?;
            }
        }
        std::future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        () = stop.cancelled() => {}
        failed = joined => return failed,
        // The store halted or one of its tasks ended, so no leadership can be transferred.
        () = ended.cancelled() => anyhow::bail!(
            "the store halted: see the errors above. Free space if the volume is full, then start the worker again: it \
             recovers"
        ),
    }
    if let Some(store) = worker.opened() {
        if timeout(LEADER_TRANSFER_TIMEOUT, store.member.transfer_leaderships()).await.is_err() {
            tracing::warn!("not every leader could be handed over in time: the others elect theirs");
        }
        store.member.host.shutdown().await;
        let store = store.clone();
        let closing = tokio::task::spawn_blocking(move || {
            store.engine.close();
            store.member.wal.close();
        });
        let _ = closing.await;
    }
    ended.cancel();
    let _ = timeout(DRAIN_TIMEOUT, serving).await;
    tracing::info!("worker ended");
    Ok(())
}

/// The most connections that wait to be accepted.
const ACCEPT_BACKLOG: u32 = 1_024;

/// How many calls a gateway or store may cancel before this store has looked at them. Beyond that, the connection is
/// closed with all other calls on it. A gateway under load cancels hundreds at once if this store is slow.
const MAX_PENDING_RESETS: usize = 16 << 10;

async fn serve(
    listener: TcpListener,
    worker: Arc<Worker>,
    ended: CancellationToken,
) -> Result<(), tonic::transport::Error> {
    let service = StoreService::new(worker.clone());
    let peers = PeerServer::new(service.clone())
        .max_decoding_message_size(rpc::MESSAGE_BYTES)
        .max_encoding_message_size(rpc::MESSAGE_BYTES);
    let guard = RequireCredential(worker.config.credential.clone());
    let (tls, extra_routes) = (worker.config.credential.tls().cloned(), worker.config.extra_routes.clone());
    let mut http = Routes::from(admin::router(worker).merge(extra_routes));
    http = http.add_service(InterceptedService::new(rpc::server(service), guard)).add_service(peers);
    if tls.as_ref().is_some_and(|tls| !tls.is_optional()) {
        http = http.into_axum_router().layer(from_fn(require_encryption)).into();
    }
    Server::builder()
        .accept_http1(true)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .initial_stream_window_size(rpc::WINDOW_BYTES)
        .initial_connection_window_size(rpc::CONNECTION_WINDOW_BYTES)
        .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
        .add_routes(http)
        .serve_with_incoming_shutdown(incoming(listener, FIRST_BYTE_TIMEOUT, tls), ended.cancelled_owned())
        .await
}
