//! Decides when a schedule adds its job: once for each of its times, even if clocks are wrong or leaders change.
//!
//! Every leader computes the same times, and those for which a job was added are stored. So a leader whose clock is
//! behind adds none of them again, and one whose clock was ahead has used up only the times that it saw. Of the times
//! that passed without a leader, only the last one gets a job.

use std::ops::{RangeBounds, RangeInclusive};

use jiff::{SignedDuration, Timestamp};
use raftduck_wire::http::{self, ScheduleInfo};
use serde::{Deserialize, Serialize};

use crate::call::QueueRefusal;
use crate::cron::{Cron, check_zone, in_fields};
use crate::idle::IdleWindow;
use crate::job::format_time;
use crate::{Author, Now, stored};

/// How many ranges of used times are stored. A new range begins where times were skipped.
const MAX_RANGES: usize = 32;
/// The shortest interval, and the longest: a year.
const EVERY_MS: RangeInclusive<u64> = 1_000..=366 * 24 * 60 * 60 * 1_000;

/// More than the usual difference between the clocks of two leaders: an hour in microseconds.
const MAX_CLOCK_SKEW: u64 = 60 * 60 * 1_000_000;
/// How far a leader's clock may be behind the previous leader's: half a minute.
const MAX_CLOCK_LAG: u64 = 30 * 1_000_000;

/// A schedule. Times are microseconds of the wall clock.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    pub definition: http::Schedule,
    pub author: Option<Box<Author>>,
    times: Times,
    /// The schedule's times are all after this one.
    since: u64,
    /// The first and the last time of each range of used times, in order.
    fired: Vec<(u64, u64)>,
    /// There is nothing to do between these two times.
    idle: (u64, u64),
}

#[derive(Clone, Debug)]
enum Times {
    Cron(Cron),
    Every(u64),
}

/// The record of a schedule. Its used times have a record of their own, which is written again and again.
#[derive(Serialize, Deserialize)]
struct Stored {
    schedule: http::Schedule,
    since: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    author: Option<Box<Author>>,
}

impl Schedule {
    /// Creates a schedule, or changes the earlier one with the same name.
    pub(crate) fn create_or_change(
        before: Option<&Self>,
        definition: http::Schedule,
        now: Now,
    ) -> Result<Self, QueueRefusal> {
        // Stored in the form that every release can read.
        let definition = http::Schedule { cron: definition.cron.as_deref().map(in_fields), ..definition };
        // A zone that an earlier release accepted may stay.
        if before.is_none_or(|before| before.definition.time_zone != definition.time_zone) {
            definition.time_zone.as_deref().map_or(Ok(()), check_zone).map_err(QueueRefusal::Bad)?;
        }
        let schedule = match before {
            Some(before) => before.changed(definition, now),
            None => Self::new(definition, now),
        }?;
        if schedule.after(now.wall).is_none() {
            let detail = "cron has no time within the next four years: is there such a day in that month?";
            return Err(QueueRefusal::Bad(detail.to_owned()));
        }
        Ok(schedule)
    }

    pub(crate) fn new(definition: http::Schedule, now: Now) -> Result<Self, QueueRefusal> {
        Self::at(definition, now.wall, Vec::new())
    }

    /// This schedule with another definition. If its times stay the same, so do the used ones. Otherwise the new times
    /// start now, and the first period starts at the last job's time.
    fn changed(&self, definition: http::Schedule, now: Now) -> Result<Self, QueueRefusal> {
        let times =
            |definition: &http::Schedule| (definition.cron.clone(), definition.time_zone.clone(), definition.every_ms);
        if times(&definition) == times(&self.definition) {
            Self::at(definition, self.since, self.fired.clone())
        } else {
            // If a clock was far ahead once, the schedule must not stay silent until that time.
            let last = self.last_fired(..=now.wall + MAX_CLOCK_SKEW).unwrap_or(self.since.min(now.wall));
            Self::at(definition, now.wall.max(last), vec![(last, last)])
        }
    }

