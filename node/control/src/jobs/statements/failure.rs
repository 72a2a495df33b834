//! What the failed attempts at a statement have left behind, which decides whether the next one may write.
//!
//! A queue stores a failure as text, and all that later attempts need is in a marker at its beginning. Markers are a
//! storage format that gateways of all releases read. They are chosen by an error's type, never by its message.

use jiff::{SignedDuration, Timestamp};
use raftduck_jobs::{LEASE_EXPIRED, TIMED_OUT};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{JobInfo, WriteState};

/// How long after an attempt the partitions still remember it, unless each takes 170 other keys per second.
const REMEMBERED: SignedDuration = SignedDuration::from_mins(10);

/// The marker of [`Failure::has_rows`], which comes before that of the cause.
const HAS_ROWS: &str = "a part of it is done: ";
const MARKERS: [(Cause, &str); 4] = [
    (
        Cause::CutShort,
        "an earlier attempt under the Idempotency-Key has not ended, or was cut short: a part of it may be done",
    ),
    (Cause::StoreEnded, "a store ended while it ran this statement"),
    (Cause::Unreported, LEASE_EXPIRED),
    (Cause::Unreported, TIMED_OUT),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cause {
    /// The attempt found that an earlier one had begun to write, and had not ended.
    CutShort,
    StoreEnded,
    /// The attempt ended without a report, as when its gateway was killed.
    Unreported,
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Failure {
    cause: Cause,
    /// This attempt or an earlier one has written some of the rows.
    has_rows: bool,
}

impl Failure {
    fn of(problem: &Problem) -> Self {
        let cause = match problem.code() {
            _ if problem.is_cut_short() => Cause::CutShort,
            Code::StoreEnded => Cause::StoreEnded,
            _ => Cause::Other,
        };
        // If no leader answered, most likely nothing was written, and the job continues once there is a quorum.
        let are_in = |state| matches!(state, WriteState::Written | WriteState::PartlyWritten);
        let has_rows = problem.body().outcomes.iter().any(|outcome| are_in(outcome.outcome));
        Self { cause, has_rows: has_rows || problem.code() == Code::PartlyWritten }
    }

    fn encode(self, message: &str) -> String {
        // `CutShort` implies rows, and earlier releases look for its marker only at the very beginning.
        let rows = if self.has_rows && self.cause != Cause::CutShort { HAS_ROWS } else { "" };
        match MARKERS.iter().find(|(cause, _)| *cause == self.cause) {
            Some((_, marker)) if !message.starts_with(marker) => format!("{rows}{marker}: {message}"),
            _ => format!("{rows}{message}"),
        }
    }

    fn decode(text: &str) -> Self {
        let rest = text.strip_prefix(HAS_ROWS);
        let marked = MARKERS.iter().find(|(_, marker)| rest.unwrap_or(text).starts_with(marker));
        let cause = marked.map_or(Cause::Other, |(cause, _)| *cause);
        Self { cause, has_rows: rest.is_some() || cause == Cause::CutShort }
    }
}

/// The text to store for the failure of a job's current attempt.
pub(super) fn text(problem: &Problem, job: &JobInfo) -> String {
    let body = problem.body();
    let hint = body.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    let mut failure = Failure::of(problem);
    // A queue keeps only the last few failures.
    failure.has_rows |= job.failures.iter().any(|earlier| Failure::decode(&earlier.error).has_rows);
    failure.encode(&format!("{}{hint}", body.detail))
}

/// Whether stores have ended in two attempts, which is hardly a coincidence. Each further one could end another store,
/// since only the gateway that ran the statement knows of it.
pub(super) fn ends_stores(problem: &Problem, job: &JobInfo) -> bool {
    Failure::of(problem).cause == Cause::StoreEnded
        && job.failures.iter().any(|earlier| Failure::decode(&earlier.error).cause == Cause::StoreEnded)
}

/// Whether the job was cut short, and then requeued, which counts its attempts anew. It must not begin again, since it
/// could write all rows a second time.
pub(super) fn was_requeued_after_cut(job: &JobInfo) -> bool {
    let mut before_requeue = job.failures.iter().filter(|failure| failure.attempt >= job.attempt);
    before_requeue.any(|failure| Failure::decode(&failure.error).cause == Cause::CutShort)
}

/// Whether an attempt has written something, or may have. The partitions may not know it any more: they forget the
/// job's key after a day, or once they have too many others.
pub(super) fn is_partly_done(job: &JobInfo) -> bool {
    // A time in the future comes from a wrong clock, and says nothing about the failure's age.
    let is_recent = |at: Timestamp| Timestamp::now().duration_since(at).abs() < REMEMBERED;
    job.failures.iter().any(|stored| {
        let Failure { cause, has_rows } = Failure::decode(&stored.error);
        // Until then, the partitions know whether the attempt had begun to write.
        has_rows || cause == Cause::Unreported && !stored.at.parse().is_ok_and(is_recent)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftduck_cluster::write_error::WriteError;
    use raftduck_query::StatementError;
    use serde_json::json;

    use super::*;

    /// A job whose third attempt failed.
    fn job_at(attempt: u32, error: &str, at: Timestamp) -> JobInfo {
        let failures = json!([{"attempt": 3, "at": at.to_string(), "error": error}]);
        let job = json!({"id": "1", "state": "running", "priority": 0, "attempt": attempt, "attempts": 20,
            "added_at": "", "failures": failures});
        serde_json::from_value(job).unwrap()
    }

    fn job(attempt: u32, error: &str) -> JobInfo {
        job_at(attempt, error, Timestamp::now())
    }

    /// What is stored for a problem that has another message than today.
    fn reworded(error: impl Into<Problem>) -> String {
        text(&error.into().detail("reworded"), &job(4, "no room"))
    }

    #[test]
    fn markers_keep_their_bytes() {
        let cut_short =
            "an earlier attempt under the Idempotency-Key has not ended, or was cut short: a part of it may be done";
        for (text, cause, has_rows) in [
            (cut_short, Cause::CutShort, true),
            ("a part of it is done: partition 3: no room", Cause::Other, true),
            ("a store ended while it ran this statement, so no store", Cause::StoreEnded, false),
            ("its lease ran out", Cause::Unreported, false),
            ("it took longer than its timeout", Cause::Unreported, false),
            ("no room", Cause::Other, false),
        ] {
            assert_eq!(Failure::decode(text), Failure { cause, has_rows }, "{text}");
        }
        assert!(reworded(WriteError::Unfinished).starts_with(cut_short));
    }

    #[test]
    fn a_statement_under_which_two_stores_ended_is_not_run_again() {
        let problem = Problem::from(StatementError::StoreEnded { why: "killed".to_owned(), again: Duration::ZERO });
        assert!(!ends_stores(&problem, &job(4, "no room")));
        assert!(ends_stores(&problem, &job(4, &reworded(problem.clone()))));
    }

    #[test]
    fn an_interrupted_statement_does_not_begin_again_when_dead_jobs_are_requeued() {
        let error = reworded(WriteError::Unfinished);
        assert!(was_requeued_after_cut(&job(1, &error)));
        // The job was retried automatically, so the earlier attempt may still succeed.
        assert!(!was_requeued_after_cut(&job(4, &error)));
        let partly = reworded(WriteError::Interrupted { cause: String::new(), key: None });
        assert!(is_partly_done(&job(4, &error)) && is_partly_done(&job(4, &partly)));
        assert!(!was_requeued_after_cut(&job(1, &partly)) && !is_partly_done(&job(1, "no room")));
    }

    #[test]
    fn later_failures_do_not_push_out_that_rows_were_written() {
        let later = text(&Problem::no_leader("no leader"), &job(4, "a part of it is done: no room"));
        assert!(is_partly_done(&job(9, &later)));
    }

    #[test]
    fn a_statement_whose_gateway_was_killed_runs_again_only_while_its_key_is_remembered() {
        let may_have_rows = |at: Timestamp, error: &str| is_partly_done(&job_at(4, error, at));
        let (now, day) = (Timestamp::now(), SignedDuration::from_hours(24));
        for error in [LEASE_EXPIRED, TIMED_OUT] {
            assert!(may_have_rows(now - day, error) && may_have_rows(now + day, error) && !may_have_rows(now, error));
        }
        assert!(!may_have_rows(now - day, "no room"));
    }
}
