//! Bounds the age of the rights by which a gateway admits requests.
//!
//! Stores know nothing of rights, so none would notice old ones, and asking for the newest catalog would slow every
//! request. Instead, a gateway trusts its catalog for [`LEASE`] after it has asked, and a change of rights waits as long
//! before it returns. That needs clocks of about the same speed, but not of the same time.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub const LEASE: Duration = Duration::from_millis(100);
/// For this long after a request, the lease is renewed before it ends.
pub(super) const WARM_TIME: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Freshness {
    /// When the last successful question for the newest catalog began.
    confirmed: Mutex<Option<Instant>>,
    pub(super) used: Notify,
}

impl Freshness {
    pub(super) fn holds(&self) -> bool {
        self.used.notify_one();
        // A tenth is left for the clocks.
        self.confirmed.lock().is_some_and(|began| began.elapsed() < LEASE * 9 / 10)
    }

    pub(super) fn confirm(&self, began: Instant) {
        let mut confirmed = self.confirmed.lock();
        *confirmed = confirmed.max(Some(began));
    }
}
