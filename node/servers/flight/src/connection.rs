//! A connection's TLS, HTTP/2, token and lifetime.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arrow_flight::flight_service_server::FlightServiceServer;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raftduck_control::{DatabaseName, Gateway};
use raftduck_listener::{Certificate, Connection, HANDSHAKE_TIME, StalledWrites, WRITE_TIME, acceptor};
use tokio::net::TcpStream;
use tokio::sync::SetOnce;
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;
use tracing::debug;

use crate::client::Client;
use crate::service::Service;
use crate::{MESSAGE_BYTES, status};

const CONCURRENT_CALLS: u32 = 32;
/// How long a connection may stay without a valid token.
const LOGIN_TIME: Duration = Duration::from_secs(60);
/// Pings find clients that have vanished.
const PING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn serve(
    stream: TcpStream,
    slot: Arc<Connection>,
    gateway: Gateway,
    certificate: Option<Certificate>,
    stop: CancellationToken,
) {
    let login = Arc::new(Login { gateway, client: SetOnce::new() });
    let admitted = async {
        let client = slot.close.run_until_cancelled(timeout(LOGIN_TIME, login.client.wait())).await;
        if let Some(Ok(client)) = client {
            let _active = slot.work();
            login.gateway.until_removed(client.bearer.clone()).await;
        }
    };
    tokio::select! {
        () = admitted => {}
        served = serve_calls(stream, certificate, login.clone(), stop) => {
            if let Err(error) = served {
                debug!(%error, "a Flight SQL connection failed");
            }
        }
    }
}

async fn serve_calls(
    stream: TcpStream,
    certificate: Option<Certificate>,
    login: Arc<Login>,
    stop: CancellationToken,
) -> Result<(), tower::BoxError> {
    stream.set_nodelay(true)?;
    let stream = StalledWrites::new(stream, WRITE_TIME, Arc::default());
    let stream = match certificate {
        Some(certificate) => {
            Either::Left(timeout(HANDSHAKE_TIME, acceptor(&certificate, b"h2").accept(stream)).await??)
        }
        None => Either::Right(stream),
    };
    let service = service_fn(move |request| {
        let login = login.clone();
        async move { Ok::<_, Infallible>(login.call(request).await.unwrap_or_else(Status::into_http)) }
    });
    let served = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(CONCURRENT_CALLS)
        .keep_alive_interval(PING_INTERVAL)
        .serve_connection(TokioIo::new(stream), service);
    let mut served = pin!(served);
    if let Some(result) = stop.run_until_cancelled(&mut served).await {
        return Ok(result?);
    }
    served.as_mut().graceful_shutdown();
    Ok(served.await?)
}

/// The client that the first valid token of a connection has made.
struct Login {
    gateway: Gateway,
    client: SetOnce<Arc<Client>>,
}

impl Login {
    async fn call(&self, request: Request<Incoming>) -> Result<Response<Body>, Status> {
        let token = token(request.headers());
        let client = self.authenticate(token.as_deref()).await?;
        let is_handshake = request.uri().path().ends_with("/Handshake");
        // tonic buffers one whole message at a time.
        let (reserve, mut received) = (client.reserve()?, 0);
        let request = request.map(|body| {
            Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
                let frame = frame.map_err(|error| Status::aborted(error.to_string()))?;
                received = MESSAGE_BYTES.min(received + frame.data_ref().map_or(0, |data| data.len()));
                reserve(received).map(|()| frame).map_err(status::no_memory)
            })))
        });
        let server = FlightServiceServer::new(Service(client)).max_decoding_message_size(MESSAGE_BYTES);
        let Ok(mut response) = server.oneshot(request).await;
        if is_handshake
            && let Ok(value) = HeaderValue::try_from([b"Bearer ".to_vec(), token.unwrap_or_default()].concat())
        {
            response.headers_mut().insert(AUTHORIZATION, value);
        }
        Ok(response)
    }

    async fn authenticate(&self, token: Option<&[u8]>) -> Result<Arc<Client>, Status> {
        let bearer = self.gateway.authenticate(token).map_err(status::of)?;
        if !self.client.initialized() {
            let session = self.gateway.session(bearer.clone(), "flight", DatabaseName::Own).map_err(status::of)?;
            // Of concurrent first calls, one wins.
            let _ = self.client.set(Arc::new(Client::new(session)));
        }
        let client = self.client.wait().await;
        if client.bearer.caller != bearer.caller {
            return Err(Status::unauthenticated("this connection belongs to another token: open a new one"));
        }
        Ok(client.clone())
    }
}

/// A bearer token, or the password of basic authentication.
fn token(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, value) = str::from_utf8(headers.get(AUTHORIZATION)?.as_bytes()).ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") {
        // Go's client leaves the padding out.
        let pair = BASE64_STANDARD_NO_PAD.decode(value.trim_end_matches('=')).ok()?;
        return pair.splitn(2, |&byte| byte == b':').nth(1).map(<[u8]>::to_vec);
    }
    scheme.eq_ignore_ascii_case("bearer").then(|| value.trim().into())
}
