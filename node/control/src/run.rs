//! The gateway's lifecycle: follow the cluster, serve requests, shut down in order.

use std::time::Duration;

use anyhow::Context;
use futures::future::{BoxFuture, OptionFuture};
use raftduck_model::meta::MetaError;
use raftduck_wire::listen::bind_when_free;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::api::{self, App};
use crate::caller::Auth;
use crate::catalog::settle_updates;
use crate::config::ControlConfig;
use crate::control::Control;
use crate::jobs::statements::{self, Runner};
use crate::service::{Tls, load_certificate, serve, serve_on_own_thread};

/// Serves until `stop` is cancelled, then drains open requests.
///
/// # Errors
/// If an address cannot be bound, the tokens cannot be read, or DuckDB cannot start.
pub fn run(config: ControlConfig, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    // Boxed, so that programs that await it do not compile all of this crate again.
    Box::pin(serve_until(config, stop))
}

async fn serve_until(config: ControlConfig, stop: CancellationToken) -> anyhow::Result<()> {
    let listener = listen(config.listen).await?;
    let scrapes = OptionFuture::from(config.metrics_listen.map(listen)).await.transpose()?;
    let auth = Auth::load(config.token.as_deref(), config.tokens_file.as_deref()).context("no tokens")?;
    if auth.is_open() {
        warn!(listen = %config.listen, "no tokens: anyone who reaches the port may do anything");
    }
    let certificate = config.tls.as_ref().map(load_certificate).transpose().context("no TLS certificate")?;
    // The view is needed until all requests are drained, so it has a token of its own.
    let ended = CancellationToken::new();
    let (control, mut following) = Control::start(&config, ended.clone())?;
    tokio::spawn(settle_updates(control.clone(), ended.clone()));
    let (mut view, mut first_view) = (control.watch(), control.watch());
    info!(listen = %listener.local_addr()?, stores = ?config.stores, "the gateway starts");
    let _tokens = AbortOnDropHandle::new(tokio::spawn(auth.clone().follow()));
    let _renewal = certificate.clone().map(|renewed| AbortOnDropHandle::new(tokio::spawn(renewed.follow())));
    let app = App::new(control, auth, stop.clone());
    let (control, bodies) = (app.control.clone(), app.bodies.clone());
    let runner = Runner { control, statements: app.statements.clone(), bodies, exports: config.exports };
    let statements = AbortOnDropHandle::new(tokio::spawn(statements::run(runner.into(), stop.clone())));
    let apart = |listener| serve_on_own_thread(listener, api::scrapes(app.clone()), config.limits, stop.clone());
    let scraping = scrapes.map(apart).transpose().context("probes and scrapes cannot be served")?;
    let tls = certificate.map(|certificate| Tls::new(certificate, api::without_tls(app.clone())));
    let (writes, ends) = (app.writes.clone(), stop.clone());
    // Writes whose clients have disconnected. No open connection delays the shutdown for them, so they are awaited
    // here.
    let writing = async {
        ends.cancelled().await;
        writes.close();
        let _ = timeout(config.limits.drain_time, writes.wait()).await;
    };
    let serving = async {
        // Until then, connections wait at the listener. Refused requests would say that the cluster has to be created.
        let known = timeout(FIRST_VIEW_TIME, first_view.wait_for(|view| !view.meta.partitions.is_empty()));
        let _ = stop.run_until_cancelled(known).await;
        let serving = serve(listener, api::router(app, &config.cors_origins), tls, config.limits, stop);
        tokio::join!(serving, writing, statements, OptionFuture::from(scraping))
    };
    let gave_up = tokio::select! {
        _ = serving => None,
        // This release would misread what the stores send from now on.
        Ok(view) = view.wait_for(|view| view.meta.level > config.level) => {
            return Err(MetaError::WrongLevel { level: config.level, cluster: view.meta.level })
                .context("run a newer release of the gateway");
        }
        // The task ended by itself: the cluster has lost the state that this process knows.
        followed = &mut following => Some(followed),
    };
    let followed = match gave_up {
        Some(followed) => followed,
        None => {
            ended.cancel();
            following.await
        }
    };
    followed?.context("start the gateway again")?;
    info!("the gateway ended");
    Ok(())
}

/// How long a gateway that starts waits for a store to report the cluster's state before it answers requests.
const FIRST_VIEW_TIME: Duration = Duration::from_secs(2);
/// The length of the queue of connections that wait to be accepted.
const ACCEPT_QUEUE: u32 = 1_024;

async fn listen(address: std::net::SocketAddr) -> anyhow::Result<TcpListener> {
    bind_when_free(address)
        .await
        .and_then(|socket| socket.listen(ACCEPT_QUEUE))
        .with_context(|| format!("cannot listen on {address}: is another process using it?"))
}
