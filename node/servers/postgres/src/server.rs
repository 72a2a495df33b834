//! Accepts connections, and takes each from its first byte to its end.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_control::Gateway;
use raftduck_listener::{Certificate, HANDSHAKE_TIME, accept};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::backend::Backend;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::socket::STARTUP_BYTES;
use crate::startup::{Request, negotiate};

/// Probes keep load balancers from dropping a connection during a long statement. They also find a client that has
/// vanished, soon enough for those who wait for its transaction.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(4)).with_interval(Duration::from_secs(2)).with_retries(5);

/// Serves until `stop`, then lets open statements and transactions end. With a certificate, clients have to use TLS.
pub fn serve(
    listener: TcpListener,
    gateway: Gateway,
    certificate: Option<Certificate>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let limits = gateway.limits();
    let server = Arc::new(Server { gateway, certificate, stop: stop.clone() });
    // Boxed, so that the caller does not compile this crate's futures again.
    Box::pin(accept(listener, limits.connections, limits.drain_time, stop, move |stream, place| {
        let server = server.clone();
        async move {
            let opening = place.close.run_until_cancelled(timeout(HANDSHAKE_TIME, server.open(stream)));
            match opening.await {
                Some(Ok(Ok(Some(connection)))) => {
                    // A session has state, so it is not closed to make room for another.
                    let _active = place.work();
                    connection.run(&server.gateway, &server.stop).await;
                }
                Some(Ok(Err(Error { message, .. }))) => {
                    debug!(error = message, "a PostgreSQL connection did not begin")
                }
                _ => {}
            }
        }
    }))
}

struct Server {
    gateway: Gateway,
    certificate: Option<Certificate>,
    stop: CancellationToken,
}

impl Server {
    /// Returns `None` if the client was refused, or only came to cancel a statement.
    async fn open(&self, stream: TcpStream) -> Result<Option<Connection>> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        let (mut socket, request) = negotiate(stream, self.certificate.as_ref()).await?;
        let refusal = match request {
            Request::Cancel { pid, secret } => {
                self.gateway.cancel_by_key(pid, secret).await;
                None
            }
            Request::TooLarge { length } => Some(socket.refuse("a startup message", STARTUP_BYTES, length)),
            Request::Session(startup) => match startup.log_in(&mut socket, &self.gateway).await {
                Ok(session) => return Connection::new(socket, Backend { session }).map(Some),
                Err(error) => {
                    self.gateway.control.metrics.postgres_error(error.sqlstate);
                    Some(error)
                }
            },
        };
        socket.close(refusal).await;
        Ok(None)
    }
}