    fn at(definition: http::Schedule, since: u64, fired: Vec<(u64, u64)>) -> Result<Self, QueueRefusal> {
        let bad = |detail: String| Err(QueueRefusal::Bad(detail));
        if definition.job.run_at.is_some() || !definition.job.after.is_empty() {
            return bad("a schedule's job has neither run_at nor after".to_owned());
        }
        let times = match (&definition.cron, definition.every_ms) {
            (Some(cron), None) => {
                let zone = definition.time_zone.as_deref().unwrap_or("UTC");
                Times::Cron(Cron::parse(cron, zone).map_err(QueueRefusal::Bad)?)
            }
            (None, Some(every)) if EVERY_MS.contains(&every) && definition.time_zone.is_none() => {
                Times::Every(every.saturating_mul(1_000))
            }
            (None, Some(_)) => {
                return bad(format!("every_ms is {} to {}, and has no time zone", EVERY_MS.start(), EVERY_MS.end()));
            }
            _ => return bad("a schedule has either cron or every_ms".to_owned()),
        };
        Ok(Self { definition, author: None, times, since, fired, idle: (0, 0) })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        stored::encode(&Stored { schedule: self.definition.clone(), since: self.since, author: self.author.clone() })
    }

    pub(crate) fn encode_fired(&self) -> Vec<u8> {
        stored::encode(&self.fired)
    }

    pub(crate) fn load_fired(&mut self, bytes: &[u8]) {
        self.fired = stored::decode(bytes).unwrap_or_default();
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let Stored { schedule, since, author } = stored::decode(bytes)?;
        Some(Self { author, ..Self::at(schedule, since, Vec::new()).ok()? })
    }

    /// The last used time that ends a range and is in `within`.
    fn last_fired(&self, within: impl RangeBounds<u64>) -> Option<u64> {
        self.fired.iter().map(|(_, to)| *to).filter(|to| within.contains(to)).max()
    }

    /// The schedule's first time after `wall`.
    fn after(&self, wall: u64) -> Option<u64> {
        match &self.times {
            Times::Every(every) => {
                let passed = wall.saturating_sub(self.since) / every;
                self.since.checked_add((passed + 1).checked_mul(*every)?)
            }
            Times::Cron(cron) => {
                let from = Timestamp::from_microsecond(i64::try_from(wall).ok()?).ok()?;
                u64::try_from(cron.after(from)?.as_microsecond()).ok()
            }
        }
    }

    /// The last time that has passed, and the one before it, if that has passed too.
    fn last(&self, now: u64) -> Option<(u64, Option<u64>)> {
        let last = |now| last_time(self.since, now, |from| self.after(from));
        let time = last(now)?;
        Some((time, last(time - 1)))
    }

    /// If a job has to be added now, marks its time as used. Returns the job's period: from the last time before it
    /// that had a job, or the schedule's start, to its own time. So the periods cover every moment exactly once.
    pub(crate) fn fire(&mut self, now: Now) -> Option<(u64, u64)> {
        if (self.idle.0..self.idle.1).contains(&now.wall) {
            return None;
        }
        // The schedule was created by a clock that was ahead, unless a time before that was used: then this clock is
        // behind.
        let is_before = |(_, to): &(u64, u64)| (now.wall..=self.since).contains(to);
        if self.since > now.wall + MAX_CLOCK_LAG && !self.fired.iter().any(is_before) {
            // This is not stored, so that the next leader comes here too: it has to continue from the same time.
            let from = self.last_fired(..now.wall).unwrap_or(now.wall);
            self.since = match self.times {
                // Whole intervals earlier, so that the times are still the same once this clock is right.
                Times::Every(every) => {
                    let back = (self.since - from).next_multiple_of(every);
                    self.since.checked_sub(back).unwrap_or(self.since % every)
                }
                Times::Cron(_) => from,
            };
        }
        self.idle = (now.wall, self.after(now.wall).unwrap_or(u64::MAX));
        let (time, before) = self.last(now.wall)?;
        if self.has_fired(time, now) {
            return None;
        }
        let since = self.last_fired(..time).unwrap_or(self.since);
        match self.fired.iter_mut().find(|(_, to)| Some(*to) == before) {
            Some((_, to)) => *to = time,
            None => {
                self.fired.push((time, time));
                self.fired.sort_unstable();
            }
        }
        if let [first, second, ..] = *self.fired
            && self.fired.len() > MAX_RANGES
        {
            self.fired.splice(..2, [(first.0, second.1)]);
        }
        Some((since, time))
    }

