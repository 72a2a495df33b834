//! Parses dates and times, as DuckDB and RFC 3339 write them, over DuckDB's whole range.
//!
//! Columns have no time zone. Times with an offset are converted to UTC.

use raftduck_model::calendar::CivilDate;

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;

/// The hint if a number is sent for a timestamp: seconds and milliseconds look alike.
pub(crate) const EPOCH_ADVICE: &str = "a number is a time only with `epoch=UNIT` (s, ms, us, ns or excel) or a pattern \
    such as `date_format=%Y%m%d`; or send text such as \"2026-01-31T12:00:00Z\"";

/// Microseconds since 1970-01-01 00:00:00 UTC, from `2026-01-31 12:00:00`, with any offset, or `2026-01-31`. Digits
/// below a microsecond are cut off, as in DuckDB.
pub(crate) fn timestamp(text: &str) -> Option<i64> {
    if let Some(days) = special(text) {
        return Some(match days {
            i32::MAX => i64::MAX,
            0 => 0,
            _ => -i64::MAX,
        });
    }
    let mut rest = text;
    let midnight = civil_date(&mut rest)?.checked_mul(MICROS_PER_DAY)?;
    if rest.is_empty() {
        return Some(midnight);
    }
    rest = rest.strip_prefix(['T', 't', ' '])?;
    let local = midnight.checked_add(clock(&mut rest)?)?;
    let instant = local.checked_sub(offset(rest)?)?;
    // The smallest and the largest value mean infinity.
    (-i64::MAX < instant && instant < i64::MAX).then_some(instant)
}

/// Days since 1970-01-01.
pub(crate) fn date(text: &str) -> Option<i32> {
    if let Some(days) = special(text) {
        return Some(days);
    }
    let mut rest = text;
    let days = i32::try_from(civil_date(&mut rest)?).ok()?;
    (rest.is_empty() && -i32::MAX < days && days < i32::MAX).then_some(days)
}

/// Microseconds since midnight. Without a date, no offset except UTC's is accepted.
pub(crate) fn time(text: &str) -> Option<i64> {
    let mut rest = text;
    let micros = clock(&mut rest)?;
    (offset(rest)? == 0).then_some(micros)
}

/// DuckDB's words for infinite dates and for 1970-01-01.
fn special(text: &str) -> Option<i32> {
    let words = [("infinity", i32::MAX), ("-infinity", -i32::MAX), ("epoch", 0)];
    words.into_iter().find(|(word, _)| text.eq_ignore_ascii_case(word)).map(|(_, days)| days)
}

/// Days since 1970-01-01, from `2026-01-31`, `12026-01-31`, `0044-03-15 (BC)` or ISO 8601's `-0043-03-15`.
fn civil_date(rest: &mut &str) -> Option<i64> {
    let signed = rest.strip_prefix(['+', '-']);
    let is_negative = rest.starts_with('-');
    *rest = signed.unwrap_or(rest);
    let mut year = digits(rest, 4, 7)?;
    *rest = rest.strip_prefix('-')?;
    let month = u8::try_from(digits(rest, 2, 2)?).ok()?;
    *rest = rest.strip_prefix('-')?;
    let day = u8::try_from(digits(rest, 2, 2)?).ok()?;
    if let Some(after) = rest.strip_prefix(" (BC)") {
        if signed.is_some() || year == 0 {
            return None;
        }
        (*rest, year) = (after, 1 - year);
    }
    let date = CivilDate { year: if is_negative { -year } else { year }, month, day };
    let known = (1..=12).contains(&month) && (1..=31).contains(&day);
    // An invalid date, such as the 30th of February, changes when it is converted to days and back.
    (known && (day <= 28 || CivilDate::from_days(date.days()) == date)).then(|| date.days())
}

/// Microseconds since midnight, from `12:34`, `12:34:56` or `12:34:56.789`. 24:00:00 is the end of the day.
fn clock(rest: &mut &str) -> Option<i64> {
    let hours = digits(rest, 2, 2)?;
    *rest = rest.strip_prefix(':')?;
    let minutes = digits(rest, 2, 2).filter(|minutes| *minutes < 60)?;
    let mut micros = (hours * 3_600 + minutes * 60) * MICROS_PER_SECOND;
    if let Some(after) = rest.strip_prefix(':') {
        *rest = after;
        micros += digits(rest, 2, 2).filter(|seconds| *seconds < 60)? * MICROS_PER_SECOND;
        if let Some(after) = rest.strip_prefix('.') {
            *rest = after;
            micros += fraction(rest)?;
        }
    }
    (micros <= MICROS_PER_DAY).then_some(micros)
}

