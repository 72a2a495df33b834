//! A queue for a limited number of places, in which no caller can keep the others waiting.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::crowd::RecentPeak;

/// Gives places to callers. The next place goes to the caller that has the fewest, and among equals to the one that
/// came first. Some places are reserved for callers that have none, so that others can run something beside long work.
/// Clones share the places.
#[derive(Clone)]
pub struct FairQueue(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    crowd: RecentPeak,
}

struct State {
    places: usize,
    /// How many of the places only a caller without any may take.
    reserved: usize,
    max_waiting: usize,
    is_newest_first: bool,
    /// The number of [`QueuePause`]s.
    pauses: usize,
    taken: usize,
    /// The number of places of each known caller that has some.
    callers: HashMap<u64, usize>,
    /// The waiting calls, in the order of their arrival. Some may have been given up.
    waiting: Vec<WaitingCall>,
}

struct WaitingCall {
    caller: Option<u64>,
    turn: oneshot::Sender<QueuePermit>,
}

/// A place in a [`FairQueue`]. Dropping it passes the place on.
pub struct QueuePermit {
    caller: Option<u64>,
    queue: FairQueue,
}

impl Drop for QueuePermit {
    fn drop(&mut self) {
        self.queue.change(|state| state.remove(self.caller));
    }
}

/// While this exists, its queue gives no place to anybody.
pub struct QueuePause(FairQueue);

impl Drop for QueuePause {
    fn drop(&mut self) {
        self.0.change(|state| state.pauses -= 1);
    }
}

impl FairQueue {
    /// Creates a queue for `places`. The last `reserved` of them are only for callers that have none.
    pub fn new(places: usize, reserved: usize) -> Self {
        Self::bounded(places, reserved, usize::MAX)
    }

    /// Does the same as [`Self::new`], and lets up to `max_waiting` calls wait. If there are more, those of the caller
    /// with the most are refused.
    pub fn bounded(places: usize, reserved: usize, max_waiting: usize) -> Self {
        let (callers, waiting) = (HashMap::new(), Vec::new());
        let state =
            State { places, reserved, max_waiting, is_newest_first: false, pauses: 0, taken: 0, callers, waiting };
        Self(Arc::new(Shared { state: Mutex::new(state), crowd: RecentPeak::default() }))
    }

    /// Creates a queue that serves the last call first, among equals. So a burst of calls delays no later one.
    pub(crate) fn newest_first(places: usize) -> Self {
        let queue = Self::new(places, 0);
        queue.0.state.lock().is_newest_first = true;
        queue
    }

    pub fn pause(&self) -> QueuePause {
        self.0.state.lock().pauses += 1;
        QueuePause(self.clone())
    }

    /// Waits for a place. Without a `caller`, the call counts as one of somebody who has no place yet. Returns none if
    /// too many calls wait, or if the queue is closed.
    pub async fn take(&self, caller: Option<u64>) -> Option<QueuePermit> {
        match self.enter(caller) {
            Ok(permit) => Some(permit),
            Err(turn) => turn.await.ok(),
        }
    }

    /// Returns a place, or the channel through which it will come.
    fn enter(&self, caller: Option<u64>) -> Result<QueuePermit, oneshot::Receiver<QueuePermit>> {
        let mut state = self.0.state.lock();
        // Nobody who waits could take this place: whoever can gets it as soon as it is free.
        if state.has_place(caller) {
            state.add(caller);
            return Ok(QueuePermit { caller, queue: self.clone() });
        }
        let (sender, turn) = oneshot::channel();
        // Without the sender, the channel is closed, which refuses the call.
        if state.has_room(caller) {
            state.waiting.push(WaitingCall { caller, turn: sender });
        }
        Err(turn)
    }

    /// Frees places, and passes them on.
    fn change(&self, free: impl FnOnce(&mut State)) {
        let admitted: Vec<_> = {
            let mut state = self.0.state.lock();
            free(&mut state);
            std::iter::from_fn(|| state.admit_next()).collect()
        };
        for WaitingCall { caller, turn } in admitted {
            // If the call was given up just now, the permit comes back, and dropping it serves the next one.
            drop(turn.send(QueuePermit { caller, queue: self.clone() }));
        }
    }

    /// How many calls wait now.
    pub fn waiting(&self) -> usize {
        self.0.state.lock().waiting.iter().filter(|call| !call.turn.is_closed()).count()
    }

