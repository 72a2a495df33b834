//! Tests of finished jobs, and of the jobs that wait for them.

use super::*;

const DAY: u64 = 24 * 60 * 60 * 1_000;

/// Adds a job while no other is ready, and lets it fail until it is dead.
fn dead(leader: &mut Leader) -> String {
    let added = leader.add(vec![NewJob { attempts: Some(1), ..job("1") }]).remove(0);
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    assert_eq!(leader.state(&added.id), JobState::Dead);
    added.id
}

#[test]
fn finished_jobs_are_forgotten_in_time() {
    let mut leader = Leader::default();
    let added = leader.add(vec![job("1")]).remove(0);
    let held = leader.lease(1).remove(0);
    leader.call(complete(&held));
    leader.wait(3_599_999);
    assert_eq!(leader.state(&added.id), JobState::Done);
    leader.wait(1);
    assert!(leader.queues.infos(leader.now).is_empty());
    // Only the last transaction's number is left.
    assert_eq!(leader.log.len(), 1);
}

#[test]
fn finished_jobs_are_forgotten_early_if_memory_is_low() {
    let mut leader = Leader::default();
    let done = leader.add(vec![job("1"), job("2")]);
    assert_eq!(leader.work(), 2);
    let first = dead(&mut leader);
    leader.add(vec![job("4")]);
    // A client that missed the answer may still ask.
    leader.wait(119_999);
    leader.make_room();
    assert_eq!(leader.state(&done[0].id), JobState::Done);
    leader.wait(1);
    leader.make_room();
    let left = BTreeMap::from([(JobState::Dead, 1), (JobState::Ready, 1)]);
    assert_eq!((leader.state(&first), leader.queues.infos(leader.now)[0].jobs.clone()), (JobState::Dead, left));
    leader.fail_over();
    assert_eq!(leader.work(), 1);
}

#[test]
fn where_memory_is_short_answers_are_forgotten_as_early_as_jobs() {
    let mut leader = Leader::default();
    leader.add(vec![unique(None)]);
    leader.call(Call::Add { request: JobId(7), body: Some(1), jobs: vec![unique(None)] });
    let answer = crate::Record::Answer(JobId(7)).key("q");
    for (ms, is_kept) in [(119_999, true), (1, false)] {
        leader.wait(ms);
        leader.make_room();
        assert_eq!(leader.log.contains_key(&answer), is_kept);
    }
}

#[test]
fn where_memory_stays_short_dead_jobs_go_after_an_hour_and_behind_all_others() {
    let mut leader = Leader::default();
    leader.call(Call::Set(QueueSettings { keep_ms: Some(DAY), ..QueueSettings::default() }));
    dead(&mut leader);
    leader.add(vec![job("1")]);
    assert_eq!(leader.work(), 1);
    let left = |leader: &Leader| leader.queues.infos(leader.now)[0].jobs.clone();
    leader.wait(3_600_000);
    leader.make_room();
    assert_eq!(left(&leader), BTreeMap::from([(JobState::Dead, 1)]));
    leader.make_room();
    assert_eq!(left(&leader), BTreeMap::new());
    dead(&mut leader);
    leader.wait(3_599_999);
    leader.make_room();
    assert_eq!(left(&leader), BTreeMap::from([(JobState::Dead, 1)]));
}

#[test]
fn dead_jobs_are_kept_for_a_week() {
    let mut leader = Leader::default();
    let settings = QueueSettings::default;
    for (settings, kept) in [
        (settings(), 7 * DAY),
        (QueueSettings { keep_ms: Some(3_600_000), keep_dead_ms: Some(DAY), ..settings() }, DAY),
        (QueueSettings { keep_ms: Some(8 * DAY), ..settings() }, 8 * DAY),
    ] {
        leader.call(Call::Set(settings));
        let id = dead(&mut leader);
        leader.fail_over();
        leader.wait(kept - 1);
        assert_eq!(leader.state(&id), JobState::Dead);
        leader.wait(1);
        let gone = leader.call(Call::Job(id.parse().unwrap()));
        assert!(matches!(gone, Reply::Refused(QueueRefusal::NoSuchJob(_))), "{gone:?}");
    }
}

