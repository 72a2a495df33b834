//! Tests of queues in a leader's memory, and after the next leader has read them from the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftduck_model::kv::{Change, Expected};
use raftduck_wire::http::{
    AddedJob, CompleteRequest, ExtendRequest, FailRequest, JobInfo, JobState, JobTotals, LeaseRequest, NewJob,
    QueueInfo, QueueSettings, Rate, Schedule, SnoozeRequest, Unique,
};
use serde_json::value::RawValue;

use crate::{Call, JobId, Now, PartitionQueues, QueueRefusal, Reply, Request};

mod any_order;
mod cancelled;
mod finished;
mod holders;
mod scan;
mod schedules;

/// A leader's queues, and the keys that its transactions have written.
#[derive(Default)]
struct Leader {
    queues: PartitionQueues,
    log: BTreeMap<Bytes, Bytes>,
    now: Now,
    requests: u128,
    /// Bytes of the largest proposal.
    largest: usize,
}

impl Leader {
    fn settle(&mut self) {
        if let Some((compare, changes)) = self.queues.take_changes(self.now) {
            let found = self.log.get(&compare.key);
            assert!(match &compare.expected {
                Expected::Value(value) => found == Some(value),
                _ => found.is_none(),
            });
            let size = |change: &Change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len) + 9;
            self.largest = self.largest.max(changes.iter().map(size).sum());
            for change in changes {
                match change.value {
                    Some(value) => _ = self.log.insert(change.key, value),
                    None => _ = self.log.remove(&change.key),
                }
            }
        }
    }

    /// Lets another store lead.
    fn fail_over(&mut self) {
        self.queues = PartitionQueues::new(self.log.get(crate::SEQUENCE_KEY).cloned());
        for (key, value) in &self.log {
            self.queues.load(key, value, self.now);
        }
        self.queues.finish_load();
    }

    fn call(&mut self, call: Call) -> Reply {
        let reply = self.queues.call(Request::new("q".into(), call), self.now);
        self.settle();
        reply
    }

    fn wait(&mut self, ms: u64) {
        self.now = Now { log: self.now.log + ms * 1_000, wall: self.now.wall + ms * 1_000 };
        self.queues.tick(self.now, || true);
        self.settle();
    }

    fn make_room(&mut self) {
        self.queues.make_room(self.now, true);
        self.settle();
    }

    fn add(&mut self, jobs: Vec<NewJob>) -> Vec<AddedJob> {
        self.requests += 1 << 64;
        match self.call(Call::Add { request: JobId(self.requests), body: None, jobs }) {
            Reply::Added(added) => added,
            other => panic!("{other:?}"),
        }
    }

    fn lease(&mut self, max: u32) -> Vec<JobInfo> {
        let leased = self.queues.lease("q", &LeaseRequest { max, ..LeaseRequest::default() }, self.now);
        self.settle();
        leased
    }

    /// Leases all ready jobs, in as many proposals as that takes.
    fn lease_all(&mut self) -> Vec<JobInfo> {
        let leased = std::iter::from_fn(|| Some(self.lease(1_000)).filter(|leased| !leased.is_empty()));
        leased.flatten().collect()
    }

    /// Leases and completes up to ten ready jobs, and returns their number.
    fn work(&mut self) -> usize {
        let leased = self.lease(10);
        leased.iter().for_each(|job| assert!(matches!(self.call(complete(job)), Reply::Done)));
        leased.len()
    }

    fn state(&mut self, id: &str) -> JobState {
        self.job(id).state
    }

    fn job(&mut self, id: &str) -> JobInfo {
        match self.call(Call::Job(id.parse().unwrap())) {
            Reply::Jobs(mut jobs) => jobs.remove(0),
            other => panic!("{other:?}"),
        }
    }
}

fn job(text: &str) -> NewJob {
    NewJob::new(RawValue::from_string(text.to_owned()).unwrap())
}

/// A job whose unique key is `k`.
fn unique(period_ms: Option<u64>) -> NewJob {
    NewJob { unique: Some(Unique { key: "k".into(), period_ms }), ..job("1") }
}

fn id(job: &JobInfo) -> JobId {
    job.id.parse().unwrap()
}

fn complete(job: &JobInfo) -> Call {
    Call::Complete(id(job), CompleteRequest { lease: job.lease.unwrap(), result: None })
}

