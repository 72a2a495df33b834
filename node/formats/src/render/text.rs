//! Writes values as text.

use std::fmt::Debug;
use std::io::Write;

use arrow::datatypes::IntervalMonthDayNano;
use raftduck_model::calendar::CivilDate;
use raftduck_model::limits;

use super::RenderError;

/// The most bytes that are written before they are sent. The longest row of a table fits several times. A row of a
/// query may not: in a list of structs, the fields' names can take a million times as much as the values.
pub const MOST_BYTES: usize = 2 * limits::PART_BYTES;
/// Once rows have taken this many bytes, they are sent before others are written. They are in memory until the client
/// has read them, and other requests wait while they are written.
pub(super) const CHUNK_BYTES: usize = 512 << 10;

const MICROS_PER_SECOND: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
const NANOS_PER_MICRO: i64 = 1_000;

/// Formats into a buffer in memory, which cannot fail.
macro_rules! put {
    ($out:expr, $($format:tt)*) => {{
        let _ = write!($out, $($format)*);
    }};
}
pub(super) use put;

/// Writes rows with `write`, which gets their positions. Returns how many of the `count` rows were written.
///
/// # Errors
/// If a row takes more than [`MOST_BYTES`].
pub(super) fn write_rows(
    count: usize,
    out: &mut Vec<u8>,
    mut write: impl FnMut(usize, &mut Vec<u8>),
) -> Result<usize, RenderError> {
    let enough = out.len() + CHUNK_BYTES;
    for row in 0..count {
        write(row, out);
        if out.len() > MOST_BYTES {
            return Err(RenderError::LongRow);
        }
        if out.len() >= enough {
            return Ok(row + 1);
        }
    }
    Ok(count)
}

/// Writes the items with commas between them. Leaves out the rest once there are more than [`MOST_BYTES`], since the
/// row is refused then.
pub(super) fn separated<T>(
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    for (place, item) in items.into_iter().enumerate() {
        if out.len() > MOST_BYTES {
            return;
        }
        if place > 0 {
            out.push(b',');
        }
        write(item, out);
    }
}

/// Writes an integer with zeros before it, up to `width` characters. `write!` takes several times as long.
pub(super) fn integer(value: impl itoa::Integer, width: usize, out: &mut Vec<u8>) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(value).as_bytes();
    out.extend(std::iter::repeat_n(b'0', width.saturating_sub(digits.len())));
    out.extend_from_slice(digits);
}

/// Writes numbers that are not negative, each with its width and the text that follows it.
fn fields<const N: usize>(fields: [(i64, usize, &str); N], out: &mut Vec<u8>) {
    for (value, width, after) in fields {
        integer(value, width, out);
        out.extend_from_slice(after.as_bytes());
    }
}

/// Writes `2013-01-31`, `12013-01-31`, `0044-03-15 (BC)` or `infinity`, which DuckDB can read.
pub(super) fn date(days: i32, out: &mut Vec<u8>) {
    match days {
        i32::MAX => out.extend(b"infinity"),
        -2_147_483_647 => out.extend(b"-infinity"),
        days => civil(days.into(), out),
    }
}

/// Writes RFC 3339 in UTC with microseconds. `per_second` is the unit of `count`: 1, 1,000 or 1,000,000 per second.
pub(super) fn timestamp(count: i64, per_second: i64, out: &mut Vec<u8>) {
    match count {
        i64::MAX => out.extend(b"infinity"),
        -9_223_372_036_854_775_807 => out.extend(b"-infinity"),
        count => {
            let per_day = SECONDS_PER_DAY * per_second;
            civil(count.div_euclid(per_day), out);
            out.push(b'T');
            time(count.rem_euclid(per_day) * (MICROS_PER_SECOND / per_second), out);
            out.push(b'Z');
        }
    }
}

/// The same with nanoseconds.
pub(super) fn timestamp_nanos(nanos: i64, out: &mut Vec<u8>) {
    if matches!(nanos, i64::MAX | -9_223_372_036_854_775_807) {
        return timestamp(nanos, MICROS_PER_SECOND, out);
    }
    timestamp(nanos.div_euclid(NANOS_PER_MICRO), MICROS_PER_SECOND, out);
    out.pop();
    put!(out, "{:03}Z", nanos.rem_euclid(NANOS_PER_MICRO));
}

/// `05:00:00.000000`.
pub(super) fn time(micros: i64, out: &mut Vec<u8>) {
    let (seconds, fraction) = (micros / MICROS_PER_SECOND, micros % MICROS_PER_SECOND);
    fields([(seconds / 3_600, 2, ":"), (seconds / 60 % 60, 2, ":"), (seconds % 60, 2, "."), (fraction, 6, "")], out);
}

