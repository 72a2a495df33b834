//! The stamps of one leadership.

use std::time::Duration;

use raftduck_model::Stamp;

/// A committed entry reserves the stamps of this time after its own for its leader, and the next leader begins above
/// them. So a leader can close them without a further entry, and even if it is deposed and does not know.
const RESERVATION: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Stamper {
    /// The next stamp is higher.
    floor: Stamp,
    /// The last stamp of an entry, which may not be committed.
    last: Stamp,
}

/// A leader's promise to give later entries stamps above `closed`.
#[derive(Clone, Copy, Debug)]
pub struct Promise {
    closed: Stamp,
    /// The last stamp before the promise.
    last: Stamp,
}

impl Stamper {
    /// For a leader whose log has stamps up to `last`.
    pub fn after(last: Stamp) -> Self {
        Self { floor: last.later_by(RESERVATION).max(Stamp::FIRST), last }
    }

    /// Whether the log has stamps. Then every further write needs one.
    pub fn has_begun(&self) -> bool {
        self.last >= Stamp::FIRST
    }

    pub fn last(&self) -> Stamp {
        self.last
    }

    /// The first of `count` stamps above `after`, for an entry that follows all earlier ones in the log.
    pub fn take(&mut self, now: Stamp, after: Stamp, count: u64) -> Stamp {
        let first = self.floor.max(after).plus(1).max(now);
        self.last = first.plus(count - 1);
        self.floor = self.last;
        first
    }

    pub fn promise(&mut self, closed: Stamp) -> Promise {
        self.floor = self.floor.max(closed);
        Promise { closed, last: self.last }
    }
}

impl Promise {
    /// Whether the entries so far reserve too little.
    pub fn needs_entry(self) -> bool {
        self.last.later_by(RESERVATION) < self.closed
    }

    /// Whether the partition is closed, if `committed` is the last committed stamp and no later leader has written it.
    pub fn is_kept(self, committed: Stamp) -> bool {
        committed >= self.last.min(self.closed) && committed.later_by(RESERVATION) >= self.closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_TIME: Stamp = Stamp(0);

    #[test]
    fn no_leader_stamps_below_a_promise_that_is_kept() {
        let mut leader = Stamper::after(Stamp::default());
        let committed = leader.take(NO_TIME, Stamp::default(), 1);
        let reserved = committed.later_by(RESERVATION);
        assert!(leader.promise(reserved).is_kept(committed));
        assert!(Stamper::after(committed).take(NO_TIME, Stamp::default(), 1) > reserved);
        let beyond = leader.promise(reserved.plus(1));
        assert!(beyond.needs_entry() && !beyond.is_kept(committed));
        assert!(beyond.is_kept(leader.take(NO_TIME, Stamp::default(), 1)) && leader.last() > reserved.plus(1));
    }

    #[test]
    fn a_promise_waits_for_earlier_entries() {
        let mut leader = Stamper::after(Stamp::default());
        let [committed, proposed] = [1, 3].map(|count| leader.take(NO_TIME, Stamp::default(), count));
        let promise = leader.promise(proposed.plus(9));
        assert_eq!([committed, proposed.plus(2)].map(|stamp| promise.is_kept(stamp)), [false, true]);
    }
}
