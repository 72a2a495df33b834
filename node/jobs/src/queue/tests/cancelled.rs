//! Tests of jobs that are cancelled together, and of deleted ones.

use super::*;

#[test]
fn all_jobs_in_a_state_are_cancelled_some_at_a_time() {
    let mut leader = Leader::default();
    for _ in 0..3 {
        leader.add(vec![job("1"); 500]);
    }
    let held = leader.lease(1).remove(0);
    let mut cancel_all = |state| leader.call(Call::CancelAll(state));
    for expected in [(1_000, true), (499, false), (0, false)] {
        let Reply::Cancelled(answer) = cancel_all(JobState::Ready) else { panic!() };
        assert_eq!((answer.cancelled, answer.more), expected);
    }
    assert!(matches!(cancel_all(JobState::Done), Reply::Refused(QueueRefusal::Bad(_))));
    assert!(matches!(cancel_all(JobState::Running), Reply::Cancelled(answer) if answer.cancelled == 1));
    assert!(matches!(leader.call(complete(&held)), Reply::Refused(QueueRefusal::LeaseOver { .. })));
    assert_eq!(leader.queues.infos(leader.now)[0].jobs, BTreeMap::from([(JobState::Cancelled, 1_500)]));
}

#[test]
fn a_job_that_neither_runs_nor_is_waited_for_can_be_deleted() {
    let mut leader = Leader::default();
    let first = leader.add(vec![job("1")]).remove(0);
    let next = leader.add(vec![NewJob { after: vec![first.id.clone()], ..job("2") }]).remove(0);
    let delete = |leader: &mut Leader, id: &str| leader.call(Call::Delete(id.parse().unwrap()));
    assert!(matches!(delete(&mut leader, &first.id), Reply::Refused(QueueRefusal::Bad(_))));
    assert!(matches!(delete(&mut leader, &next.id), Reply::Done));
    let held = leader.lease(1).remove(0);
    assert!(matches!(delete(&mut leader, &first.id), Reply::Refused(QueueRefusal::Bad(_))));
    let (lease, result) = (held.lease.unwrap(), Some(job("3").payload));
    leader.call(Call::Complete(id(&held), CompleteRequest { lease, result }));
    assert!(matches!(delete(&mut leader, &first.id), Reply::Done));
    assert!(matches!(delete(&mut leader, &first.id), Reply::Refused(QueueRefusal::NoSuchJob(_))));
    // Only the last transaction's number is left.
    assert_eq!(leader.log.len(), 1);
}

#[test]
fn a_job_whose_dependents_were_cancelled_can_be_deleted() {
    let mut leader = Leader::default();
    let first = leader.add(vec![job("1")]).remove(0);
    let next = leader.add(vec![NewJob { after: vec![first.id.clone()], ..job("2") }]).remove(0);
    let [first, next] = [first, next].map(|added| added.id.parse::<JobId>().unwrap());
    for call in [Call::Cancel(next), Call::Delete(first)] {
        assert!(matches!(leader.call(call), Reply::Done));
    }
    leader.fail_over();
    assert!(matches!(leader.call(Call::Requeue(next)), Reply::Done));
    assert_eq!(leader.work(), 1);
}
