//! Hedged requests: if one store takes far longer than the others, further replicas are asked for its share too.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The least time for which a store may be behind the others. Shorter delays are common on healthy ones.
const MIN_DELAY: Duration = Duration::from_millis(200);

/// The calls that several stores get for equal shares of one query.
pub(super) struct Hedge {
    began: Instant,
    calls: usize,
    answered: AtomicUsize,
    /// When a call is late: after twice the time in which half of them were answered.
    late: watch::Sender<Option<Instant>>,
}

impl Hedge {
    pub(crate) fn new(calls: usize) -> Self {
        Self { began: Instant::now(), calls, answered: AtomicUsize::new(0), late: watch::Sender::new(None) }
    }

    /// Runs one of the calls. Once it is late, `backup` runs beside it, and the first result counts.
    pub(crate) async fn run<T>(&self, call: impl Future<Output = T>, backup: impl Future<Output = Option<T>>) -> T {
        let backup = async {
            let late = (*self.late.subscribe().wait_for(Option::is_some).await.ok()?)?;
            sleep_until(late).await;
            backup.await
        };
        let result = match select(pin!(call), pin!(backup)).await {
            Either::Left((result, _)) | Either::Right((Some(result), _)) => result,
            Either::Right((None, call)) => call.await,
        };
        if self.answered.fetch_add(1, Ordering::Relaxed) + 1 == self.calls.div_ceil(2) {
            self.late.send_replace(Some(Instant::now() + self.began.elapsed().max(MIN_DELAY)));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn only_late_calls_are_replaced_and_only_by_a_backup_that_succeeds() {
        let (hedge, (fail, failed)) = (Hedge::new(4), oneshot::channel());
        let results = tokio::join!(
            hedge.run(pending(), ready(Some("backup"))),
            hedge.run(async { failed.await.unwrap() }, async { fail.send("late").err() }),
            hedge.run(ready("own"), ready(Some("backup"))),
            hedge.run(ready("own"), ready(Some("backup"))),
        );
        assert_eq!(results, ("backup", "late", "own", "own"));
    }
}
