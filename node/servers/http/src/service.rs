//! The HTTP server. It limits the number of connections, closes stalled ones, and drains requests at shutdown.
//!
//! Only HTTP/1.1: HTTP/2 multiplexes requests, so each of these limits would be needed again per stream. Proxies speak
//! HTTP/1.1 to their backends.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use raftduck_control::{Limits, Session};
use raftduck_listener::{ActiveRequest, Connection, StalledWrites, WRITE_TIME, accept};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;
use tracing::{debug, warn};

mod tls;

pub use tls::Tls;

/// Is attached to a response until that is sent. Until then, the connection is busy, and the request counts for its
/// caller.
#[derive(Clone)]
pub struct RequestGuard(pub Arc<(Option<ActiveRequest>, Session)>);

/// The largest head of a request. A token, a table's name and a key are far smaller.
const HEAD_BYTES: usize = 32 << 10;
const HEADERS: usize = 64;
/// The longest time from a connection's start, or its last response, to the end of the next request's head. A proxy or
/// client that reuses connections has to close an idle one before this server does, or it sends a request into a closed
/// connection. Google's load balancers keep theirs for 600 s, the longest time known. If all places are taken, idle
/// connections are closed earlier.
const IDLE_TIME: Duration = Duration::from_secs(620);
/// How long an idle connection may still send the end of its last response when it is closed for another one.
const FLUSH_TIME: Duration = Duration::from_secs(1);

/// Serves until `stop`, then waits up to [`Limits::drain_time`] for open requests. With `tls`, clients have to use TLS.
pub async fn serve(listener: TcpListener, router: Router, tls: Option<Tls>, limits: Limits, stop: CancellationToken) {
    let serve = |stream, accepted| connection(stream, router.clone(), tls.clone(), accepted, stop.clone());
    accept(listener, limits.connections, limits.drain_time, stop.clone(), serve).await;
}

/// Like [`serve`] without TLS, but on a thread of its own, so that it answers however busy the other threads are. The
/// returned future ends with that thread.
pub fn serve_on_own_thread(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    stop: CancellationToken,
) -> io::Result<impl Future<Output = ()>> {
    let listener = listener.into_std()?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (ending, ended) = oneshot::channel::<()>();
    std::thread::Builder::new().name("probes".into()).spawn(move || {
        runtime.block_on(async {
            match TcpListener::from_std(listener) {
                Ok(listener) => serve(listener, router, None, limits, stop).await,
                Err(error) => warn!(%error, "probes and scrapes are not served"),
            }
        });
        drop(ending);
    })?;
    Ok(async move {
        // The sender is only ever dropped.
        let _ = ended.await;
    })
}

async fn connection(
    stream: TcpStream,
    router: Router,
    tls: Option<Tls>,
    connection: Arc<Connection>,
    stop: CancellationToken,
) {
    let address = stream.peer_addr().ok();
    // An HTTP/1.0 client takes the end of the connection for the end of the response.
    let is_unfinished = Arc::new(AtomicBool::new(false));
    let (stream, router) = match tls {
        None => (Either::Left(StalledWrites::new(stream, WRITE_TIME, is_unfinished.clone())), router),
        Some(tls) => {
            let begun = tokio::select! {
                begun = tls.begin(stream, router, is_unfinished.clone()) => begun,
                () = connection.close.cancelled() => return,
                () = stop.cancelled() => return,
            };
            match begun {
                Ok(begun) => begun,
                Err(error) => {
                    debug!(%error, "a TLS handshake failed");
                    return;
                }
            }
        }
    };
    let (asking, old) = (connection.clone(), is_unfinished.clone());
    let service = service_fn(move |mut request: Request<Incoming>| {
        old.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
        // The handlers find out whether the request has a valid token.
        request.extensions_mut().insert(asking.clone());
        request.extensions_mut().insert(address);
        let answer = router.clone().oneshot(request);
        async move {
            answer.await.map(|mut response| {
                // The request ends when the body of its response is sent.
                let held = response.extensions_mut().remove::<RequestGuard>();
                response.map(|body| body.inspect_frame(move |_| _ = &held))
            })
        }
    });
    let mut served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIME)
        .max_headers(HEADERS)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let ended = tokio::select! {
        ended = &mut served => ended,
        () = connection.close.cancelled() => {
            Pin::new(&mut served).graceful_shutdown();
            let Some(ended) = wait_for_end(&mut served, &connection, FLUSH_TIME).await else { return };
            ended
        }
        () = stop.cancelled() => {
            Pin::new(&mut served).graceful_shutdown();
            (&mut served).await
        }
    };
    match ended {
        Ok(()) => is_unfinished.store(false, Ordering::Relaxed),
        Err(error) => debug!(%error, "a connection ended early"),
    }
}

