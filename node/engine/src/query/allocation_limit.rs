//! Makes allocations fail before the system ends the whole process for lack of memory.
//!
//! DuckDB limits its blocks and hash tables, but not the texts and lists that expressions make. A short query that
//! appends a text gathered from a whole table to each row takes any amount of memory. It does so within one call, which
//! no interrupt ends. If an allocation fails instead, DuckDB ends only this query, and frees its memory.
//!
//! The limit counts for the whole process, so another thread's allocation can fail at the same moment. The apply thread
//! tries again. If that happens in a commit or a checkpoint, the store halts, and recovers from the log.

use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::resources::Machine;
use crate::system_memory::held_bytes;

/// How much may always be allocated until the next [`AllocationLimit::update`], since other threads need a little too.
const MIN_HEADROOM_BYTES: u64 = 2 << 20;

/// The limit with which the process was started. All stores of a process share it.
static ORIGINAL: OnceLock<Rlimit> = OnceLock::new();

/// The operating system's limit for the private memory of this process, which follows the memory that is available. It
/// is only set while queries run.
pub(crate) struct AllocationLimit {
    available: fn() -> Option<u64>,
    is_set: bool,
}

impl AllocationLimit {
    /// `available` returns how many more bytes the process can take, or `None` if that is unknown.
    pub(crate) fn new(available: fn() -> Option<u64>) -> Self {
        Self { available, is_set: false }
    }

    /// Allows half of what is available now: other processes may take memory too until the next call.
    pub(crate) fn update(&mut self) {
        let Some((available, held)) = (self.available)().zip(held_bytes(std::process::id())) else { return };
        let headroom = (available.saturating_sub(Machine::current().reserve_bytes()) / 2).max(MIN_HEADROOM_BYTES);
        let original = ORIGINAL.get_or_init(|| getrlimit(Resource::Data));
        let bytes = original.current.unwrap_or(u64::MAX).min(held.saturating_add(headroom));
        set(Rlimit { current: Some(bytes), maximum: original.maximum });
        self.is_set = true;
    }

    /// Restores the limit with which the process was started.
    pub(crate) fn lift(&mut self) {
        if let Some(original) = ORIGINAL.get().filter(|_| self.is_set) {
            set(*original);
            self.is_set = false;
        }
    }
}

fn set(limit: Rlimit) {
    // The soft limit may always be set up to the hard one. If the system refuses it all the same, queries run without.
    if let Err(error) = setrlimit(Resource::Data, limit) {
        tracing::debug!(%error, "no limit for allocations");
    }
}
