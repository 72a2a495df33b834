//! TCP and TLS, as a connection's options ask.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_platform_verifier::BuilderVerifierExt;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::connection::{Address, Connection};
use crate::error::{Error, Result};

/// For connecting and logging in.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(10);
pub(crate) const VERIFY_FULL: &str = "verify-full";
const KEEPALIVE: Duration = Duration::from_secs(10);

pub(crate) type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

pub(crate) async fn connect(address: &Address) -> Result<TcpStream> {
    let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The option `sslmode`. A certificate among the options asks for all checks.
pub(crate) fn ssl_mode<'a>(connection: &'a Connection, default: &'a str) -> &'a str {
    let has_certificate = connection.option("sslrootcert").or(connection.option("sslcert")).is_some();
    connection.option("sslmode").unwrap_or(if has_certificate { VERIFY_FULL } else { default })
}

pub(crate) async fn encrypt(stream: TcpStream, connection: &Connection, address: &Address) -> Result<Socket> {
    let config = tls_config(connection, ssl_mode(connection, "prefer"));
    let name = ServerName::try_from(address.host.clone()).map_err(Error::transient)?;
    let connector = TlsConnector::from(Arc::new(config.map_err(Error::transient)?));
    Ok(Either::Right(Box::new(connector.connect(name, stream).await?)))
}

/// As in libpq, the server's certificate is also checked whenever its authority is named.
pub(crate) fn tls_config(connection: &Connection, mode: &str) -> anyhow::Result<ClientConfig> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let checks_name = mode == VERIFY_FULL;
    let verifier = |trusted| Arc::new(Verifier { algorithms, trusted, checks_name });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = match connection.option("sslrootcert") {
        None if !mode.starts_with("verify") => builder.dangerous().with_custom_certificate_verifier(verifier(None)),
        None | Some("system") => builder.with_platform_verifier()?,
        Some(path) => builder.dangerous().with_custom_certificate_verifier(verifier(Some(certificates(path)?))),
    };
    let Some(chain) = connection.option("sslcert") else { return Ok(builder.with_no_client_auth()) };
    let path = connection.option("sslkey").unwrap_or(chain);
    let key = PrivateKeyDer::from_pem_file(path).with_context(|| format!("{path} has no private key"))?;
    Ok(builder.with_client_auth_cert(certificates(chain)?, key)?)
}

fn certificates(path: &str) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    all.with_context(|| format!("cannot read the certificates in {path}"))
}

/// Checks a server as libpq does.
#[derive(Debug)]
struct Verifier {
    algorithms: WebPkiSupportedAlgorithms,
    /// Without these, any server will do.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // OpenSSL marks a self-signed certificate as an authority's, which rustls accepts from no server.
        if let Some(trusted) = self.trusted.as_ref().filter(|trusted| !trusted.iter().any(|it| it == own)) {
            let (own, mut roots) = (ParsedCertificate::try_from(own)?, RootCertStore::empty());
            roots.add_parsable_certificates(trusted.iter().cloned());
            verify_server_cert_signed_by_trust_anchor(&own, &roots, intermediates, now, self.algorithms.all)?;
            if self.checks_name {
                verify_server_name(&own, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
