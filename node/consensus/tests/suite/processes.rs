//! Three processes that are killed and frozen under load.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use crate::common::cluster::TIMEOUT;
use crate::common::process::{Event, EventLog, LoadPlan, Store, roles, run_store_if_requested};

const GROUPS: u32 = 3;

/// Not a test: the test below starts this as separate processes.
#[test]
fn store() {
    run_store_if_requested();
}

struct Stores {
    plan: LoadPlan,
    events: Arc<EventLog>,
    running: BTreeMap<usize, Store>,
}

impl Stores {
    fn start(&mut self, number: usize) {
        let store = Store::start(number, &self.plan, &["processes::store", "--exact", "--nocapture"], &self.events);
        self.running.insert(number, store);
    }

    /// Waits until every group has `count` more writes, acknowledged by stores other than `but`.
    fn until_written(&self, from: usize, count: usize, but: Option<usize>) {
        let by_others = |event: &&Event| Some(event.store) != but;
        self.events.until("writes go on", from, |seen| {
            let of = |group| seen.iter().filter(by_others).filter(|event| event.is("ack", group)).count();
            (1..=GROUPS).all(|group| of(group) >= count)
        });
    }

    /// The store that last acknowledged a write of the group.
    fn leader(&self, group: u32) -> usize {
        self.events.since(0).iter().rfind(|event| event.is("ack", group)).unwrap().store
    }

    /// Sends a command to all stores, again and again until `enough` accepts their answers.
    fn ask(&mut self, what: &str, enough: impl Fn(&[Event]) -> bool) -> Vec<Event> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let from = self.events.now();
            self.running.values_mut().for_each(|store| store.ask(what));
            let of = |seen: &[Event]| seen.iter().filter(|event| event.words[0] == what).cloned().collect::<Vec<_>>();
            self.events.until(what, from, |seen| of(seen).len() == 3 * GROUPS as usize);
            let seen = of(&self.events.since(from));
            if enough(&seen) {
                return seen;
            }
            assert!(Instant::now() < deadline, "not in time: {seen:#?}");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn whatever_is_killed_or_frozen_every_acknowledged_write_is_there_once_and_no_refused_one() {
    let folder = tempfile::tempdir().unwrap();
    let plan = LoadPlan { folder: folder.path().to_owned(), groups: GROUPS, clients: 4, bytes: 200, slow_timing: true };
    let mut stores = Stores { plan, events: Arc::default(), running: BTreeMap::new() };
    (1..=3).for_each(|number| stores.start(number));
    stores.until_written(0, 50, None);

    let killed = stores.leader(1);
    let from = stores.events.now();
    stores.running.remove(&killed).unwrap().kill();
    stores.until_written(from, 20, Some(killed));
    stores.start(killed);
    stores.events.until("it is back", from, |seen| {
        (1..=GROUPS).all(|group| roles(seen, group).get(&killed).is_some_and(|(_, role)| role == "Follower"))
    });

    let frozen = stores.leader(1);
    let from = stores.events.now();
    stores.running[&frozen].freeze();
    stores.until_written(from, 20, Some(frozen));
    let elected = stores.events.now();
    stores.running[&frozen].resume();
    stores
        .events
        .until("it follows", elected, |seen| roles(seen, 1).get(&frozen).is_some_and(|(_, role)| role == "Follower"));
    stores.until_written(stores.events.now(), 50, Some(frozen));
    let highest = |seen: &[Event], group| roles(seen, group).values().map(|(term, _)| *term).max();
    for group in 1..=GROUPS {
        let (before, after) =
            (highest(&stores.events.since(0)[..elected], group), highest(&stores.events.since(0), group));
        assert_eq!(before, after, "the resumed store called an election in group {group}");
    }

    std::mem::take(&mut stores.running).into_values().for_each(Store::kill);
    let from = stores.events.now();
    (1..=3).for_each(|number| stores.start(number));
    stores.until_written(from, 20, None);

    stores.running.values_mut().for_each(|store| store.ask("pause"));
    // Every store has applied its whole log, and their states are equal.
    stores.ask("state", |seen| {
        let of = |group| seen.iter().filter(move |event| event.is("state", group)).map(|event| &event.words[2..]);
        (1..=GROUPS).all(|group| of(group).all(|state| state[0] == state[1] && Some(state) == of(group).next()))
    });
    let dumps = stores.ask("dump", |_| true);
    let seen = stores.events.since(0);
    for group in 1..=GROUPS {
        let dump = dumps.iter().find(|event| event.is("dump", group)).unwrap();
        let mut times: HashMap<&str, u32> = HashMap::new();
        dump.words[2..].iter().for_each(|serial| *times.entry(serial).or_default() += 1);
        assert!(times.values().all(|times| *times == 1), "a command is there twice");
        let of = |what| seen.iter().filter(move |event| event.is(what, group)).map(|event| event.words[2].as_str());
        let lost: Vec<&str> = of("ack").filter(|serial| !times.contains_key(serial)).collect();
        assert!(lost.is_empty(), "acknowledged and lost in group {group}: {lost:?}");
        let lies: Vec<&str> = of("refused").filter(|serial| times.contains_key(serial)).collect();
        assert!(lies.is_empty(), "reported as refused, but applied in group {group}: {lies:?}");
        assert!(of("ack").collect::<HashSet<_>>().len() >= 140);
    }
}
