//! TLS between the processes of a cluster.
//!
//! Workers have a certificate, and whoever connects to one checks it before sending anything. So nobody but a worker
//! gets the cluster token. That token then says who connects, so the other side needs no certificate.
//!
//! Workers are reached at IP addresses, and at names that change. So the certificate is for one name, which has nothing
//! to do with the address: [`NAME`]. An authority must not issue it to anybody else.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use anyhow::Context;
use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::either::Either;
use tonic::codegen::http::Uri;
use tonic::codegen::{Service, StdError};
use tonic::transport::Endpoint;

use crate::certificate::{Certificate, begins_with_tls, certificates, server_config};

/// The name for which every worker's certificate has to be valid.
pub const NAME: &str = "raftduck-worker";
/// The files, as cert-manager writes them into a Secret: the authorities' certificates, the workers' certificate with
/// those of its issuers, and its key.
pub const FILES: [&str; 3] = ["ca.crt", "tls.crt", "tls.key"];
/// How far this machine's clock may be behind the clock of whoever issues a new certificate.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// A connection between two processes, with or without TLS.
pub type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// How the processes of a cluster use TLS.
#[derive(Clone)]
pub struct ClusterTls {
    certificate: Certificate<Settings, 3>,
    is_optional: bool,
}

#[derive(Clone)]
struct Settings {
    accept: Arc<ServerConfig>,
    connect: Arc<ClientConfig>,
}

impl ClusterTls {
    /// Reads the [`FILES`] in `folder`. With `is_optional`, connections without TLS are accepted too, and made where
    /// TLS fails: so a running cluster can begin to use TLS, or stop it, process by process.
    ///
    /// # Errors
    /// Also if other processes with the same files would refuse the certificate.
    pub fn load(folder: &Path, is_optional: bool) -> anyhow::Result<Self> {
        Ok(Self { certificate: Certificate::load(FILES.map(|file| folder.join(file)), settings)?, is_optional })
    }

    /// Like [`load`](Self::load), with the texts of the [`FILES`].
    pub fn new(texts: &[String; 3], is_optional: bool) -> anyhow::Result<Self> {
        Ok(Self { certificate: Certificate::new(texts, settings)?, is_optional })
    }

    /// Whether connections without TLS are still allowed.
    pub fn is_optional(&self) -> bool {
        self.is_optional
    }

    /// Reads the files again whenever one of them changes. New connections use the new ones.
    pub async fn follow(self) {
        self.certificate.follow().await;
    }

    /// The settings for an HTTP client that calls workers.
    pub(crate) fn client_config(&self) -> ClientConfig {
        ClientConfig::clone(&self.certificate.settings().connect)
    }

    /// Begins a connection that a worker has accepted. Without TLS if the other side does not use it: whether that is
    /// allowed depends on the request.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Stream> {
        if !begins_with_tls(&stream).await? {
            return Ok(Either::Left(stream));
        }
        let acceptor = TlsAcceptor::from(self.certificate.settings().accept);
        Ok(Either::Right(acceptor.accept(stream).await?.into()))
    }

    /// Returns what connects to `endpoint` with TLS. A handshake may take `patience`.
    pub(crate) fn connector(&self, endpoint: Endpoint, patience: Duration) -> (Endpoint, Connector) {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(endpoint.get_tcp_nodelay());
        tcp.set_connect_timeout(endpoint.get_connect_timeout());
        // The endpoint's own timeout would include the name lookup.
        (endpoint.connect_timeout(Duration::MAX), Connector { tls: self.clone(), tcp, patience })
    }
}

/// Makes the settings from the texts of the [`FILES`].
fn settings([authorities, certificate, key]: &[String; 3]) -> anyhow::Result<Settings> {
    let verifier = WorkerVerifier::new(authorities).context("ca.crt")?;
    let accept = Arc::new(server_config(certificate, key).context("tls.crt and tls.key")?);
    let chain = certificates(certificate)?;
    if let Some((own, issuers)) = chain.split_first() {
        let verified = verifier.verify_server_cert(own, issuers, &verifier.name, &[], UnixTime::now());
        verified.map_err(|error| anyhow::Error::msg(explain(&error).unwrap_or_default())).context("tls.crt")?;
    }
    let connect = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let connect = connect.with_safe_default_protocol_versions()?;
    let connect = connect.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    Ok(Settings { accept, connect: Arc::new(connect) })
}

/// Checks a certificate for [`NAME`], whatever the address.
#[derive(Debug)]
struct WorkerVerifier {
    verifier: Arc<WebPkiServerVerifier>,
    name: ServerName<'static>,
}

impl WorkerVerifier {
    /// Trusts the authorities' certificates in this text.
    fn new(authorities: &str) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        certificates(authorities)?.into_iter().try_for_each(|authority| roots.add(authority))?;
        let provider = Arc::new(ring::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        Ok(Self { verifier, name: ServerName::try_from(NAME)? })
    }
}

impl ServerCertVerifier for WorkerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |now| self.verifier.verify_server_cert(certificate, issuers, &self.name, ocsp, now);
        // A renewed certificate is used at once. If it were refused as too new, the old one would stay until its end.
        let later = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs()) + CLOCK_SKEW);
        verify(now).or_else(|error| verify(later).map_err(|_| error))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

/// Says what is wrong with the other side's TLS, if that is why a connection failed.
pub fn explain(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref::<io::Error>() {
        return explain(error.get_ref()?);
    }
    Some(match error.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(why) => {
            format!("the worker's certificate has to be from an authority in ca.crt, and for the name {NAME}: {why}")
        }
        rustls::Error::InvalidMessage(_) => "it does not use TLS (--cluster-tls)".to_owned(),
        other => other.to_string(),
    })
}

/// Something accepted a connection, but TLS failed.
#[derive(Debug, thiserror::Error)]
#[error("no TLS: {0}")]
pub struct HandshakeError(String);

/// Makes connections for [`Endpoint`].
#[derive(Clone)]
pub(crate) struct Connector {
    tls: ClusterTls,
    tcp: HttpConnector,
    patience: Duration,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut TaskContext<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}

impl Connector {
    async fn connect(mut self, uri: Uri) -> Result<TokioIo<Stream>, StdError> {
        let stream = self.tcp.call(uri.clone()).await?.into_inner();
        let connector = TlsConnector::from(self.tls.certificate.settings().connect);
        let begun = timeout(self.patience, connector.connect(ServerName::try_from(NAME)?, stream)).await;
        let error = match begun.unwrap_or_else(|late| Err(late.into())) {
            Ok(stream) => return Ok(TokioIo::new(Either::Right(stream.into()))),
            Err(error) => HandshakeError(explain(&error).unwrap_or_else(|| error.to_string())),
        };
        if !self.tls.is_optional {
            return Err(error.into());
        }
        let address = uri.authority().map(|address| address.as_str());
        tracing::warn!(address, %error, "connecting without encryption, since TLS is optional");
        Ok(TokioIo::new(Either::Left(self.tcp.call(uri).await?.into_inner())))
    }
}

#[cfg(test)]
mod tests;
