//! TLS that trusts one certificate. The gateways' is for a name that only their clients know, and from any authority.

use std::sync::Arc;

use anyhow::Context;
use raftduck_wire::certificate::certificates;
use raftduck_wire::client::direct;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

/// A client for servers that have the key of the first certificate in `pem`.
pub(super) fn client(pem: &str) -> anyhow::Result<reqwest::ClientBuilder> {
    let certificate = certificates(pem)?.into_iter().next().context("tls.crt is empty")?;
    let provider = Arc::new(ring::default_provider());
    let pinned = Arc::new(Pinned { certificate, algorithms: provider.signature_verification_algorithms });
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.dangerous().with_custom_certificate_verifier(pinned).with_no_client_auth();
    Ok(direct().tls_backend_preconfigured(config))
}

#[derive(Debug)]
struct Pinned {
    certificate: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _issuers: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if *certificate == self.certificate {
            return Ok(ServerCertVerified::assertion());
        }
        Err(Error::General("the gateway does not have the certificate of spec.control.tls yet".to_owned()))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};

    use raftduck_wire::certificate::server_config;

    use super::*;

    const OURS: &str = include_str!("../../../node/wire/src/certificate/first.pem");
    const OTHER: &str = include_str!("../../../node/wire/src/certificate/second.pem");

    #[tokio::test]
    async fn only_the_server_with_the_certificate_gets_a_request() {
        for (served, is_trusted) in [(OURS, true), (OTHER, false)] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("https://{}", listener.local_addr().unwrap());
            let tls = rustls::ServerConnection::new(Arc::new(server_config(served, served).unwrap())).unwrap();
            std::thread::spawn(move || {
                let mut stream = BufReader::new(rustls::StreamOwned::new(tls, listener.accept()?.0));
                while stream.read_line(&mut String::new())? > 2 {}
                stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            });
            let answer = client(OURS).unwrap().build().unwrap().get(url).send().await;
            assert_eq!(answer.is_ok(), is_trusted, "{answer:?}");
        }
    }
}
