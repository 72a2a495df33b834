//! Parses intervals: DuckDB's format, in which every part has its own sign, and ISO 8601 durations.

use jiff::Span;

const MICROS_PER_SECOND: i64 = 1_000_000;
/// The time part of an interval in results has to be below this number of nanoseconds: 2,562,047 hours.
const END_NANOS: u64 = 2_562_047 * 3_600 * 1_000_000_000;

/// Whether results can contain the time part of an interval. Otherwise, one row would make the whole column unreadable.
pub(crate) fn is_representable(nanoseconds: i64) -> bool {
    nanoseconds.unsigned_abs() < END_NANOS
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

/// `-1 month 00:00:00.000001`, `3 days 2 hours`, `1.5 hours ago`, or `P3DT2H`.
pub(crate) fn interval(text: &str) -> Option<Interval> {
    if text.starts_with(['P', 'p', '+']) || text.starts_with("-P") {
        return duration(text);
    }
    let mut found = Interval::default();
    let mut rest = text.trim();
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        if rest.eq_ignore_ascii_case("ago") && rest.len() < text.trim().len() {
            return found.negated();
        }
        let (is_negative, unsigned) = rest.strip_prefix('-').map_or((false, rest), |rest| (true, rest));
        let end = unsigned.find(|char: char| !char.is_ascii_digit() && !matches!(char, '.' | ':'));
        let (number, after) = unsigned.split_at_checked(end.unwrap_or(unsigned.len()))?;
        let sign = if is_negative { -1 } else { 1 };
        if number.contains(':') {
            // A time is the last part.
            found.micros = found.micros.checked_add(sign * clock(number)?)?;
            return after.is_empty().then_some(found);
        }
        let after = after.trim_start();
        let end = after.find(|char: char| !char.is_ascii_alphabetic()).unwrap_or(after.len());
        let (unit, after) = after.split_at_checked(end)?;
        found.add(sign, number, &unit.to_ascii_lowercase())?;
        rest = after.trim_start();
    }
    Some(found)
}

