//! Reads dates and times as people and programs write them: `31.01.2026`, `1/31/26 3:05 PM`, `Jan 31, 2026`,
//! `2026/01/31 10:00:00 +0100`.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, civil};

use super::number::{ExtraDigits, scaled};
use super::time::{self, digits, fraction};
use crate::options::{DateOrder, Epoch, Pattern};

const UNIX_EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// A date as it was written, perhaps with a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Moment {
    pub date: Date,
    pub time: Option<Time>,
    /// Microseconds east of UTC.
    pub offset: Option<i64>,
}

impl Moment {
    /// Without an `order`, only dates that need none are read.
    pub(crate) fn parse(text: &str, order: Option<DateOrder>) -> Option<Self> {
        let mut rest = text.trim();
        let date = calendar_date(&mut rest, order)?;
        if matches!(rest, "" | "." | "日") {
            return Some(Self { date, time: None, offset: None });
        }
        rest = rest.trim_start_matches(['.', ',', '日']).strip_prefix([' ', 'T', 't', ':'])?.trim_start();
        let time = Some(clock(&mut rest)?);
        let zone = rest.trim_start();
        let numeric = zone.trim_start_matches("GMT").trim_start_matches("UTC").trim_end_matches(" UTC");
        Some(Self { date, time, offset: if zone.is_empty() { None } else { Some(time::offset(numeric)?) } })
    }

    pub(crate) fn by_pattern(text: &str, Pattern(pattern): &Pattern) -> Option<Self> {
        let mut parts = strtime::parse(pattern, text).ok()?;
        if parts.month().is_some() && parts.day().is_none() {
            parts.set_day(Some(1)).ok()?;
        }
        let offset = match parts.iana_time_zone() {
            Some(_) => Some(parts.to_zoned().ok()?.offset()),
            None => parts.offset(),
        };
        let time = if parts.hour().is_some() { Some(parts.to_time().ok()?) } else { None };
        Some(Self {
            date: parts.to_date().ok()?,
            time,
            offset: offset.map(|east| i64::from(east.seconds()) * 1_000_000),
        })
    }

    pub(crate) fn of_number(text: &str, unit: Epoch) -> Option<Self> {
        let count = |scale| scaled(text, scale, ExtraDigits::Rounds);
        let micros = match unit {
            Epoch::Seconds => count(6)?,
            Epoch::Millis => count(3)?,
            Epoch::Micros => count(0)?,
            Epoch::Nanos => count(0)?.div_euclid(1_000),
            Epoch::Excel => {
                // Spreadsheets keep milliseconds, and count a 29th of February in 1900.
                let days = text.parse::<f64>().ok().filter(|days| (1.0..3e6).contains(days))?;
                let since_1970 = days - if days < 60.0 { 25_568.0 } else { 25_569.0 };
                (since_1970 * 86_400_000.0).round() as i128 * 1_000
            }
        };
        let at = UNIX_EPOCH.checked_add(SignedDuration::from_micros(micros.try_into().ok()?)).ok()?;
        let is_day = unit == Epoch::Excel && at.time() == Time::midnight();
        Some(Self { date: at.date(), time: (!is_day).then(|| at.time()), offset: (unit != Epoch::Excel).then_some(0) })
    }

    pub(crate) fn local(self) -> DateTime {
        self.date.to_datetime(self.time.unwrap_or_default())
    }

    /// The time in UTC. `zone` applies if it has no offset of its own.
    pub(crate) fn utc(self, zone: Option<&TimeZone>) -> Option<DateTime> {
        match (self.offset, zone) {
            (None, Some(zone)) => Some(TimeZone::UTC.to_datetime(zone.to_timestamp(self.local()).ok()?)),
            (offset, _) => self.local().checked_sub(SignedDuration::from_micros(offset.unwrap_or(0))).ok(),
        }
    }
}

/// Like [`time::timestamp`], for every notation that has only one meaning.
pub(crate) fn timestamp(text: &str) -> Option<i64> {
    let local = || Moment::parse(text, None)?.utc(None)?.duration_since(UNIX_EPOCH).as_micros().try_into().ok();
    time::timestamp(text).or_else(local)
}

