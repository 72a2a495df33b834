//! Calls that wait for jobs, maybe in thousands of queues. Only changed queues are looked at.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftduck_jobs::{Now, PartitionQueues, Reply};
use raftduck_wire::http::LeaseRequest;

use super::{Caller, JobDetail, PendingReply};

/// Settles whether a waiting call times out or gets jobs: whichever side takes the claim first.
#[derive(Default)]
pub(crate) struct Claim(AtomicBool);

impl Claim {
    /// Takes the claim. False if the other side has it.
    pub(crate) fn try_take(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

pub(super) struct WaitingCall {
    pub lease: LeaseRequest,
    pub claim: Arc<Claim>,
    pub caller: Caller,
}

#[derive(Default)]
pub(super) struct WaitingCalls {
    /// The waiting calls of each queue, in the order of their arrival.
    waiting: BTreeMap<String, VecDeque<WaitingCall>>,
    /// Queues that may have jobs for their waiting calls.
    woken: BTreeSet<String>,
}

impl WaitingCalls {
    pub(crate) fn count(&mut self, queue: &str) -> usize {
        let Some(calls) = self.waiting.get_mut(queue) else { return 0 };
        while calls.front().is_some_and(|call| call.caller.reply.is_closed()) {
            calls.pop_front();
        }
        calls.len()
    }

    pub(crate) fn push(&mut self, queue: String, call: WaitingCall) {
        self.woken.insert(queue.clone());
        self.waiting.entry(queue).or_default().push_back(call);
    }

    /// Has the queue looked at again, since it has changed.
    pub(crate) fn wake(&mut self, queue: &str) {
        if self.waiting.contains_key(queue) {
            self.woken.insert(queue.to_owned());
        }
    }

    pub(crate) fn wake_all(&mut self) {
        self.woken = self.waiting.keys().cloned().collect();
    }

    /// Removes calls whose callers are gone.
    pub(crate) fn sweep(&mut self) {
        self.waiting.retain(|_, calls| {
            calls.retain(|call| !call.caller.reply.is_closed());
            !calls.is_empty()
        });
    }

    /// Gives jobs to waiting calls. Once more than `most` bytes of changes wait for a proposal, the other calls wait
    /// for the next one.
    pub(crate) fn serve(
        &mut self,
        queues: &mut PartitionQueues,
        most: usize,
        now: Now,
        pending_replies: &mut Vec<PendingReply>,
    ) {
        for queue in std::mem::take(&mut self.woken) {
            let Some(calls) = self.waiting.get_mut(&queue) else { continue };
            while let Some(call) = calls.front() {
                if queues.pending() > most {
                    self.woken.insert(queue.clone());
                    break;
                }
                if !call.caller.reply.is_closed() {
                    let jobs = queues.lease(&queue, &call.lease, now);
                    if jobs.is_empty() {
                        break;
                    }
                    let Some(WaitingCall { claim, caller, .. }) = calls.pop_front() else { break };
                    if claim.try_take() {
                        pending_replies.push(PendingReply {
                            queue: queue.clone(),
                            reply: Reply::Jobs(jobs),
                            detail: JobDetail::Leased,
                            caller,
                        });
                    } else {
                        queues.give_back(&queue, &jobs);
                    }
                } else {
                    calls.pop_front();
                }
            }
            if calls.is_empty() {
                self.waiting.remove(&queue);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_jobs::{Call, JobId, MAX_PENDING_BYTES, Request};
    use raftduck_wire::http::NewJob;
    use tokio::sync::oneshot;

    use super::super::CallOutcome;
    use super::*;

    /// Adds a call that waits in the queue until the receiver is dropped.
    fn wait(calls: &mut WaitingCalls, queue: &str) -> oneshot::Receiver<CallOutcome> {
        let (reply, answer) = oneshot::channel();
        let caller = Caller { reply, _admission: None };
        calls.push(queue.to_owned(), WaitingCall { lease: LeaseRequest::default(), claim: Arc::default(), caller });
        answer
    }

    fn add(queues: &mut PartitionQueues, queue: &str) {
        let call = Call::Add { request: JobId(1), body: None, jobs: vec![NewJob::default()] };
        assert!(matches!(queues.call(Request::new(queue.to_owned(), call), Now::default()), Reply::Added(_)));
    }

    /// The queues of the calls that get jobs.
    fn served(calls: &mut WaitingCalls, queues: &mut PartitionQueues, most: usize) -> Vec<String> {
        let mut pending_replies = Vec::new();
        calls.serve(queues, most, Now::default(), &mut pending_replies);
        pending_replies.into_iter().map(|pending| pending.queue).collect()
    }

    #[test]
    fn only_changed_queues_are_looked_at() {
        let (mut calls, mut queues) = (WaitingCalls::default(), PartitionQueues::default());
        let _waiting = ["a", "b", "c"].map(|queue| wait(&mut calls, queue));
        assert!(served(&mut calls, &mut queues, MAX_PENDING_BYTES).is_empty());
        ["a", "b", "c"].iter().for_each(|queue| add(&mut queues, queue));
        assert!(served(&mut calls, &mut queues, MAX_PENDING_BYTES).is_empty());
        calls.wake("b");
        assert_eq!(served(&mut calls, &mut queues, MAX_PENDING_BYTES), ["b"]);
        calls.wake_all();
        assert_eq!(served(&mut calls, &mut queues, MAX_PENDING_BYTES), ["a", "c"]);
        assert!(calls.waiting.is_empty());
    }

    #[test]
    fn a_call_that_finds_a_full_proposal_gets_jobs_in_the_next_one() {
        let (mut calls, mut queues) = (WaitingCalls::default(), PartitionQueues::default());
        let _waiting = wait(&mut calls, "a");
        add(&mut queues, "a");
        assert!(served(&mut calls, &mut queues, 0).is_empty());
        queues.take_changes(Now::default());
        assert_eq!(served(&mut calls, &mut queues, 0), ["a"]);
    }

    #[test]
    fn a_call_that_timed_out_leaves_its_jobs_to_others() {
        let (mut calls, mut queues) = (WaitingCalls::default(), PartitionQueues::default());
        let _waiting = [wait(&mut calls, "a"), wait(&mut calls, "a")];
        add(&mut queues, "a");
        assert!(calls.waiting["a"][0].claim.try_take());
        assert_eq!(served(&mut calls, &mut queues, MAX_PENDING_BYTES), ["a"]);
        assert!(calls.waiting.is_empty());
    }

    #[test]
    fn calls_whose_callers_are_gone_are_removed_even_from_idle_queues() {
        let mut calls = WaitingCalls::default();
        let (gone, _waiting) = (wait(&mut calls, "a"), wait(&mut calls, "b"));
        drop(gone);
        calls.sweep();
        assert_eq!(calls.waiting.into_keys().collect::<Vec<_>>(), ["b"]);
    }
}