fn fail(job: &JobInfo) -> Call {
    let lease = job.lease.unwrap();
    Call::Fail(id(job), FailRequest { lease, error: "no".into(), dead: false, delay_ms: None })
}

#[test]
fn jobs_go_by_priority_and_then_in_order() {
    let mut leader = Leader::default();
    let added = leader.add(vec![job("1"), NewJob { priority: 5, ..job("2") }, job("3"), job("4")]);
    leader.fail_over();
    let order: Vec<_> = leader.lease(3).into_iter().map(|job| job.id).collect();
    assert_eq!(order, [&added[1].id, &added[0].id, &added[2].id].map(Clone::clone));
    assert_eq!(leader.state(&added[3].id), JobState::Ready);
}

#[test]
fn a_job_whose_lease_expired_goes_to_another_holder() {
    let mut leader = Leader::default();
    leader.add(vec![job("1")]);
    let first = leader.lease(1).remove(0);
    leader.wait(29_000);
    let extend = Call::Extend(id(&first), ExtendRequest { lease: first.lease.unwrap(), lease_ms: 5_000 });
    assert!(matches!(leader.call(extend), Reply::Done));
    leader.wait(4_000);
    assert!(leader.lease(1).is_empty());
    leader.wait(1_000);
    let second = leader.lease(1).remove(0);
    assert!(second.lease > first.lease && second.attempt == 2);
    assert_eq!(second.failures[0].error, "its lease ran out");
    // Both replies are sent only now.
    let mut told = vec![first.clone(), second.clone()];
    assert!(
        !leader.queues.refresh_leases("q", &mut told, leader.now) && told.len() == 1 && told[0].lease == second.lease
    );
    assert!(leader.queues.refresh_leases("q", &mut vec![first.clone()], leader.now));
    assert!(matches!(leader.call(complete(&first)), Reply::Refused(QueueRefusal::LeaseOver { .. })));
    assert!(matches!(leader.call(complete(&second)), Reply::Done));
    // The answer was lost.
    assert!(matches!(leader.call(complete(&second)), Reply::Done));
    assert!(matches!(leader.call(fail(&second)), Reply::Refused(QueueRefusal::LeaseOver { .. })));
}

/// The holder of the first lease gets its reply only when the second lease exists too.
#[test]
fn two_leases_of_a_job_in_one_proposal_have_two_numbers() {
    let mut leader = Leader::default();
    let added: JobId = leader.add(vec![job("1")]).remove(0).id.parse().unwrap();
    let lease = |queues: &mut PartitionQueues, now| queues.lease("q", &LeaseRequest::default(), now).remove(0);
    let first = lease(&mut leader.queues, leader.now);
    for call in [Call::Cancel(added), Call::Requeue(added)] {
        assert!(matches!(leader.queues.call(Request::new("q".into(), call), leader.now), Reply::Done));
    }
    let second = lease(&mut leader.queues, leader.now);
    leader.settle();
    assert!(second.lease > first.lease);
    assert!(matches!(leader.call(complete(&first)), Reply::Refused(QueueRefusal::LeaseOver { .. })));
    // The next proposal uses neither number again.
    leader.add(vec![job("2")]);
    assert!(leader.lease(1).remove(0).lease > second.lease);
    assert!(matches!(leader.call(complete(&second)), Reply::Done));
}

#[test]
fn a_new_leader_lets_no_lease_end_early() {
    let mut leader = Leader::default();
    leader.add(vec![NewJob { timeout_ms: Some(50_000), ..job("1") }]);
    let held = leader.lease(1).remove(0);
    leader.wait(29_000);
    leader.fail_over();
    leader.wait(20_000);
    assert!(leader.lease(1).is_empty());
    // The job's timeout has passed, even though its lease has not. It waits as after any other failure.
    leader.wait(1_000);
    assert_eq!(leader.state(&held.id), JobState::Waiting);
    leader.wait(1_000);
    let again = leader.lease(1).remove(0);
    assert_eq!((&again.id, &*again.failures[0].error), (&held.id, "it took longer than its timeout"));
}

