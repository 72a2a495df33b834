//! The entries of the query log.

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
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

/// The entries that this gateway has not sent yet.
#[derive(Default)]
pub(crate) struct QueryLog {
    pub(super) unsent: Mutex<VecDeque<Entry>>,
    /// Lets a reader wait for the entries that are on their way.
    pub(super) sending: tokio::sync::Mutex<()>,
}
