//! A position in a result that the core is still streaming.

use arrow::array::RecordBatch;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use raftduck_control::Problem;
use raftduck_postgres_codec::types::Column;
use raftduck_rows::batch::held_bytes;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use crate::error::{Result, from_core};
use crate::memory::Memory;

/// How far the cursors of one connection together read ahead of their client.
const READ_AHEAD_BYTES: usize = 32 << 20;
/// What an array takes beside its values.
const ARRAY_BYTES: usize = 256;

type Batches = BoxStream<'static, Result<RecordBatch, Problem>>;

/// Holds one batch and what it has read ahead, however large the result is.
pub(crate) struct Cursor {
    pub columns: Vec<Column>,
    /// The number of rows that were consumed.
    pub position: u64,
    /// Dropped at its end, which frees the statement's place in the core. The mutex only makes it `Sync`.
    batches: Option<Mutex<Batches>>,
    unread: Option<RecordBatch>,
    reads_ahead: bool,
}

impl Cursor {
    pub(crate) fn new(columns: Vec<Column>, batches: Batches) -> Self {
        Self { columns, position: 0, batches: Some(Mutex::new(batches)), unread: None, reads_ahead: false }
    }

    /// The next rows, at least one and at most `limit`. They stay until they are consumed.
    pub(crate) async fn peek(&mut self, limit: u64) -> Result<Option<RecordBatch>> {
        while self.unread.as_ref().is_none_or(|rows| rows.num_rows() == 0)
            && let Some(batches) = &mut self.batches
        {
            self.unread = batches.get_mut().try_next().await.map_err(from_core)?;
            if self.unread.is_none() {
                self.batches = None;
            }
        }
        Ok(self.unread.as_ref().map(|rows| rows.slice(0, limit.min(rows.num_rows() as u64) as usize)))
    }

    /// Goes on reading while the client pauses. A query whose result fits into `memory` then ends: it neither keeps
    /// others waiting nor runs into its timeout.
    pub(crate) fn read_ahead(&mut self, memory: &Memory) {
        if !std::mem::replace(&mut self.reads_ahead, true) {
            self.batches =
                self.batches.take().map(|batches| Mutex::new(buffered(batches.into_inner(), memory.clone())));
        }
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.position += count as u64;
        self.unread = self.unread.take().map(|rows| rows.slice(count, rows.num_rows() - count));
    }
}

fn buffered(mut batches: Batches, memory: Memory) -> Batches {
    let (sender, receiver) = mpsc::unbounded_channel();
    let reader = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(rows) = batches.try_next().await? {
            let bytes = held_bytes(&rows) + ARRAY_BYTES * rows.num_columns();
            let reservation = (memory.used() + bytes <= READ_AHEAD_BYTES).then(|| memory.reserve(bytes).ok()).flatten();
            let (is_reserved, (queued, taken)) = (reservation.is_some(), oneshot::channel::<()>());
            // The receiver lives as long as this task.
            let _ = sender.send((rows, reservation, queued));
            if !is_reserved {
                // This bounds the channel.
                let _ = taken.await;
            }
        }
        Ok(())
    }));
    let batches = stream::try_unfold((receiver, reader), |(mut receiver, reader)| async move {
        match receiver.recv().await {
            Some((rows, ..)) => Ok(Some((rows, (receiver, reader)))),
            None => reader.await.map_err(|error| Problem::internal(&error))?.map(|()| None),
        }
    });
    batches.boxed()
}