/// Writes `1 year 2 months 3 days 04:05:06.000000`, with a sign before each negative part, or `00:00:00.000000`.
pub(super) fn interval(value: IntervalMonthDayNano, out: &mut Vec<u8>) {
    let start = out.len();
    for (count, unit) in [(value.months / 12, "year"), (value.months % 12, "month"), (value.days, "day")] {
        if count != 0 {
            let space = if out.len() > start { " " } else { "" };
            let plural = if count.unsigned_abs() == 1 { "" } else { "s" };
            put!(out, "{space}{count} {unit}{plural}");
        }
    }
    let micros = value.nanoseconds / NANOS_PER_MICRO;
    if micros != 0 || out.len() == start {
        let space = if out.len() > start { " " } else { "" };
        let sign = if micros < 0 { "-" } else { "" };
        put!(out, "{space}{sign}");
        // Hours may have more than two digits, since this is not a time of day.
        time(micros.saturating_abs(), out);
    }
}

/// Writes `value` times `10^-scale`.
pub(super) fn decimal(value: i128, scale: i8, out: &mut Vec<u8>) {
    let Some(scale) = usize::try_from(scale).ok().filter(|scale| *scale > 0) else {
        put!(out, "{value}");
        // DuckDB has no negative scales, but Arrow does.
        out.extend(std::iter::repeat_n(b'0', if value == 0 { 0 } else { usize::from(scale.unsigned_abs()) }));
        return;
    };
    let sign = if value < 0 { "-" } else { "" };
    let digits = format!("{:0>width$}", value.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    put!(out, "{sign}{whole}.{fraction}");
}

/// Writes the shortest text that is parsed as the same number, with an exponent if that is shorter. The three values
/// without a JSON number are written by name.
pub(super) fn float(value: impl Copy + Debug + Into<f64>, out: &mut Vec<u8>) {
    let wide: f64 = value.into();
    match wide {
        _ if wide.is_nan() => out.extend(b"NaN"),
        f64::INFINITY => out.extend(b"Infinity"),
        f64::NEG_INFINITY => out.extend(b"-Infinity"),
        _ => put!(out, "{value:?}"),
    }
}

fn civil(days: i64, out: &mut Vec<u8>) {
    let CivilDate { year, month, day } = CivilDate::from_days(days);
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " (BC)") };
    fields([(year, 4, "-"), (month.into(), 2, "-"), (day.into(), 2, era)], out);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn times_before_1970_and_far_away_have_their_dates() {
        for (micros, wanted) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (-1, "1969-12-31T23:59:59.999999Z"),
            (951_782_400_000_000, "2000-02-29T00:00:00.000000Z"),
            (253_402_300_800_000_000, "10000-01-01T00:00:00.000000Z"),
            (-62_198_755_200_000_000, "0002-01-01 (BC)T00:00:00.000000Z"),
            (i64::MAX, "infinity"),
            (-i64::MAX, "-infinity"),
        ] {
            assert_eq!(text(|out| timestamp(micros, MICROS_PER_SECOND, out)), wanted);
        }
        assert_eq!(text(|out| timestamp(-1, 1_000, out)), "1969-12-31T23:59:59.999000Z");
        assert_eq!(text(|out| timestamp(9_999_999_999_999, 1, out)), "318857-05-20T17:46:39.000000Z");
        assert_eq!(text(|out| timestamp(i64::MAX, 1, out)), "infinity");
        assert_eq!(text(|out| timestamp_nanos(-1, out)), "1969-12-31T23:59:59.999999999Z");
    }

    #[test]
    fn decimals_keep_every_digit() {
        for (value, scale, wanted) in [
            (0, 2, "0.00"),
            (-5, 2, "-0.05"),
            (12_345, 2, "123.45"),
            (7, 0, "7"),
            (i128::MIN, 38, "-1.70141183460469231731687303715884105728"),
            (7, -2, "700"),
        ] {
            assert_eq!(text(|out| decimal(value, scale, out)), wanted);
        }
    }

    #[test]
    fn intervals_read_as_people_say_them() {
        let of =
            |months, days, nanoseconds| text(|out| interval(IntervalMonthDayNano { months, days, nanoseconds }, out));
        assert_eq!(of(14, 3, 14_706_000_000_000), "1 year 2 months 3 days 04:05:06.000000");
        assert_eq!(of(-1, 0, -1_000), "-1 month -00:00:00.000001");
        assert_eq!(of(0, 0, 0), "00:00:00.000000");
        assert_eq!(of(0, 1, 0), "1 day");
        assert_eq!(of(0, 0, 360_000_000_000_000), "100:00:00.000000");
    }

    proptest! {
        /// Compares with another implementation of the calendar.
        #[test]
        fn dates_are_jiffs_dates(days in -700_000..2_900_000_i32) {
            let date_of = jiff::civil::date(1970, 1, 1).checked_add(jiff::Span::new().days(days)).ok();
            prop_assert_eq!(Some(text(|out| date(days, out))), date_of.map(|date| date.to_string()));
        }
    }
}
