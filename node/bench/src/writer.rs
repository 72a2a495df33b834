//! Writes at a steady rate, beside what is measured.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::measurement::Measurement;

/// Calls `write` with 0, 1, … once in each `period`, or as often as it returns, and adds its times to `measured`. The
/// last write is awaited after `ended`, so that one that was held up all along counts too.
pub(crate) async fn write_steadily(
    period: Duration,
    ended: &CancellationToken,
    measured: &RefCell<Measurement>,
    write: impl AsyncFn(u64) -> anyhow::Result<()>,
) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut number = 0;
    while ended.run_until_cancelled(ticks.tick()).await.is_some() {
        let sent = Instant::now();
        let outcome = write(number).await;
        measured.borrow_mut().add(outcome.is_ok(), sent.elapsed());
        if let Err(error) = outcome {
            eprint_line!("a write failed: {error:#}");
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failures_count_and_so_does_the_write_at_the_end() {
        let (ended, measured) = (CancellationToken::new(), RefCell::new(Measurement::new("writes").unwrap()));
        let write = async |number: u64| {
            anyhow::ensure!(number != 1, "refused");
            if number == 2 {
                ended.cancel();
                tokio::task::yield_now().await;
            }
            Ok(())
        };
        write_steadily(Duration::from_millis(1), &ended, &measured, write).await;
        let measured = measured.into_inner();
        assert_eq!((measured.times.len(), measured.failed), (2, 1));
    }
}
