//! Arrow Flight SQL over the gateway's core. A TCP connection is one session.
//!
//! `connection` authenticates a call before its body is read, `service` decodes it, and `client` runs it.

use raftduck_control::Gateway;
use raftduck_listener::Certificate;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

mod client;
mod connection;
mod ingest;
mod metadata;
mod parameters;
mod service;
mod status;
mod upload;

/// The largest message from a client, also once it is decompressed.
const MESSAGE_BYTES: usize = 64 << 20;

/// Serves until `stop`, then waits for running calls. With a certificate, clients have to use TLS.
pub async fn serve(listener: TcpListener, gateway: Gateway, certificate: Option<Certificate>, stop: CancellationToken) {
    let limits = gateway.limits();
    raftduck_listener::accept(listener, limits.connections, limits.drain_time, stop.clone(), move |stream, slot| {
        connection::serve(stream, slot, gateway.clone(), certificate.clone(), stop.clone())
    })
    .await;
}
