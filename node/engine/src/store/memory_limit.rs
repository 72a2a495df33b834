//! DuckDB's present limits of memory and spill. [`super::memory_watch`] changes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_duckdb::Fault;

use crate::store::options::StoreOptions;

/// How often the limit is adapted while queries run.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct MemoryLimit {
    pub(super) state: Mutex<State>,
    /// What the operators of all queries held when it was last measured.
    pub(super) query_bytes: AtomicU64,
    /// The number of transactions and checkpoints that are being written.
    pub(super) writers: AtomicUsize,
    /// Each [`Loan`] has a reference to this.
    pub(super) loans: Arc<()>,
}

/// While one exists, the limit is as high as the machine allows, whatever queries were last measured to hold.
pub(crate) struct Loan(#[expect(dead_code, reason = "it is only counted")] pub(super) Arc<()>);

pub(super) struct State {
    pub(super) connection: Connection,
    /// The limit without the reserve.
    pub(super) bytes: u64,
    /// What DuckDB was told.
    pub(super) set_bytes: u64,
    /// Whether the last measurement found too little free memory already.
    pub(super) has_trimmed: bool,
    pub(super) spill_bytes: u64,
}

impl State {
    /// Fails if DuckDB cannot evict enough. It keeps its limit then.
    pub(super) fn set(&mut self, bytes: u64) -> Result<(), Fault> {
        if bytes != self.set_bytes {
            self.connection.execute_batch(&format!("SET GLOBAL memory_limit = '{bytes}B'"))?;
            self.set_bytes = bytes;
        }
        Ok(())
    }

    pub(super) fn evict_to(&mut self, bytes: u64) -> Result<bool, Fault> {
        let before = self.set_bytes;
        if self.set(bytes).is_ok() { self.set(before).map(|()| true) } else { Ok(false) }
    }
}

impl MemoryLimit {
    pub(crate) fn new(connection: Connection, options: &StoreOptions) -> Self {
        let (bytes, spill_bytes) = (options.memory_bytes, options.assured_spill_bytes());
        let state = State { connection, bytes, set_bytes: bytes, has_trimmed: false, spill_bytes };
        Self {
            state: Mutex::new(state),
            query_bytes: AtomicU64::new(0),
            writers: AtomicUsize::new(0),
            loans: Arc::default(),
        }
    }

    pub(crate) fn current_bytes(&self) -> u64 {
        self.state.lock().set_bytes
    }

    pub(crate) fn query_bytes(&self) -> u64 {
        self.query_bytes.load(Relaxed)
    }

    /// Has DuckDB evict blocks until it holds no more than this. Returns whether it could.
    pub(crate) fn evict_to(&self, bytes: u64) -> Result<bool, Fault> {
        self.state.lock().evict_to(bytes)
    }
}
