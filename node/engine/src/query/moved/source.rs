//! Hands the row groups of some slices to DuckDB's threads.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use raftduck_duckdb::running::Query;
use raftduck_duckdb::source_scan::{Batches, Scan, Source};
use raftduck_model::bounds::{Bounds, Condition};
use raftduck_tier::{Error, Files, HeldSlice, Layout, Request, RowGroup};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// How often a thread that waits for a bucket looks whether its query has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A scan gets one thread for this many rows.
const ROWS_PER_THREAD: u64 = 1 << 16;

/// The query that a connection runs now.
#[derive(Default)]
pub(crate) struct Reader(Mutex<Weak<Query>>);

impl Reader {
    pub(in crate::query) fn set(&self, query: &Arc<Query>) {
        *self.0.lock() = Arc::downgrade(query);
    }
}

pub(super) struct VersionSource {
    pub files: Option<Files>,
    pub layout: Arc<Layout>,
    pub slices: Vec<HeldSlice>,
    pub reader: Arc<Reader>,
}

impl Source for VersionSource {
    fn rows(&self) -> u64 {
        rows_of(&self.slices)
    }

    fn bounds(&self, column: usize) -> Option<Bounds> {
        let mut each = self.slices.iter().map(|held| held.bounds(column));
        each.next()?.and_then(|first| each.try_fold(first, |all, bounds| Some(all.union(bounds?))))
    }

    fn scan(&self, columns: &[usize], condition: &Condition) -> Result<Arc<dyn Scan>, String> {
        let needed = self.slices.iter().filter(|held| condition.may_hold(|column| held.bounds(column)));
        let (needed, query) = (Vec::from_iter(needed.cloned()), self.reader.0.lock().clone());
        let files = self.files.as_ref().ok_or_else(|| failure("this process has no locations"))?;
        let (layout, threads) = (Arc::clone(&self.layout), rows_of(&needed).div_ceil(ROWS_PER_THREAD) as usize);
        let request = Request { layout, columns: columns.to_vec(), condition: condition.clone(), positions: None };
        let groups = Mutex::new(files.scan(needed, request).fuse().boxed());
        Ok(Arc::new(RunningScan { groups, runtime: files.runtime().clone(), query, threads }))
    }
}

struct RunningScan {
    groups: Mutex<BoxStream<'static, Result<RowGroup, Error>>>,
    runtime: Handle,
    query: Weak<Query>,
    threads: usize,
}

impl Scan for RunningScan {
    fn threads(&self) -> usize {
        self.threads
    }

    fn next(&self) -> Result<Option<Batches>, String> {
        let group = loop {
            if self.query.upgrade().is_none_or(|query| query.ended().is_some()) {
                return Err(failure("the query has ended"));
            }
            let mut groups = self.groups.lock();
            match self.runtime.block_on(async { timeout(POLL_INTERVAL, groups.next()).await }) {
                Ok(Some(Err(error))) => {
                    // The other threads must not go on to wait for the same bucket.
                    *groups = futures::stream::repeat(error.clone()).map(Err).boxed();
                    return Err(failure(error));
                }
                Ok(Some(Ok(group))) => break group,
                Ok(None) => return Ok(None),
                Err(_) => {}
            }
        };
        Ok(Some(Box::new(group.encoded_batches().map_err(failure)?.map(|rows| rows.map_err(failure)))))
    }
}

fn rows_of(slices: &[HeldSlice]) -> u64 {
    slices.iter().map(|HeldSlice(_, slice)| u64::from(slice.rows)).sum()
}

fn failure(cause: impl std::fmt::Display) -> String {
    format!("the query needs moved rows, which cannot be read: {cause}")
}
