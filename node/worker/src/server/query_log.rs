//! The part of the query log that gateways have sent to this worker. It is in memory only, so that logging a statement
//! costs no sync.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

const KEEP_TIME: Duration = Duration::from_secs(24 * 60 * 60);
const KEEP_BYTES: usize = 16 << 20;
/// What a batch takes beside its bytes.
const OVERHEAD_BYTES: usize = 96;

/// Batches of entries, the oldest first, and their size. Only gateways read what is in them.
#[derive(Default)]
pub(super) struct QueryLog(Mutex<(VecDeque<(Instant, Bytes)>, usize)>);

impl QueryLog {
    pub(super) fn add(&self, batch: &[u8], now: Instant) {
        let (batches, bytes) = &mut *self.0.lock();
        batches.push_back((now, Bytes::copy_from_slice(batch)));
        *bytes += batch.len() + OVERHEAD_BYTES;
        while let Some((_, old)) = batches.pop_front_if(|(at, _)| *bytes > KEEP_BYTES || now - *at > KEEP_TIME) {
            *bytes -= old.len() + OVERHEAD_BYTES;
        }
    }

    pub(super) fn batches(&self, now: Instant) -> Vec<Bytes> {
        self.0.lock().0.iter().filter(|(at, _)| now - *at <= KEEP_TIME).map(|(_, batch)| batch.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_bounded_in_bytes_and_in_time() {
        let (log, now) = (QueryLog::default(), Instant::now());
        (0..4).for_each(|number| log.add(&vec![number; KEEP_BYTES / 3], now));
        assert_eq!(log.batches(now).iter().map(|batch| batch[0]).collect::<Vec<_>>(), [2, 3]);
        assert!(log.batches(now + 2 * KEEP_TIME).is_empty());
    }
}
