//! The entries of the query log.

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// With more unsent entries, the oldest are lost.
const UNSENT_BYTES: usize = 16 << 20;
/// About what an entry takes beside its statement and its error.
const ENTRY_BYTES: usize = 512;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// Decides who may see the entry. It is no column.
    pub caller: Option<u64>,
    pub(super) began: String,
    pub(super) token: String,
    pub(super) protocol: String,
    pub(super) kind: String,
    pub(super) sql: String,
    pub(super) elapsed_ms: f64,
    pub(super) outcome: String,
    pub(super) error: Option<String>,
    pub(super) row_count: Option<u64>,
    pub(super) rows_read: Option<u64>,
    pub(super) gateway: String,
    pub(super) id: Option<String>,
}

impl Entry {
    pub(super) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.sql.len() + self.error.as_ref().map_or(0, String::len)
    }
}

#[derive(Default)]
pub(super) struct Unsent {
    pub entries: VecDeque<Entry>,
    /// How many older ones were dropped.
    pub lost: u64,
    pub bytes: usize,
}

impl Unsent {
    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
        while let Some(oldest) = self.entries.pop_front_if(|_| self.bytes > UNSENT_BYTES) {
            self.bytes -= oldest.bytes();
            self.lost += 1;
        }
    }
}

/// The entries that this gateway has not sent yet.
#[derive(Default)]
pub(crate) struct QueryLog {
    pub(super) unsent: Mutex<Unsent>,
    /// Lets a reader wait for the entries that are on their way.
    pub(super) sending: tokio::sync::Mutex<()>,
}
