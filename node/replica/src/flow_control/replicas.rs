//! Which committed writes the replicas have applied, and which stores are too slow to be waited for. Pure.
//!
//! A write always waits for a majority of its voters, and for the others unless they are slow. How far a store is behind
//! does not tell that: under a full load, the one that is a little slower than the others has the whole backlog. So a
//! store is slow if it keeps the majority idle for much of the time, applies nothing, or does not answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftduck_model::{GroupId, LogIndex, StoreId};
use tokio::time::Instant;

use crate::Indexes;

/// From this long after the majority has applied a write, the other replicas are asked to hurry.
const STRAGGLING: Duration = Duration::from_millis(500);
/// How long a store may apply nothing, while the majority has applied more. A checkpoint can stop it for a second.
const MAX_STANDSTILL: Duration = Duration::from_secs(2);
/// For which share of the time a store may keep the majority idle, averaged over [`IDLE_TIME`].
const MAX_IDLE_SHARE: f64 = 0.4;
const IDLE_TIME: Duration = Duration::from_secs(8);
/// One observation counts for at most this long. Nobody looks while there are no writes.
const MAX_OBSERVATION: Duration = Duration::from_millis(100);
/// A slow store is waited for again once it has caught up, or has applied within this time what was committed at its
/// beginning.
const TRIAL: Duration = Duration::from_secs(3);
/// One that has kept the majority idle stays slow for this long, in which its leaders move. Until then, they may limit
/// the load to what it can follow.
const PROBATION: Duration = Duration::from_secs(15);

/// A partition that this store leads.
pub(crate) struct LedGroup {
    pub voters: Vec<StoreId>,
    pub committed: Option<LogIndex>,
}

/// Keeps a `T` for each write until it is applied.
pub(super) struct Replicas<T> {
    held: BTreeMap<GroupId, Vec<Held<T>>>,
    stores: BTreeMap<StoreId, Store>,
    /// When writes were last released.
    released: Option<Instant>,
}

struct Held<T> {
    index: LogIndex,
    /// Since when a majority has applied it.
    majority: Option<Instant>,
    permit: T,
}

struct Store {
    applied: Indexes,
    /// When `applied` last changed.
    advanced: Instant,
    idle_share: f64,
    slow: Option<Trial>,
}

struct Trial {
    /// It may lie in the future.
    began: Instant,
    /// None in the first round, in which even a very slow store is not far behind yet.
    goal: Option<Indexes>,
}

impl Store {
    fn applied(&self, group: GroupId) -> Option<LogIndex> {
        self.applied.get(&group).copied()
    }

    fn set_slow(&mut self, until: Instant) {
        let began = self.slow.as_ref().map_or(until, |trial| trial.began.max(until));
        (self.slow, self.idle_share) = (Some(Trial { began, goal: None }), 0.0);
    }
}

impl<T> Default for Replicas<T> {
    fn default() -> Self {
        Self { held: BTreeMap::new(), stores: BTreeMap::new(), released: None }
    }
}

impl<T> Replicas<T> {
    pub(super) fn hold(&mut self, group: GroupId, index: LogIndex, permit: T) {
        self.held.entry(group).or_default().push(Held { index, majority: None, permit });
    }

