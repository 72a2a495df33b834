//! TLS on a port.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::Router;
use raftduck_listener::{Certificate, HANDSHAKE_TIME, StalledWrites, WRITE_TIME, acceptor};
use raftduck_wire::certificate::begins_with_tls;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// A client's connection, with or without TLS.
pub(super) type ClientStream = Either<StalledWrites, TlsStream<StalledWrites>>;

#[derive(Clone)]
pub struct Tls {
    certificate: Certificate,
    /// Answers clients that do not use TLS.
    without_tls: Router,
    patience: Duration,
}

impl Tls {
    pub fn new(certificate: Certificate, without_tls: Router) -> Self {
        Self { certificate, without_tls, patience: HANDSHAKE_TIME }
    }

    /// Begins a client's connection. Returns it with the router that answers: `router`, if the client uses TLS.
    pub(super) async fn begin(
        self,
        stream: TcpStream,
        router: Router,
        is_unfinished: Arc<AtomicBool>,
    ) -> io::Result<(ClientStream, Router)> {
        let Self { certificate, without_tls, patience } = self;
        let acceptor = acceptor(&certificate, b"http/1.1");
        let beginning = async {
            let uses_tls = begins_with_tls(&stream).await?;
            let stream = StalledWrites::new(stream, WRITE_TIME, is_unfinished);
            if uses_tls {
                Ok((Either::Right(acceptor.accept(stream).await?), router))
            } else {
                Ok((Either::Left(stream), without_tls))
            }
        };
        timeout(patience, beginning).await?
    }
}

#[cfg(test)]
mod tests;
