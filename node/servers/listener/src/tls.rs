//! The gateway's certificate, which all its ports share.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raftduck_wire::certificate::{self, server_config};
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

/// How long a client may take from its connection to the end of the handshake.
pub const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// The certificate with its key.
pub type Certificate = certificate::Certificate<Arc<ServerConfig>, 2>;

/// Reads the certificate and its key.
pub fn load_certificate(certificate: &Path, key: &Path) -> anyhow::Result<Certificate> {
    Certificate::load([certificate.to_owned(), key.to_owned()], |[certificate, key]| {
        Ok(Arc::new(server_config(certificate, key)?))
    })
}

/// Accepts a connection of the protocol `alpn`. Call it for each connection, since the certificate may be renewed.
pub fn acceptor(certificate: &Certificate, alpn: &[u8]) -> TlsAcceptor {
    let mut config = Arc::unwrap_or_clone(certificate.settings());
    config.alpn_protocols = vec![alpn.to_vec()];
    Arc::new(config).into()
}
