//! What runs on this gateway: its sessions, their statements, and the totals of those that have ended.
//!
//! Nothing is sent until somebody asks: see [`crate::activity`].

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use raftduck_request::caller::Caller;
use raftduck_wire::http::QueryInfo;

mod cancel_keys;
mod listen;
pub(crate) mod report;
mod session;
mod statement;
#[cfg(test)]
mod tests;
pub(crate) mod totals;

pub use cancel_keys::CancelKey;
use cancel_keys::CancelKeys;
pub(crate) use report::{LockWait, Wanted};
pub use report::{Selection, SessionInfo, Signal};
pub use session::{ListedSession, SessionStatus};
pub use statement::{Listing, RunningQuery, RunningStatement};
pub(crate) use totals::Run;
pub use totals::Total;
use totals::Totals;

pub struct Running {
    /// Tells this process from all other gateways, which may have the same name.
    pub(crate) id: u64,
    pub(crate) name: String,
    /// By pid. There are never more than requests and connections may be open.
    sessions: Mutex<HashMap<i32, Weak<ListedSession>>>,
    /// The number of [`RunningQuery`]s.
    queries: AtomicUsize,
    pub(crate) totals: Totals,
    pub cancel_keys: Arc<CancelKeys>,
}

impl Default for Running {
    fn default() -> Self {
        Self::new("control".to_owned())
    }
}

impl Running {
    pub(crate) fn new(name: String) -> Self {
        Self {
            id: rand::random(),
            name,
            sessions: Mutex::default(),
            queries: AtomicUsize::new(0),
            totals: Totals::default(),
            cancel_keys: Arc::default(),
        }
    }

    /// The number of statements that read tables.
    pub fn count(&self) -> usize {
        self.queries.load(Ordering::Relaxed)
    }

    /// The statements that read tables, the oldest first. They lack what only a [`crate::activity::Survey`] finds out.
    pub fn queries(&self, selection: Selection) -> Vec<QueryInfo> {
        let sessions = self.sessions().into_iter().filter(|session| session.is_in(selection));
        oldest_first(sessions.flat_map(|session| session.queries()))
    }

    /// Cancels the statements with this id, or only those of the caller `of`. Returns their number.
    pub fn cancel(&self, id: &str, of: Option<Caller>) -> u32 {
        let sessions = self.sessions().into_iter().filter(|session| of.is_none_or(|caller| caller == session.caller));
        sessions.map(|session| session.cancel_statements(id)).sum()
    }

    /// They are used without the lock, which a session takes when it is dropped.
    fn sessions(&self) -> Vec<Arc<ListedSession>> {
        self.sessions.lock().values().filter_map(Weak::upgrade).collect()
    }

    fn session(&self, pid: i32) -> Option<Arc<ListedSession>> {
        self.sessions.lock().get(&pid)?.upgrade()
    }
}

pub(crate) fn oldest_first(queries: impl Iterator<Item = QueryInfo>) -> Vec<QueryInfo> {
    let mut queries = Vec::from_iter(queries);
    queries.sort_by(|first, second| second.elapsed_ms.total_cmp(&first.elapsed_ms));
    queries
}