#[test]
fn a_failing_job_is_retried_with_growing_waits_until_it_is_dead() {
    let mut leader = Leader::default();
    let added = leader.add(vec![NewJob { attempts: Some(3), backoff_ms: Some(100), ..job("1") }]);
    for wait in [100, 200] {
        let held = leader.lease(1).remove(0);
        leader.call(fail(&held));
        leader.wait(wait - 1);
        assert_eq!(leader.state(&added[0].id), JobState::Waiting);
        leader.fail_over();
        leader.wait(1);
    }
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    let dead = leader.job(&added[0].id);
    assert_eq!((dead.state, dead.failures.len()), (JobState::Dead, 3));
    leader.call(Call::Requeue(id(&dead)));
    assert!(matches!(leader.call(fail(&held)), Reply::Refused(QueueRefusal::LeaseOver { .. })));
    assert_eq!(leader.lease(1).remove(0).attempt, 1);
}

#[test]
fn a_snooze_is_no_attempt() {
    let mut leader = Leader::default();
    leader.add(vec![NewJob { attempts: Some(1), ..job("1") }]);
    for _ in 0..3 {
        let held = leader.lease(1).remove(0);
        let snooze = SnoozeRequest { lease: held.lease.unwrap(), delay_ms: 10 };
        assert!(matches!(leader.call(Call::Snooze(id(&held), snooze)), Reply::Done));
        assert!(leader.lease(1).is_empty());
        leader.wait(10);
    }
    assert_eq!(leader.lease(1).remove(0).attempt, 1);
}

#[test]
fn a_unique_key_is_one_jobs() {
    let mut leader = Leader::default();
    let first = leader.add(vec![unique(None)]).remove(0);
    let again = AddedJob { id: first.id.clone(), duplicate: true };
    assert_eq!(leader.add(vec![unique(None), job("2")])[0], again);
    leader.fail_over();
    assert_eq!(leader.add(vec![unique(None)]), [again]);
    let held = leader.lease(1).remove(0);
    leader.call(complete(&held));
    let second = leader.add(vec![unique(Some(60_000))]).remove(0);
    assert!(!second.duplicate);
    leader.lease(1);
    let held = leader.lease(1).remove(0);
    assert_eq!(held.id, second.id);
    leader.call(complete(&held));
    leader.fail_over();
    leader.wait(59_999);
    assert!(leader.add(vec![unique(None)])[0].duplicate);
    leader.wait(1);
    assert!(!leader.add(vec![unique(None)])[0].duplicate);
}

