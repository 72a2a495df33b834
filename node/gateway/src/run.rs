//! The gateway's lifecycle: follow the cluster, serve requests, shut down in order.

use std::time::Duration;

use anyhow::Context;
use futures::future::{BoxFuture, OptionFuture};
use raftduck_control::caller::Auth;
use raftduck_control::{ControlConfig, Gateway};
use raftduck_http::App;
use raftduck_http::service::{Tls, serve, serve_on_own_thread};
use raftduck_listener::load_certificate;
use raftduck_model::meta::MetaError;
use raftduck_wire::listen::bind_when_free;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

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
    let postgres = OptionFuture::from(config.postgres_listen.map(listen)).await.transpose()?;
    let flight = OptionFuture::from(config.flight_listen.map(listen)).await.transpose()?;
    let scrapes = OptionFuture::from(config.metrics_listen.map(listen)).await.transpose()?;
    let auth = Auth::load(config.token.as_deref(), config.tokens_file.as_deref()).context("no tokens")?;
    if auth.is_open() {
        warn!(listen = %config.listen, "no tokens: anyone who reaches the port may do anything");
    }
    let certificate = config.tls.as_ref().map(|files| load_certificate(&files.certificate, &files.key));
    let certificate = certificate.transpose().context("no TLS certificate")?;
    // The view is needed until all requests are drained, so it has a token of its own.
    let ended = CancellationToken::new();
    let (control, mut following) = raftduck_control::start(&config, ended.clone())?;
    let (mut view, mut first_view) = (control.watch(), control.watch());
    info!(listen = %listener.local_addr()?, stores = ?config.stores, "the gateway starts");
    let _tokens = AbortOnDropHandle::new(tokio::spawn(auth.clone().follow()));
    let _renewal = certificate.clone().map(|renewed| AbortOnDropHandle::new(tokio::spawn(renewed.follow())));
    // The archive's last point has to follow the last write.
    let drained = CancellationToken::new();
    let archiver =
        AbortOnDropHandle::new(tokio::spawn(raftduck_control::archive::run(control.clone(), drained.clone())));
    let gateway = Gateway::new(control, auth, stop.clone());
    if let Some(oidc) = config.oidc.clone() {
        gateway.trust(raftduck_auth::oidc::Issuer::new(oidc)?);
    }
    let _audit = AbortOnDropHandle::new(tokio::spawn(gateway.clone().keep_audit_log()));
    let connections = raftduck_sources::Connections::new(config.connections.0.split_whitespace())?;
    let sources = AbortOnDropHandle::new(tokio::spawn(raftduck_sources::serve(gateway.clone(), connections)));
    let app = App::new(gateway.clone(), crate::endpoints);
    let statements = AbortOnDropHandle::new(tokio::spawn(gateway.clone().run_jobs(config.exports)));
    let apart =
        |listener| serve_on_own_thread(listener, raftduck_http::scrapes(app.clone()), config.limits, stop.clone());
    let scraping = scrapes.map(apart).transpose().context("probes and scrapes cannot be served")?;
    let tls = certificate.clone().map(|certificate| Tls::new(certificate, raftduck_http::without_tls(app.clone())));
    let serving = async {
        // Until then, connections wait at the listener. Refused requests would say that the cluster has to be created.
        let known = timeout(FIRST_VIEW_TIME, first_view.wait_for(|view| !view.meta.partitions.is_empty()));
        let _ = stop.run_until_cancelled(known).await;
        let postgres = postgres
            .map(|listener| raftduck_postgres::serve(listener, gateway.clone(), certificate.clone(), stop.clone()));
        let flight =
            flight.map(|listener| raftduck_flight::serve(listener, gateway.clone(), certificate.clone(), stop.clone()));
        let serving = serve(listener, raftduck_http::router(app, &config.cors_origins), tls, config.limits, stop);
        let _ = tokio::join!(
            serving,
            OptionFuture::from(postgres),
            OptionFuture::from(flight),
            gateway.drain(),
            statements,
            sources,
            OptionFuture::from(scraping)
        );
        gateway.control.audit.flush().await;
        drained.cancel();
        archiver.await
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
