//! The wall clock of each store: the simulation's time plus the store's clock offset.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::runtime::{Handle, Id};

/// The time at which simulations start: a day in 2026, in microseconds since the Unix epoch.
const EPOCH: u64 = 1_790_000_000_000_000;

thread_local! {
    /// The offset of each store's clock in microseconds, by the runtime of the store's process.
    static OFFSETS: RefCell<HashMap<Id, Arc<AtomicI64>>> = RefCell::default();
    /// The simulation's time between two steps, when no host is running.
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The total time for which machines were suspended.
    static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Sets the clock offset, in microseconds, of the process that runs on this runtime.
pub fn set_offset(by: Arc<AtomicI64>) {
    OFFSETS.with_borrow_mut(|offsets| offsets.insert(Handle::current().id(), by));
}

/// Microseconds since the Unix epoch, by the clock of the calling process.
pub fn now() -> u64 {
    let off =
        OFFSETS.with_borrow(|offsets| offsets.get(&Handle::current().id()).map(|off| off.load(Ordering::Relaxed)));
    true_time().saturating_add_signed(off.unwrap_or_default())
}

/// What a clock without an offset shows.
pub fn true_time() -> u64 {
    EPOCH + elapsed().as_micros() as u64
}

/// How long the simulation has run, in simulated time.
pub fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_else(|| ELAPSED.get())
}

/// Adds to the total suspension time: one machine's clock has jumped forward by this much, and the others' have not.
pub fn add_suspension(by: Duration) {
    SUSPENDED.set(SUSPENDED.get() + by);
}

/// An upper limit of the time that has passed on any machine's clock. Leases are checked by it.
pub fn max_elapsed() -> Duration {
    elapsed() + SUSPENDED.get()
}

/// Sets the simulation's time after a step.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}