/// The same in nanoseconds.
pub(crate) fn timestamp_nanos(text: &str) -> Option<i64> {
    let micros = timestamp(text)?;
    if micros.abs() == i64::MAX {
        return Some(micros);
    }
    let nanos = i128::from(micros) * 1_000 + i128::from(nanos_below_micros(text));
    i64::try_from(nanos).ok().filter(|nanos| nanos.unsigned_abs() < i64::MAX as u64)
}

/// Adds the digits that were cut off when `text` was read as `at`.
pub(super) fn with_nanos(at: DateTime, text: &str, epoch: Option<Epoch>) -> Option<DateTime> {
    let scale = match epoch {
        Some(Epoch::Seconds) => Some(9),
        Some(Epoch::Millis) => Some(6),
        Some(Epoch::Micros) => Some(3),
        Some(Epoch::Nanos) => Some(0),
        Some(Epoch::Excel) | None => None,
    };
    let since = at.duration_since(UNIX_EPOCH).as_nanos();
    // A number may have been read by a pattern instead.
    let count =
        scale.and_then(|scale| scaled(text, scale, ExtraDigits::Rounds)).filter(|count| count.abs_diff(since) < 1_000);
    let cut = if since % 1_000 == 0 { nanos_below_micros(text) } else { 0 };
    at.checked_add(SignedDuration::from_nanos(count.map_or(cut, |count| (count - since) as i64))).ok()
}

/// The seventh to ninth digit of the fraction of a second in a timestamp's text.
fn nanos_below_micros(text: &str) -> i64 {
    let fraction =
        text.split_once(':').and_then(|(_, clock)| clock.split_once(['.', ','])).map_or("", |(_, rest)| rest);
    let digits = fraction.bytes().take_while(u8::is_ascii_digit).chain(std::iter::repeat(b'0'));
    digits.skip(6).take(3).fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'))
}

/// The same for [`time::date`]. Data frames write dates as timestamps at midnight.
pub(crate) fn date(text: &str) -> Option<i32> {
    time::date(text).or_else(|| {
        let midnight = Moment::parse(text, None).map(Moment::local).filter(|at| at.time() == Time::midnight())?;
        (midnight.duration_since(UNIX_EPOCH).as_hours() / 24).try_into().ok()
    })
}

/// The same for [`time::time`].
pub(crate) fn time(text: &str) -> Option<i64> {
    time::time(text).or_else(|| {
        let mut rest = text;
        clock(&mut rest).filter(|_| rest.is_empty())?.duration_since(Time::midnight()).as_micros().try_into().ok()
    })
}

/// A part of a date: a number of up to two digits with its length, a year of four, or the name of a month.
#[derive(Clone, Copy)]
enum Part {
    Short(i64, usize),
    Year(i64),
    Month(i64),
}

fn calendar_date(rest: &mut &str, order: Option<DateOrder>) -> Option<Date> {
    use Part::{Month, Short, Year};
    if name(rest, &WEEKDAYS).is_some() {
        *rest = rest.trim_start_matches([',', ' ']);
    }
    let (first, gap_1, second, gap_2, third) = (part(rest)?, gap(rest), part(rest)?, gap(rest), part(rest)?);
    let is_named = matches!((first, second), (Month(_), _) | (_, Month(_)));
    if !is_named && !matches!((gap_1, gap_2), ("-", "-") | ("/", "/") | (".", ".") | ("年", "月")) {
        return None;
    }
    // As in POSIX.
    let century = |year: i64| year + if year < 69 { 2_000 } else { 1_900 };
    let (year, month, day) = match (first, second, third, order) {
        // Versions such as 2024.1.2 have no zeros.
        (Year(_), Short(_, 1), ..) | (Year(_), _, Short(_, 1), _) if gap_1 == "." && order != Some(DateOrder::Ymd) => {
            return None;
        }
        (Year(year), Short(month, _) | Month(month), Short(day, _), _)
        | (Short(day, _), Month(month), Year(year), _)
        | (Month(month), Short(day, _), Year(year), _)
        | (Short(day, _), Short(month, _), Year(year), Some(DateOrder::Dmy))
        | (Short(month, _), Short(day, _), Year(year), Some(DateOrder::Mdy)) => (year, month, day),
        (Short(year, 2), Short(month, 2) | Month(month), Short(day, 2), Some(DateOrder::Ymd))
        | (Short(day, _), Month(month), Short(year, 2), Some(_))
        | (Month(month), Short(day, _), Short(year, 2), Some(_))
        | (Short(day, _), Short(month, _), Short(year, 2), Some(DateOrder::Dmy))
        | (Short(month, _), Short(day, _), Short(year, 2), Some(DateOrder::Mdy)) => (century(year), month, day),
        _ => return None,
    };
    Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()
}

