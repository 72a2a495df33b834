//! Lets calls at the same time share one run of what they all need.

use std::sync::atomic::{AtomicU64, Ordering};

/// The runs of one operation.
#[derive(Default)]
pub(crate) struct SharedRun {
    /// How many runs have begun.
    begun: AtomicU64,
    /// The number of the last run that has ended, and its outcome. Locked during a run.
    last: tokio::sync::Mutex<(u64, bool)>,
}

impl SharedRun {
    /// Returns the outcome of a run that began after this call: of `run`, or of another call's. The caller has to poll
    /// this future until it returns, or drop it, since others wait for it.
    pub(crate) async fn share(&self, run: impl Future<Output = bool>) -> bool {
        let begun = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.0 <= begun {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, run.await);
        }
        last.1
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use futures::poll;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn calls_that_arrive_during_a_run_share_the_next_one() {
        let (shared, runs) = (SharedRun::default(), &Cell::new(0));
        let (end, ended) = oneshot::channel();
        let mut first = Box::pin(shared.share(async { ended.await.unwrap() }));
        assert!(poll!(&mut first).is_pending());
        let later = (0..3).map(|_| {
            shared.share(async move {
                runs.set(runs.get() + 1);
                false
            })
        });
        let mut later = Box::pin(join_all(later));
        assert!(poll!(&mut later).is_pending());
        end.send(true).unwrap();
        assert!(first.await);
        assert_eq!((later.await, runs.get()), (vec![false; 3], 1));
    }

    #[tokio::test]
    async fn a_run_that_is_dropped_blocks_no_other() {
        let shared = SharedRun::default();
        let mut first = Box::pin(shared.share(std::future::pending()));
        assert!(poll!(&mut first).is_pending());
        let mut second = Box::pin(shared.share(async { true }));
        assert!(poll!(&mut second).is_pending());
        drop(first);
        assert!(second.await);
    }
}
