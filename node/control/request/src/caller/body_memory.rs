//! The memory for request bodies and the rows that are parsed from them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_duckdb::FairQueue;
use raftduck_formats::ReserveError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Caller;
use crate::problem::Problem;

const KIB: usize = 1024;
/// The smallest amount that is reserved while a body arrives. Shorter bodies reserve nothing: there are no more of them
/// than connections, so they can be read however much memory others use.
pub const STEP_BYTES: usize = 64 * KIB;
/// The usual window of zstd bodies, as a power of two. RFC 9659 requires recipients to support 8 MiB, and allows
/// senders no more.
pub const ZSTD_WINDOW_LOG: u32 = 23;

/// The memory, in KiB. Requests that exceed it are refused and do not wait.
#[derive(Clone)]
pub struct Bodies {
    free: Arc<Semaphore>,
    total: usize,
    /// The memory that each caller's bodies use.
    callers: Arc<Mutex<HashMap<Caller, usize>>>,
    /// Limits the zstd bodies that are decompressed at the same time. Their windows, see [`ZSTD_WINDOW_LOG`], are not
    /// part of `total`.
    pub windows: FairQueue,
}

/// Memory that is reserved for a request's body and rows until this is dropped.
pub struct Reservation {
    permit: OwnedSemaphorePermit,
    bodies: Bodies,
    caller: Caller,
    /// What the same request has reserved otherwise, in KiB.
    beside: usize,
}

impl Bodies {
    pub fn new(bytes: usize) -> Self {
        let total = (bytes / KIB).min(Semaphore::MAX_PERMITS);
        let windows = (bytes / 4) >> ZSTD_WINDOW_LOG;
        let free = Arc::new(Semaphore::new(total));
        Self { free, total, callers: Arc::default(), windows: FairQueue::new(windows.max(1), 1) }
    }

    /// The bytes that are reserved now.
    pub fn taken(&self) -> usize {
        self.total.saturating_sub(self.free.available_permits()) * KIB
    }

    pub fn reserve_none(&self, caller: Caller) -> Result<Reservation, Problem> {
        Ok(Reservation { permit: self.permits(0)?, bodies: self.clone(), caller, beside: 0 })
    }

    /// Reserves memory for rows as they grow. The same request has already reserved `beside` bytes for its body. That
    /// memory is not available for its rows, even if the request is repeated.
    pub fn growing(&self, caller: Caller, beside: usize) -> Result<raftduck_formats::MemoryReserver, Problem> {
        let most = (self.total * KIB).saturating_sub(beside);
        let mut reservation = self.reserve_none(caller)?;
        reservation.beside = beside / KIB;
        let reservation = Mutex::new(reservation);
        Ok(Arc::new(move |bytes: usize| {
            if bytes > most {
                return Err(ReserveError::TooLarge);
            }
            let mut reservation = reservation.lock();
            if bytes == 0 {
                reservation.release();
            }
            reservation.grow_to(bytes).map_err(|_| ReserveError::Busy)
        }))
    }

    fn permits(&self, kib: usize) -> Result<OwnedSemaphorePermit, Problem> {
        let kib = u32::try_from(kib).unwrap_or(u32::MAX);
        let busy = |_| Problem::busy("too many request bodies are in progress");
        self.free.clone().try_acquire_many_owned(kib).map_err(busy)
    }
}

impl Reservation {
    pub fn caller(&self) -> Caller {
        self.caller
    }

    pub fn bytes(&self) -> usize {
        self.permit.num_permits() * KIB
    }

