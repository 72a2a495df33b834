//! Passes a result from its query's thread to the reader, within bounds on the rows that wait.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use raftduck_duckdb::QueryError;
use raftduck_duckdb::running::Query;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::{Message, end_error};

/// The number of result batches that may wait for the reader if the shared budget has room for them. If the rest
/// of a result finds room, the query ends and releases its slot, however slow its reader is.
pub(super) const MAX_WAITING_BATCHES: usize = 16;
/// The number of batches that may always wait, for as long as the query holds its slot. They take about 4 MiB, unless
/// single rows are longer.
pub(super) const MIN_WAITING_BATCHES: usize = 4;

/// Sends a query's result from its thread to the reader.
pub(super) struct ResultSender {
    sender: mpsc::Sender<Message>,
    pub query: Arc<Query>,
    /// See [`super::slots::Slots::unread_budget`].
    unread_budget: Arc<Semaphore>,
    /// Whether some of the rows that wait for the reader may be outside of that budget.
    has_unreserved: Cell<bool>,
}

impl ResultSender {
    pub(super) fn new(query: &Arc<Query>, unread_budget: &Arc<Semaphore>) -> (Self, mpsc::Receiver<Message>) {
        // One more place than for rows, so that the reason for the end always fits.
        let (sender, messages) = mpsc::channel(MAX_WAITING_BATCHES + 1);
        let (query, unread_budget) = (Arc::clone(query), Arc::clone(unread_budget));
        (Self { sender, query, unread_budget, has_unreserved: Cell::new(false) }, messages)
    }

    /// Puts a message into the channel if the limits for waiting rows allow it.
    pub(super) fn try_send(&self, mut message: Message) -> Result<(), TrySendError<Message>> {
        let waiting = self.sender.max_capacity() - self.sender.capacity();
        if waiting == 0 {
            self.has_unreserved.set(false);
        }
        let may_go = match &mut message {
            Message::Batch(rows, room) => {
                *room = if waiting < MAX_WAITING_BATCHES { self.room_for(rows) } else { None };
                if room.is_none() && waiting < MIN_WAITING_BATCHES {
                    self.has_unreserved.set(true);
                }
                room.is_some() || waiting < MIN_WAITING_BATCHES
            }
            // The query releases its slot after this message, and slots are what limits the rows without a reservation.
            Message::End(_) => !self.has_unreserved.get(),
            Message::Start(..) | Message::Failed(_) => true,
        };
        if may_go { self.sender.try_send(message) } else { Err(TrySendError::Full(message)) }
    }

    fn room_for(&self, rows: &RecordBatch) -> Option<OwnedSemaphorePermit> {
        let kib = u32::try_from(rows.get_array_memory_size().div_ceil(1 << 10)).ok()?;
        Arc::clone(&self.unread_budget).try_acquire_many_owned(kib).ok()
    }

    /// Puts a message into the channel. Waits for room until the query must end.
    pub(super) fn send(&self, message: Message) -> Result<(), QueryError> {
        self.send_unless(message, || false).map(drop)
    }

    /// The same, but hands the message back if `gives_up` says so while there is no room.
    pub(super) fn send_unless(
        &self,
        mut message: Message,
        gives_up: impl Fn() -> bool,
    ) -> Result<Option<Message>, QueryError> {
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        loop {
            message = match self.try_send(message) {
                Ok(()) => {
                    self.query.waits_for_reader(false);
                    return Ok(None);
                }
                Err(TrySendError::Closed(_)) => return Err(QueryError::Timeout),
                Err(TrySendError::Full(message)) => message,
            };
            if let Some(ended) = self.query.ended() {
                return Err(end_error(ended));
            }
            if gives_up() {
                self.query.waits_for_reader(false);
                return Ok(Some(message));
            }
            self.query.waits_for_reader(true);
            // The reader unparks this thread with every message that it takes.
            let left = self.query.deadline().saturating_duration_since(Instant::now());
            std::thread::park_timeout(left.min(POLL_INTERVAL));
        }
    }
}