#[test]
fn a_requests_name_stands_for_another_job_after_a_day_though_the_dead_one_is_kept() {
    let mut leader = Leader::default();
    let add = || Call::Add { request: JobId(9), body: Some(1), jobs: vec![NewJob { attempts: Some(1), ..job("1") }] };
    leader.call(add());
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    leader.wait(DAY - 1);
    leader.call(add());
    assert_eq!((leader.work(), leader.state(&held.id)), (0, JobState::Dead));
    leader.wait(1);
    leader.call(add());
    leader.fail_over();
    assert_eq!((leader.work(), leader.state(&held.id)), (1, JobState::Done));
}

#[test]
fn what_waits_for_a_dead_job_does_not_wait_for_another_one_of_its_id() {
    let mut leader = Leader::default();
    let jobs = || vec![NewJob { attempts: Some(1), ..unique(None) }];
    let add = || Call::Add { request: JobId(9), body: Some(1), jobs: jobs() };
    leader.call(add());
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    let next = leader.add(vec![NewJob { after: vec![held.id.clone()], ..job("2") }]).remove(0);
    // The new request adds no job, so nothing would ever complete it.
    let holder = leader.add(vec![unique(None)]).remove(0);
    leader.wait(DAY);
    let Reply::Added(again) = leader.call(add()) else { panic!() };
    assert_eq!(again, [AddedJob { id: holder.id, duplicate: true }]);
    for _ in 0..2 {
        assert_eq!(leader.state(&next.id), JobState::Cancelled);
        leader.fail_over();
    }
}

#[test]
fn a_dead_job_can_be_given_up_with_those_that_wait_for_it() {
    let mut leader = Leader::default();
    let first = dead(&mut leader);
    let next = leader.add(vec![NewJob { after: vec![first.clone()], ..job("2") }]).remove(0);
    assert!(matches!(leader.call(Call::Cancel(first.parse().unwrap())), Reply::Done));
    assert_eq!((leader.state(&first), leader.state(&next.id)), (JobState::Cancelled, JobState::Cancelled));
}

#[test]
fn no_job_waits_for_the_dead_one_whose_id_it_gets() {
    let mut leader = Leader::default();
    let add = |after| {
        let jobs = vec![NewJob { attempts: Some(1), after, ..job("1") }];
        Call::Add { request: JobId(9), body: Some(1), jobs }
    };
    leader.call(add(Vec::new()));
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    leader.wait(DAY);
    assert!(matches!(leader.call(add(vec![held.id.clone()])), Reply::Refused(QueueRefusal::Bad(_))));
    assert_eq!(leader.state(&held.id), JobState::Dead);
}

#[test]
fn what_waited_for_a_job_and_is_forgotten_does_not_keep_it() {
    let mut leader = Leader::default();
    let first = dead(&mut leader);
    let next = leader.add(vec![NewJob { after: vec![first], ..job("2") }]).remove(0);
    assert!(matches!(leader.call(Call::Cancel(next.id.parse().unwrap())), Reply::Done));
    leader.wait(3_600_000);
    leader.make_room();
    // Only the last transaction's number is left.
    assert_eq!(leader.log.len(), 1);
}

#[test]
fn all_dead_jobs_are_done_again_some_at_a_time() {
    let mut leader = Leader::default();
    let lost = leader.add(vec![NewJob { attempts: Some(1), ..unique(None) }]).remove(0).id;
    for _ in 0..3 {
        leader.add(vec![NewJob { attempts: Some(1), ..job("1") }; 500]);
    }
    leader.lease_all().iter().for_each(|job| _ = leader.call(fail(job)));
    // Another job has the key of one of them.
    leader.add(vec![unique(None)]);
    leader.largest = 0;
    for expected in [(1_000, true), (500, false), (0, false)] {
        let Reply::Requeued(answer) = leader.call(Call::RequeueAll(JobState::Dead)) else { panic!() };
        assert_eq!((answer.requeued, answer.more), expected);
    }
    let counts = leader.queues.infos(leader.now)[0].jobs.clone();
    assert_eq!(counts, BTreeMap::from([(JobState::Ready, 1_501), (JobState::Dead, 1)]));
    assert_eq!(leader.state(&lost), JobState::Dead);
    assert!(leader.largest < 2 << 20, "{} bytes in one proposal", leader.largest);
    assert!(matches!(leader.call(Call::RequeueAll(JobState::Ready)), Reply::Refused(QueueRefusal::Bad(_))));
}

