//! Random calls, with waits and changes of leaders between them.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Add { priority: i32, delay: u64, unique: bool, after: bool },
    Lease(u32),
    Complete(usize),
    Fail(usize),
    Snooze(usize),
    Cancel(usize),
    Requeue(usize),
    Delete(usize),
    Wait(u64),
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..3, 0..2u64, any::<bool>(), any::<bool>()).prop_map(|(priority, delay, unique, after)| Step::Add {
            priority,
            delay: delay * 5_000,
            unique,
            after
        }),
        (1..4u32).prop_map(Step::Lease),
        any::<usize>().prop_map(Step::Complete),
        any::<usize>().prop_map(Step::Fail),
        any::<usize>().prop_map(Step::Snooze),
        any::<usize>().prop_map(Step::Cancel),
        any::<usize>().prop_map(Step::Requeue),
        any::<usize>().prop_map(Step::Delete),
        (1..40_000u64).prop_map(Step::Wait),
        Just(Step::FailOver),
    ]
}

proptest! {
    /// In any order of steps: a job never has two holders, a completed job is only leased again after
    /// [`Call::Requeue`], and a new leader knows what the previous one knew.
    #[test]
    fn no_job_has_two_holders(steps in prop::collection::vec(step(), 1..80)) {
        let mut leader = Leader::default();
        let (mut ids, mut held): (Vec<String>, Vec<(JobInfo, u64)>) = (Vec::new(), Vec::new());
        let mut done: HashMap<String, u64> = HashMap::new();
        for step in steps {
            let of = |at: usize| held.get(at % held.len().max(1)).cloned();
            match step {
                Step::Add { priority, delay, unique, after } => {
                    let unique = unique.then(|| Unique { key: "k".into(), period_ms: None });
                    let after = ids.last().filter(|_| after).cloned();
                    let is_there = |id: &String| !matches!(
                        leader.queues.call(
                            Request::new("q".into(), Call::Job(id.parse().unwrap())),
                            leader.now
                        ),
                        Reply::Refused(_)
                    );
                    let after: Vec<_> = after.into_iter().filter(is_there).collect();
                    let cancelled = after.iter().any(|id| leader.state(id) == JobState::Cancelled);
                    let after = if cancelled { Vec::new() } else { after };
                    let new = NewJob { priority, delay_ms: Some(delay), unique, after, attempts: Some(3), ..job("1") };
                    ids.push(leader.add(vec![new]).remove(0).id);
                }
                Step::Lease(max) => {
                    for job in leader.lease(max) {
                        let until = leader.now.log + 30_000_000;
                        let valid = held.iter().any(|(other, until)| other.id == job.id && *until > leader.now.log);
                        prop_assert!(!valid, "{} has two holders", job.id);
                        prop_assert!(!done.contains_key(&job.id), "{} was completed", job.id);
                        held.push((job, until));
                    }
                }
                Step::Complete(at) => if let Some((job, until)) = of(at) {
                    let is_done = matches!(leader.call(complete(&job)), Reply::Done);
                    prop_assert!(!is_done || until > leader.now.log || done.get(&job.id) == job.lease.as_ref());
                    if is_done {
                        done.insert(job.id.clone(), job.lease.unwrap());
                        held.retain(|(other, _)| other.id != job.id || other.lease == job.lease);
                        held.iter_mut().filter(|(other, _)| other.id == job.id).for_each(|(_, until)| *until = 0);
                    }
                },
                Step::Fail(at) => if let Some((job, _)) = of(at) && matches!(leader.call(fail(&job)), Reply::Done) {
                    held.retain(|(other, _)| other.lease != job.lease || other.id != job.id);
                },
                Step::Snooze(at) => if let Some((job, _)) = of(at) {
                    let snooze = SnoozeRequest { lease: job.lease.unwrap(), delay_ms: 1_000 };
                    if matches!(leader.call(Call::Snooze(id(&job), snooze)), Reply::Done) {
                        held.retain(|(other, _)| other.lease != job.lease || other.id != job.id);
                    }
                },
                Step::Cancel(at) => if let Some(id) = ids.get(at % ids.len().max(1))
                    && matches!(leader.call(Call::Cancel(id.parse().unwrap())), Reply::Done)
                {
                    held.retain(|(other, _)| other.id != *id);
                },
                Step::Requeue(at) => if let Some(id) = ids.get(at % ids.len().max(1))
                    && matches!(leader.call(Call::Requeue(id.parse().unwrap())), Reply::Done)
                {
                    done.remove(id);
                },
                Step::Delete(at) => if let Some(id) = ids.get(at % ids.len().max(1))
                    && matches!(leader.call(Call::Delete(id.parse().unwrap())), Reply::Done)
                {
                    let is_held = held.iter().any(|(job, until)| job.id == *id && *until > leader.now.log);
                    prop_assert!(!is_held, "{} was deleted while it had a holder", id);
                },
                Step::Wait(ms) => leader.wait(ms),
                Step::FailOver => {
                    let state_of = |queues: &PartitionQueues, now| {
                        let known = queues.infos(now).into_iter();
                        known
                            .map(|queue| QueueInfo { totals: JobTotals::default(), oldest_ready_ms: None, ..queue })
                            .collect::<Vec<_>>()
                    };
                    // Jobs that are due only show it after the next tick. The new leader gets one too.
                    leader.wait(0);
                    let before = state_of(&leader.queues, leader.now);
                    leader.fail_over();
                    leader.queues.tick(leader.now, || true);
                    prop_assert_eq!(state_of(&leader.queues, leader.now), before);
                    // Leases start again.
                    held.iter_mut().filter(|(_, until)| *until > leader.now.log).for_each(|(_, until)| {
                        *until = leader.now.log + 30_000_000;
                    });
                }
            }
        }
    }
}
