//! Times of a cron expression in a time zone.
//!
//! The five fields are matched in UTC, where clocks never change, and the result is converted to the zone. `cronexpr`
//! itself never gets past a clock change of half an hour. It does not find `L` in December either, because the next
//! month has a lower number.

use cronexpr::{Crontab, MakeTimestamp};
use jiff::civil::{Date, DateTime};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ToSpan};

/// The longest expression together with its time zone: lists of every minute, hour, day and month fit into it.
/// `cronexpr` panics when it describes a mistake that is 64 KiB into a text, and the task that panics serves all queues
/// of the partition.
const MAX_BYTES: usize = 1_000;

/// A cron expression in a time zone.
#[derive(Clone, Debug)]
pub struct Cron {
    fields: Box<Crontab>,
    /// The fields for the last week of December, if they contain `L`.
    december: Option<Box<Crontab>>,
    zone: TimeZone,
    /// Whether the hour is `*` or `*/…`. Then an hour that clocks show twice has its times twice. Other expressions
    /// match once a day, as in Vixie's cron.
    is_hourly: bool,
}

impl Cron {
    /// Parses the five fields. The error is a text for users.
    pub fn parse(fields: &str, zone: &str) -> Result<Self, String> {
        if fields.len() + zone.len() > MAX_BYTES {
            return Err(format!("cron and time_zone have up to {MAX_BYTES} bytes together"));
        }
        // This checks the zone too. The error is a drawing of several lines, of which the last one has the reason.
        let explained = |error: cronexpr::Error| {
            let error = error.to_string();
            let error = error.lines().next_back().unwrap_or_default().trim_start_matches(['^', ' ']);
            format!("cron is five fields such as \"0 9 * * MON-FRI\", and {zone} a zone: {error}")
        };
        cronexpr::parse_crontab(&format!("{fields} {zone}")).map_err(explained)?;
        let in_utc = |fields: &str| cronexpr::parse_crontab(&format!("{fields} UTC")).map(Box::new).map_err(explained);
        Ok(Self {
            fields: in_utc(fields)?,
            december: last_week_of_december(fields).map(|fields| in_utc(&fields)).transpose()?,
            zone: DateTimeParser::new().parse_time_zone(zone).map_err(|error| error.to_string())?,
            is_hourly: fields.split_whitespace().nth(1).is_some_and(|hour| hour.starts_with('*')),
        })
    }

    /// The first time after `from`. None if there is none within four years.
    pub fn after(&self, from: Timestamp) -> Option<Timestamp> {
        let mut changes = self.zone.following(from).map(|change| change.timestamp());
        let (mut offset, mut change) = (self.zone.to_offset(from), changes.next());
        let mut clock = offset.to_datetime(from);
        // Each round finds a later time or a later clock change.
        loop {
            let found = self.match_after(clock)?;
            let at = offset.to_timestamp(found).ok()?;
            match change.filter(|change| *change <= at) {
                Some(changed) => {
                    (offset, change) = (self.zone.to_offset(changed), changes.next());
                    // The minute of the change itself may match.
                    clock = offset.to_datetime(changed).checked_sub(1.microsecond()).ok()?;
                }
                None if self.is_hourly || !self.was_before(found, at) => return Some(at),
                None => clock = found,
            }
        }
    }

    fn match_after(&self, clock: DateTime) -> Option<DateTime> {
        let first = |fields: &Crontab, clock: DateTime| {
            Some(fields.find_next(MakeTimestamp(TimeZone::UTC.to_timestamp(clock).ok()?)).ok()?.datetime())
        };
        let december = |year: i16| {
            let eve = Date::new(year, 12, 24).ok()?.at(23, 59, 0, 0);
            first(self.december.as_deref()?, clock.max(eve)).filter(|found| (found.year(), found.month()) == (year, 12))
        };
        let year = clock.year();
        [first(&self.fields, clock), december(year), december(year.saturating_add(1))].into_iter().flatten().min()
    }

