//! Counts what a connection holds against the gateway's memory for request bodies: messages, prepared statements,
//! portals and COPY data.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raftduck_formats::MemoryReserver;

use crate::error::{Error, Result, sqlstate};

/// Each connection may hold this much without asking, so that usual statements run however busy the gateway is.
const ALLOWANCE_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct Memory {
    budget: MemoryReserver,
    /// Only the connection's own task changes it.
    used: Arc<AtomicUsize>,
}

/// Frees its bytes when it is dropped.
pub(crate) struct Reservation {
    memory: Memory,
    bytes: usize,
}

impl Memory {
    pub(crate) fn new(budget: MemoryReserver) -> Self {
        Self { budget, used: Arc::default() }
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let used = self.used.load(Ordering::Relaxed) + bytes;
        if used > ALLOWANCE_BYTES && (self.budget)(used - ALLOWANCE_BYTES).is_err() {
            let message = format!("the gateway has no memory for the {used} bytes that this connection needs");
            let hint = "try again later, or close prepared statements and cursors";
            return Err(Error::new(sqlstate::OUT_OF_MEMORY, message).hint(hint));
        }
        self.used.store(used, Ordering::Relaxed);
        Ok(Reservation { memory: self.clone(), bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Memory { budget, used } = &self.memory;
        let before = used.fetch_sub(self.bytes, Ordering::Relaxed);
        if before > ALLOWANCE_BYTES {
            // The budget can only be released as a whole. If others take it meanwhile, the next reservation fails.
            let _ = budget(0).and_then(|()| budget((before - self.bytes).saturating_sub(ALLOWANCE_BYTES)));
        }
    }
}
