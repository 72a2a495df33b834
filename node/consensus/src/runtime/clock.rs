//! Openraft's clock, which leaves out most of the time for which this process was paused.
//!
//! A processor quota, a signal or a virtual machine can pause a whole process. When it goes on, its timers fire before
//! it has read what waits in its sockets. By a usual clock, a follower would not have heard from its leader for too
//! long. And a leader would have lost its quorum, and send nothing until the others have elected another one.
//!
//! So a replica that was paused may believe for too long in itself or in another one as leader. That is safe, since
//! commits, votes and linearizable reads need the answers of a majority, whatever any clock says.

use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::Instant;
use parking_lot::Mutex;

use super::TokioInstant;

/// None until [`exclude_pauses`] is called. Then pauses count in full.
static CLOCK: Mutex<Option<Clock>> = Mutex::new(None);

/// The interval at which the stores of this process read the clock, in microseconds: the shortest of theirs.
static READ_MICROS: AtomicU64 = AtomicU64::new(u64::MAX);

struct Clock {
    last_read: TokioInstant,
    /// The time that was left out so far.
    left_out: Duration,
}

impl Clock {
    /// The time since the last call counts up to `limit`. What exceeds that was a pause.
    fn read(&mut self, now: TokioInstant, limit: Duration) -> Moment {
        self.left_out += (now - self.last_read).saturating_sub(limit);
        self.last_read = now;
        Moment { time: now - self.left_out, left_out: self.left_out }
    }
}

/// Announces that a store reads the clock at this interval. See `host/timer.rs`.
pub(crate) fn read_clock_every(interval: Duration) {
    READ_MICROS.fetch_min((interval.as_micros() as u64).max(1), Ordering::Relaxed);
}

/// Reads the clock, so that a later reading can tell a pause from the time before.
pub(crate) fn read_clock() {
    let _ = Moment::now();
}

/// From now on, a pause of this process counts at most as two of the intervals at which stores read the clock. Only for
/// processes with a real clock: simulated stores share a process, but not their time.
pub fn exclude_pauses() {
    CLOCK.lock().get_or_insert_with(|| Clock { last_read: TokioInstant::now(), left_out: Duration::ZERO });
}

/// A moment by openraft's clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Moment {
    time: TokioInstant,
    /// The time that was left out before.
    left_out: Duration,
}

impl Moment {
    /// When it will be this moment, if the process is not paused until then.
    pub(super) fn expected_at(self) -> TokioInstant {
        let now = Self::now();
        now.time + now.left_out + (self - now)
    }
}

impl Instant for Moment {
    fn now() -> Self {
        let mut clock = CLOCK.lock();
        // Read under the lock, so that no later call returns an earlier moment. Linearizable reads depend on that.
        let now = TokioInstant::now();
        match clock.as_mut() {
            Some(clock) => {
                let interval = Duration::from_micros(READ_MICROS.load(Ordering::Relaxed));
                clock.read(now, interval.saturating_mul(2))
            }
            None => Self { time: now, left_out: Duration::ZERO },
        }
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Some(Self { time: self.time.checked_add(duration)?, ..*self })
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Some(Self { time: self.time.checked_sub(duration)?, ..*self })
    }

    /// The real time since then, with all pauses. Openraft uses this only in metrics.
    fn elapsed(&self) -> Duration {
        (self.time + self.left_out).elapsed()
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self { time: self.time + duration, ..self }
    }
}

impl AddAssign<Duration> for Moment {
    fn add_assign(&mut self, duration: Duration) {
        self.time += duration;
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self { time: self.time - duration, ..self }
    }
}

impl SubAssign<Duration> for Moment {
    fn sub_assign(&mut self, duration: Duration) {
        self.time -= duration;
    }
}

/// Zero if the other moment is later.
impl Sub for Moment {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.time - earlier.time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pause_counts_as_a_short_one_except_in_metrics() {
        let start = TokioInstant::now();
        let mut clock = Clock { last_read: start, left_out: Duration::ZERO };
        let real = [0, 20, 70, 1_070, 1_080, 1_200].map(Duration::from_millis);
        let read = real.map(|passed| clock.read(start + passed, Duration::from_millis(50)));
        assert_eq!(read.map(|moment| moment - read[0]), [0, 20, 70, 120, 130, 180].map(Duration::from_millis));
        assert_eq!(read.map(|moment| moment.time + moment.left_out - start), real);
    }
}
