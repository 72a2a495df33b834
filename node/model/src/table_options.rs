//! A table's options, such as its sort key and retention. They are kept as text in [`Table::options`], and change
//! without a new version.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::column::ColumnType;
use crate::ident::quote;
use crate::ids::ColumnId;
use crate::limits;
use crate::reply::MetaError;
use crate::table::{Column, HISTORY_OPTION, Table};

const SORT_KEY: &str = "sort_key";
const RETENTION: &str = "retention";
const RETENTION_COLUMN: &str = "retention_column";
pub const EVOLVE_OPTION: &str = "evolve";
pub(crate) const MOVE_AFTER: &str = "move_after";
pub const MOVE_TO: &str = "move_to";
const MOVE_COLUMN: &str = "move_column";
/// A table has all of them or none.
pub(crate) const MOVE_OPTIONS: [&str; 3] = [MOVE_AFTER, MOVE_TO, MOVE_COLUMN];
pub const OPTION_NAMES: [&str; 8] =
    [SORT_KEY, RETENTION, RETENTION_COLUMN, MOVE_AFTER, MOVE_TO, MOVE_COLUMN, EVOLVE_OPTION, HISTORY_OPTION];

const DEFAULT_HISTORY: Duration = Duration::from_secs(15 * 60);

const DAY: u64 = 86_400;
/// Months and years are as long as they can be, so that no row is deleted early.
const UNITS: [(&str, u64); 7] = [
    ("second", 1),
    ("minute", 60),
    ("hour", 3_600),
    ("day", DAY),
    ("week", 7 * DAY),
    ("month", 31 * DAY),
    ("year", 366 * DAY),
];
const MAX_AGE_SECONDS: u64 = 100 * 366 * DAY;

/// New values of options, by their names. None resets an option.
pub type OptionChanges = BTreeMap<String, Option<String>>;

/// Rows expire when the time in `column` is more than `age` ago.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention<'a> {
    pub column: &'a Column,
    pub age: Duration,
}

/// Rows move to a location when the time in the column at `position` is more than `age` ago.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tiering<'a> {
    pub position: usize,
    pub age: Duration,
    pub location: &'a str,
}

impl Table {
    /// The columns by which stores sort older rows. Empty for the order of arrival.
    pub fn sort_key(&self) -> Vec<ColumnId> {
        let Some(names) = self.options.get(SORT_KEY).and_then(|list| parse_names(list)) else {
            return self.primary_key.clone();
        };
        names.iter().filter_map(|name| self.column(name)).map(|(position, _)| self.column_id(position)).collect()
    }

