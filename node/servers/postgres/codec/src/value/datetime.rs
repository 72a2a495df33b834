//! Dates, times and intervals as text, with `DateStyle` ISO and `IntervalStyle` postgres.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use jiff::tz::{AmbiguousOffset, TimeZone};
use raftduck_model::calendar::CivilDate;

use super::put;

const MICROS_PER_SECOND: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
/// The length of `2026-01-31`.
const DATE_BYTES: usize = 10;

pub(super) fn date(days: i32, out: &mut BytesMut) {
    if days.saturating_abs() == i32::MAX {
        return infinity(days < 0, out);
    }
    let era = civil(days.into(), out);
    out.put_slice(era.as_bytes());
}

/// With a zone, writes the local time there and its offset.
pub(super) fn timestamp(micros: i64, zone: Option<&TimeZone>, out: &mut BytesMut) {
    if micros.saturating_abs() == i64::MAX {
        return infinity(micros < 0, out);
    }
    let seconds = micros.div_euclid(MICROS_PER_SECOND);
    // Zones have no rules beyond the year 9999, so such times are written in UTC.
    let east = zone.map(|zone| jiff::Timestamp::from_second(seconds).map_or(0, |time| zone.to_offset(time).seconds()));
    let local = seconds + i64::from(east.unwrap_or(0));
    let era = civil(local.div_euclid(SECONDS_PER_DAY), out);
    out.put_u8(b' ');
    time(local.rem_euclid(SECONDS_PER_DAY) * MICROS_PER_SECOND + micros.rem_euclid(MICROS_PER_SECOND), out);
    if let Some(east) = east {
        offset(east, out);
    }
    out.put_slice(era.as_bytes());
}

/// Writes a time of day, or the time part of an interval.
pub(super) fn time(micros: i64, out: &mut BytesMut) {
    let (seconds, fraction) = ((micros / MICROS_PER_SECOND).abs(), (micros % MICROS_PER_SECOND).abs());
    let sign = if micros < 0 { "-" } else { "" };
    put!(out, "{sign}{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
    if fraction != 0 {
        put!(out, ".{fraction:06}");
        while out.ends_with(b"0") {
            out.truncate(out.len() - 1);
        }
    }
}

/// Writes `1 year 2 mons -3 days +04:05:06`: a positive part has a sign only after a negative one.
pub(super) fn interval(months: i32, days: i32, micros: i64, out: &mut BytesMut) {
    let separator = |previous: i32, is_positive: bool| match previous {
        0 => "",
        ..0 if is_positive => " +",
        _ => " ",
    };
    let mut previous = 0;
    for (count, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
        if count != 0 {
            put!(out, "{}{count} {unit}{}", separator(previous, count > 0), if count == 1 { "" } else { "s" });
            previous = count;
        }
    }
    if micros != 0 || previous == 0 {
        out.put_slice(separator(previous, micros > 0).as_bytes());
        time(micros, out);
    }
}

/// The offset of the zone with this abbreviation. DuckDB would take some for other zones, and others for zones with
/// summer time.
pub fn offset_of_zone(zone: &str) -> Option<&'static str> {
    #[rustfmt::skip]
    const OFFSETS: &[(&str, &str)] = &[
        ("HST", "-10"), ("AKST", "-09"), ("PST AKDT", "-08"), ("MST PDT", "-07"), ("CST MDT", "-06"), ("EST CDT ACT", "-05"),
        ("AST EDT", "-04"), ("NST", "-03:30"), ("ADT BRT ART", "-03"), ("WET", "+00"), ("CET MET MEZ BST WAT", "+01"),
        ("CEST MEST MESZ EET IST SAST", "+02"), ("EEST MSK EAT", "+03"), ("PKT", "+05"), ("HKT SGT AWST", "+08"),
        ("JST KST", "+09"), ("ACST", "+09:30"), ("AEST", "+10"), ("ACDT", "+10:30"), ("AEDT", "+11"), ("NZST", "+12"),
        ("NZDT", "+13"),
    ];
    let (_, offset) = OFFSETS.iter().find(|(names, _)| names.split(' ').any(|name| name.eq_ignore_ascii_case(zone)))?;
    Some(offset)
}

/// Replaces a blank and an offset, or the abbreviation of a zone, at the end of a time by that offset alone.
pub fn with_offset_of_zone(text: &str) -> Option<String> {
    let (time, zone) = text.trim_end().rsplit_once(' ')?;
    let offset = offset_of_zone(zone).or(zone.starts_with(['+', '-']).then_some(zone))?;
    let missing = [" 00:00:00", ":00"].get(time.matches(':').count()).unwrap_or(&"");
    Some(format!("{}{missing}{offset}", time.trim_end()))
}

fn infinity(is_negative: bool, out: &mut BytesMut) {
    out.put_slice(if is_negative { b"-infinity" } else { b"infinity" });
}

/// Writes the date, and returns the era, which follows the whole value.
fn civil(days: i64, out: &mut BytesMut) -> &'static str {
    let CivilDate { year, month, day } = CivilDate::from_days(days);
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };
    put!(out, "{year:04}-{month:02}-{day:02}");
    era
}

fn offset(east: i32, out: &mut BytesMut) {
    let seconds = east.abs();
    put!(out, "{}{:02}", if east < 0 { '-' } else { '+' }, seconds / 3_600);
    if seconds % 3_600 != 0 {
        put!(out, ":{:02}", seconds / 60 % 60);
    }
    if seconds % 60 != 0 {
        put!(out, ":{:02}", seconds % 60);
    }
}

/// Moves PostgreSQL's ` BC` from the end to where DuckDB has it: ` (BC)` after the date.
pub(super) fn with_duckdb_era(text: &str) -> Cow<'_, str> {
    let Some(text) = text.strip_suffix(" BC") else { return text.into() };
    let (date, time) = text.split_at(text.find([' ', 'T']).unwrap_or(text.len()));
    format!("{date} (BC){time}").into()
}

/// Removes the offset from a date or timestamp. PostgreSQL ignores it for types without a time zone, and JDBC relies on
/// that, while DuckDB would convert to UTC.
pub(super) fn without_offset(text: &str) -> &str {
    strip_offset(text, DATE_BYTES)
}

pub(super) fn time_without_offset(text: &str) -> &str {
    strip_offset(text, 1)
}

fn strip_offset(text: &str, earliest: usize) -> &str {
    match text.bytes().rposition(|byte| !byte.is_ascii_digit() && byte != b':') {
        Some(at) if at >= earliest && matches!(text.as_bytes()[at], b'+' | b'-' | b'Z') => text[..at].trim_end(),
        _ => text,
    }
}

/// The instant of a local time in `zone`. Around a change of clocks, PostgreSQL takes the later of the two readings.
pub(super) fn local_instant(text: &str, zone: &TimeZone) -> Option<i64> {
    let local: jiff::civil::DateTime = text.parse().ok()?;
    let offset = match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => offset,
        AmbiguousOffset::Gap { before, .. } => before,
        AmbiguousOffset::Fold { after, .. } => after,
    };
    Some(offset.to_timestamp(local).ok()?.as_microsecond())
}