    /// Whether no store has to be asked.
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.stores.values().all(|store| store.slow.is_none())
    }

    pub(super) fn has_stragglers(&self, now: Instant) -> bool {
        self.held.values().flatten().any(|held| held.majority.is_some_and(|since| now >= since + STRAGGLING))
    }

    pub(super) fn slow_stores(&self) -> BTreeSet<StoreId> {
        self.stores.iter().filter(|(_, store)| store.slow.is_some()).map(|(id, _)| *id).collect()
    }

    /// Notes what a store has applied, or that it does not answer.
    pub(super) fn report(&mut self, store: StoreId, applied: Option<Indexes>, now: Instant) {
        let new = || Store { applied: Indexes::new(), advanced: now, idle_share: 0.0, slow: None };
        let store = self.stores.entry(store).or_insert_with(new);
        match applied {
            Some(applied) if applied == store.applied => {}
            Some(applied) => (store.applied, store.advanced) = (applied, now),
            None => store.set_slow(now),
        }
    }

    /// Judges the stores, and returns what is applied. What was held for other groups than `groups` is dropped.
    pub(super) fn release(&mut self, groups: &BTreeMap<GroupId, LedGroup>, writes_wait: bool, now: Instant) -> Vec<T> {
        let voters: BTreeSet<StoreId> = groups.values().flat_map(|group| &group.voters).copied().collect();
        self.stores.retain(|store, _| voters.contains(store));
        self.held.retain(|group, _| groups.contains_key(group));
        self.end_trials(groups, now);

        let mut released = Vec::new();
        // The stores that lack what a majority has applied, and since when.
        let mut stragglers: BTreeMap<StoreId, Instant> = BTreeMap::new();
        for (group, held) in &mut self.held {
            let Some(LedGroup { voters, .. }) = groups.get(group) else { continue };
            let applied = |id: &StoreId| self.stores.get(id).and_then(|store| store.applied(*group));
            let mut positions: Vec<Option<LogIndex>> = voters.iter().map(applied).collect();
            positions.sort_unstable();
            let majority = positions.get(positions.len().saturating_sub(1) / 2).copied().flatten();
            let healthy = voters.iter().filter(|id| self.stores.get(id).is_none_or(|store| store.slow.is_none()));
            let all = healthy.clone().map(applied).fold(majority, Option::min);
            released.extend(held.extract_if(.., |held| Some(held.index) <= all).map(|held| held.permit));
            for held in held.iter_mut().filter(|held| Some(held.index) <= majority) {
                let since = *held.majority.get_or_insert(now);
                for id in healthy.clone().filter(|id| applied(id) < Some(held.index)) {
                    stragglers.entry(*id).and_modify(|first| *first = since.min(*first)).or_insert(since);
                }
            }
        }
        self.held.retain(|_, held| !held.is_empty());

        let is_majority_idle =
            writes_wait && released.is_empty() && self.held.values().flatten().all(|held| held.majority.is_some());
        let passed = self.released.replace(now).map_or(Duration::ZERO, |before| now - before);
        let kept = (-passed.div_duration_f64(IDLE_TIME)).exp();
        let observed = passed.min(MAX_OBSERVATION).div_duration_f64(IDLE_TIME);
        for (id, store) in &mut self.stores {
            let since = stragglers.get(id);
            store.idle_share =
                kept * store.idle_share + if is_majority_idle && since.is_some() { observed } else { 0.0 };
            let stands_still = since.is_some_and(|since| now >= store.advanced.max(*since) + MAX_STANDSTILL);
            if store.idle_share > MAX_IDLE_SHARE {
                store.set_slow(now + PROBATION);
            } else if stands_still {
                store.set_slow(now);
            }
        }
        released
    }

    fn end_trials(&mut self, groups: &BTreeMap<GroupId, LedGroup>, now: Instant) {
        for (id, store) in &mut self.stores {
            let Some(Trial { began, goal }) = store.slow.as_ref().filter(|trial| now >= trial.began) else { continue };
            let followed = groups.iter().filter(|(_, group)| group.voters.contains(id));
            let committed: Indexes = followed.filter_map(|(id, group)| Some((*id, group.committed?))).collect();
            let has_applied = |goal: &Indexes| committed.keys().all(|id| store.applied(*id) >= goal.get(id).copied());
            let is_over = now >= *began + TRIAL;
            if has_applied(&committed) || is_over && goal.as_ref().is_some_and(has_applied) {
                store.slow = None;
            } else if is_over {
                store.slow = Some(Trial { began: now, goal: Some(committed) });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const GROUP: GroupId = GroupId(1);
    const TICK: Duration = Duration::from_millis(20);
    /// The entries that may be held. The fastest store applies one in each tick.
    const WINDOW: u64 = 25;

    /// Three stores under a load that writes whatever is released.
    struct Load {
        replicas: Replicas<()>,
        now: Instant,
        committed: u64,
        released: u64,
        applied: [f64; 3],
    }

    fn store(place: usize) -> StoreId {
        StoreId(Uuid::from_u128(place as u128))
    }

    impl Load {
        fn new() -> Self {
            Self { replicas: Replicas::default(), now: Instant::now(), committed: 0, released: 0, applied: [0.0; 3] }
        }

        /// Returns the rate of writes, where the stores have these speeds.
        fn run(&mut self, seconds: u32, speeds: [f64; 3]) -> f64 {
            let (before, ticks) = (self.released, 50 * seconds);
            for _ in 0..ticks {
                while self.committed < self.released + WINDOW {
                    self.committed += 1;
                    self.replicas.hold(GROUP, LogIndex(self.committed), ());
                }
                self.now += TICK;
                for (place, (applied, speed)) in self.applied.iter_mut().zip(speeds).enumerate() {
                    *applied = (*applied + speed).min(self.committed as f64);
                    self.replicas.report(store(place), Some([(GROUP, LogIndex(*applied as u64))].into()), self.now);
                }
                let group = LedGroup { voters: (0..3).map(store).collect(), committed: Some(LogIndex(self.committed)) };
                self.released += self.replicas.release(&[(GROUP, group)].into(), true, self.now).len() as u64;
            }
            (self.released - before) as f64 / f64::from(ticks)
        }

        fn slow(&self) -> Vec<u128> {
            self.replicas.slow_stores().iter().map(|store| store.0.as_u128()).collect()
        }
    }

    #[test]
    fn a_store_that_is_a_little_slower_sets_the_rate() {
        let mut load = Load::new();
        let rate = load.run(60, [1.0, 0.8, 1.0]);
        assert!((0.79..0.81).contains(&rate) && load.slow().is_empty(), "{rate}");
        assert!(load.committed - load.applied[1] as u64 <= WINDOW);
    }

    #[test]
    fn a_much_slower_or_hung_store_does_not_and_is_waited_for_again_once_it_has_caught_up() {
        for speed in [0.0, 0.1, 0.3] {
            let mut load = Load::new();
            load.run(10, [1.0, 1.0, speed]);
            for _ in 0..20 {
                assert!(load.run(1, [1.0, 1.0, speed]) > 0.95, "{speed}");
                assert_eq!(load.slow(), [2], "{speed}");
            }
            load.run(20, [1.0, 1.0, 5.0]);
            assert_eq!(load.slow(), [], "{speed}");
        }
    }

    #[test]
    fn a_pause_of_a_second_makes_no_store_slow() {
        let mut load = Load::new();
        for _ in 0..10 {
            load.run(1, [1.0, 0.0, 1.0]);
            assert_eq!(load.slow(), []);
            load.run(3, [1.0; 3]);
        }
    }

    #[test]
    fn a_majority_is_always_waited_for() {
        let mut load = Load::new();
        [1, 2].into_iter().for_each(|place| load.replicas.report(store(place), None, load.now));
        let rate = load.run(4, [1.0, 0.1, 0.1]);
        assert!(rate <= 0.1 && load.slow() == [1, 2], "{rate}");
    }

    #[test]
    fn nothing_is_held_for_a_group_that_another_store_leads() {
        let mut load = Load::new();
        load.run(3, [1.0, 1.0, 0.0]);
        assert!(load.replicas.release(&BTreeMap::new(), false, load.now).is_empty() && load.replicas.is_idle());
    }
}