    /// Reserves more memory, up to `bytes` in total.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes <= STEP_BYTES {
            return Ok(());
        }
        let total = self.bodies.total * KIB;
        if bytes > total {
            return Err(Problem::too_large(total, "the body, with its parsed rows,"));
        }
        let have = self.bytes();
        if bytes > have {
            self.take((bytes - have).max(STEP_BYTES.min(total - have)).div_ceil(KIB))?;
        }
        Ok(())
    }

    /// Several requests of one token may use three quarters of the memory, so that some is left for others.
    fn take(&mut self, kib: usize) -> Result<(), Problem> {
        let mut callers = self.bodies.callers.lock();
        let taken = callers.get(&self.caller).copied().unwrap_or_default();
        let is_alone = taken == self.permit.num_permits() + self.beside;
        if self.caller != Caller::Anonymous && !is_alone && taken + kib > self.bodies.total / 4 * 3 {
            return Err(Problem::busy("too many request bodies with this token are in progress"));
        }
        self.permit.merge(self.bodies.permits(kib)?);
        callers.insert(self.caller, taken + kib);
        Ok(())
    }

    fn release(&mut self) {
        let kib = self.permit.num_permits();
        if kib == 0 {
            return;
        }
        let mut callers = self.bodies.callers.lock();
        let taken = callers.remove(&self.caller).unwrap_or_default();
        if taken > kib {
            callers.insert(self.caller, taken - kib);
        }
        drop(self.permit.split(kib));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::Code;

    fn reserved(bodies: &Bodies, caller: Caller, bytes: usize) -> Result<Reservation, Code> {
        let mut reservation = bodies.reserve_none(caller).unwrap();
        reservation.grow_to(bytes).map_err(|problem| problem.code())?;
        Ok(reservation)
    }

    #[test]
    fn what_never_fits_is_too_large_and_not_to_be_sent_again() {
        let bodies = Bodies::new(2 * STEP_BYTES);
        let mut reservation = reserved(&bodies, Caller::Anonymous, 2 * STEP_BYTES).unwrap();
        assert_eq!(reservation.grow_to(2 * STEP_BYTES + 1).unwrap_err().code(), Code::TooLarge);
        assert_eq!(reserved(&bodies, Caller::Anonymous, STEP_BYTES + 1).err(), Some(Code::Busy));
    }

    #[test]
    fn a_caller_that_uses_all_its_memory_leaves_some_for_others() {
        let bodies = Bodies::new(8 * STEP_BYTES);
        let (greedy, other) = (Caller::Token(1), Caller::Token(2));
        let held: Vec<_> = std::iter::from_fn(|| reserved(&bodies, greedy, 2 * STEP_BYTES).ok()).collect();
        assert_eq!(held.len(), 3);
        let others = reserved(&bodies, other, 2 * STEP_BYTES).unwrap();
        assert!(reserved(&bodies, other, STEP_BYTES).is_ok(), "a short one always fits");
        drop((held, others));
        assert!(bodies.callers.lock().is_empty());
        assert!(reserved(&bodies, greedy, 8 * STEP_BYTES).is_ok(), "one alone may have all");
    }

    /// An UPDATE holds its rows for as long as it runs.
    #[test]
    fn the_rows_of_a_callers_statements_leave_some_memory_for_others() {
        let bodies = Bodies::new(8 * STEP_BYTES);
        let (greedy, other) = (Caller::Token(1), Caller::Token(2));
        let rows = [greedy, greedy, other].map(|caller| bodies.growing(caller, 0).unwrap());
        assert_eq!(rows[0](5 * STEP_BYTES), Ok(()));
        assert_eq!(rows[1](2 * STEP_BYTES), Err(ReserveError::Busy));
        assert_eq!(rows[2](2 * STEP_BYTES), Ok(()));
        assert_eq!((rows[0](0), rows[1](2 * STEP_BYTES)), (Ok(()), Ok(())));
        drop(rows);
        let body = reserved(&bodies, greedy, 2 * STEP_BYTES).unwrap();
        assert_eq!(bodies.growing(greedy, body.bytes()).unwrap()(6 * STEP_BYTES), Ok(()), "one alone may have all");
    }

    #[test]
    fn rows_that_never_fit_beside_their_own_body_are_too_large_and_not_to_be_sent_again() {
        let bodies = Bodies::new(4 * STEP_BYTES);
        let body = reserved(&bodies, Caller::Token(1), 3 * STEP_BYTES).unwrap();
        let reserve = |beside| bodies.growing(Caller::Token(1), beside).unwrap()(2 * STEP_BYTES);
        assert_eq!(reserve(body.bytes()), Err(ReserveError::TooLarge));
        assert_eq!(reserve(0), Err(ReserveError::Busy), "another request's body goes away");
    }
}
