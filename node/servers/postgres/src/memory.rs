//! Counts what a connection holds against the gateway's memory for request bodies: messages, prepared statements,
//! portals and COPY data.

use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_formats::MemoryReserver;

use crate::error::{Error, Result, sqlstate};

/// Each connection may hold this much without asking, so that usual statements run however busy the gateway is.
const ALLOWANCE_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct Memory {
    budget: MemoryReserver,
    used: Arc<Mutex<usize>>,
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

    pub(crate) fn used(&self) -> usize {
        *self.used.lock()
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let mut total = self.used.lock();
        let used = *total + bytes;
        if used > ALLOWANCE_BYTES && (self.budget)(used - ALLOWANCE_BYTES).is_err() {
            let message = format!("the gateway has no memory for the {used} bytes that this connection needs");
            let hint = "try again later, or close prepared statements and cursors";
            return Err(Error::new(sqlstate::OUT_OF_MEMORY, message).hint(hint));
        }
        *total = used;
        Ok(Reservation { memory: self.clone(), bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Memory { budget, used } = &self.memory;
        let mut used = used.lock();
        *used -= self.bytes;
        if *used + self.bytes > ALLOWANCE_BYTES {
            // The budget can only be released as a whole. If others take it meanwhile, the next reservation fails.
            let _ = budget(0).and_then(|()| budget(used.saturating_sub(ALLOWANCE_BYTES)));
        }
    }
}
