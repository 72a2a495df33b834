//! Makes allocations fail before the system ends the whole process for lack of memory.
//!
//! DuckDB limits its blocks and hash tables, but not the texts and lists that expressions make. A short query that
//! appends a text gathered from a whole table to each row takes any amount of memory. It does so within one call, which
//! no interrupt ends. If an allocation fails instead, DuckDB ends only this query, and frees its memory.
//!
//! The limit counts for the whole process, so another thread's allocation can fail at the same moment. The apply thread
//! tries again. If that happens in a commit or a checkpoint, the store halts, and recovers from the log.

#[cfg(wrapped_library)]
mod new_handler;

use std::cell::Cell;

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::resources::Machine;
use crate::system_memory::own_held_bytes;

/// How much may always be allocated until the next [`AllocationLimit::update`], since other threads need a little too.
const MIN_HEADROOM_BYTES: u64 = 2 << 20;

/// The limit with which the process was started, while another one is set. All stores of a process share it.
static ORIGINAL: Mutex<Option<Rlimit>> = Mutex::new(None);

thread_local! {
    /// Whether this thread is within [`exempt`].
    static IS_EXEMPT: Cell<bool> = const { Cell::new(false) };
    /// How often C++'s `new` has failed within it.
    static FAILED_NEWS: Cell<u64> = const { Cell::new(0) };
}

/// The operating system's limit for the private memory of this process, which follows the memory that is available. It
/// is only set while queries run.
pub struct AllocationLimit {
    available: fn() -> Option<u64>,
    is_set: bool,
}

impl AllocationLimit {
    /// `available` returns how many more bytes the process can take, or `None` if that is unknown.
    pub fn new(available: fn() -> Option<u64>) -> Self {
        Self { available, is_set: false }
    }

    /// Allows half of what is available now: other processes may take memory too until the next call.
    pub(crate) fn update(&mut self) {
        let Some(available) = (self.available)() else { return };
        #[cfg(wrapped_library)]
        new_handler::install();
        let headroom = (available.saturating_sub(Machine::current().reserve_bytes()) / 2).max(MIN_HEADROOM_BYTES);
        allow(headroom, ORIGINAL.lock().get_or_insert_with(|| getrlimit(Resource::Data)));
        self.is_set = true;
    }

    /// Restores the limit with which the process was started.
    pub(crate) fn lift(&mut self) {
        if let Some(original) = ORIGINAL.lock().take_if(|_| self.is_set) {
            set(original);
            self.is_set = false;
        }
    }
}

/// Runs a copy of rows into DuckDB's vectors, for which the limit is raised if necessary. These functions of the C API
/// let the exception of a failed allocation through, and that aborts the process when it reaches Rust.
pub(crate) fn exempt<T>(copy: impl FnOnce() -> T) -> T {
    let before = IS_EXEMPT.replace(true);
    FAILED_NEWS.set(0);
    let result = copy();
    IS_EXEMPT.set(before);
    result
}

/// Raises the limit after an allocation has failed so many times. False unless this thread is within [`exempt`].
#[cfg(wrapped_library)]
pub(crate) fn raise_if_exempt(bytes: u64, failures: u64) -> bool {
    if IS_EXEMPT.get()
        && let Some(original) = &*ORIGINAL.lock()
    {
        // jemalloc rounds sizes up, and keeps its own records in blocks of growing size.
        allow(bytes.saturating_add(failures * MIN_HEADROOM_BYTES).saturating_mul(2), original);
    }
    IS_EXEMPT.get()
}

/// Lets the process take so many more bytes than it has.
fn allow(headroom: u64, original: &Rlimit) {
    if let Some(held) = own_held_bytes() {
        let bytes = original.current.unwrap_or(u64::MAX).min(held.saturating_add(headroom));
        set(Rlimit { current: Some(bytes), maximum: original.maximum });
    }
}

fn set(limit: Rlimit) {
    // The soft limit may always be set up to the hard one. If the system refuses it all the same, queries run without.
    if let Err(error) = setrlimit(Resource::Data, limit) {
        tracing::debug!(%error, "no limit for allocations");
    }
}
