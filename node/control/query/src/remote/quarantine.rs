//! Keeps statements away from the stores for a while, if a store ended while it ran them.
//!
//! A broken connection does not tell the reason: the statement may have ended the store, or the node may have failed at
//! that moment. So the statement is not refused at once. No other store runs it, but a query process does, on rows that
//! the stores send. There it can end nothing else. If that process ends too, the statement is refused until its
//! quarantine is over.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::BodyDigest;
use tokio::time::Instant;

/// The length of the first quarantine. Each further one is four times as long, up to [`LONGEST`].
const FIRST: Duration = Duration::from_secs(30);
const LONGEST: Duration = Duration::from_secs(3_600);
/// The most statements that are remembered, with 64 bytes each. The one whose quarantine ends first is evicted.
const MAX_ENTRIES: usize = 1_024;

/// The quarantined statements, by their digests.
#[derive(Default)]
pub struct Quarantine(Mutex<HashMap<BodyDigest, Entry>>);

struct Entry {
    /// How often the statement was quarantined.
    times: u32,
    until: Instant,
    /// Whether a query process ended as well.
    refused: bool,
}

/// Where a statement may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Permission {
    Anywhere,
    /// Only in a query process.
    ProcessOnly,
    /// Nowhere, for this time.
    Refused(Duration),
}

/// A handle to one statement's entry in the quarantine.
#[derive(Clone)]
pub struct QuarantineHandle {
    quarantine: Arc<Quarantine>,
    statement: BodyDigest,
}

impl QuarantineHandle {
    pub fn new(quarantine: Arc<Quarantine>, statement: BodyDigest) -> Self {
        Self { quarantine, statement }
    }

    pub(crate) fn permission(&self, now: Instant) -> Permission {
        match self.quarantine.0.lock().get(&self.statement).filter(|entry| now < entry.until) {
            None => Permission::Anywhere,
            Some(entry) if entry.refused => Permission::Refused(entry.until - now),
            Some(_) => Permission::ProcessOnly,
        }
    }

    /// Reports that a store's connection broke while it ran the statement.
    pub(crate) fn store_ended(&self, now: Instant) {
        let statement = self.statement;
        let mut entries = self.quarantine.0.lock();
        // All queries that were sent to the store report the same failure.
        if entries.get(&statement).is_some_and(|entry| now < entry.until) {
            return;
        }
        if !entries.contains_key(&statement) && entries.len() >= MAX_ENTRIES {
            let first = entries.iter().min_by_key(|(_, entry)| entry.until).map(|(statement, _)| *statement);
            first.and_then(|first| entries.remove(&first));
        }
        let entry = entries.entry(statement).or_insert(Entry { times: 0, until: now, refused: false });
        // If the last quarantine ended long ago, that failure was probably not the statement's fault.
        let times = if now.saturating_duration_since(entry.until) < LONGEST { entry.times } else { 0 };
        let time = FIRST.saturating_mul(4_u32.saturating_pow(times)).min(LONGEST);
        *entry = Entry { times: times.saturating_add(1), until: now + time, refused: false };
        drop(entries);
        tracing::warn!(statement = %statement.0, "a store ended while it ran a statement, which no other store will run");
    }

    /// Reports that the query process ended as well, for example by its limits. Returns the time until the statement
    /// may be sent again.
    pub(crate) fn process_ended(&self, now: Instant) -> Duration {
        let mut entries = self.quarantine.0.lock();
        let Some(entry) = entries.get_mut(&self.statement) else { return Duration::ZERO };
        entry.refused = true;
        entry.until.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_quarantine_is_longer_than_the_one_before() {
        let (quarantine, now) = (Arc::default(), Instant::now());
        let [bad, other] =
            [1, 2].map(|statement| QuarantineHandle::new(Arc::clone(&quarantine), BodyDigest(statement)));
        assert_eq!(bad.permission(now), Permission::Anywhere);
        bad.store_ended(now);
        assert_eq!(bad.permission(now), Permission::ProcessOnly);
        assert_eq!(other.permission(now), Permission::Anywhere);
        assert_eq!(bad.permission(now + FIRST), Permission::Anywhere);
        bad.store_ended(now + FIRST);
        assert_eq!(bad.permission(now + 4 * FIRST), Permission::ProcessOnly);
        let mut last = now;
        for _ in 0..40 {
            last += LONGEST;
            bad.store_ended(last);
        }
        assert_eq!(bad.permission(last + LONGEST), Permission::Anywhere);
    }

    #[test]
    fn a_failure_counts_once_and_is_forgotten_after_a_while() {
        let (handle, now) = (QuarantineHandle::new(Arc::default(), BodyDigest(1)), Instant::now());
        for _ in 0..40 {
            handle.store_ended(now);
        }
        assert_eq!(handle.permission(now + FIRST), Permission::Anywhere, "all reports are about the same failure");
        let later = now + FIRST + LONGEST;
        handle.store_ended(later);
        assert_eq!(handle.permission(later + FIRST), Permission::Anywhere);
    }

    #[test]
    fn a_statement_that_also_ends_a_query_process_is_refused_until_its_quarantine_is_over() {
        let (handle, now) = (QuarantineHandle::new(Arc::default(), BodyDigest(1)), Instant::now());
        handle.store_ended(now);
        assert_eq!(handle.process_ended(now), FIRST);
        assert_eq!(handle.permission(now), Permission::Refused(FIRST));
        assert_eq!(handle.permission(now + FIRST), Permission::Anywhere);
    }

    #[test]
    fn the_number_of_quarantined_statements_is_limited() {
        let (quarantine, now) = (Arc::<Quarantine>::default(), Instant::now());
        let handle = |statement| QuarantineHandle::new(quarantine.clone(), BodyDigest(statement));
        for statement in 0..2 * MAX_ENTRIES as u64 {
            handle(statement).store_ended(now + Duration::from_millis(statement));
        }
        assert_eq!(quarantine.0.lock().len(), MAX_ENTRIES);
        let last = now + Duration::from_millis(2 * MAX_ENTRIES as u64);
        assert_eq!(handle(2 * MAX_ENTRIES as u64 - 1).permission(last), Permission::ProcessOnly);
    }
}
