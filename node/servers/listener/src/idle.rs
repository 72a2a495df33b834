//! Idle connections: those without a request that has a valid token. If all places are taken, the one that has been
//! idle for longest is closed. Otherwise a client without a token could occupy all places with bodies that it never
//! finishes and responses that it never reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// How long a new connection may take to send its request before it can be closed. Without this time, while all other
/// connections are busy, each new one would close the one before it.
const FIRST_REQUEST_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub struct IdleConnections(Arc<Mutex<IdleQueue>>);

#[derive(Default)]
struct IdleQueue {
    next: u64,
    /// By the order in which they became idle. The time is the earliest at which the connection may be closed; `None`
    /// means at once.
    connections: BTreeMap<u64, (Option<Instant>, CancellationToken)>,
}

impl IdleConnections {
    /// Closes the connection that has been idle for longest, if any may be closed.
    pub(crate) fn end_oldest(&self, now: Instant) {
        let mut resting = self.0.lock();
        let mut all = resting.connections.iter();
        let oldest = all.find(|(_, (from, _))| from.is_none_or(|from| from <= now)).map(|(number, _)| *number);
        if let Some((_, close)) = oldest.and_then(|number| resting.connections.remove(&number)) {
            close.cancel();
        }
    }

    fn rest(&self, close: CancellationToken, from: Option<Instant>) -> u64 {
        let mut resting = self.0.lock();
        resting.next += 1;
        let number = resting.next;
        resting.connections.insert(number, (from, close));
        number
    }
}

/// One connection, which is registered as idle while it has no request.
pub struct Connection {
    idle: IdleConnections,
    /// Cancelled when the connection has to close.
    pub close: CancellationToken,
    resting: Mutex<Option<u64>>,
    has_worked: AtomicBool,
}

impl Connection {
    /// A new connection, which has no request yet.
    pub fn begin(idle: IdleConnections) -> Arc<Self> {
        let close = CancellationToken::new();
        let resting = Mutex::new(Some(idle.rest(close.clone(), Some(Instant::now() + FIRST_REQUEST_TIME))));
        Arc::new(Self { idle, close, resting, has_worked: AtomicBool::new(false) })
    }

    /// Marks the connection as busy until the returned value is dropped.
    pub fn work(self: &Arc<Self>) -> ActiveRequest {
        self.has_worked.store(true, Ordering::Relaxed);
        self.leave();
        ActiveRequest(self.clone())
    }

    /// Whether the connection has ever had a request. It may still be sending the response.
    pub fn has_worked(&self) -> bool {
        self.has_worked.load(Ordering::Relaxed)
    }

    /// Whether it has a request now.
    pub fn is_working(&self) -> bool {
        self.resting.lock().is_none()
    }

    fn leave(&self) {
        if let Some(number) = self.resting.lock().take() {
            self.idle.0.lock().connections.remove(&number);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.leave();
    }
}

/// A request in progress, including its response.
pub struct ActiveRequest(Arc<Connection>);

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let number = self.0.idle.rest(self.0.close.clone(), None);
        *self.0.resting.lock() = Some(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_connection_has_time_to_send_a_request_before_it_is_closed() {
        let (idle, now) = (IdleConnections::default(), Instant::now());
        let [new, old] = [(), ()].map(|()| Connection::begin(idle.clone()));
        drop(old.work());
        idle.end_oldest(now);
        idle.end_oldest(now);
        assert!(old.close.is_cancelled() && !new.close.is_cancelled());
        idle.end_oldest(Instant::now() + FIRST_REQUEST_TIME);
        assert!(new.close.is_cancelled(), "it said nothing");
    }
}