#[test]
fn a_job_that_is_done_once_more_loses_its_result() {
    let mut leader = Leader::default();
    leader.add(vec![job("1")]);
    let held = leader.lease(1).remove(0);
    let (lease, result) = (held.lease.unwrap(), Some(job("1").payload));
    leader.call(Call::Complete(id(&held), CompleteRequest { lease, result }));
    let kept = crate::Record::Result(id(&held)).key("q");
    assert!(leader.log.contains_key(&kept));
    leader.call(Call::Requeue(id(&held)));
    assert_eq!(leader.work(), 1);
    assert!(!leader.log.contains_key(&kept));
}

#[test]
fn a_job_is_done_also_where_its_result_has_no_room() {
    let mut leader = Leader::default();
    let added = leader.add(vec![job("1")]).remove(0);
    let held = leader.lease(1).remove(0);
    let in_short = Call::CompleteInShort(id(&held), held.lease.unwrap());
    assert!(matches!(leader.call(in_short), Reply::Done));
    // The answer was lost, and there is room by now.
    assert!(matches!(leader.call(complete(&held)), Reply::Done));
    leader.fail_over();
    let done = leader.job(&added.id);
    assert_eq!((done.state, done.result_dropped), (JobState::Done, true));
    leader.call(Call::Requeue(id(&held)));
    assert_eq!(leader.work(), 1);
    assert!(!leader.job(&added.id).result_dropped);
}

#[test]
fn answers_whose_time_is_up_are_forgotten_in_proposals_of_bounded_size() {
    let mut leader = Leader::default();
    leader.add(vec![unique(None)]);
    for request in 0..6_000 {
        leader.call(Call::Add { request: JobId(request), body: Some(1), jobs: vec![unique(None)] });
    }
    leader.now.log += DAY * 1_000;
    leader.queues.tick(leader.now, || true);
    let pending = leader.queues.pending();
    assert!(
        (1..crate::MAX_PENDING_BYTES + crate::Record::KEY_BYTES).contains(&pending),
        "{pending} bytes in one proposal"
    );
    leader.wait(0);
    leader.wait(0);
    // The job, its payload and the last transaction's number.
    assert_eq!(leader.log.len(), 3);
}

#[test]
fn a_result_has_the_bounds_of_a_payload() {
    let mut leader = Leader::default();
    leader.add(vec![job("1")]);
    let held = leader.lease(1).remove(0);
    for text in ["[".repeat(65) + &"]".repeat(65), format!("\"{}\"", "x".repeat(1 << 20))] {
        let (lease, result) = (held.lease.unwrap(), Some(job(&text).payload));
        let refused = leader.call(Call::Complete(id(&held), CompleteRequest { lease, result }));
        assert!(matches!(refused, Reply::Refused(QueueRefusal::Bad(_))), "{refused:?}");
    }
    assert!(matches!(leader.call(complete(&held)), Reply::Done));
}

#[test]
fn how_long_jobs_are_kept_holds_for_a_new_leader_too() {
    let mut leader = Leader::default();
    leader.call(Call::Set(QueueSettings { keep_ms: Some(7_200_000), ..QueueSettings::default() }));
    let added = leader.add(vec![job("1"), NewJob { delay_ms: Some(7_300_000), ..job("2") }]);
    assert_eq!(leader.work(), 1);
    leader.fail_over();
    leader.wait(7_199_999);
    assert_eq!(leader.state(&added[0].id), JobState::Done);
    leader.wait(1);
    assert!(matches!(leader.call(Call::Job(added[0].id.parse().unwrap())), Reply::Refused(QueueRefusal::NoSuchJob(_))));
    // Nothing that was left over blocks later jobs.
    leader.wait(100_000);
    assert_eq!(leader.work(), 1);
}

#[test]
fn what_thousands_wait_for_is_told_in_proposals_of_bounded_size() {
    let mut leader = Leader::default();
    let first = leader.add(vec![NewJob { attempts: Some(1), ..job("1") }]).remove(0);
    for _ in 0..8 {
        leader.add(vec![NewJob { after: vec![first.id.clone()], ..job("2") }; 1_000]);
    }
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    assert_eq!(leader.state(&first.id), JobState::Dead);
    leader.wait(7 * DAY);
    // All dependents are cancelled before the dead job is forgotten, even if leaders change in between.
    for _ in 0..20 {
        leader.fail_over();
        leader.wait(1);
    }
    let cancelled = leader.queues.infos(leader.now)[0].jobs.clone();
    assert_eq!(cancelled, BTreeMap::from([(JobState::Cancelled, 8_000)]));
    assert!(leader.largest < 2 << 20, "{} bytes in one proposal", leader.largest);
}

