//! Begins a linearizable query while its read indexes are still being asked for.
//!
//! The query begins after it has arrived, and the read indexes are asked for after that too. If none of them is beyond
//! what was applied when it began, it sees all that it has to see, as if it had waited for them. Otherwise it is ended
//! and runs again. That costs more than waiting would have, so it is tried only while nobody seems to write.

use std::pin::pin;
use std::time::Duration;

use futures::future::maybe_done;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::Indexes;

/// For this long after a query had to wait for entries, queries begin only after their read indexes are known.
const PAUSE: Duration = Duration::from_secs(1);
/// A query is ended if its read indexes take longer than this. A group may have no leader, and the query would keep
/// its place while nobody reads its rows.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// Decides for the queries of a store whether they begin early.
#[derive(Default)]
pub(crate) struct Speculation {
    paused_until: Mutex<Option<Instant>>,
}

impl Speculation {
    /// Waits for `read_indexes`, and runs `query` meanwhile if that is promising. `applied` is what is applied now, or
    /// `None` if the logs have more than that. Returns the read indexes, and the query's result if it may be used.
    ///
    /// # Errors
    /// Those of `read_indexes`.
    pub(crate) async fn run<T, E, F: Future<Output = T>>(
        &self,
        applied: Option<Indexes>,
        read_indexes: impl Future<Output = Result<Indexes, E>>,
        query: impl FnOnce(&Indexes) -> F,
    ) -> Result<(Indexes, Option<T>), E> {
        let Some(applied) = applied else {
            self.pause();
            return Ok((read_indexes.await?, None));
        };
        let mut read_indexes = pin!(read_indexes);
        if self.paused_until.lock().is_none_or(|until| until <= Instant::now()) {
            let mut query = pin!(maybe_done(query(&applied)));
            let meanwhile = async {
                tokio::join!(query.as_mut(), std::future::pending::<()>());
            };
            let found = tokio::select! {
                biased;
                found = &mut read_indexes => Some(found?),
                () = meanwhile => None,
                () = sleep(MAX_WAIT) => None,
            };
            if let Some(found) = found {
                if !self.suffices(&applied, &found) {
                    return Ok((found, None));
                }
                query.as_mut().await;
                return Ok((found, query.take_output()));
            }
        }
        let found = read_indexes.await?;
        self.suffices(&applied, &found);
        Ok((found, None))
    }

    /// Whether all that a query needs was applied when it arrived. If not, somebody writes.
    fn suffices(&self, applied: &Indexes, needed: &Indexes) -> bool {
        let suffices = needed.iter().all(|(group, index)| applied.get(group).is_some_and(|applied| applied >= index));
        if !suffices {
            self.pause();
        }
        suffices
    }

    fn pause(&self) {
        *self.paused_until.lock() = Some(Instant::now() + PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use raftduck_model::{GroupId, LogIndex};
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    /// Five entries of the first group, and `second` of the other.
    fn indexes(second: u64) -> Indexes {
        [(GroupId(1), LogIndex(5)), (GroupId(2), LogIndex(second))].into()
    }

    /// Returns whether a query has begun before its read indexes were known, and whether its result may be used.
    async fn read(speculation: &Speculation, applied: Option<u64>, needed: u64) -> (bool, bool) {
        let (has_begun, is_known) = (Cell::new(false), Cell::new(false));
        let read_indexes = async {
            yield_now().await;
            is_known.set(true);
            Ok::<_, ()>(indexes(needed))
        };
        let query = async {
            has_begun.set(!is_known.get());
            while !is_known.get() {
                yield_now().await;
            }
        };
        let (found, result) = speculation.run(applied.map(indexes), read_indexes, |_| query).await.unwrap();
        assert_eq!(found, indexes(needed));
        (has_begun.get(), result.is_some())
    }

    #[tokio::test]
    async fn a_result_is_used_only_if_no_read_index_is_beyond_what_was_applied() {
        for (needed, is_used) in [(4, true), (5, true), (6, false)] {
            assert_eq!(read(&Speculation::default(), Some(5), needed).await, (true, is_used), "{needed}");
        }
    }

    #[tokio::test]
    async fn a_finished_query_still_needs_its_read_indexes() {
        for (found, expected) in [(Ok(5), Ok(Some("rows"))), (Ok(6), Ok(None)), (Err("none"), Err("none"))] {
            let read_indexes = async {
                yield_now().await;
                found.map(indexes)
            };
            let read = Speculation::default().run(Some(indexes(5)), read_indexes, |_| async { "rows" }).await;
            assert_eq!(read.map(|(_, result)| result), expected);
        }
    }

    #[tokio::test]
    async fn a_query_is_ended_if_its_read_indexes_take_long() {
        let (running, ended) = oneshot::channel::<()>();
        let read_indexes = async {
            ended.await.unwrap_err();
            Ok::<_, ()>(indexes(5))
        };
        // An answer holds its place until it is dropped.
        let read = Speculation::default().run(Some(indexes(5)), read_indexes, |_| async { running }).await;
        assert!(read.unwrap().1.is_none());
    }

    #[tokio::test]
    async fn no_query_begins_early_for_a_while_after_one_needed_newer_entries() {
        for applied in [None, Some(5)] {
            let speculation = Speculation::default();
            let before = Instant::now();
            assert_eq!(read(&speculation, applied, 6).await, (applied.is_some(), false));
            let until = speculation.paused_until.lock().replace(before + 3_600 * PAUSE);
            assert!(until.is_some_and(|until| until >= before + PAUSE));
            assert_eq!(read(&speculation, Some(6), 6).await, (false, false));
            *speculation.paused_until.lock() = Some(before);
            assert_eq!(read(&speculation, Some(6), 6).await, (true, true));
        }
    }
}
