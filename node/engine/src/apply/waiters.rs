//! The callers that wait for entries to be applied, for whom the apply thread does not hold any back.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// See [`crate::Store::set_waiting`].
///
/// A new caller changes `count` and then reads `holds_back`, and the apply thread does the reverse. All of this is
/// `SeqCst`, so at least one of them sees the other.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    count: AtomicUsize,
    /// Whether the apply thread may be holding entries back.
    holds_back: AtomicBool,
}

impl Waiters {
    /// Adds a caller. Returns whether to wake the apply thread, since it may be holding entries back.
    pub(crate) fn add(&self) -> bool {
        self.count.fetch_add(1, SeqCst);
        self.holds_back.load(SeqCst)
    }

    pub(crate) fn remove(&self) {
        self.count.fetch_sub(1, SeqCst);
    }

    /// Holds entries back during `wait`, which has to end when the thread is woken. If a caller waits, this returns
    /// None at once. Only the apply thread may call this.
    pub(crate) fn hold_back<T>(&self, wait: impl FnOnce() -> Option<T>) -> Option<T> {
        self.holds_back.store(true, SeqCst);
        let found = if self.count.load(SeqCst) == 0 { wait() } else { None };
        self.holds_back.store(false, SeqCst);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_wakes_the_thread_only_while_it_holds_entries_back() {
        let waiters = Waiters::default();
        assert!(!waiters.add(), "it holds nothing back");
        assert_eq!(waiters.hold_back(|| Some(())), None, "a caller waits");
        waiters.remove();
        assert_eq!(waiters.hold_back(|| Some(waiters.add())), Some(true));
        assert!(!waiters.add(), "it no longer does");
    }
}
