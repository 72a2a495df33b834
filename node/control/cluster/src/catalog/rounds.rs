//! Lets concurrent requests share one question for the newest catalog version. Each INSERT without a list of columns
//! has that question, and a call for each would cost more than its rows.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::Mutex;

#[derive(Default)]
pub(crate) struct VersionRounds {
    begun: AtomicU64,
    /// The number of the last round that got an answer, and that answer. Locked during a round.
    last: Mutex<(u64, u64)>,
}

impl VersionRounds {
    /// The answer of a round that began after this call. Awaits `ask` if there is none yet. Cancel safe.
    pub(super) async fn version(&self, ask: impl Future<Output = u64>) -> u64 {
        let before = self.begun.load(SeqCst);
        let mut last = self.last.lock().await;
        if last.0 <= before {
            let round = self.begun.fetch_add(1, SeqCst) + 1;
            *last = (round, ask.await);
        }
        last.1
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn callers_share_the_next_round_and_never_one_that_has_begun() {
        let (rounds, asked) = (VersionRounds::default(), AtomicU64::new(0));
        assert_eq!(rounds.version(pending()).now_or_never(), None, "this round is given up");
        let version = || {
            rounds.version(async {
                yield_now().await;
                asked.fetch_add(1, SeqCst) + 1
            })
        };
        assert_eq!(tokio::join!(version(), version(), version()), (1, 2, 2));
        assert_eq!(version().await, 3);
    }
}