impl Interval {
    fn add(&mut self, sign: i64, number: &str, unit: &str) -> Option<()> {
        let (months, days, micros) = match unit {
            "year" | "years" | "yr" | "yrs" | "y" => (12, 0, 0),
            "month" | "months" | "mon" | "mons" => (1, 0, 0),
            "quarter" | "quarters" => (3, 0, 0),
            "decade" | "decades" | "dec" | "decs" => (120, 0, 0),
            "century" | "centuries" | "cent" | "c" => (1_200, 0, 0),
            "millennium" | "millennia" | "millenniums" | "mil" | "mils" => (12_000, 0, 0),
            "week" | "weeks" | "w" => (0, 7, 0),
            // Only fractions of a day become microseconds.
            "day" | "days" | "d" => (0, 1, 86_400 * MICROS_PER_SECOND),
            "hour" | "hours" | "hr" | "hrs" | "h" => (0, 0, 3_600 * MICROS_PER_SECOND),
            "minute" | "minutes" | "min" | "mins" | "m" => (0, 0, 60 * MICROS_PER_SECOND),
            "second" | "seconds" | "sec" | "secs" | "s" => (0, 0, MICROS_PER_SECOND),
            "millisecond" | "milliseconds" | "msec" | "msecs" | "ms" => (0, 0, 1_000),
            "microsecond" | "microseconds" | "usec" | "usecs" | "us" => (0, 0, 1),
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if micros == 0 && !fraction.is_empty() {
            // Months and weeks have no fractions.
            return None;
        }
        let whole = sign.checked_mul(whole.parse().ok()?)?;
        self.months = self.months.checked_add(i32::try_from(whole.checked_mul(months)?).ok()?)?;
        self.days = self.days.checked_add(i32::try_from(whole.checked_mul(days)?).ok()?)?;
        self.add_micros(if days == 0 { whole } else { 0 }, sign, fraction, micros)
    }

    /// Adds `whole` units of `micros_per_unit` microseconds, and the digits after the decimal point.
    fn add_micros(&mut self, whole: i64, sign: i64, fraction: &str, micros_per_unit: i64) -> Option<()> {
        let part = match fraction {
            "" => 0,
            digits => {
                let digits = digits.get(..digits.len().min(15))?;
                let scale = 10_i128.checked_pow(u32::try_from(digits.len()).ok()?)?;
                i64::try_from(digits.parse::<i128>().ok()? * i128::from(micros_per_unit) / scale).ok()?
            }
        };
        let micros = whole.checked_mul(micros_per_unit)?.checked_add(sign * part)?;
        self.micros = self.micros.checked_add(micros)?;
        Some(())
    }

    fn negated(self) -> Option<Self> {
        let Self { months, days, micros } = self;
        Some(Self { months: months.checked_neg()?, days: days.checked_neg()?, micros: micros.checked_neg()? })
    }
}

/// Parses `04:05` and `04:05:06.7`, also beyond 24 hours.
fn clock(text: &str) -> Option<i64> {
    let mut parts = text.split(':');
    let (hours, minutes) = (parts.next()?, parts.next()?);
    let (seconds, fraction) = parts.next().map_or(("00", ""), |part| part.split_once('.').unwrap_or((part, "")));
    let below_60 = |text: &str| text.parse::<i64>().ok().filter(|part| (0..60).contains(part) && text.len() <= 2);
    let whole =
        hours.parse::<i64>().ok()?.checked_mul(3_600)?.checked_add(below_60(minutes)? * 60 + below_60(seconds)?);
    if parts.next().is_some() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let micros = fraction.bytes().chain(std::iter::repeat(b'0')).take(6);
    let micros = micros.fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    whole?.checked_mul(MICROS_PER_SECOND)?.checked_add(micros)
}

/// Parses an ISO 8601 duration, whose sign applies to all parts.
fn duration(text: &str) -> Option<Interval> {
    let span: Span = text.parse().ok()?;
    let months = i32::from(span.get_years()).checked_mul(12)?.checked_add(span.get_months())?;
    let days = span.get_weeks().checked_mul(7)?.checked_add(span.get_days())?;
    let minutes = i64::from(span.get_hours()).checked_mul(60)?.checked_add(span.get_minutes())?;
    let seconds = minutes.checked_mul(60)?.checked_add(span.get_seconds())?;
    let below = span.get_milliseconds().checked_mul(1_000)?.checked_add(span.get_microseconds())?;
    let micros =
        seconds.checked_mul(MICROS_PER_SECOND)?.checked_add(below)?.checked_add(span.get_nanoseconds() / 1_000);
    Some(Interval { months, days, micros: micros? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600 * MICROS_PER_SECOND;

    #[test]
    fn every_part_has_its_own_sign() {
        for (text, months, days, micros) in [
            ("-1 month 00:00:00.000001", -1, 0, 1),
            ("-1 month -00:00:00.000001", -1, 0, -1),
            ("1 year 2 months -3 days 04:05:06", 14, -3, 4 * HOUR + 306 * MICROS_PER_SECOND),
            ("83 years 3 months 999 days 00:16:39.999999", 999, 999, 999_999_999),
            ("3 days 2 hours", 0, 3, 2 * HOUR),
            ("1.5 hours ago", 0, 0, -HOUR * 3 / 2),
            ("1.5 days", 0, 1, 12 * HOUR),
            ("100:00:00", 0, 0, 100 * HOUR),
            ("12:30", 0, 0, 12 * HOUR + HOUR / 2),
            ("2 weeks", 0, 14, 0),
            ("-178956970 years -8 months", i32::MIN, 0, 0),
            ("P1Y2M3DT4H", 14, 3, 4 * HOUR),
            ("-P1M", -1, 0, 0),
        ] {
            assert_eq!(interval(text), Some(Interval { months, days, micros }), "{text}");
        }
    }

    #[test]
    fn what_duckdb_takes_for_no_interval_is_none() {
        for text in
            ["", " ", "soon", "1", "1 fortnight", "1 day, 2 hours", "ago", "1:2:3:4", "00:60", "999999999999 years"]
        {
            assert_eq!(interval(text), None, "{text}");
        }
    }
}
