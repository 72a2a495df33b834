//! Rows that arrive while a statement scans them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use parking_lot::{Condvar, Mutex};

use super::{Piece, pieces_of};

/// A bounded queue of rows. Only one scan can read it.
#[derive(Default)]
pub(crate) struct Feed {
    state: Mutex<State>,
    has_rows: Condvar,
    has_room: Condvar,
}

#[derive(Default)]
struct State {
    /// What is left of the last batch, and perhaps of the one before.
    pieces: VecDeque<Piece>,
    is_closed: bool,
    is_scanned: bool,
}

impl State {
    fn is_full(&self) -> bool {
        let ends = self.pieces.front().zip(self.pieces.back());
        ends.is_some_and(|((first, _), (last, _))| !Arc::ptr_eq(first, last))
    }
}

impl Feed {
    /// Returns false if there was no room for so long. Once the feed is closed, it discards all rows.
    pub(crate) fn push(&self, batch: &Arc<RecordBatch>, patience: Duration) -> bool {
        let mut state = self.state.lock();
        if self.has_room.wait_while_for(&mut state, |state| state.is_full() && !state.is_closed, patience).timed_out() {
            return false;
        }
        if !state.is_closed {
            state.pieces.extend(pieces_of(batch));
            self.has_rows.notify_all();
        }
        true
    }

    /// No more rows come, or none are wanted.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.has_rows.notify_all();
        self.has_room.notify_all();
    }

    pub(super) fn begin_scan(&self) -> Result<(), &'static str> {
        let was_scanned = std::mem::replace(&mut self.state.lock().is_scanned, true);
        if was_scanned { Err("rows that are streamed cannot be read twice") } else { Ok(()) }
    }

    /// Waits for the next rows. None after the last.
    pub(super) fn pop(&self) -> Option<Piece> {
        let mut state = self.state.lock();
        self.has_rows.wait_while(&mut state, |state| state.pieces.is_empty() && !state.is_closed);
        let piece = state.pieces.pop_front();
        if !state.is_full() {
            self.has_room.notify_one();
        }
        piece
    }
}
