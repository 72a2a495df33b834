//! Rewrites values from a file's notation to the standard one, which columns parse.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, StringBuilder};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use jiff::civil::Time;
use raftduck_model::ColumnType;

use super::cell::Cell;
use super::local_number::{self, fits_double, is_code};
use super::local_time::{Moment, with_nanos};
use super::number::{ExtraDigits, scaled};
use crate::options::{DateFormat, Decimal, ReadOptions};

/// How spreadsheets write true and false in several languages.
const TRUTH_VALUES: [[&str; 2]; 7] = [
    ["true", "false"],
    ["wahr", "falsch"],
    ["vrai", "faux"],
    ["verdadero", "falso"],
    ["verdadeiro", "falso"],
    ["vero", "falso"],
    ["waar", "onwaar"],
];
/// Words that a BOOLEAN accepts, but that do not make a column one.
const ANSWERS: [[&str; 2]; 7] =
    [["t", "f"], ["1", "0"], ["yes", "no"], ["y", "n"], ["on", "off"], ["ja", "nein"], ["oui", "non"]];

pub(crate) fn truth_value(text: &str) -> Option<bool> {
    among(&TRUTH_VALUES, text)
}

pub(crate) fn boolean(text: &str) -> Option<bool> {
    truth_value(text).or_else(|| among(&ANSWERS, text))
}

fn among(pairs: &[[&str; 2]], text: &str) -> Option<bool> {
    pairs.as_flattened().iter().position(|word| word.eq_ignore_ascii_case(text)).map(|place| place % 2 == 0)
}

pub(crate) fn is_numeric(kind: &ColumnType) -> bool {
    kind.is_integer() || matches!(kind, ColumnType::Float | ColumnType::Double | ColumnType::Decimal { .. })
}

#[derive(Clone, Copy)]
pub(crate) struct Notation<'a>(pub &'a ReadOptions);

impl<'a> Notation<'a> {
    /// `None` if the options leave all values as they are.
    pub(crate) fn of(options: &'a ReadOptions) -> Option<Self> {
        let changes_values = options.decimal.is_some()
            || options.lossless == Some(true)
            || !options.null.is_empty()
            || !options.missing.is_empty()
            || options.time_format.is_some()
            || Self(options).changes_dates();
        changes_values.then_some(Self(options))
    }

    pub(crate) fn changes_dates(self) -> bool {
        let ReadOptions { date_format, timestamp_format, epoch, time_zone, .. } = self.0;
        date_format.is_some() || timestamp_format.is_some() || epoch.is_some() || time_zone.is_some()
    }

    /// Whether the text means NULL in a column that is no text column.
    pub(crate) fn is_missing(self, text: &str) -> bool {
        self.0.null.iter().chain(&self.0.missing).any(|word| word == text)
    }

    /// The cell for a column of this type. If its text changes, that is stored in `changed`.
    pub(crate) fn standard<'c>(
        self,
        cell: Cell<'c>,
        kind: &ColumnType,
        changed: &'c mut String,
    ) -> Result<Cell<'c>, String> {
        let (Cell::Text(text) | Cell::Unquoted(text) | Cell::Number(text)) = cell else { return Ok(cell) };
        if matches!(kind, ColumnType::Varchar | ColumnType::Blob | ColumnType::Json | ColumnType::Enum(_)) {
            // In CSV, databases tell these texts from NULL by their quotes.
            let is_quoted = self.0.separator.is_some() && matches!(cell, Cell::Text("NULL" | "\\N"));
            return Ok(if !is_quoted && self.0.null.iter().any(|word| word == text) { Cell::Null } else { cell });
        }
        let text = text.trim();
        let standard = match kind {
            _ if self.is_missing(text) => return Ok(Cell::Null),
            ColumnType::Time => self.time(text).map(|time| time.to_string()),
            ColumnType::Date => self.moment(text).map(|moment| moment.local().to_string()),
            kind if kind.is_timestamp() => {
                let zone = self.0.time_zone.as_ref().map(|zone| &zone.rules);
                let exact = |utc| {
                    if *kind == ColumnType::TimestampNs { with_nanos(utc, text, self.0.epoch) } else { Some(utc) }
                };
                self.moment(text).and_then(|moment| moment.utc(zone)).and_then(exact).map(|utc| utc.to_string())
            }
            kind if is_numeric(kind) => self.number(cell, text, kind)?,
            _ => None,
        };
        let Some(standard) = standard else { return Ok(cell) };
        *changed = standard;
        Ok(Cell::Text(changed))
    }

    fn number(self, cell: Cell<'_>, text: &str, kind: &ColumnType) -> Result<Option<String>, String> {
        // JSON has only one way to write numbers.
        let decimal = self.0.decimal.filter(|_| !matches!(cell, Cell::Number(_)));
        let standard = decimal.and_then(|decimal| local_number::standard(text, decimal));
        if standard.is_none() && decimal == Some(Decimal::Comma) && text.contains('.') {
            return Err(format!("{} is not {kind} with `decimal=,`", cell.excerpt()));
        }
        let number = standard.as_deref().unwrap_or(text);
        let is_rounded = || match kind {
            ColumnType::Double => !fits_double(number),
            ColumnType::Decimal { scale, .. } => {
                scaled(number, *scale, ExtraDigits::Refused) != scaled(number, *scale, ExtraDigits::Rounds)
            }
            _ => false,
        };
        if self.0.lossless == Some(true) && (is_code(number) || is_rounded()) {
            return Err(format!("{} would lose a digit as {kind}", cell.excerpt()));
        }
        Ok(standard)
    }

    pub(crate) fn time(self, text: &str) -> Option<Time> {
        Time::strptime(&self.0.time_format.as_ref()?.0, text).ok()
    }

    /// The date or timestamp by one of the given patterns.
    pub(crate) fn by_pattern(self, text: &str) -> Option<Moment> {
        let of_dates = match &self.0.date_format {
            Some(DateFormat::Pattern(pattern)) => Some(pattern),
            _ => None,
        };
        self.0.timestamp_format.iter().chain(of_dates).find_map(|pattern| Moment::by_pattern(text, pattern))
    }

    fn moment(self, text: &str) -> Option<Moment> {
        if !self.changes_dates() {
            return None;
        }
        let of_number = || {
            let local = self.0.decimal.and_then(|decimal| local_number::standard(text, decimal));
            Moment::of_number(local.as_deref().unwrap_or(text), self.0.epoch?)
        };
        let order = self.0.date_format.as_ref().map(DateFormat::order);
        self.by_pattern(text).or_else(|| Moment::parse(text, order)).or_else(of_number)
    }

    /// Like [`Self::standard`] for Arrow's texts, its numbers that are times, and its timestamps without a zone.
    pub(super) fn standard_array(self, array: &ArrayRef, kind: &ColumnType) -> Result<ArrayRef, String> {
        let applies = match array.data_type() {
            DataType::Dictionary(_, values) => values.is_string(),
            DataType::Timestamp(_, None) => self.0.time_zone.is_some(),
            from if from.is_numeric() => *kind == ColumnType::Date || kind.is_timestamp(),
            from => from.is_string(),
        };
        if !applies {
            return Ok(array.clone());
        }
        let texts = cast(array, &DataType::Utf8View).map_err(|error| error.to_string())?;
        let (mut standard, mut changed) = (StringBuilder::new(), String::new());
        for text in texts.as_string_view() {
            match self.standard(text.map_or(Cell::Null, Cell::Text), kind, &mut changed)? {
                Cell::Text(text) => standard.append_value(text),
                _ => standard.append_null(),
            }
        }
        Ok(Arc::new(standard.finish()))
    }
}