fn part(rest: &mut &str) -> Option<Part> {
    let before = rest.len();
    let Some(number) = digits(rest, 1, 5) else { return name(rest, &MONTHS).map(Part::Month) };
    let length = before - rest.len();
    *rest = ["st", "nd", "rd", "th"].iter().find_map(|ordinal| rest.strip_prefix(ordinal)).unwrap_or(rest);
    match length {
        1 | 2 => Some(Part::Short(number, length)),
        4 => Some(Part::Year(number)),
        _ => None,
    }
}

/// What stands between two parts, without spaces.
fn gap<'a>(rest: &mut &'a str) -> &'a str {
    let after = rest.trim_start_matches(['-', '/', '.', ',', ' ', '年', '月']);
    let (gap, _) = rest.split_at(rest.len() - after.len());
    *rest = after;
    gap.trim()
}

/// The number, from 1, of the name whose first three or more letters follow.
fn name(rest: &mut &str, names: &[&str]) -> Option<i64> {
    let (word, after) = rest.split_at(rest.bytes().take(10).take_while(u8::is_ascii_alphabetic).count());
    let is_it = |name: &str| word.len() >= 3 && name.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word));
    let (number, _) = (1..).zip(names).find(|(_, name)| is_it(name))?;
    *rest = after;
    Some(number)
}

/// `9:05`, `09:05:30,25` or `9:05 PM`.
fn clock(rest: &mut &str) -> Option<Time> {
    let mut hour = digits(rest, 1, 2)?;
    *rest = rest.strip_prefix(':')?;
    let (minute, mut second, mut micros) = (digits(rest, 2, 2)?, 0, 0);
    if let Some(after) = rest.strip_prefix(':') {
        *rest = after;
        second = digits(rest, 2, 2)?;
        if let Some(after) = rest.strip_prefix(['.', ',']) {
            *rest = after;
            micros = fraction(rest)?;
        }
    }
    if let Some((half @ ("AM" | "am" | "PM" | "pm"), after)) = rest.trim_start().split_at_checked(2) {
        *rest = after;
        hour = (1..=12).contains(&hour).then_some(hour % 12)? + if half.starts_with(['P', 'p']) { 12 } else { 0 };
    }
    Time::new(hour as i8, minute as i8, second as i8, micros as i32 * 1_000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notations_with_one_meaning_need_no_option() {
        for text in [
            "2026-01-31 16:05:00 +0100",
            "2026/1/31 15:05",
            "2026-01-31 15:05:00,000",
            "2026-01-31 15:05:00 +0000 UTC",
            "Sat, 31 Jan 2026 15:05:00 GMT",
            "January 31st, 2026, 3:05\u{202f}PM",
            "31/Jan/2026:08:05:00 -0700",
            "2026年1月31日 15:05",
        ] {
            assert_eq!(timestamp(text), Some(1_769_871_900_000_000), "{text}");
        }
        for text in
            ["01/02/2026", "31 Feb 2026", "2026-01-31 15:05 EST", "2026-01-31 13:05 PM", "2026.1.2", "2026 01 31"]
        {
            assert_eq!(timestamp(text), None, "{text}");
        }
        assert_eq!((date("1970-01-03 00:00:00"), date("1970-01-03 00:00:01")), (Some(2), None));
        assert_eq!(time("12:01 AM"), Some(60_000_000));
    }
}
