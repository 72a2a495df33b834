//! The queue of requests that wait for the disk, in order.

use std::collections::VecDeque;

use bytes::Bytes;
use raftduck_model::GroupId;

use crate::fatal::Fatal;
use crate::format::record::{Change, Record};

/// Called by the log thread when this request and all earlier ones are durable, in the order of the requests. Must not
/// block. Dropped without a call if the log ends before.
pub type DurableCallback = Box<dyn FnOnce() + Send>;

/// The number of a request, in order. An entry keeps the id of the request that appended it. So an entry that was
/// truncated while it was being written is not confused with a later one at the same index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct RequestId(pub u64);

/// Identifies an entry, which may have been truncated or purged since.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryRef {
    pub group: GroupId,
    pub index: u64,
    pub request_id: RequestId,
}

/// One record to write. Without a record, only a callback after all earlier requests.
pub(crate) struct Request {
    pub id: RequestId,
    pub record: Option<Record>,
    pub payload: Bytes,
    pub done: Option<DurableCallback>,
}

impl Request {
    /// How many bytes the request adds to a frame.
    pub(crate) fn bytes(&self) -> u64 {
        (self.record.as_ref().map_or(0, Record::encoded_bytes) + self.payload.len()) as u64
    }

    /// Whether the request needs a sync soon. Only a commit position does not: it is written with the next request that
    /// does.
    fn is_urgent(&self) -> bool {
        !matches!(self.record, Some(Record { change: Change::Committed(_), .. }))
    }
}

#[derive(Default)]
pub(crate) struct Queue {
    requests: VecDeque<Request>,
    next: RequestId,
    urgent: usize,
    /// The bytes of all requests that wait or are being written.
    pub bytes: u64,
    pub fatal: Option<Fatal>,
}

impl Queue {
    pub(crate) fn starting_at(next: RequestId) -> Self {
        Self { next, ..Self::default() }
    }

    pub(crate) fn push(&mut self, record: Option<Record>, payload: Bytes, done: Option<DurableCallback>) -> RequestId {
        let request = Request { id: self.next, record, payload, done };
        self.next.0 += 1;
        self.bytes += request.bytes();
        self.urgent += usize::from(request.is_urgent());
        self.requests.push_back(request);
        RequestId(self.next.0 - 1)
    }

    /// The newest id given out, whether its request still waits or not.
    pub(crate) fn newest(&self) -> RequestId {
        RequestId(self.next.0.saturating_sub(1))
    }

    /// The request, if it still waits.
    pub(crate) fn waiting(&mut self, request_id: RequestId) -> Option<&mut Request> {
        let front = self.requests.front()?.id.0;
        self.requests.get_mut(usize::try_from(request_id.0.checked_sub(front)?).ok()?)
    }

    pub(crate) fn has_urgent(&self) -> bool {
        self.urgent > 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Removes all requests, which will never be written.
    pub(crate) fn clear(&mut self) -> VecDeque<Request> {
        self.urgent = 0;
        std::mem::take(&mut self.requests)
    }

    /// Takes requests from the front, up to `budget` bytes. The first may be larger, up to `room`.
    pub(crate) fn take(&mut self, budget: u64, room: u64) -> Vec<Request> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        loop {
            let limit = if taken.is_empty() { room } else { budget.min(room) };
            let fits = |front: &mut Request| bytes + front.bytes() <= limit;
            let Some(request) = self.requests.pop_front_if(fits) else { return taken };
            bytes += request.bytes();
            self.urgent -= usize::from(request.is_urgent());
            taken.push(request);
        }
    }
}
