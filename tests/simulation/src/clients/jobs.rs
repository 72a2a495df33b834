//! Clients that add jobs and run them. They check that no job has two holders at once, or is completed twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_jobs::{Call, JobId, Reply, Request};
use raftduck_wire::http::{CompleteRequest, JobInfo, LeaseRequest, NewJob};
use raftduck_wire::proto::store::QueueRequest;
use raftduck_wire::proto::store::queue_response::Outcome;
use serde_json::value::RawValue;
use tokio::time::{sleep, timeout};

use super::{Clients, PAUSE};
use crate::clock;
use crate::gateway::{CALL_TIMEOUT, leader};
use crate::slices::name_in;

/// The duration of a lease, during which a leader sometimes dies. While a store waits for its disk, its simulated clock
/// may run up to half again as fast as others', which no real clock does. So clients rely on only half of their lease.
const LEASE: Duration = Duration::from_millis(1500);
/// How long a request for jobs waits.
const WAIT: Duration = Duration::from_millis(100);

/// The state of each partition's jobs, as the clients know it.
#[derive(Default)]
pub struct Jobs(Mutex<BTreeMap<(u32, String), Job>>);

#[derive(Default)]
struct Job {
    /// The last lease's number, and the time by [`clock::max_elapsed`] until which its holder may rely on it.
    held: Option<(u64, Duration)>,
    completed: bool,
}

impl Clients {
    /// Adds and runs jobs until no new writes are started.
    pub async fn run_jobs(self: Arc<Self>) {
        while !self.is_finishing() {
            sleep(self.random.up_to(2 * PAUSE)).await;
            let partition = self.random_slice().0;
            if self.random.below(3) == 0 {
                self.add_jobs(partition).await;
            } else {
                self.lease_jobs(partition).await;
            }
        }
    }

    /// Adds a few jobs, once, however many attempts that takes. Half of the requests have a client's key.
    async fn add_jobs(&self, partition: u32) {
        let jobs =
            vec![NewJob { attempts: Some(1_000), ..NewJob::new(RawValue::NULL.to_owned()) }; 1 + self.random.below(3)];
        let request = JobId(u128::from(self.number()) << 32);
        let body = (self.random.below(2) == 0).then_some(7);
        match self.ask_queue(partition, Call::Add { request, body, jobs }, usize::MAX).await {
            Some(Reply::Added(added)) => {
                let expected = (0..added.len()).map(|place| request.at(place).to_string());
                if !added.iter().map(|added| added.id.clone()).eq(expected) {
                    self.check.fail(format!("2: jobs of request {request} are added as {added:?}"));
                }
                let mut all = self.jobs.0.lock();
                added.into_iter().for_each(|added| _ = all.entry((partition, added.id)).or_default());
            }
            None => {}
            Some(other) => self.check.fail(format!("jobs are refused: {other:?}")),
        }
    }

    /// Leases some jobs and completes most of them. The others are leased again later.
    async fn lease_jobs(&self, partition: u32) {
        let asked = clock::max_elapsed();
        let (wait_ms, lease_ms) = (WAIT.as_millis() as u32, LEASE.as_millis() as u64);
        let lease = LeaseRequest { max: 3, wait_ms, lease_ms, holder: None };
        let Some(Reply::Jobs(leased)) = self.ask_queue(partition, Call::Lease(lease), 1).await else { return };
        leased.iter().for_each(|job| self.record_lease(partition, job, asked + LEASE / 2));
        for job in leased {
            sleep(self.random.up_to(PAUSE)).await;
            if self.random.below(10) == 0 {
                continue;
            }
            let (Ok(id), number) = (job.id.parse(), job.lease.unwrap_or_default()) else { continue };
            let complete = Call::Complete(id, CompleteRequest { lease: number, result: None });
            if let Some(Reply::Done) = self.ask_queue(partition, complete, 3).await {
                let mut all = self.jobs.0.lock();
                let known = all.entry((partition, job.id.clone())).or_default();
                if known.completed {
                    self.check.fail(format!("2: job {} is completed twice, now under lease {number}", job.id));
                }
                *known = Job { held: None, completed: true };
            }
        }
    }

    fn record_lease(&self, partition: u32, job: &JobInfo, until: Duration) {
        let number = job.lease.unwrap_or_default();
        let mut all = self.jobs.0.lock();
        let known = all.entry((partition, job.id.clone())).or_default();
        if known.completed {
            self.check.fail(format!("2: job {} is leased after it was completed", job.id));
        }
        if let Some((other, until)) = known.held
            && until > clock::max_elapsed()
        {
            self.check.fail(format!("2: job {} is held under leases {other} and {number}", job.id));
        }
        if known.held.is_none_or(|(other, _)| other < number) {
            known.held = Some((number, until));
        }
    }

    /// Calls a partition's leader, with this number of attempts at most.
    async fn ask_queue(&self, partition: u32, call: Call, attempts: usize) -> Option<Reply> {
        let request = serde_json::to_vec(&Request::new(name_in(partition), call)).ok()?;
        self.pending.fetch_add(1, Ordering::Relaxed);
        let mut to = self.gateway().random_store();
        let mut answer = None;
        for _ in 0..attempts {
            let timeout_ms = CALL_TIMEOUT.as_millis() as u32;
            let (partition, splits) = self.gateway().route(partition);
            let request = QueueRequest { partition, splits, request: request.clone().into(), timeout_ms };
            let outcome = match self.gateway().directory.client(to) {
                Ok(mut store) => timeout(CALL_TIMEOUT, store.queue(request)).await.ok().and_then(Result::ok),
                Err(_) => None,
            };
            match outcome.and_then(|response| response.into_inner().outcome) {
                Some(Outcome::Reply(reply)) => {
                    answer = serde_json::from_slice(&reply).ok();
                    break;
                }
                Some(Outcome::NotLeader(hint)) => {
                    to = leader(&hint, to).unwrap_or_else(|| self.gateway().random_store());
                }
                Some(Outcome::Refused(_)) => {}
                None => to = self.gateway().random_store(),
            }
            sleep(Duration::from_millis(10) + self.random.up_to(PAUSE)).await;
        }
        self.pending.fetch_sub(1, Ordering::Relaxed);
        answer
    }
}