    /// How many calls wait for places of `holder`, whose slow work may have to end for them: the recent peak of what
    /// this function found. Returns 0 if each of them is of a caller that has more places itself.
    pub fn crowd(&self, holder: Option<u64>) -> usize {
        let state = self.0.state.lock();
        let waiting = || state.waiting.iter().filter(|call| !call.turn.is_closed());
        if !waiting().any(|call| state.own(call.caller) <= state.own(holder)) {
            return 0;
        }
        self.0.crowd.record(waiting().count())
    }

    /// Refuses all calls that wait, and all later ones.
    pub fn close(&self) {
        let mut state = self.0.state.lock();
        (state.places, state.max_waiting) = (0, 0);
        state.waiting.clear();
    }

    pub fn is_closed(&self) -> bool {
        self.0.state.lock().places == 0
    }
}

impl State {
    /// How many places the caller has.
    fn own(&self, caller: Option<u64>) -> usize {
        caller.and_then(|caller| self.callers.get(&caller)).copied().unwrap_or_default()
    }

    /// Whether the caller may take a place now.
    fn has_place(&self, caller: Option<u64>) -> bool {
        let reserved = if self.own(caller) == 0 { 0 } else { self.reserved };
        self.pauses == 0 && self.taken + reserved < self.places
    }

    fn add(&mut self, caller: Option<u64>) {
        self.taken += 1;
        if let Some(caller) = caller {
            *self.callers.entry(caller).or_default() += 1;
        }
    }

    fn remove(&mut self, caller: Option<u64>) {
        self.taken -= 1;
        let own = caller.and_then(|caller| Some((caller, self.callers.remove(&caller)?)));
        if let Some((caller, own)) = own.filter(|(_, own)| *own > 1) {
            self.callers.insert(caller, own - 1);
        }
    }

    /// Takes the next call out of those that wait, and gives it a place. None if none of them may take one.
    fn admit_next(&mut self) -> Option<WaitingCall> {
        self.waiting.retain(|call| !call.turn.is_closed());
        let (calls, own) = (self.waiting.iter().enumerate(), |(_, call): &(_, &WaitingCall)| self.own(call.caller));
        let next = if self.is_newest_first { calls.rev().min_by_key(own) } else { calls.min_by_key(own) };
        // If this caller may not take a place, none of the others may.
        let (index, _) = next.filter(|(_, call)| self.has_place(call.caller))?;
        let next = self.waiting.remove(index);
        self.add(next.caller);
        Some(next)
    }

    /// Whether one more call of the caller may wait. If too many do, the last one of the caller with the most makes
    /// room, so that a single caller cannot have all others refused.
    fn has_room(&mut self, caller: Option<u64>) -> bool {
        self.waiting.retain(|call| !call.turn.is_closed());
        if self.waiting.len() < self.max_waiting {
            return true;
        }
        let count = |caller: Option<u64>| self.waiting.iter().filter(|call| call.caller == caller).count();
        let most = self.waiting.iter().enumerate().max_by_key(|(_, call)| count(call.caller));
        let Some((index, _)) = most.filter(|(_, call)| count(call.caller) > count(caller) + 1) else { return false };
        self.waiting.remove(index);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GREEDY: Option<u64> = Some(1);
    const OTHER: Option<u64> = Some(2);
    const THIRD: Option<u64> = Some(3);

    fn is_refused(turn: &mut oneshot::Receiver<QueuePermit>) -> bool {
        turn.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed)
    }

    #[test]
    fn no_caller_takes_the_place_that_is_reserved_for_others() {
        let queue = FairQueue::new(3, 1);
        let held = [GREEDY, GREEDY].map(|caller| queue.enter(caller).ok().unwrap());
        let mut more = queue.enter(GREEDY).err().unwrap();
        let other = queue.enter(OTHER).ok().unwrap();
        drop(held);
        let held = more.try_recv().unwrap();
        // Otherwise two callers with long work would keep out all others.
        assert!(queue.enter(OTHER).is_err());
        let third = queue.enter(THIRD).ok().unwrap();
        drop((held, other, third));
        let state = queue.0.state.lock();
        assert!(state.taken == 0 && state.callers.is_empty());
    }

