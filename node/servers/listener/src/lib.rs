//! What the servers of all protocols do with a port: limit its connections, close idle and stalled ones, offer TLS,
//! and drain at shutdown.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_model::LogThrottle;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

mod idle;
mod stalled;
mod tls;

pub use idle::{ActiveRequest, Connection, IdleConnections};
pub use stalled::StalledWrites;
pub use tls::{Certificate, HANDSHAKE_TIME, acceptor, load_certificate};

/// How long a client may read nothing of its response.
pub const WRITE_TIME: Duration = Duration::from_secs(30);
/// The pause after a failed accept, for example if the process has no more file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often a connection that waits for a place checks for an idle one to close.
const IDLE_CHECK_PAUSE: Duration = Duration::from_millis(50);

/// Serves up to `connections` at once until `stop`, then waits up to `drain_time` for them to end.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    connections: usize,
    drain_time: Duration,
    stop: CancellationToken,
    serve: impl Fn(TcpStream, Arc<Connection>) -> F,
) {
    let connections = Arc::new(Semaphore::new(connections));
    let idle = IdleConnections::default();
    let open = TaskTracker::new();
    let cut = CancellationToken::new();
    let mut refused = LogThrottle::default();
    loop {
        let accepted = async {
            let accepted = listener.accept().await;
            Some((accepted, place(&connections, &idle).await?))
        };
        let Some(Some((accepted, permit))) = stop.run_until_cancelled(accepted).await else { break };
        match accepted {
            Ok((stream, _)) => {
                if let Err(error) = stream.set_nodelay(true) {
                    debug!(%error, "a connection ended before it was served");
                    continue;
                }
                let connection = serve(stream, Connection::begin(idle.clone()));
                let cut = cut.clone();
                open.spawn(async move {
                    cut.run_until_cancelled(connection).await;
                    drop(permit);
                });
            }
            Err(error) => {
                if refused.is_due(&error.to_string(), Instant::now()) {
                    warn!(%error, "a connection cannot be accepted");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    open.close();
    if timeout(drain_time, open.wait()).await.is_err() {
        warn!(connections = open.len(), "requests did not end in time and are cut off");
        cut.cancel();
        open.wait().await;
    }
}

/// Waits for a free place for an accepted connection. If all are taken, the connection that has been idle for longest
/// is closed, so that idle connections never keep a request out.
async fn place(connections: &Arc<Semaphore>, idle: &IdleConnections) -> Option<OwnedSemaphorePermit> {
    loop {
        if connections.available_permits() == 0 {
            idle.end_oldest(Instant::now());
        }
        if let Ok(permit) = timeout(IDLE_CHECK_PAUSE, connections.clone().acquire_owned()).await {
            return permit.ok();
        }
    }
}