/// Converts the digits after a decimal point to microseconds.
pub(super) fn fraction(rest: &mut &str) -> Option<i64> {
    let end = rest.bytes().position(|byte| !byte.is_ascii_digit()).unwrap_or(rest.len());
    let (given, after) = rest.split_at_checked(end).filter(|(given, _)| !given.is_empty())?;
    *rest = after;
    Some(given.bytes().chain(std::iter::repeat(b'0')).take(6).fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')))
}

/// Microseconds east of UTC, from `Z`, `+02:00`, `+0200`, `+02`, or nothing. Names of time zones are not accepted.
pub(super) fn offset(text: &str) -> Option<i64> {
    if matches!(text, "" | "Z" | "z") || text.eq_ignore_ascii_case(" utc") {
        return Some(0);
    }
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let mut rest = text.strip_prefix(['+', '-'])?;
    let mut seconds = digits(&mut rest, 2, 2)? * 3_600;
    for unit in [60, 1] {
        if rest.is_empty() {
            break;
        }
        rest = rest.strip_prefix(':').unwrap_or(rest);
        seconds += digits(&mut rest, 2, 2).filter(|part| *part < 60)? * unit;
    }
    (rest.is_empty() && seconds < 86_400).then_some(sign * seconds * MICROS_PER_SECOND)
}

/// Parses a number of `least` to `most` digits.
pub(super) fn digits(rest: &mut &str, least: usize, most: usize) -> Option<i64> {
    let digits = rest.bytes().take(most).take_while(u8::is_ascii_digit);
    let (count, number) =
        digits.fold((0, 0), |(count, number), digit| (count + 1, number * 10 + i64::from(digit - b'0')));
    *rest = rest.get(count..).filter(|_| count >= least)?;
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_converted_to_utc() {
        let noon = Some(1_704_110_400_000_000); // 2024-01-01 12:00:00
        for text in [
            "2024-01-01T12:00:00Z",
            "2024-01-01 12:00:00",
            "2024-01-01 12:00",
            "2024-01-01 12:00:00 UTC",
            "2024-01-01T14:00:00+02:00",
            "2024-01-01T14:00:00+0200",
            "2024-01-01 14:00:00+02",
            "2024-01-01T06:30:00.000000-05:30",
            "2024-01-01T12:00:00.0000009Z",
        ] {
            assert_eq!(timestamp(text), noon, "{text}");
        }
        assert_eq!(timestamp("2024-01-01"), Some(1_704_067_200_000_000));
        assert_eq!(timestamp("1969-12-31T23:59:59.999999Z"), Some(-1));
        assert_eq!(timestamp("9999-12-31T23:59:59+02:00"), timestamp("9999-12-31T21:59:59Z"));
        assert_eq!(timestamp("2024-01-01T24:00:00"), timestamp("2024-01-02"));
    }

    #[test]
    fn numbers_nonsense_and_zones_that_nobody_knows_are_no_times() {
        for text in [
            "1704110400",
            "1704110400.5",
            "20240101",
            "",
            "yesterday",
            "2024-02-30",
            "2024-00-01",
            "2024-01-01T25:00:00Z",
            "2024-01-01T24:00:01Z",
            "2024-01-01T12:00:60Z",
            "2024-01-01T12:00:00+02:00[Europe/Berlin]",
            "2024-01-01T12:00:00[Europe/Berlin]",
            "2024-01-01 12:00:00 Europe/Berlin",
            "2024-01-01 12:00:00 ",
            "2024-01-01T12:00:00+",
            "2024-01-01T12:00:00+2",
            "2024-01-01T12:00:00+24:00",
            "294247-01-10 04:00:54.775807",
            "9999999-01-01",
            "-0001-01-01 (BC)",
        ] {
            assert_eq!(timestamp(text), None, "{text}");
        }
        for text in ["20240101", "2024-13-01", "2024-01-01T00:00:00", "5881580-07-11"] {
            assert_eq!(date(text), None, "{text}");
        }
        for text in ["12", "24:00:01", "12:00:00+02:00", "12:60"] {
            assert_eq!(time(text), None, "{text}");
        }
    }

    #[test]
    fn the_ends_of_duckdbs_range_are_read() {
        assert_eq!(timestamp("294247-01-10 04:00:54.775806"), Some(i64::MAX - 1));
        assert_eq!(timestamp("290309-12-22 (BC) 00:00:00"), Some(-9_223_372_022_400_000_000));
        assert_eq!((timestamp("Infinity"), timestamp("-infinity")), (Some(i64::MAX), Some(-i64::MAX)));
        assert_eq!(timestamp("-0043-03-15T00:00:00Z"), timestamp("0044-03-15 (BC) 00:00:00"));
        assert_eq!((date("5881580-07-10"), date("5877642-06-25 (BC)")), (Some(i32::MAX - 1), Some(1 - i32::MAX)));
        assert_eq!((date("infinity"), date("epoch")), (Some(i32::MAX), Some(0)));
        for (text, days) in [("1970-01-01", 0), ("1969-12-31", -1), ("2000-02-29", 11_016), ("0001-01-01", -719_162)] {
            assert_eq!(date(text), Some(days), "{text}");
        }
        assert_eq!((time("23:59:59.999999"), time("24:00:00Z")), (Some(MICROS_PER_DAY - 1), Some(MICROS_PER_DAY)));
    }
}
