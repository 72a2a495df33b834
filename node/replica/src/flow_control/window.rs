//! The bytes of rows that a store may have admitted and that are not applied yet, and the writes that wait for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::TableId;
use raftduck_model::limits::SMALL_WRITE_BYTES;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The window has room for what the replicas apply in this time...
const TARGET_DELAY: Duration = Duration::from_millis(400);
/// ...and for these bytes. They let an idle window grow, and draw those of leaders that share replicas to one size.
const BASE_BYTES: usize = 3 << 20;
/// The time over which the rate is averaged.
const RATE_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Window(Arc<Mutex<State>>);

/// Flows get equal shares of the window. A table's small writes are a flow of their own, so they pass its load.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    table: TableId,
    is_small: bool,
}

#[derive(Default)]
struct State {
    used: usize,
    /// The bytes of each flow that has any.
    shares: BTreeMap<Flow, usize>,
    /// The waiting writes of each flow that has any, oldest first.
    queues: BTreeMap<Flow, VecDeque<(usize, oneshot::Sender<Permit>)>>,
    /// The bytes that were applied up to a moment, each weighted by its age.
    applied: Option<(f64, Instant)>,
}

/// A write's bytes of the window. Dropping it gives them back.
pub(crate) struct Permit {
    window: Window,
    flow: Flow,
    bytes: usize,
    is_applied: bool,
}

impl Window {
    /// A permit, or the place in the queue that will get one.
    pub(super) fn acquire(&self, table: TableId, bytes: usize) -> Result<Permit, oneshot::Receiver<Permit>> {
        let flow = Flow { table, is_small: bytes <= SMALL_WRITE_BYTES };
        let mut state = self.0.lock();
        let has_turn = state.queues.is_empty() && state.used < state.size();
        if has_turn || state.share(flow) + bytes <= SMALL_WRITE_BYTES {
            return Ok(self.take(&mut state, flow, bytes));
        }
        let (sender, granted) = oneshot::channel();
        let queue = state.queues.entry(flow).or_default();
        while queue.pop_front_if(|(_, waiting)| waiting.is_closed()).is_some() {}
        queue.push_back((bytes, sender));
        Err(granted)
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.0.lock().queues.values().flatten().any(|(_, waiting)| !waiting.is_closed())
    }

    pub(super) fn is_half_used(&self) -> bool {
        let state = self.0.lock();
        2 * state.used >= state.size()
    }

    fn take(&self, state: &mut State, flow: Flow, bytes: usize) -> Permit {
        state.used += bytes;
        *state.shares.entry(flow).or_default() += bytes;
        Permit { window: self.clone(), flow, bytes, is_applied: false }
    }
}

impl State {
    fn share(&self, flow: Flow) -> usize {
        self.shares.get(&flow).copied().unwrap_or_default()
    }

    fn recently_applied(&self) -> f64 {
        self.applied.map_or(0.0, |(bytes, at)| bytes * (-at.elapsed().div_duration_f64(RATE_TIME)).exp())
    }

    /// The last write that is admitted may exceed it, so none is too large.
    fn size(&self) -> usize {
        BASE_BYTES + (self.recently_applied() * TARGET_DELAY.div_duration_f64(RATE_TIME)) as usize
    }

    /// Takes the oldest write of the flow with the smallest share, if there is room.
    fn next_waiter(&mut self) -> Option<(Flow, usize, oneshot::Sender<Permit>)> {
        loop {
            let flow = self.queues.keys().copied().min_by_key(|flow| self.share(*flow))?;
            if self.used >= self.size() {
                return None;
            }
            let queue = self.queues.get_mut(&flow)?;
            let (bytes, waiting) = queue.pop_front()?;
            if queue.is_empty() {
                self.queues.remove(&flow);
            }
            if !waiting.is_closed() {
                return Some((flow, bytes, waiting));
            }
        }
    }
}

impl Permit {
    /// Gives the bytes back, and counts them towards the replicas' rate.
    pub(super) fn applied(mut self) {
        self.is_applied = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.window.0.lock();
        state.used -= self.bytes;
        match state.share(self.flow) - self.bytes {
            0 => state.shares.remove(&self.flow),
            left => state.shares.insert(self.flow, left),
        };
        if self.is_applied {
            state.applied = Some((state.recently_applied() + self.bytes as f64, Instant::now()));
        }
        let mut granted = Vec::new();
        while let Some((flow, bytes, waiting)) = state.next_waiter() {
            granted.push((waiting, self.window.take(&mut state, flow, bytes)));
        }
        // A permit whose write has gone is dropped here, which takes the lock.
        drop(state);
        granted.into_iter().for_each(|(waiting, permit)| drop(waiting.send(permit)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn fill(window: &Window, table: u32) -> Vec<Permit> {
        std::iter::from_fn(|| window.acquire(TableId(table), MIB).ok()).collect()
    }

    #[tokio::test]
    async fn a_write_of_any_size_is_admitted_and_small_ones_pass_it() {
        let window = Window::default();
        let large = window.acquire(TableId(1), 100 * MIB).ok().unwrap();
        let mut next = window.acquire(TableId(1), MIB).err().unwrap();
        let small = [1, 2].map(|table| window.acquire(TableId(table), SMALL_WRITE_BYTES).ok());
        assert!(small.iter().all(Option::is_some) && window.has_waiters());
        assert!(window.acquire(TableId(1), 1).is_err(), "many small writes are a load too");
        drop(large);
        assert!(next.try_recv().is_ok());
    }

    #[tokio::test]
    async fn the_table_with_the_smallest_share_goes_next() {
        let window = Window::default();
        let mut first = fill(&window, 1);
        let mut waiting = [1, 1, 2, 2].map(|table| window.acquire(TableId(table), MIB).err().unwrap());
        first.truncate(first.len() - 2);
        let granted = waiting.each_mut().map(|waiting| waiting.try_recv().ok());
        assert_eq!(granted.each_ref().map(Option::is_some), [true, false, true, false]);
    }

    #[tokio::test]
    async fn it_grows_with_what_is_applied_and_shrinks_with_time() {
        let window = Window::default();
        drop(fill(&window, 1));
        assert_eq!(fill(&window, 1).len(), BASE_BYTES / MIB, "refused writes say nothing about the replicas");
        window.acquire(TableId(1), 1_000 * MIB).ok().unwrap().applied();
        assert!(fill(&window, 1).len() > BASE_BYTES / MIB);
        window.0.lock().applied = Some((1e9, Instant::now() - 30 * RATE_TIME));
        assert_eq!(fill(&window, 1).len(), BASE_BYTES / MIB);
        assert!(window.0.lock().shares.is_empty());
    }
}
