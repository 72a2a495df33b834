//! What all parts of one evaluation share.

use crate::annotations::Annotations;
use crate::error::{Error, Result};
use crate::matrix::Matrix;
use crate::memory::Reservation;

/// Points that are processed between two checks for cancellation: a fraction of a millisecond.
const WORK_BETWEEN_CHECKS: usize = 1 << 14;

pub(crate) struct Context {
    pub(crate) memory: Reservation,
    pub(crate) cancellation: Cancellation,
    pub(crate) annotations: Annotations,
    /// The outputs of the pipelines that have finished, by their numbers.
    pub(crate) outputs: Vec<Matrix>,
}

impl Context {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            memory: Reservation::new(max_bytes),
            cancellation: Cancellation { is_cancelled: Box::new(|| false), work: 0 },
            annotations: Annotations::default(),
            outputs: Vec::new(),
        }
    }

    /// The output of a finished pipeline, for its only consumer.
    pub(crate) fn take(&mut self, id: usize) -> Matrix {
        std::mem::replace(&mut self.outputs[id], Matrix::new(&self.memory))
    }
}

pub(crate) struct Cancellation {
    is_cancelled: Box<dyn Fn() -> bool + Send>,
    work: usize,
}

impl Cancellation {
    pub(crate) fn set(&mut self, is_cancelled: impl Fn() -> bool + Send + 'static) {
        self.is_cancelled = Box::new(is_cancelled);
    }

    pub(crate) fn check(&mut self) -> Result<()> {
        if (self.is_cancelled)() {
            return Err(Error::Cancelled);
        }
        self.work = 0;
        Ok(())
    }

    /// Counts work on so many points, and checks if enough was done.
    pub(crate) fn count(&mut self, points: usize) -> Result<()> {
        self.work += points + 1;
        if self.work < WORK_BETWEEN_CHECKS { Ok(()) } else { self.check() }
    }
}