    pub fn retention(&self) -> Option<Retention<'_>> {
        let age = parse_duration(self.options.get(RETENTION)?)?;
        let (_, column) = self.column(self.options.get(RETENTION_COLUMN)?)?;
        is_time(&column.kind).then_some(Retention { column, age })
    }

    pub fn tiering(&self) -> Option<Tiering<'_>> {
        let age = parse_duration(self.options.get(MOVE_AFTER)?)?;
        let (position, _) = self.column(self.options.get(MOVE_COLUMN)?)?;
        Some(Tiering { position, age, location: self.options.get(MOVE_TO)? })
    }

    /// A write to a table with keys would have to wait for the bucket.
    pub fn check_tiering(&self) -> Result<(), String> {
        if self.options.contains_key(MOVE_AFTER) && (!self.primary_key.is_empty() || self.has_unique_constraints()) {
            return Err(format!("table {:?} cannot have both move_after and a primary or unique key", self.name));
        }
        Ok(())
    }

    /// Whether the retention of an earlier definition may have removed rows that this one keeps.
    pub fn may_keep_more_than(&self, old: &Self) -> bool {
        let rule = |table: &Self| {
            let Retention { column, age } = table.retention()?;
            Some((table.column_id(table.column(&column.name)?.0), age))
        };
        rule(old).is_some_and(|(column, age)| rule(self).is_none_or(|new| new.0 != column || new.1 > age))
    }

    /// For how long the table can be read as it was.
    pub fn history_time(&self) -> Duration {
        self.options.get(HISTORY_OPTION).and_then(|text| parse_duration(text)).unwrap_or(DEFAULT_HISTORY)
    }

    /// Whether senders of telemetry may add columns.
    pub fn evolves(&self) -> bool {
        self.options.get(EVOLVE_OPTION).is_some_and(|value| value == "true")
    }

    /// The table with these options changed, if they are valid together.
    pub fn with_options(mut self, changes: &OptionChanges) -> Result<Self, MetaError> {
        if changes.get(RETENTION) == Some(&None) {
            self.options.remove(RETENTION_COLUMN);
        }
        if [MOVE_AFTER, MOVE_TO].iter().any(|name| changes.get(*name) == Some(&None)) {
            self.options.retain(|name, _| !MOVE_OPTIONS.contains(&name.as_str()));
        }
        for (name, value) in changes {
            match value {
                Some(value) => self.options.insert(name.clone(), self.checked_option(name, value)?),
                None => self.options.remove(name),
            };
        }
        self.choose_time_column(RETENTION, RETENTION_COLUMN)?;
        self.choose_time_column(MOVE_AFTER, MOVE_COLUMN)?;
        if self.options.contains_key(MOVE_AFTER) != self.options.contains_key(MOVE_TO) {
            return Err(MetaError::invalid("set both move_after and move_to, such as '30 days' and a location's name"));
        }
        self.check_tiering().map_err(MetaError::invalid)?;
        Ok(self)
    }

    /// Gives the option `age` its option `column`: that of the other age, or else the only time.
    fn choose_time_column(&mut self, age: &str, column: &str) -> Result<(), MetaError> {
        match (self.options.contains_key(age), self.options.contains_key(column)) {
            (true, false) => {
                let mut times = self.columns.iter().filter(|column| is_time(&column.kind));
                let only = times.next().filter(|_| times.next().is_none()).map(|only| &only.name);
                let other = self.options.get(RETENTION_COLUMN).or_else(|| self.options.get(MOVE_COLUMN));
                let Some(chosen) = other.or(only) else {
                    return Err(MetaError::invalid(format!(
                        "{age} needs a {column}, unless the table has exactly one DATE or TIMESTAMP column"
                    )));
                };
                self.options.insert(column.to_owned(), chosen.clone());
                Ok(())
            }
            (false, true) => Err(MetaError::invalid(format!("{column} needs a {age}, such as '30 days'"))),
            _ => Ok(()),
        }
    }

    /// The value as it is stored.
    fn checked_option(&self, name: &str, value: &str) -> Result<String, MetaError> {
        let invalid = |expected: &str| MetaError::invalid(format!("{name} is {value:?}, and has to be {expected}"));
        match name {
            SORT_KEY => {
                let mut columns = Vec::new();
                for name in parse_names(value).ok_or_else(|| invalid("a list of columns, such as 'site, ts'"))? {
                    let column = quote(&self.require_column(&name)?.1.name);
                    if columns.contains(&column) {
                        return Err(invalid("a list of different columns"));
                    }
                    columns.push(column);
                }
                Ok(columns.join(", "))
            }
            RETENTION | MOVE_AFTER | HISTORY_OPTION if parse_duration(value).is_some() => Ok(value.trim().to_owned()),
            RETENTION | MOVE_AFTER | HISTORY_OPTION => {
                Err(invalid("a whole number and a unit, from '1 second' to '100 years'"))
            }
            MOVE_TO if (1..=limits::NAME_BYTES).contains(&value.trim_end_matches('/').len()) => {
                Ok(value.trim_end_matches('/').to_owned())
            }
            MOVE_TO => Err(invalid("the name of a location")),
            RETENTION_COLUMN | MOVE_COLUMN => match self.require_column(value)?.1 {
                column if is_time(&column.kind) => Ok(column.name.clone()),
                _ => Err(invalid("a DATE or TIMESTAMP column")),
            },
            EVOLVE_OPTION if matches!(value, "true" | "false") => Ok(value.to_owned()),
            EVOLVE_OPTION => Err(invalid("'true' or 'false'")),
            _ => Err(MetaError::invalid(format!("tables have no option {name:?}"))),
        }
    }

    /// Updates the options for a column that is about to be replaced with `after`, or dropped.
    pub(crate) fn follow_column(&mut self, position: usize, after: Option<&Column>) -> Result<(), MetaError> {
        let id = self.column_id(position);
        self.constraints.retain(|constraint| after.is_some() || !constraint.columns.contains(&id));
        let old = &self.columns[position].name;
        for (age, column, verb) in [(RETENTION, RETENTION_COLUMN, "expire"), (MOVE_AFTER, MOVE_COLUMN, "move")] {
            if let Some(name) = self.options.get_mut(column).filter(|name| name.eq_ignore_ascii_case(old)) {
                let Some(after) = after.filter(|after| is_time(&after.kind)) else {
                    return Err(MetaError::invalid(format!(
                        "column {old:?} decides when rows {verb}: set another {column}, or RESET ({age}) first"
                    )));
                };
                name.clone_from(&after.name);
            }
        }
        let names = self.options.remove(SORT_KEY).and_then(|list| parse_names(&list)).unwrap_or_default();
        let kept = names.iter().filter_map(|name| {
            if name.eq_ignore_ascii_case(old) { after.map(|after| quote(&after.name)) } else { Some(quote(name)) }
        });
        let list = kept.collect::<Vec<_>>().join(", ");
        if !list.is_empty() {
            self.options.insert(SORT_KEY.to_owned(), list);
        }
        Ok(())
    }
}

fn is_time(kind: &ColumnType) -> bool {
    kind.is_timestamp() || *kind == ColumnType::Date
}

/// Reads a whole number and a unit, from `1 second` to `100 years`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let unit = unit.strip_suffix('s').unwrap_or(unit).trim_start();
    let seconds = number.parse::<u64>().ok()?.checked_mul(UNITS.iter().find(|(name, _)| *name == unit)?.1)?;
    (1..=MAX_AGE_SECONDS).contains(&seconds).then(|| Duration::from_secs(seconds))
}

/// Names with commas between them, each of which may be in double quotes.
fn parse_names(list: &str) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let items = list.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let name = |item: &str| match item.strip_prefix('"') {
        Some(rest) => Some(rest.strip_suffix('"')?.replace("\"\"", "\"")),
        None => (!item.is_empty() && !item.contains([' ', '('])).then(|| item.to_owned()),
    };
    items.map(str::trim).map(name).collect()
}
