//! Compares the indexes with a scan of everything.

use proptest::prelude::*;
use raftduck_wire::http::{ExtendRequest, FailRequest, NewJob, QueueSettings, Rate, Schedule, Unique};

use super::*;
use crate::job::{JobId, format_time};

const HOUR: u64 = 3_600_000_000;

/// Asserts that the indexes return what a scan finds, now and at other times.
fn check(partition: &PartitionQueues, now: Now) {
    assert_eq!(partition.pending(), partition.queues.values().map(Queue::pending).sum::<usize>());
    let windows: Vec<(&String, IdleWindow)> =
        partition.queues.iter().map(|(name, queue)| (name, queue.scanned_idle_window())).collect();
    let (earlier, later) = (Now { wall: now.wall - HOUR, ..now }, Now { log: now.log + HOUR, ..now });
    for now in [now, earlier, later, Now { wall: now.wall + HOUR, ..now }] {
        let over = windows.iter().filter(|(_, window)| window.remaining(now) == 0);
        assert_eq!(partition.idle.ended(now), over.map(|(name, _)| (*name).clone()).collect::<BTreeSet<_>>());
        let next = windows.iter().map(|(_, window)| window.remaining(now)).min();
        assert_eq!(partition.time_to_next(now), next.unwrap_or(IdleWindow::FOREVER.remaining(now)));
        for (queue, state) in partition.queues.values().flat_map(|queue| JobState::ALL.map(|state| (queue, state))) {
            let is_over = matches!(state, JobState::Done | JobState::Dead | JobState::Cancelled);
            let scanned = if is_over { queue.scanned_evictable(state, now) } else { BTreeSet::new() };
            assert_eq!(queue.evictable(state, now).collect::<BTreeSet<_>>(), scanned);
        }
    }
}

proptest! {
    #[test]
    fn indexes_say_what_a_look_at_everything_finds(
        steps in prop::collection::vec((0..3usize, 0..20u8, 1..200_000u64), 1..100)
    ) {
        let (mut partition, mut log) = (PartitionQueues::default(), BTreeMap::<Bytes, Bytes>::new());
        let mut now = Now { log: HOUR, wall: 1_800_000_000_000_000 };
        // For each queue, the last job that was added, and the last lease.
        let (mut last, mut held) = ([JobId(0); 3], [(JobId(0), 0); 3]);
        for (place, (queue, kind, ms)) in steps.into_iter().enumerate() {
            let (name, (id, lease), is_even) = (["a", "b", "c"][queue], held[queue], ms % 2 == 0);
            let job = NewJob::default();
            let add = |body, job| Call::Add { request: JobId((place as u128 + 1) << 64), body, jobs: vec![job] };
            let call = match kind {
                0 => {
                    let unique = Unique { key: "k".to_owned(), period_ms: is_even.then_some(ms) };
                    add(Some(1), NewJob { unique: Some(unique), ..job })
                }
                1 => add(None, NewJob { delay_ms: Some(ms), ..job }),
                2 => add(None, NewJob { run_at: Some(format_time(now.wall + ms * 1_000)), ..job }),
                3 => add(None, NewJob { after: vec![last[queue].to_string()], ..job }),
                4 => Call::Complete(id, CompleteRequest { lease, result: None }),
                5 => Call::Fail(id, FailRequest { lease, error: String::new(), dead: is_even, delay_ms: None }),
                6 => Call::Cancel(last[queue]),
                7 => Call::Requeue(last[queue]),
                8 => {
                    let rate = Some(Rate { jobs: 1, per_ms: ms });
                    Call::Set(QueueSettings { paused: is_even, rate, keep_ms: Some(ms), ..QueueSettings::default() })
                }
                9 => Call::Set(QueueSettings::default()),
                10 => {
                    let schedule = Schedule { cron: None, time_zone: None, every_ms: Some(ms.max(1_000)), job };
                    Call::Schedule("s".to_owned(), Box::new(schedule))
                }
                11 => Call::Unschedule("s".to_owned()),
                18 => Call::Delete(last[queue]),
                19 => Call::CancelAll(if is_even { JobState::Ready } else { JobState::Running }),
                _ => Call::Look,
            };
            if let Reply::Added(added) = partition.call(Request::new(name.to_owned(), call), now) {
                last[queue] = added[0].id.parse().unwrap();
            }
            match kind {
                12..=14 => {
                    let leased = partition.lease(name, &LeaseRequest::default(), now);
                    leased.iter().for_each(|job| held[queue] = (job.id.parse().unwrap(), job.lease.unwrap()));
                    if kind == 14 {
                        partition.give_back(name, &leased);
                    }
                }
                15 => _ = partition.make_room(now, is_even),
                // The wall clock is set.
                16 => now.wall = if is_even { now.wall - ms * 1_000 } else { now.wall + ms * 1_000 },
                17 => now = Now { log: now.log + HOUR, wall: now.wall + HOUR },
                _ => now = Now { log: now.log + ms * 1_000, wall: now.wall + ms * 1_000 },
            }
            check(&partition, now);
            if ms % 3 == 0 {
                partition.tick(now, || is_even);
                check(&partition, now);
            }
            if ms % 5 == 0 {
                for Change { key, value } in partition.take_changes(now).into_iter().flat_map(|(_, changes)| changes) {
                    match value {
                        Some(value) => _ = log.insert(key, value),
                        None => _ = log.remove(&key),
                    }
                }
                check(&partition, now);
            }
            // Another store leads.
            if ms % 25 == 0 {
                partition = PartitionQueues::new(log.get(SEQUENCE_KEY).cloned());
                log.iter().for_each(|(key, value)| partition.load(key, value, now));
                partition.finish_load();
                check(&partition, now);
            }
        }
    }
}

#[test]
fn a_job_that_grows_again_before_the_next_proposal_is_counted_in_full() {
    let (mut partition, now) = (PartitionQueues::default(), Now::default());
    let call = |partition: &mut PartitionQueues, call| partition.call(Request::new("a".to_owned(), call), now);
    call(&mut partition, Call::Add { request: JobId(1), body: None, jobs: vec![NewJob::default()] });
    let lease = partition.lease("a", &LeaseRequest::default(), now)[0].lease.unwrap();
    partition.take_changes(now);
    let fail = FailRequest { lease, error: "\0".repeat(1_000), dead: false, delay_ms: None };
    for wanted in [Call::Extend(JobId(1), ExtendRequest { lease, lease_ms: 1_000 }), Call::Fail(JobId(1), fail)] {
        assert!(matches!(call(&mut partition, wanted), Reply::Done));
    }
    let counted = partition.pending();
    let (_, changes) = partition.take_changes(now).unwrap();
    let size = |Change { key, value }: &Change| key.len() + value.as_ref().map_or(0, Bytes::len);
    let size: usize = changes.iter().map(size).sum();
    assert!(counted >= size, "{counted} of {size} bytes are counted");
}
