//! The keys with which PostgreSQL's clients cancel a session's statement.
//!
//! A cancel request comes on a connection of its own, without a login, and a load balancer may send it to any gateway.
//! One that does not know the key has the stores forward it to all gateways.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_wire::proto::store::CancelQuery;
use tokio::sync::watch;
use tokio::time::Instant;

/// Begins the id of a forwarded request, and a random number ends it. Its `caller` is the key. Stores of all releases
/// forward these two fields, and to a gateway that knows no keys, they match no query.
const FORWARDED: &str = "cancel key ";
/// Anybody can send cancel requests, so a gateway forwards at most one in this time.
const FORWARD_INTERVAL: Duration = Duration::from_millis(5);
/// A request that would have to wait longer for its turn is dropped.
const MAX_FORWARD_DELAY: Duration = Duration::from_secs(2);
const REMEMBERED_REQUESTS: usize = 16;

#[derive(Default)]
pub struct CancelKeys {
    sessions: Mutex<HashMap<u64, Target>>,
    next_forward: Mutex<Option<Instant>>,
}

struct Target {
    requests: watch::Sender<bool>,
    /// The latest forwarded requests. Each arrives from every store, and a late copy must not end the next statement.
    seen: VecDeque<u64>,
}

/// A session's key. It is valid until this is dropped.
pub struct CancelKey {
    pub pid: i32,
    pub secret: i32,
    requests: watch::Sender<bool>,
    keys: Arc<CancelKeys>,
}

fn packed(pid: i32, secret: i32) -> u64 {
    (u64::from(pid.cast_unsigned()) << 32) | u64::from(secret.cast_unsigned())
}

impl CancelKeys {
    pub fn register(self: &Arc<Self>, pid: i32) -> CancelKey {
        let requests = watch::Sender::new(false);
        loop {
            let secret = rand::random();
            if let Entry::Vacant(entry) = self.sessions.lock().entry(packed(pid, secret)) {
                entry.insert(Target { requests: requests.clone(), seen: VecDeque::new() });
                return CancelKey { pid, secret, requests, keys: self.clone() };
            }
        }
    }

    /// Cancels the statement of a session on this gateway. If none has the key, returns what to forward and when,
    /// unless too many requests are waiting for that.
    pub fn cancel(&self, pid: i32, secret: i32, now: Instant) -> Option<(CancelQuery, Instant)> {
        let key = packed(pid, secret);
        if let Some(target) = self.sessions.lock().get(&key) {
            target.requests.send_replace(true);
            return None;
        }
        let mut next = self.next_forward.lock();
        let turn = Some(next.map_or(now, |next| next.max(now))).filter(|turn| *turn < now + MAX_FORWARD_DELAY)?;
        *next = Some(turn + FORWARD_INTERVAL);
        Some((CancelQuery { id: format!("{FORWARDED}{}", rand::random::<u64>()), caller: Some(key) }, turn))
    }

    /// Acts on a request that a store has forwarded, if it is for a session of this gateway.
    pub(crate) fn receive(&self, request: &CancelQuery) {
        let mut sessions = self.sessions.lock();
        if let Some(Ok(number)) = request.id.strip_prefix(FORWARDED).map(str::parse::<u64>)
            && let Some(key) = request.caller
            && let Some(target) = sessions.get_mut(&key)
            && !target.seen.contains(&number)
        {
            target.seen.push_front(number);
            target.seen.truncate(REMEMBERED_REQUESTS);
            target.requests.send_replace(true);
        }
    }
}

impl CancelKey {
    pub fn is_requested(&self) -> bool {
        *self.requests.borrow()
    }

    pub async fn requested(&self) {
        // This cannot fail: `self` owns a sender.
        let _ = self.requests.subscribe().wait_for(|is_requested| *is_requested).await;
    }

    /// Forgets the requests so far: one that came too late must not end the next statement.
    pub fn reset(&self) {
        self.requests.send_replace(false);
    }
}

impl Drop for CancelKey {
    fn drop(&mut self) {
        self.keys.sessions.lock().remove(&packed(self.pid, self.secret));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_request_needs_the_secret_and_acts_once() {
        let (owner, other) = (Arc::new(CancelKeys::default()), CancelKeys::default());
        let key = owner.register(7);
        let forwarded = |secret: i32| other.cancel(key.pid, secret, Instant::now()).unwrap().0;
        owner.receive(&forwarded(!key.secret));
        assert!(!key.is_requested());
        let request = forwarded(key.secret);
        owner.receive(&request);
        assert!(key.is_requested());
        key.reset();
        owner.receive(&request);
        assert!(!key.is_requested(), "the copy from another store");
        owner.receive(&forwarded(key.secret));
        assert!(key.is_requested());
    }

    #[test]
    fn a_flood_is_not_forwarded_and_holds_up_no_local_request() {
        let (keys, now) = (Arc::new(CancelKeys::default()), Instant::now());
        let turns: Vec<_> = (0..10_000).filter_map(|secret| Some(keys.cancel(0, secret, now)?.1 - now)).collect();
        assert_eq!(turns, Vec::from_iter((0..400).map(|turn| Duration::from_millis(5 * turn))));
        let key = keys.register(7);
        assert!(keys.cancel(key.pid, key.secret, now).is_none() && key.is_requested());
        assert!(keys.cancel(0, 0, now + MAX_FORWARD_DELAY).is_some());
    }
}
