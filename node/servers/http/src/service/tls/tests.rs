use axum::routing::get;
use raftduck_control::Limits;
use raftduck_wire::certificate::{HANDSHAKE, certificates};
use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use super::super::serve;
use super::*;

/// Files with a certificate and its key, which both flags may name.
const FIRST: &str = include_str!("../../../../../wire/src/certificate/first.pem");
const SECOND: &str = include_str!("../../../../../wire/src/certificate/second.pem");

fn written(text: &str) -> (tempfile::NamedTempFile, Certificate) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let certificate = raftduck_listener::load_certificate(file.path(), file.path()).unwrap();
    (file, certificate)
}

/// Begins TLS on `stream`, as a client that trusts only the certificate in `trusted`.
async fn begin<T: AsyncRead + AsyncWrite + Unpin>(
    stream: T,
    trusted: &str,
) -> io::Result<tokio_rustls::client::TlsStream<T>> {
    let mut roots = RootCertStore::empty();
    roots.add(certificates(trusted).unwrap().remove(0)).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
    connector.connect(ServerName::try_from("localhost").unwrap(), stream).await
}

/// Whether a client that trusts only the certificate in `trusted` accepts this one.
async fn is_accepted(certificate: &Certificate, trusted: &str) -> bool {
    let (client, server) = tokio::io::duplex(16 << 10);
    let acceptor = acceptor(certificate, b"http/1.1");
    let (client, _server) = tokio::join!(begin(client, trusted), acceptor.accept(server));
    client.is_ok()
}

async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> String {
    stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn clients_are_served_with_tls_and_told_without_it_and_unfinished_handshakes_make_room() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
    let answers = |answer: &'static str| Router::new().route("/", get(move || async move { answer }));
    let tls = Tls { patience: Duration::from_secs(600), ..Tls::new(written(FIRST).1, answers("use TLS")) };
    let limits = Limits { connections: 2, ..Limits::default() };
    let serving = tokio::spawn(serve(listener, answers("served"), Some(tls), limits, stop.clone()));
    let mut unfinished = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&[HANDSHAKE, 3, 1]).await.unwrap();
        unfinished.push(stream);
        let encrypted = begin(TcpStream::connect(address).await.unwrap(), FIRST).await.unwrap();
        assert!(ask(encrypted).await.ends_with("\r\n\r\nserved"));
        assert!(ask(TcpStream::connect(address).await.unwrap()).await.ends_with("\r\n\r\nuse TLS"));
    }
    stop.cancel();
    // Unfinished handshakes do not delay the end.
    serving.await.unwrap();
}

#[tokio::test]
async fn a_client_that_never_finishes_its_handshake_is_cut_off() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(&[HANDSHAKE]).await.unwrap();
    let tls = Tls { patience: Duration::from_millis(20), ..Tls::new(written(FIRST).1, Router::new()) };
    let (stream, _) = listener.accept().await.unwrap();
    let error = tls.begin(stream, Router::new(), Arc::default()).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn a_new_certificate_is_used_while_the_process_runs() {
    let (file, certificate) = written(FIRST);
    assert!(is_accepted(&certificate, FIRST).await && !is_accepted(&certificate, SECOND).await);
    let following = tokio::spawn(certificate.clone().follow());
    std::fs::write(file.path(), SECOND).unwrap();
    let seen = async {
        while !is_accepted(&certificate, SECOND).await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), seen).await.unwrap();
    following.abort();
}
