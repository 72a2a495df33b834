//! Cancel requests, which arrive on connections of their own.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

struct Target {
    secret: i32,
    requests: watch::Sender<bool>,
}

/// The open sessions, by their process ids.
#[derive(Clone, Default)]
pub(crate) struct CancelKeys(Arc<Mutex<HashMap<i32, Target>>>);

/// A session's entry in [`CancelKeys`].
pub(crate) struct CancelKey {
    pub pid: i32,
    pub secret: i32,
    requests: watch::Sender<bool>,
    keys: CancelKeys,
}

impl CancelKeys {
    pub(crate) fn register(&self) -> CancelKey {
        let requests = watch::Sender::new(false);
        loop {
            let (pid, secret) = (rand::random_range(1..i32::MAX), rand::random());
            if let Entry::Vacant(entry) = self.0.lock().entry(pid) {
                entry.insert(Target { secret, requests: requests.clone() });
                return CancelKey { pid, secret, requests, keys: self.clone() };
            }
        }
    }

    pub(crate) fn cancel(&self, pid: i32, secret: i32) {
        if let Some(target) = self.0.lock().get(&pid).filter(|target| target.secret == secret) {
            target.requests.send_replace(true);
        }
    }
}

impl CancelKey {
    pub(crate) fn is_requested(&self) -> bool {
        *self.requests.borrow()
    }

    pub(crate) async fn requested(&self) {
        // This cannot fail: `self` owns a sender.
        let _ = self.requests.subscribe().wait_for(|is_requested| *is_requested).await;
    }

    /// Forgets the requests so far: one that came too late must not end the next statement.
    pub(crate) fn reset(&self) {
        self.requests.send_replace(false);
    }
}

impl Drop for CancelKey {
    fn drop(&mut self) {
        self.keys.0.lock().remove(&self.pid);
    }
}