    #[test]
    fn the_caller_with_the_fewest_places_is_next() {
        let queue = FairQueue::new(3, 0);
        let [first, second, _third] = [GREEDY, GREEDY, OTHER].map(|caller| queue.enter(caller).ok().unwrap());
        let [mut greedy, mut other, mut new, mut last] =
            [GREEDY, OTHER, THIRD, THIRD].map(|caller| queue.enter(caller).err().unwrap());
        drop(first);
        let _new = new.try_recv().unwrap();
        assert!(greedy.try_recv().is_err() && other.try_recv().is_err() && last.try_recv().is_err());
        // Now the greedy caller has none, and the others have one.
        drop(second);
        let greedy = greedy.try_recv().unwrap();
        assert!(other.try_recv().is_err() && last.try_recv().is_err());
        drop(greedy);
        assert!(other.try_recv().is_ok(), "it came before the last one");
    }

    #[test]
    fn all_free_places_are_given_after_a_pause_and_to_the_newest_calls_if_so_wanted() {
        let queue = FairQueue::newest_first(2);
        let pause = queue.pause();
        let mut calls = [GREEDY; 3].map(|caller| queue.enter(caller).err().unwrap());
        drop(pause);
        let permits = calls.each_mut().map(|call| call.try_recv().ok());
        assert_eq!(permits.each_ref().map(Option::is_some), [false, true, true]);
    }

    #[test]
    fn a_call_that_was_given_up_takes_no_place() {
        let queue = FairQueue::new(1, 1);
        let held = queue.enter(GREEDY).ok().unwrap();
        let (gone, mut next) = (queue.enter(OTHER).err().unwrap(), queue.enter(THIRD).err().unwrap());
        drop(gone);
        assert_eq!(queue.waiting(), 1);
        drop(held);
        let late = queue.enter(OTHER).err().unwrap();
        drop(next.try_recv().unwrap());
        // It has a place by now, but has not received it.
        drop(late);
        assert!(queue.enter(GREEDY).is_ok());
    }

    #[test]
    fn calls_of_unknown_callers_share_all_places() {
        let queue = FairQueue::new(2, 1);
        let held = [None, None].map(|caller| queue.enter(caller).ok().unwrap());
        assert!(queue.enter(None).is_err());
        drop(held);
    }

    /// Otherwise a caller with many calls would have those of all others refused.
    #[test]
    fn if_too_many_wait_the_last_call_of_the_caller_with_the_most_is_refused() {
        let queue = FairQueue::bounded(1, 0, 3);
        let _held = queue.enter(GREEDY).ok().unwrap();
        let mut waiting = [GREEDY; 4].map(|caller| queue.enter(caller).err().unwrap());
        let mut others = [OTHER, OTHER].map(|caller| queue.enter(caller).err().unwrap());
        assert_eq!(waiting.each_mut().map(is_refused), [false, false, true, true]);
        assert_eq!(others.each_mut().map(is_refused), [false, true]);
        queue.close();
        assert_eq!(waiting.each_mut().map(is_refused), [true; 4]);
        assert!(queue.is_closed() && queue.enter(THIRD).err().is_some_and(|mut turn| is_refused(&mut turn)));
    }

    /// Otherwise the last call in the queue would wait longest for answers that nobody reads.
    #[test]
    fn the_peak_of_waiting_calls_is_remembered_until_none_waits() {
        let queue = FairQueue::new(1, 0);
        let held = queue.enter(GREEDY).ok().unwrap();
        assert_eq!(queue.crowd(GREEDY), 0);
        let (one, mut two) = (queue.enter(GREEDY).err().unwrap(), queue.enter(OTHER).err().unwrap());
        assert_eq!(queue.crowd(GREEDY), 2);
        drop(one);
        assert_eq!(queue.crowd(GREEDY), 2);
        drop(held);
        drop(two.try_recv().unwrap());
        assert_eq!(queue.crowd(GREEDY), 0);
    }

    #[test]
    fn many_calls_of_one_caller_are_no_reason_to_end_the_slow_work_of_another() {
        let queue = FairQueue::new(3, 0);
        let _held = [GREEDY, GREEDY, OTHER].map(|caller| queue.enter(caller).ok().unwrap());
        let _waiting = [GREEDY; 9].map(|caller| queue.enter(caller).err().unwrap());
        assert_eq!([GREEDY, OTHER].map(|holder| queue.crowd(holder)), [9, 0]);
        let _third = queue.enter(THIRD).err().unwrap();
        assert_eq!(queue.crowd(OTHER), 10);
    }
}
