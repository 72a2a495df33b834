//! The list of a store's queries, for those who want to know who has the machine.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use raftduck_duckdb::running::Query;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueryWait {
    Slot,
    Memory,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct QueryStatus {
    /// See [`crate::QuerySpec::statement`].
    pub statement: u64,
    pub wait: Option<QueryWait>,
    /// From 0 to 1.
    pub progress: Option<f64>,
    /// An estimate of what its operators hold.
    pub memory_bytes: u64,
}

enum State {
    Waiting(QueryWait),
    Running(Arc<Query>),
}

type Entry = (u64, Mutex<State>);

#[derive(Default)]
pub(crate) struct QueryList(Mutex<Vec<Weak<Entry>>>);

/// Keeps a query in the list until all clones are dropped.
#[derive(Clone)]
pub(super) struct Listing(Arc<Entry>);

impl QueryList {
    pub(super) fn add(&self, statement: u64) -> Listing {
        let (entry, mut all) = (Arc::new((statement, Mutex::new(State::Waiting(QueryWait::Slot)))), self.0.lock());
        all.retain(|entry| entry.strong_count() > 0);
        all.push(Arc::downgrade(&entry));
        Listing(entry)
    }

    pub(crate) fn all(&self) -> Vec<QueryStatus> {
        let entries: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let status = |(statement, state): &Entry| {
            let (wait, progress, memory_bytes) = match &*state.lock() {
                State::Waiting(wait) => (Some(*wait), None, 0),
                State::Running(query) => (None, query.progress(), query.memory_bytes()),
            };
            QueryStatus { statement: *statement, wait, progress, memory_bytes }
        };
        entries.iter().map(|entry| status(entry)).collect()
    }
}

impl Listing {
    pub(super) fn waits(&self, wait: QueryWait) {
        *self.0.1.lock() = State::Waiting(wait);
    }

    pub(super) fn runs(&self, query: &Arc<Query>) {
        *self.0.1.lock() = State::Running(Arc::clone(query));
    }
}