#[test]
fn a_job_that_is_done_once_more_has_its_unique_key_for_the_next_leader_too() {
    let mut leader = Leader::default();
    let first = leader.add(vec![unique(None)]).remove(0);
    assert_eq!(leader.work(), 1);
    leader.add(vec![unique(None)]);
    assert_eq!(leader.work(), 1);
    assert!(matches!(leader.call(Call::Requeue(first.id.parse().unwrap())), Reply::Done));
    for _ in 0..2 {
        assert_eq!(leader.add(vec![unique(None)]), [AddedJob { id: first.id.clone(), duplicate: true }]);
        leader.fail_over();
    }
}

/// JSON escapes each control character as six bytes.
#[test]
fn jobs_that_failed_with_control_characters_still_fit_a_proposal() {
    let mut leader = Leader::default();
    leader.add((0..100).map(|_| NewJob { attempts: Some(20), ..job("1") }).collect());
    let all = |leader: &mut Leader| {
        let held = leader.lease_all();
        assert_eq!(held.len(), 100);
        held
    };
    for _ in 0..5 {
        for job in all(&mut leader) {
            let (lease, error) = (job.lease.unwrap(), "\0".repeat(1_000));
            leader.call(Call::Fail(id(&job), FailRequest { lease, error, dead: false, delay_ms: Some(0) }));
        }
        leader.wait(1);
    }
    all(&mut leader);
    leader.fail_over();
    leader.wait(24 * 60 * 60 * 1_000);
    while leader.queues.time_to_next(leader.now) == 0 {
        leader.wait(0);
    }
    all(&mut leader);
    assert!(leader.largest < 2 << 20, "{} bytes in one proposal", leader.largest);
}

#[test]
fn a_job_has_been_ready_since_nothing_held_it_up() {
    let mut leader = Leader::default();
    let age = |leader: &Leader| leader.queues.infos(leader.now)[0].oldest_ready_ms;
    leader.add(vec![NewJob { delay_ms: Some(3_600_000), ..job("1") }]);
    assert_eq!(age(&leader), None);
    leader.wait(3_600_000);
    assert_eq!(age(&leader), Some(0));
    leader.wait(2_000);
    assert_eq!(age(&leader), Some(2_000));
    let held = leader.lease(1).remove(0);
    leader.call(fail(&held));
    leader.wait(86_400_000);
    assert_eq!(age(&leader), Some(0), "it waited to be tried again");
}

#[test]
fn a_job_that_others_overtake_grows_old() {
    let mut leader = Leader::default();
    let age = |leader: &Leader| leader.queues.infos(leader.now)[0].oldest_ready_ms;
    leader.add(vec![job("1")]);
    for _ in 0..3 {
        leader.add(vec![NewJob { priority: 5, ..job("2") }]);
        leader.wait(1_000);
        let held = leader.lease(1).remove(0);
        assert_eq!(held.priority, 5);
        leader.call(complete(&held));
    }
    leader.add(vec![NewJob { priority: 5, ..job("2") }]);
    for _ in 0..2 {
        assert_eq!(age(&leader), Some(3_000));
        leader.fail_over();
    }
    assert_eq!(leader.work(), 2);
    assert_eq!(age(&leader), None);
}

#[test]
fn where_volumes_are_full_every_proposal_is_small() {
    let mut leader = Leader::default();
    leader.add(vec![NewJob { attempts: Some(1), ..job("1") }; 1_000]);
    leader.queues.limit_pending(16 << 10);
    leader.largest = 0;
    let lease = |leader: &mut Leader| {
        let held = leader.lease_all();
        assert_eq!(held.len(), 1_000);
        held
    };
    lease(&mut leader).iter().for_each(|job| _ = leader.call(fail(job)));
    while matches!(leader.call(Call::RequeueAll(JobState::Dead)), Reply::Requeued(answer) if answer.more) {}
    lease(&mut leader).iter().for_each(|job| _ = leader.call(complete(job)));
    leader.wait(DAY);
    while leader.queues.time_to_next(leader.now) == 0 {
        leader.wait(0);
    }
    // All jobs are forgotten.
    assert_eq!(leader.log.len(), 1);
    assert!(leader.largest < 32 << 10, "{} bytes in one proposal", leader.largest);
}