#[test]
fn a_request_adds_its_jobs_once() {
    let mut leader = Leader::default();
    let add = |body, text: &str| Call::Add { request: JobId(9), body: Some(body), jobs: vec![job(text), job("2")] };
    let added = |reply| match reply {
        Reply::Added(added) => added.into_iter().map(|added| added.id).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    let first = added(leader.call(add(1, "1")));
    leader.fail_over();
    assert_eq!(added(leader.call(add(1, "1"))), first);
    assert!(matches!(leader.call(add(2, "3")), Reply::Refused(QueueRefusal::KeyReused)));
    assert_eq!(leader.lease(10).len(), 2);
}

#[test]
fn a_named_request_is_answered_alike_whatever_became_of_others_jobs() {
    let mut leader = Leader::default();
    let holder = leader.add(vec![unique(None)]).remove(0);
    let add = || Call::Add { request: JobId(9), body: Some(1), jobs: vec![job("1"), unique(None)] };
    let Reply::Added(first) = leader.call(add()) else { panic!() };
    assert_eq!((first[0].duplicate, &first[1]), (false, &AddedJob { id: holder.id, duplicate: true }));
    assert_eq!(leader.work(), 2);
    for _ in 0..2 {
        let Reply::Added(again) = leader.call(add()) else { panic!() };
        assert_eq!(again, first);
        leader.fail_over();
    }
    assert_eq!(leader.work(), 0);
    leader.wait(24 * 60 * 60 * 1_000);
    assert_eq!(leader.log.len(), 1);
}

#[test]
fn a_list_goes_on_behind_a_job_that_has_moved() {
    let mut leader = Leader::default();
    leader.add(vec![NewJob { priority: 5, ..job("1") }; 10]);
    let list = |leader: &mut Leader, after: Option<JobId>| match leader.call(Call::Jobs {
        state: JobState::Ready,
        after,
        limit: 5,
    }) {
        Reply::Jobs(jobs) => jobs.iter().map(id).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    let first = list(&mut leader, None);
    assert_eq!(leader.lease(5).len(), 5);
    assert_eq!(list(&mut leader, first.last().copied()).len(), 5);
}

#[test]
fn jobs_wait_for_others() {
    let mut leader = Leader::default();
    let first = leader.add(vec![job("1"), job("2")]);
    let after = first.iter().map(|job| job.id.clone()).collect();
    let last = leader.add(vec![NewJob { after, ..job("3") }]).remove(0);
    let further = leader.add(vec![NewJob { after: vec![last.id.clone()], ..job("4") }]).remove(0);
    let held = leader.lease(10);
    assert_eq!(held.len(), 2);
    leader.call(complete(&held[0]));
    leader.fail_over();
    assert_eq!(leader.state(&last.id), JobState::Blocked);
    leader.call(complete(&held[1]));
    assert_eq!((leader.state(&last.id), leader.state(&further.id)), (JobState::Ready, JobState::Blocked));
    leader.call(Call::Cancel(last.id.parse().unwrap()));
    assert_eq!(leader.state(&further.id), JobState::Cancelled);
}

#[test]
fn a_queue_follows_its_settings() {
    let mut leader = Leader::default();
    leader.add((0..10).map(|_| job("1")).collect());
    leader.call(Call::Set(QueueSettings { paused: true, ..QueueSettings::default() }));
    leader.fail_over();
    assert!(leader.lease(10).is_empty());
    leader.call(Call::Set(QueueSettings { concurrency: Some(2), draining: true, ..QueueSettings::default() }));
    let held = leader.lease(10);
    assert_eq!(held.len(), 2);
    let add = Call::Add { request: JobId(1), body: None, jobs: vec![job("1")] };
    assert!(matches!(leader.call(add), Reply::Refused(QueueRefusal::Draining)));
    leader.call(complete(&held[0]));
    assert_eq!(leader.lease(10).len(), 1);
    let rate = Some(Rate { jobs: 3, per_ms: 1_000 });
    leader.call(Call::Set(QueueSettings { rate, ..QueueSettings::default() }));
    assert_eq!(leader.lease(10).len(), 3);
    leader.wait(999);
    assert!(leader.lease(10).is_empty());
    assert_eq!(leader.queues.time_to_next(leader.now), 1_000);
    leader.wait(1);
    let leased = leader.lease(10);
    assert_eq!(leased.len(), 3);
    // Nobody has started them.
    leader.queues.give_back("q", &leased);
    assert_eq!(leader.lease(10).len(), 3);
}

#[test]
fn invalid_requests_are_refused() {
    let mut leader = Leader::default();
    let bad = [
        NewJob { attempts: Some(0), ..job("1") },
        NewJob { run_at: Some("tomorrow".into()), ..job("1") },
        NewJob { run_at: Some("2026-01-01T00:00:00Z".into()), delay_ms: Some(1), ..job("1") },
        NewJob { delay_ms: Some(u64::MAX), ..job("1") },
        job(&("[".repeat(65) + &"]".repeat(65))),
        NewJob { after: vec!["x".into()], ..job("1") },
        NewJob { unique: Some(Unique { key: String::new(), period_ms: None }), ..job("1") },
    ];
    for bad in bad {
        let add = Call::Add { request: JobId(1), body: None, jobs: vec![job("1"), bad.clone()] };
        assert!(matches!(leader.call(add), Reply::Refused(QueueRefusal::Bad(_))), "{bad:?}");
    }
    for (cron, every_ms, time_zone) in [
        (None, None, None),
        (Some("* * * *"), None, None),
        (Some("0 0 30 2 *"), None, None),
        (Some("* * * * *"), None, Some("Nowhere")),
        (Some("* * * * *"), None, Some("UTC+2")),
        (Some("* * * * *"), Some(1_000), None),
        (None, Some(1), None),
        (None, Some(9_000_000_000_000_000_000), None),
    ] {
        let (cron, time_zone) = (cron.map(str::to_owned), time_zone.map(str::to_owned));
        let schedule = Schedule { cron, time_zone, every_ms, job: job("1") };
        let reply = leader.call(Call::Schedule("s".into(), Box::new(schedule.clone())));
        assert!(matches!(reply, Reply::Refused(QueueRefusal::Bad(_))), "{schedule:?}");
    }
    assert!(leader.log.is_empty());
}
