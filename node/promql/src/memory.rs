//! Counts the memory that an evaluation keeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::error::{Error, Result};

/// Bytes that count against the limit until this is dropped.
pub(crate) struct Reservation {
    bytes: usize,
    /// The bytes of all reservations of the evaluation.
    total: Arc<AtomicUsize>,
    limit: usize,
}

impl Reservation {
    pub(crate) fn new(limit: usize) -> Self {
        Self { bytes: 0, total: Arc::default(), limit }
    }

    /// An empty one that shares the limit.
    pub(crate) fn another(&self) -> Self {
        Self { bytes: 0, total: Arc::clone(&self.total), limit: self.limit }
    }

    pub(crate) fn total(&self) -> usize {
        self.total.load(Relaxed)
    }

    pub(crate) fn grow(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.total.fetch_add(bytes, Relaxed) + bytes <= self.limit {
            return Ok(());
        }
        Err(Error::TooLarge(format!(
            "the query needs more than {} bytes of memory: select fewer series, aggregate them, or use a longer step",
            self.limit
        )))
    }

    /// Fails unless so many more bytes would fit.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<()> {
        if bytes == 0 { Ok(()) } else { self.another().grow(bytes) }
    }

    pub(crate) fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.total.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