/// Waits for the end of a connection that is being closed to make room. It may send the end of its last response for up
/// to `flush_time`. A request that arrived at the same moment is answered as usual. Returns `None` if the connection
/// has to be cut off.
async fn wait_for_end<T>(
    mut served: impl Future<Output = T> + Unpin,
    connection: &Connection,
    flush_time: Duration,
) -> Option<T> {
    loop {
        let is_working = connection.is_working();
        let patience = if connection.has_worked() { flush_time } else { Duration::ZERO };
        match timeout(patience, &mut served).await {
            Ok(ended) => return Some(ended),
            // The response may have ended just now.
            Err(_) if is_working || connection.is_working() => {}
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use axum::Extension;
    use axum::routing::get;
    use raftduck_listener::IdleConnections;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn ask(address: std::net::SocketAddr, close: bool) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let last = if close { "connection: close\r\n" } else { "" };
        stream.write_all(format!("GET /livez HTTP/1.1\r\nhost: h\r\n{last}\r\n").as_bytes()).await.unwrap();
        let mut answer = vec![0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        (stream, String::from_utf8(answer).unwrap())
    }

    #[tokio::test]
    async fn http_1_0_clients_can_distinguish_an_interrupted_response_from_a_complete_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let answer = |breaks: bool| async move {
            let pieces = [Ok("a\n1\n"), if breaks { Err(io::Error::other("lost")) } else { Ok("2\n") }];
            axum::body::Body::from_stream(futures::stream::iter(pieces))
        };
        let router =
            Router::new().route("/whole", get(move || answer(false))).route("/lost", get(move || answer(true)));
        let serving = tokio::spawn(serve(listener, router, None, Limits::default(), stop.clone()));
        for (path, is_whole) in [("whole", true), ("lost", false)] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(format!("GET /{path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
            let mut read = String::new();
            assert_eq!(stream.read_to_string(&mut read).await.is_ok(), is_whole, "{read}");
        }
        stop.cancel();
        serving.await.unwrap();
    }

    #[tokio::test]
    async fn a_request_that_arrives_while_its_connection_is_being_closed_is_answered() {
        let connection = Connection::begin(IdleConnections::default());
        // One wait polls the connection twice.
        let serving = || {
            let mut asked = 0;
            poll_fn(move |_| {
                asked += 1;
                if asked > 9 { Poll::Ready(()) } else { Poll::Pending }
            })
        };
        assert_eq!(wait_for_end(serving(), &connection, Duration::ZERO).await, None);
        let _working = connection.work();
        assert_eq!(wait_for_end(serving(), &connection, Duration::ZERO).await, Some(()));
    }

    #[tokio::test]
    async fn idle_connections_are_closed_to_accept_a_request() {
        let limits = Limits { connections: 4, ..Limits::default() };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let (begun, done) = (CancellationToken::new(), CancellationToken::new());
        let (begins, ends) = (begun.clone(), done.clone());
        let works = |Extension(connection): Extension<Arc<Connection>>| async move {
            let _working = connection.work();
            begins.cancel();
            ends.cancelled().await;
            "done"
        };
        let router = Router::new()
            .route("/livez", get(|| async { "ok" }))
            .route("/works", get(works))
            .route("/stuck", get(std::future::pending::<&'static str>));
        let serving = serve_on_own_thread(listener, router, limits, stop.clone()).unwrap();
        let mut working = TcpStream::connect(address).await.unwrap();
        working.write_all(b"GET /works HTTP/1.1\r\nhost: h\r\n\r\n").await.unwrap();
        begun.cancelled().await;
        // Some connections send nothing or half a head, some have had their response, and some have an unauthorised
        // request that never ends.
        let mut held = Vec::new();
        for number in 0..20 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            match number % 5 {
                0 => stream.write_all(b"GET /li").await.unwrap(),
                1 | 2 => stream.write_all(b"GET /stuck HTTP/1.1\r\nhost: h\r\n\r\n").await.unwrap(),
                _ => {}
            }
            held.push(stream);
            if number % 7 == 0 {
                held.push(ask(address, false).await.0);
            }
        }
        assert_eq!(ask(address, true).await.1, "HTTP/1.1 200");
        done.cancel();
        let mut answer = [0; 12];
        working.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200");
        stop.cancel();
        drop((held, working));
        serving.await;
    }
}
