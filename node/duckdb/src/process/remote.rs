//! The child's side of reading files in place: any of its threads can ask the parent for ranges.

use std::collections::HashMap;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use bytes::Bytes;
use parking_lot::Mutex;

use super::fetch::RangeRequest;
use super::{read_frame, request_tag, response_tag, write_frame};

const RECEIVER_STACK_BYTES: usize = 256 << 10;

/// The requests of a process that have no response yet.
#[derive(Default)]
pub(super) struct Requests(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    count: u64,
    /// None while nobody reads responses.
    by_id: Option<HashMap<u64, SyncSender<Bytes>>>,
}

impl Requests {
    /// From now on, all input is taken for responses. A thread of its own reads them, or the parent could wait to write
    /// one while this process waits to write rows.
    pub(super) fn receive(self: &Arc<Self>) -> io::Result<()> {
        self.0.lock().by_id = Some(HashMap::new());
        let requests = Arc::clone(self);
        let receive = move || {
            while let Ok((request_tag::RANGE, bytes)) = read_frame(&mut io::stdin())
                && let Some(id) = bytes.first_chunk().copied().map(u64::from_le_bytes)
            {
                let waiter = requests.0.lock().by_id.as_mut().and_then(|by_id| by_id.remove(&id));
                // A scan that ends early needs no more of what it has read ahead.
                let _ = waiter.map(|waiter| waiter.send(bytes.slice(size_of::<u64>()..)));
            }
            requests.0.lock().by_id = None;
        };
        thread::Builder::new().name("ranges".into()).stack_size(RECEIVER_STACK_BYTES).spawn(receive).map(drop)
    }
}

/// A set of files that only the parent can reach. They are named by their numbers.
#[derive(Clone)]
pub struct RemoteFiles {
    pub(super) requests: Arc<Requests>,
    pub(super) set: usize,
    pub(super) spill: Option<(PathBuf, u64)>,
    pub(super) threads: usize,
}

impl RemoteFiles {
    /// Begins to fetch up to [`super::MAX_RANGE_BYTES`].
    pub fn request(&self, file: usize, range: Range<u64>) -> io::Result<PendingRange> {
        let (sender, receiver) = sync_channel(1);
        let id = {
            let Waiting { count, by_id } = &mut *self.requests.0.lock();
            *count += 1;
            by_id.as_mut().ok_or_else(gone)?.insert(*count, sender);
            *count
        };
        let request = serde_json::to_vec(&RangeRequest { id, set: self.set, file, range })?;
        let mut output = io::stdout().lock();
        write_frame(&mut output, response_tag::FETCH, &request)?;
        output.flush()?;
        Ok(PendingRange(receiver))
    }

    /// The folder for copies of files, and how many bytes they may take.
    pub fn spill(&self) -> Option<(&Path, u64)> {
        self.spill.as_ref().map(|(folder, bytes)| (folder.as_path(), *bytes))
    }

    /// The number of threads that a statement has.
    pub fn threads(&self) -> usize {
        self.threads
    }
}

pub struct PendingRange(Receiver<Bytes>);

impl PendingRange {
    /// The parent kills this process if the bytes cannot be fetched in time.
    pub fn wait(self) -> io::Result<Bytes> {
        self.0.recv().map_err(|_| gone())
    }
}

fn gone() -> io::Error {
    io::Error::other("the gateway sends no bytes of files now")
}

/// Standard output, locked from a write until the next flush. So no request for a range gets into another frame.
#[derive(Default)]
pub(super) struct SharedOutput(Option<io::StdoutLock<'static>>);

impl Write for SharedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_or_insert_with(|| io::stdout().lock()).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.take().map_or(Ok(()), |mut output| output.flush())
    }
}
