//! Accepts connections to a worker's port. Their number is limited, and silent ones are closed.
//!
//! Anybody who reaches the port can open connections, and each takes a file descriptor. A store without free file
//! descriptors cannot open its own files either.
//!
//! If the cluster uses TLS, the first byte says whether a connection does. Probes and scrapers do not.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use raftduck_model::LogThrottle;
use raftduck_wire::tls::{self, ClusterTls};
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::either::Either;
use tonic::transport::server::Connected;

/// How long a new connection may take to send its first byte.
pub(crate) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may be silent after that. Stores and gateways ping more often.
const IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// The wait after a connection could not be accepted, for example because no file descriptor was left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// An endless stream of the connections that `listener` accepts. Each peer has to send something within
/// `first_byte_timeout`, and also has to finish a TLS handshake in that time.
pub(crate) fn incoming(
    listener: TcpListener,
    first_byte_timeout: Duration,
    tls: Option<ClusterTls>,
) -> impl Stream<Item = io::Result<Connection>> {
    // Half of the file descriptors are reserved for files.
    let descriptors = getrlimit(Resource::Nofile).current.and_then(|most| usize::try_from(most).ok());
    let permits = descriptors.map_or(Semaphore::MAX_PERMITS, |most| (most / 2).clamp(1, Semaphore::MAX_PERMITS));
    let permits = Arc::new(Semaphore::new(permits));
    let begin = (listener, permits, LogThrottle::default());
    let accepted = stream::unfold(begin, move |(listener, permits, mut refused)| async move {
        // The semaphore is never closed.
        let permit = permits.clone().acquire_owned().await.ok()?;
        let stream = loop {
            match listener.accept().await {
                Ok((stream, _)) => break stream,
                Err(error) => {
                    if refused.is_due(&error.to_string(), Instant::now().into_std()) {
                        tracing::warn!(%error, "a connection cannot be accepted");
                    }
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        };
        Some(((stream, permit), (listener, permits, refused)))
    });
    // No connection waits for another one's handshake. But all of them run in this one task, so strangers who begin
    // many take no more than one core.
    let begin = move |(stream, permit)| Connection::begin(stream, permit, first_byte_timeout, tls.clone());
    accepted.map(begin).buffer_unordered(usize::MAX)
}

/// A connection whose reads fail if the peer has been silent for too long.
pub(crate) struct Connection {
    stream: tls::Stream,
    last_read: Option<Instant>,
    /// Wakes the reader to check how long the peer has been silent.
    idle_timer: Pin<Box<Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    async fn begin(
        stream: TcpStream,
        permit: OwnedSemaphorePermit,
        first_byte_timeout: Duration,
        tls: Option<ClusterTls>,
    ) -> io::Result<Self> {
        // Without this option, every reply that is written in two pieces waits 40 ms for the peer's delayed
        // acknowledgement. An error means that the connection is gone, which the next read reports.
        let _ = stream.set_nodelay(true);
        let stream = match tls {
            Some(tls) => timeout(first_byte_timeout, tls.accept(stream)).await??,
            None => Either::Left(stream),
        };
        Ok(Self { stream, last_read: None, idle_timer: Box::pin(sleep(first_byte_timeout)), _permit: permit })
    }
}

/// Whether a request came with TLS. Each request has this among its extensions.
#[derive(Clone, Copy)]
pub(crate) struct IsEncrypted(pub bool);

impl Connected for Connection {
    type ConnectInfo = IsEncrypted;

    fn connect_info(&self) -> IsEncrypted {
        IsEncrypted(matches!(self.stream, Either::Right(_)))
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buf);
        if read.is_ready() {
            self.last_read = Some(Instant::now());
            return read;
        }
        loop {
            ready!(self.idle_timer.as_mut().poll(context));
            match self.last_read.map(|last_read| last_read + IDLE_TIMEOUT) {
                Some(until) if until > Instant::now() => self.idle_timer.as_mut().reset(until),
                _ => return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client sends nothing"))),
            }
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn only_silent_connections_time_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let first_byte_timeout = Duration::from_millis(500);
        let mut incoming = Box::pin(incoming(listener, first_byte_timeout, None));
        let _silent = TcpStream::connect(address).await.unwrap();
        let mut silent = incoming.next().await.unwrap().unwrap();
        let mut speaking = TcpStream::connect(address).await.unwrap();
        let mut spoken = incoming.next().await.unwrap().unwrap();
        speaking.write_all(b"a").await.unwrap();
        assert_eq!(spoken.read_u8().await.unwrap(), b'a');
        assert_eq!(silent.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(tokio::time::timeout(2 * first_byte_timeout, spoken.read_u8()).await.is_err());
    }
}
