//! Prints how long writes stop when the leading store dies or freezes under load, with the timing of real stores:
//! `cargo bench -p raftduck-consensus --bench failover`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, reason = "the suite uses the rest")]
#[path = "../tests/suite/common/mod.rs"]
mod common;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::process::{Event, EventLog, LoadPlan, Store, roles, run_store_if_requested};

const GROUPS: u32 = 12;
const ROUNDS: usize = 8;

/// The store that acknowledged the last write of each group, and when.
fn leaders(seen: &[Event]) -> BTreeMap<u32, (usize, Instant)> {
    let acks = seen.iter().filter(|event| event.words[0] == "ack");
    acks.map(|event| (event.number(1) as u32, (event.store, event.at))).collect()
}

fn measure(clients: u32, bytes: usize) {
    let folder = tempfile::tempdir().unwrap();
    let plan = LoadPlan { folder: folder.path().to_owned(), groups: GROUPS, clients, bytes, slow_timing: false };
    let events = Arc::new(EventLog::default());
    let start = |number| (number, Store::start(number, &plan, &[], &events));
    let mut stores: BTreeMap<usize, Store> = (1..=3).map(start).collect();
    let mut gaps: [Vec<Duration>; 2] = Default::default();
    let mut elections = 0;
    for round in 0..ROUNDS {
        let from = events.now();
        let all_write = |seen: &[Event]| leaders(seen).len() == GROUPS as usize;
        events.until("all groups write", from, all_write);
        // The load has been running for a while, so any election now is unnecessary.
        let (quiet, until) = (events.now(), Instant::now() + Duration::from_secs(3));
        events.until("load", quiet, |seen| seen.last().is_some_and(|event| event.at > until));
        let new_leader = |event: &&Event| event.words[0] == "role" && event.words[3] == "Leader";
        elections += events.since(quiet).iter().filter(new_leader).count();

        let before = leaders(&events.since(from));
        let count = |store| before.values().filter(|(leader, _)| *leader == store).count();
        let victim = (1..=3).max_by_key(|store| count(*store)).unwrap();
        let at = events.now();
        let killed = round % 2 == 0;
        if killed {
            stores.remove(&victim).unwrap().kill()
        } else {
            stores[&victim].freeze()
        }
        let led: Vec<u32> =
            before.iter().filter(|(_, (leader, _))| *leader == victim).map(|(group, _)| *group).collect();
        let others =
            |seen: &[Event]| leaders(&seen.iter().filter(|event| event.store != victim).cloned().collect::<Vec<_>>());
        events.until("others write", at, |seen| led.iter().all(|group| others(seen).contains_key(group)));
        let seen = events.since(from);
        for group in &led {
            let of = |event: &&Event| event.is("ack", *group);
            let last = seen.iter().filter(of).rfind(|event| event.store == victim).unwrap().at;
            let next = seen.iter().filter(of).find(|event| event.store != victim && event.at > last).unwrap().at;
            gaps[round % 2].push(next - last);
        }
        if killed {
            stores.extend([start(victim)])
        } else {
            stores[&victim].resume()
        }
        events.until("it is back", at, |seen| led.iter().all(|group| roles(seen, *group).contains_key(&victim)));
    }
    for (what, gaps) in ["killed", "frozen"].iter().zip(&mut gaps) {
        gaps.sort();
        let (median, worst) = (gaps[gaps.len() / 2], gaps.last().unwrap());
        println!(
            "{GROUPS} groups, {} clients of {bytes} B, leader {what} {} times: writes of {} groups stopped for {median:.0?} in the \
             median, {worst:.0?} at the worst",
            clients * GROUPS,
            ROUNDS / 2,
            gaps.len(),
        );
    }
    println!("unnecessary elections in {} s of that load: {elections}", 3 * ROUNDS);
}

fn main() {
    run_store_if_requested();
    measure(1, 256);
    measure(4, 256);
    measure(1, 256 << 10);
}
