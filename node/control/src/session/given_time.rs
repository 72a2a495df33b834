//! Names the timeout in the error of a statement that has run out of the time that its user gave it.
//!
//! A wait for a leader or for room ends at the statement's deadline as if there were none, however short that time was.

use raftduck_cluster::view::status::has_all_leaders;
use raftduck_query::Options;
use raftduck_query::request::timeout_of;
use raftduck_request::answer::{ResultError, TimeLimit};
use raftduck_request::problem::{Code, Problem};
use tokio::time::Instant;

use super::Session;

#[derive(Clone, Copy)]
pub(super) struct GivenTime {
    end: Instant,
    millis: u64,
    limit: TimeLimit,
}

impl Session {
    /// None if a statement gets the usual time, which is enough for any wait in a healthy cluster.
    pub(super) fn given_time(&self, options: &Options) -> Option<GivenTime> {
        let settings = self.0.state.lock().settings();
        let (time, limit) = timeout_of(options.timeout, &settings, self.bearer().bounds.time);
        let is_given = limit != TimeLimit::Setting || settings.statement_timeout().is_some();
        is_given.then(|| GivenTime { end: options.meter.arrived() + time, millis: time.as_millis() as u64, limit })
    }

    /// Changes only errors that say that nothing was written.
    pub(super) fn name_timeout(&self, problem: Problem, given: Option<GivenTime>) -> Problem {
        let Some(GivenTime { millis, limit, .. }) = given.filter(|given| given.end <= Instant::now()) else {
            return problem;
        };
        let mut timeout = Problem::from(ResultError::Timeout { millis, limit });
        match problem.code() {
            Code::NoLeader if has_all_leaders(&self.gateway().control.view()) => {
                // A leader may have failed too recently for this gateway to know.
                timeout.retry_after = problem.retry_after;
                timeout
            }
            // The cause is real, and clients of the HTTP API retry by these codes.
            Code::NoLeader | Code::Busy => {
                let detail = format!("{timeout}: {problem}");
                problem.detail(detail).with_sqlstate(timeout.sqlstate())
            }
            _ => problem,
        }
    }
}
