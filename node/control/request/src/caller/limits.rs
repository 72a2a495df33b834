//! Limits of what each caller may use at the same time.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Caller;

/// The places that each caller may take.
#[derive(Default)]
pub struct CallerLimits {
    /// The semaphores by caller and number of places. Only callers that have a place or wait for one are in the map.
    callers: Mutex<HashMap<(Caller, usize), Weak<Semaphore>>>,
}

impl CallerLimits {
    /// Waits for one of the caller's `each` places. Dropping the permit frees the place.
    pub async fn take(&self, caller: Caller, each: usize) -> Option<OwnedSemaphorePermit> {
        // This never returns none, because the semaphores are not closed.
        self.of(caller, each).acquire_owned().await.ok()
    }

    /// Takes `count` of the caller's `each` places at once. Returns none if fewer are free.
    pub fn try_take(&self, caller: Caller, each: usize, count: u32) -> Option<OwnedSemaphorePermit> {
        self.of(caller, each).try_acquire_many_owned(count).ok()
    }

    fn of(&self, caller: Caller, each: usize) -> Arc<Semaphore> {
        let mut callers = self.callers.lock();
        if let Some(turns) = callers.get(&(caller, each)).and_then(Weak::upgrade) {
            return turns;
        }
        callers.retain(|_, turns| turns.strong_count() > 0);
        let turns = Arc::new(Semaphore::new(each.min(Semaphore::MAX_PERMITS)));
        callers.insert((caller, each), Arc::downgrade(&turns));
        turns
    }
}