    /// Whether clocks have already shown this local time before `at`.
    fn was_before(&self, shown: DateTime, at: Timestamp) -> bool {
        match self.zone.to_ambiguous_timestamp(shown).offset() {
            AmbiguousOffset::Fold { before, .. } => before.to_timestamp(shown).is_ok_and(|first| first < at),
            AmbiguousOffset::Gap { .. } | AmbiguousOffset::Unambiguous { .. } => false,
        }
    }
}

/// Converts an expression for `cronexpr`, which does not know names such as `@daily`, and takes SUN for the first day
/// of a week even at the end of a range. Expressions that it accepts are not changed.
pub fn in_fields(cron: &str) -> String {
    let fields = match cron.trim() {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * SUN",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ => return cron.split_inclusive([' ', ',']).map(to_last_sunday).collect(),
    };
    fields.to_owned()
}

/// Replaces Sunday at the end of a range such as `SAT-SUN` by its number as the last day of a week.
fn to_last_sunday(days: &str) -> String {
    let is_sunday = |day: &str| day.eq_ignore_ascii_case("SUN");
    let range = days.split_once('-').and_then(|(from, to)| Some((from, to.split_at_checked(3)?)));
    match range {
        Some((from, (to, rest))) if is_sunday(to) && !is_sunday(from) && !from.starts_with('0') => {
            format!("{from}-7{rest}")
        }
        _ => days.to_owned(),
    }
}

/// Refuses zones with a misleading meaning: by POSIX, `UTC+2` is two hours behind UTC.
pub(crate) fn check_zone(zone: &str) -> Result<(), String> {
    if zone.starts_with(['+', '-']) || TimeZone::get(zone).is_ok() {
        return Ok(());
    }
    Err(format!("{zone:.40} is not a time zone such as Europe/Berlin or +02:00"))
}