    /// Postpones the schedule by a second.
    pub(crate) fn put_off(&mut self, now: Now) {
        self.idle = (now.wall, now.wall + 1_000_000);
    }

    /// Whether the time has had its job or was skipped. In the latter case the next time has had one, and may still be
    /// in the future by this clock.
    fn has_fired(&self, time: u64, now: Now) -> bool {
        let next = now.wall..now.wall + MAX_CLOCK_LAG;
        self.fired.iter().any(|(from, to)| (*from..=*to).contains(&time) || next.contains(from))
    }

    /// Until when [`Self::fire`] has nothing to do.
    pub(crate) fn idle_window(&self) -> IdleWindow {
        IdleWindow { wall: self.idle, ..IdleWindow::FOREVER }
    }

    pub(crate) fn info(&self, now: Now) -> ScheduleInfo {
        let when = match (&self.definition.cron, self.definition.every_ms) {
            (Some(cron), _) => format!("{cron} {}", self.definition.time_zone.as_deref().unwrap_or("UTC")),
            (None, every) => {
                let every = i64::try_from(every.unwrap_or_default()).unwrap_or(i64::MAX);
                format!("every {:#}", SignedDuration::from_millis(every))
            }
        };
        // A time that was used under an earlier definition only says where the next period starts.
        let last = self.last_fired(self.since + 1..=now.wall);
        let author = self.author.as_ref().map(|author| author.name.clone());
        ScheduleInfo { when, author, last: last.map(format_time), next: self.after(now.wall).map(format_time) }
    }
}

/// The last of a schedule's times that is after `since` and not after `now`. `after` returns the first time after
/// another. It is called a few dozen times at most: each call takes a while, every new leader does this for all
/// schedules, and some have had thousands of times since their last long pause.
fn last_time(since: u64, now: u64, after: impl Fn(u64) -> Option<u64>) -> Option<u64> {
    let passed = |from| after(from).filter(|time| *time <= now);
    // Searches from the nearest starting point that has a time after it.
    let day = 24 * 60 * 60 * 1_000_000;
    let back = [60_000_000, day / 24, day, 8 * day, 40 * day, 400 * day, u64::MAX];
    let starts = back.into_iter().map(|back| now.saturating_sub(back).max(since));
    let mut found = starts.map(|from| (from, passed(from)));
    let mut last = found.find(|(from, time)| time.is_some() || *from == since)?.1?;
    // There is no time after `end`. Times are a second apart or more.
    let mut end = now;
    while end - last >= 1_000_000 {
        let middle = last + (end - last) / 2;
        match passed(middle) {
            Some(time) => last = time,
            None => end = middle,
        }
    }
    Some(last)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// The times of `* * * 1 *`, which are 44,640 in a row.
    #[test]
    fn the_last_of_many_times_is_found_without_looking_at_all() {
        let (minute, day) = (60_000_000, 24 * 60 * 60_000_000);
        let (since, end) = (1_800_000_000_000_000, 1_800_000_000_000_000 + 31 * day);
        let calls = Cell::new(0);
        let after = |from: u64| {
            calls.set(calls.get() + 1);
            Some((from / minute + 1) * minute).filter(|time| *time <= end)
        };
        for (now, expected) in [
            (since, None),
            (since + minute - 1, None),
            (since + minute, Some(since + minute)),
            (end - 1, Some(end - minute)),
            (end + 200 * day, Some(end)),
        ] {
            calls.set(0);
            assert_eq!(last_time(since, now, after), expected);
            assert!(calls.get() < 50, "{} calls", calls.get());
        }
    }
}
