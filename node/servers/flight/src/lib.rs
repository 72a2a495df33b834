//! Arrow Flight SQL over the gateway's core.
//!
//! `connection` authenticates a call before its body is read, `service` decodes it, and `turn` runs it.
//!
//! A proxy may send the calls of many clients over one connection, and those of one client to many gateways. So a
//! session is named by an id that the client sends back (`credentials`), and `tickets` are valid on every gateway. Only
//! for a client that sends no id, and is not behind a proxy (`preface`), the connection is the session.

use std::sync::Arc;

use futures::stream::BoxStream;
use raftduck_control::Gateway;
use raftduck_listener::Certificate;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::client::Server;

mod client;
mod connection;
mod credentials;
mod ingest;
mod metadata;
mod parameters;
mod preface;
mod service;
mod sessions;
mod status;
mod tickets;
mod turn;
mod upload;

/// The largest message from a client, also once it is decompressed.
const MESSAGE_BYTES: usize = 64 << 20;

type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Serves until `stop`, then waits for running calls. With a certificate, clients have to use TLS.
pub async fn serve(listener: TcpListener, gateway: Gateway, certificate: Option<Certificate>, stop: CancellationToken) {
    let limits = gateway.limits();
    let server = Arc::new(Server { gateway, sessions: Default::default(), tickets: Default::default() });
    let accepting =
        raftduck_listener::accept(listener, limits.connections, limits.drain_time, stop.clone(), |stream, slot| {
            connection::serve(stream, slot, server.clone(), certificate.clone(), stop.clone())
        });
    tokio::select! {
        () = accepting => {}
        () = server.sweep() => {}
    }
}