/// If the fields contain `L`, returns their equivalent for the last week of December, in which each weekday is the last
/// of its kind.
fn last_week_of_december(fields: &str) -> Option<String> {
    let last = |field: &str| {
        let days = field.split(',').map(|day| match day.strip_suffix('L') {
            Some("") => "31",
            Some(weekday) => weekday,
            None => day,
        });
        days.collect::<Vec<_>>().join(",")
    };
    match fields.split_whitespace().collect::<Vec<_>>()[..] {
        [minute, hour, day, month, weekday] if day.contains('L') || weekday.contains('L') => {
            Some(format!("{minute} {hour} {} {month} {}", last(day), last(weekday)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first three times after `from`, in the zone.
    fn times(fields: &str, zone: &str, from: &str) -> String {
        let cron = Cron::parse(fields, zone).unwrap();
        let mut at: Timestamp = from.parse().unwrap();
        let mut next = || {
            at = cron.after(at).unwrap();
            at.to_zoned(cron.zone.clone()).strftime("%m-%dT%H:%M%:z").to_string()
        };
        (0..3).map(|_| next()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_daily_time_comes_once_a_day_also_where_clocks_show_it_twice_or_not_at_all() {
        for (fields, from, expected) in [
            ("30 2 * * *", "2026-10-24T12:00:00Z", "10-25T02:30+02:00 10-26T02:30+01:00 10-27T02:30+01:00"),
            ("0 3 * * *", "2026-10-24T12:00:00Z", "10-25T03:00+01:00 10-26T03:00+01:00 10-27T03:00+01:00"),
            ("30 2 * * *", "2026-03-28T12:00:00Z", "03-30T02:30+02:00 03-31T02:30+02:00 04-01T02:30+02:00"),
            ("0 3 * * *", "2026-03-28T12:00:00Z", "03-29T03:00+02:00 03-30T03:00+02:00 03-31T03:00+02:00"),
            ("30 * * * *", "2026-10-25T00:10:00Z", "10-25T02:30+02:00 10-25T02:30+01:00 10-25T03:30+01:00"),
        ] {
            assert_eq!(times(fields, "Europe/Berlin", from), expected, "{fields} from {from}");
        }
    }

    #[test]
    fn clocks_may_change_by_half_an_hour() {
        for (fields, from, expected) in [
            // Clocks go from 02:00 back to 01:30.
            ("0 5 * 4 SUN", "2026-04-04T00:00:00Z", "04-05T05:00+10:30 04-12T05:00+10:30 04-19T05:00+10:30"),
            ("45 1 * * *", "2026-04-04T00:00:00Z", "04-05T01:45+11:00 04-06T01:45+10:30 04-07T01:45+10:30"),
            ("*/15 * * * *", "2026-04-04T14:40:00Z", "04-05T01:45+11:00 04-05T01:30+10:30 04-05T01:45+10:30"),
        ] {
            assert_eq!(times(fields, "Australia/Lord_Howe", from), expected, "{fields} from {from}");
        }
    }

    #[test]
    fn the_last_day_of_a_month_comes_in_december_too() {
        for (fields, expected) in [
            ("0 3 L * *", "11-30T03:00+00:00 12-31T03:00+00:00 01-31T03:00+00:00"),
            ("0 3 L 12 *", "12-31T03:00+00:00 12-31T03:00+00:00 12-31T03:00+00:00"),
            ("0 3 * * 5L", "11-27T03:00+00:00 12-25T03:00+00:00 01-29T03:00+00:00"),
            ("0 3 1,L * FRIL", "11-27T03:00+00:00 11-30T03:00+00:00 12-01T03:00+00:00"),
        ] {
            assert_eq!(times(fields, "UTC", "2026-11-20T00:00:00Z"), expected, "{fields}");
        }
    }

    #[test]
    fn a_range_may_end_on_a_sunday_and_common_times_have_names() {
        for (cron, fields) in [
            ("0 9 * * SAT-SUN", "0 9 * * SAT-7"),
            ("0 9 * * tue,fri-sun/2", "0 9 * * tue,fri-7/2"),
            ("0 9 * * SUN-TUE", "0 9 * * SUN-TUE"),
            ("0 9 * * SUN-SUN", "0 9 * * SUN-SUN"),
            ("@daily", "0 0 * * *"),
            ("@weekly", "0 0 * * SUN"),
        ] {
            assert_eq!(in_fields(cron), fields);
        }
        let weekend = "01-02T09:00+00:00 01-03T09:00+00:00 01-09T09:00+00:00";
        assert_eq!(times(&in_fields("0 9 * * SAT-SUN"), "UTC", "2027-01-01T00:00:00Z"), weekend);
        for name in ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"] {
            assert!(Cron::parse(&in_fields(name), "UTC").is_ok(), "{name}");
        }
    }

    #[test]
    fn time_zones_are_known_where_the_system_has_no_files_of_them() {
        let zones = jiff::tz::TimeZoneDatabase::bundled();
        for zone in ["UTC", "Europe/Berlin"] {
            assert!(zones.get(zone).is_ok(), "{zone}");
        }
    }

    #[test]
    fn a_mistake_far_into_an_expression_is_refused_too() {
        let minutes = (0..60).map(|minute| minute.to_string()).collect::<Vec<_>>().join(",");
        assert!(Cron::parse(&format!("{minutes} * * * *"), "Europe/Berlin").is_ok());
        assert!(Cron::parse(&format!("{}x * * * *", "0,".repeat(40_000)), "UTC").is_err());
        assert!(Cron::parse("* * * * *", &"+".repeat(70_000)).is_err_and(|error| error.len() < 100));
    }

    #[test]
    fn an_expression_without_matches_has_no_next_time() {
        let never = Cron::parse("0 0 30 2 *", "America/New_York").unwrap();
        assert_eq!(never.after(Timestamp::UNIX_EPOCH), None);
        assert!(Cron::parse("0 0 * *", "UTC").unwrap_err().contains("five fields"));
        assert!(Cron::parse("0 0 * * *", "Europe/Paradise").unwrap_err().contains("Europe/Paradise"));
    }
}
