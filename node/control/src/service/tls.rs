//! TLS on a port.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::Router;
use raftduck_wire::certificate::{self, begins_with_tls, server_config};
use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::WRITE_TIME;
use super::stalled::StalledWrites;
use crate::config::TlsFiles;

/// How long a client may take from its connection to the end of the handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// A client's connection, with or without TLS.
pub(super) type ClientStream = Either<StalledWrites, TlsStream<StalledWrites>>;

/// The certificate with its key.
pub(crate) type Certificate = certificate::Certificate<Arc<ServerConfig>, 2>;

/// Reads the certificate and its key.
pub(crate) fn load_certificate(files: &TlsFiles) -> anyhow::Result<Certificate> {
    Certificate::load([files.certificate.clone(), files.key.clone()], |[certificate, key]| {
        let mut config = server_config(certificate, key)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    })
}

#[derive(Clone)]
pub(crate) struct Tls {
    certificate: Certificate,
    /// Answers clients that do not use TLS.
    without_tls: Router,
    patience: Duration,
}

impl Tls {
    pub(crate) fn new(certificate: Certificate, without_tls: Router) -> Self {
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
        let acceptor = TlsAcceptor::from(certificate.settings());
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
