//! Carries the steps of an operation through elections, full queues and short outages of its location.

use std::time::Duration;

use raftduck_request::problem::{Code, Problem};
use tokio::time::{Instant, sleep};

/// How long a step may keep failing before its operation does.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(250);

/// Repeats an idempotent step while its error may pass.
pub(super) async fn retry<T, E: Into<Problem>, F: Future<Output = Result<T, E>>>(
    step: impl Fn() -> F,
) -> Result<T, Problem> {
    let mut until = None;
    loop {
        let problem: Problem = match Box::pin(step()).await {
            Ok(done) => return Ok(done),
            Err(error) => error.into(),
        };
        let may_pass = problem.code() == Code::Busy || matches!(problem.body().status, 502..=504);
        if !may_pass || Instant::now() > *until.get_or_insert_with(|| Instant::now() + PATIENCE) {
            return Err(problem);
        }
        sleep(PAUSE).await;
    }
}
