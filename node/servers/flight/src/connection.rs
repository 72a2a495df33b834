//! A connection's TLS, HTTP/2 and lifetime, and who sends each of its calls.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arrow_flight::flight_service_server::FlightServiceServer;
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raftduck_control::caller::{Credential, Peer};
use raftduck_control::{Attempt, Bearer};
use raftduck_listener::{Certificate, Connection, HANDSHAKE_TIME, StalledWrites, WRITE_TIME, acceptor};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;
use tracing::debug;
use uuid::Uuid;

use crate::client::{Client, Server};
use crate::credentials::Credentials;
use crate::service::Service;
use crate::sessions::Identity;
use crate::{MESSAGE_BYTES, preface, status};

const CONCURRENT_CALLS: u32 = 32;
/// How long a connection may stay without a valid token.
const LOGIN_TIME: Duration = Duration::from_secs(60);
/// Pings find clients that have vanished.
const PING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn serve(
    stream: TcpStream,
    slot: Arc<Connection>,
    server: Arc<Server>,
    certificate: Option<Certificate>,
    stop: CancellationToken,
) {
    let (last_bearer, mut bearers) = watch::channel(None);
    let calls = Arc::new(Calls {
        server: server.clone(),
        id: Uuid::new_v4().into(),
        address: stream.peer_addr().ok(),
        last_bearer,
    });
    // The connection counts as idle while the token of its last call is not valid.
    let admitted = async {
        while let Some(Ok(Ok(()))) = slot.close.run_until_cancelled(timeout(LOGIN_TIME, bearers.changed())).await {
            let _active = slot.work();
            loop {
                let Some(bearer) = bearers.borrow_and_update().clone() else { break };
                tokio::select! {
                    () = server.gateway.until_removed(bearer) => break,
                    Ok(()) = bearers.changed() => {}
                }
            }
        }
    };
    tokio::select! {
        () = admitted => {}
        served = serve_calls(stream, certificate, calls, stop) => {
            if let Err(error) = served {
                debug!(%error, "a Flight SQL connection failed");
            }
        }
    }
}

async fn serve_calls(
    stream: TcpStream,
    certificate: Option<Certificate>,
    calls: Arc<Calls>,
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
    let Some(inspected) = stop.run_until_cancelled(preface::inspect(stream)).await else { return Ok(()) };
    let (is_direct, stream) = inspected?;
    let service = service_fn(move |request| {
        let calls = calls.clone();
        async move { Ok::<_, Infallible>(calls.call(request, is_direct).await.unwrap_or_else(Status::into_http)) }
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

/// What the calls of one connection share.
struct Calls {
    server: Arc<Server>,
    id: Arc<Uuid>,
    address: Option<SocketAddr>,
    last_bearer: watch::Sender<Option<Bearer>>,
}

impl Calls {
    async fn call(&self, request: Request<Incoming>, is_direct: bool) -> Result<Response<Body>, Status> {
        let Server { gateway, sessions, .. } = &*self.server;
        let Credentials { token, user, session } = Credentials::of(request.headers());
        let forwarded_for =
            request.headers().get_all("x-forwarded-for").iter().next_back().map(|value| value.as_bytes());
        let agent = request.headers().get("user-agent").map(|value| value.as_bytes());
        let peer = Peer::new(self.address, forwarded_for).with_agent(agent);
        let attempt = Attempt { protocol: "flight", peer, user: user.clone() };
        let bearer = gateway.log_in(attempt, token.as_deref()).await.map_err(status::of)?;
        let user = user.filter(|_| bearer.login.as_ref().is_some_and(|login| login.credential == Credential::Password));
        self.last_bearer.send_replace(Some(bearer.clone()));
        let connection = (is_direct && !preface::is_forwarded(request.headers())).then(|| self.id.clone());
        let has_ids = gateway.has_portable_sessions();
        let identity = match (session.filter(|_| has_ids), &connection) {
            (Some(id), _) => Identity::Session(id),
            (None, Some(id)) => Identity::Connection(**id),
            (None, None) => Identity::Unknown,
        };
        let (caller, removed) = (bearer.caller, gateway.until_removed(bearer.clone()));
        let client = Client { server: self.server.clone(), bearer, identity, connection };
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
        let Ok(mut response) = tokio::select! {
            response = server.oneshot(request) => response,
            () = removed => return Err(status::token_removed()),
        };
        // With an id, a client would leave the state behind that it has on its connection.
        if is_handshake || (has_ids && session.is_none() && !sessions.is_in_use(caller, identity)) {
            Credentials { token, user, session: has_ids.then(Uuid::new_v4) }.offer(response.headers_mut());
        }
        Ok(response)
    }
}
