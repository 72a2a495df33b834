//! A TCP stream whose writes fail if the client does not read for too long.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

/// Without this timeout, a response that the client does not read would hold its rows and a store's read transaction.
pub struct StalledWrites {
    stream: TcpStream,
    /// Whether the client would take the end of the stream for the end of the response.
    is_unfinished: Arc<AtomicBool>,
    patience: Duration,
    /// The timeout of the write that is blocked now.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl StalledWrites {
    pub fn new(stream: TcpStream, patience: Duration, is_unfinished: Arc<AtomicBool>) -> Self {
        Self { stream, is_unfinished, patience, waiting: None }
    }

    fn check_timeout<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.waiting = None;
            return written;
        }
        let patience = self.patience;
        let waiting = self.waiting.get_or_insert_with(|| Box::pin(sleep(patience)));
        ready!(waiting.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading")))
    }
}

impl Drop for StalledWrites {
    fn drop(&mut self) {
        if self.is_unfinished.load(Ordering::Relaxed) {
            // The client then gets a connection reset instead of a regular end, and unsent data is lost. If this call
            // fails, the stream has already ended.
            let _ = self.stream.set_zero_linger();
        }
    }
}

impl AsyncRead for StalledWrites {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buf)
    }
}

impl AsyncWrite for StalledWrites {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check_timeout(context, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.check_timeout(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.stream).poll_shutdown(context);
        self.check_timeout(context, shut)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.check_timeout(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_reader_that_stops_ends_the_stream_and_one_that_goes_on_does_not() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut theirs, _) = listener.accept().await.unwrap();
        let mut stream = StalledWrites::new(ours, Duration::from_secs(60), Arc::default());
        // More than the kernel buffers for a reader.
        let (sent, mut taken) = (vec![7_u8; 64 << 20], vec![0_u8; 64 << 20]);
        let (written, read) = tokio::join!(stream.write_all(&sent), theirs.read_exact(&mut taken));
        written.unwrap();
        read.unwrap();
        assert!(taken == sent);

        stream.patience = Duration::from_millis(20);
        let stopped = stream.write_all(&sent).await.unwrap_err();
        assert_eq!(stopped.kind(), io::ErrorKind::TimedOut);
    }
}
