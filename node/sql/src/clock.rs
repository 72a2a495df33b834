//! The current time in SQL, which is read once per statement.

use std::collections::BTreeSet;

use raftduck_model::calendar::CivilDate;

use crate::ast::{Expr, ExprKind, LiteralKind};
use crate::node::{cast, constant};

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// The time of a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clock {
    /// Microseconds since 1970-01-01 00:00:00 UTC.
    pub micros: i64,
    /// The seconds by which the session's time zone is ahead of UTC now. `None` if that zone is UTC.
    pub offset: Option<i32>,
}

impl Clock {
    /// Any time, for callers that only need to know which names read the clock.
    const ANY: Self = Self::utc(0);

    pub const fn utc(micros: i64) -> Self {
        Self { micros, offset: None }
    }

    /// The value of a function without arguments or of a keyword. None if it does not read the clock. With `zoned`, the
    /// value has a time zone if DuckDB's own result has one.
    pub(crate) fn reading(self, name: &str, zoned: bool) -> Option<Expr> {
        let split = |micros: i64| (micros.div_euclid(MICROS_PER_DAY), micros.rem_euclid(MICROS_PER_DAY));
        let (days, time) = split(self.micros + i64::from(self.offset.unwrap_or(0)) * 1_000_000);
        let now = || format!("{} {}", date(days), time_text(time));
        let (text, kind) = match name {
            "now" | "current_timestamp" | "get_current_timestamp" | "transaction_timestamp" => {
                match (self.offset, split(self.micros)) {
                    (Some(_), (days, time)) => (format!("{} {}+00", date(days), time_text(time)), "TIMESTAMPTZ"),
                    (None, _) => (now(), if zoned { "TIMESTAMPTZ" } else { "TIMESTAMP" }),
                }
            }
            "localtimestamp" | "current_localtimestamp" => (now(), "TIMESTAMP"),
            "midnight" => (format!("{} 00:00:00", date(days)), "TIMESTAMP"),
            "today" | "current_date" => (date(days), "DATE"),
            "current_time" | "get_current_time" | "localtime" | "current_localtime" => (time_text(time), "TIME"),
            _ => return None,
        };
        Some(cast(constant(LiteralKind::String, &text), kind))
    }
}

/// For a function relative to the current time: the function that takes the time as an argument, and the name of that
/// time.
pub(crate) fn from_now(node: &Expr) -> Option<(&'static str, &'static str)> {
    let call = &node.as_function()?.call;
    match (call.lower_name().as_str(), call.arguments.len()) {
        ("age", 1) => Some(("age", "midnight")),
        ("ago", 1) => Some(("-", "now")),
        _ => None,
    }
}

/// Whether a call depends on the current time, so that a constant replaces it or is added to it before anything runs.
pub(crate) fn is_clock(call: &Expr) -> bool {
    from_now(call).is_some() || clock_name(call, &BTreeSet::new()).is_some()
}

/// The name of the function or keyword with which a node reads the current time, in lower case. The column names
/// in `defined` hide keywords.
pub(crate) fn clock_name(node: &Expr, defined: &BTreeSet<String>) -> Option<String> {
    let name = match &node.kind {
        ExprKind::Function(function) if function.call.arguments.is_empty() => function.call.lower_name(),
        ExprKind::Column(_) => {
            const WORDS: [&str; 5] =
                ["current_date", "current_timestamp", "current_time", "localtimestamp", "localtime"];
            let name = node.unqualified_name()?.to_ascii_lowercase();
            Some(name).filter(|name| WORDS.contains(&name.as_str()) && !defined.contains(name))?
        }
        _ => return None,
    };
    Clock::ANY.reading(&name, false).map(|_| name)
}

/// Formats days since 1970-01-01 as `2026-11-21`.
fn date(days: i64) -> String {
    let CivilDate { year, month, day } = CivilDate::from_days(days);
    format!("{year:04}-{month:02}-{day:02}")
}

fn time_text(micros: i64) -> String {
    let seconds = micros / 1_000_000;
    format!("{:02}:{:02}:{:02}.{:06}", seconds / 3_600, seconds / 60 % 60, seconds % 60, micros % 1_000_000)
}
