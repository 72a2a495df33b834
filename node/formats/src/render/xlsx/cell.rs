//! Converts values to cells. A value that Excel would round or cannot represent becomes text, so no digit is lost.

use std::io::Write;

use arrow::datatypes::DataType;
use jiff::civil::{self, DateTime, Time};

use super::styles::Style;
use crate::render::text::put;

/// The significant digits that Excel keeps of a number.
const MAX_DIGITS: usize = 15;
/// Day 0 of Excel's dates.
const EPOCH: DateTime = civil::datetime(1899, 12, 30, 0, 0, 0, 0);
/// Excel takes 1900 for a leap year, so programs disagree about earlier days.
const FIRST_DAY: DateTime = civil::datetime(1900, 3, 1, 0, 0, 0, 0);
const MILLIS_PER_DAY: f64 = 86_400_000.0;

#[derive(Clone, Copy, Debug)]
pub(super) enum ColumnKind {
    Boolean,
    /// Integers and decimals.
    Exact {
        scale: u8,
    },
    Float,
    Date,
    Time,
    Timestamp,
    Text,
}

impl ColumnKind {
    pub(super) fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::Boolean => Self::Boolean,
            DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) | DataType::Decimal128(_, scale) => {
                Self::Exact { scale: u8::try_from(*scale).unwrap_or(0) }
            }
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Timestamp(..) => Self::Timestamp,
            _ if data_type.is_integer() => Self::Exact { scale: 0 },
            _ if data_type.is_floating() => Self::Float,
            _ => Self::Text,
        }
    }

    /// The characters that a column needs for its values.
    pub(super) fn width(self) -> usize {
        match self {
            Self::Boolean | Self::Date => 10,
            Self::Float | Self::Time => 14,
            Self::Exact { scale } => MAX_DIGITS + usize::from(scale),
            Self::Timestamp | Self::Text => 24,
        }
    }

    /// The cell for a value, given as its text in CSV.
    pub(super) fn cell(self, text: &str) -> Cell<'_> {
        self.typed_cell(text).unwrap_or(Cell::Text(text, Style::Text))
    }

    fn typed_cell(self, text: &str) -> Option<Cell<'_>> {
        match self {
            Self::Boolean => Some(Cell::Boolean(text == "true")),
            Self::Exact { scale } => (digits(text) <= MAX_DIGITS).then_some(Cell::Number(text, Style::Fixed(scale))),
            Self::Float => {
                let value: f64 = text.parse().ok()?;
                (value.is_normal() || value == 0.0).then_some(Cell::Number(text, Style::General))
            }
            Self::Date => Some(Cell::Days(days(text.parse().ok()?)?, Style::Date)),
            Self::Time => {
                let time: Time = text.parse().ok()?;
                let days = time.duration_since(Time::midnight()).as_millis_f64() / MILLIS_PER_DAY;
                Some(Cell::Days(days, by_precision(time, Style::Time, Style::TimeMillis)?))
            }
            Self::Timestamp => {
                let at: DateTime = text.strip_suffix('Z')?.parse().ok()?;
                Some(Cell::Days(days(at)?, by_precision(at.time(), Style::Timestamp, Style::TimestampMillis)?))
            }
            Self::Text => None,
        }
    }
}

/// Counts the digits of a decimal number, without leading zeros and those that end its fraction.
fn digits(number: &str) -> usize {
    let number = if number.contains('.') { number.trim_end_matches('0') } else { number };
    number.bytes().filter(u8::is_ascii_digit).skip_while(|digit| *digit == b'0').count()
}

fn days(at: DateTime) -> Option<f64> {
    (at >= FIRST_DAY).then(|| at.duration_since(EPOCH).as_millis_f64() / MILLIS_PER_DAY)
}

/// The style that shows all digits of a time. Excel has none below a millisecond.
fn by_precision(time: Time, seconds: Style, millis: Style) -> Option<Style> {
    match time.subsec_nanosecond() {
        0 => Some(seconds),
        nanos => (nanos % 1_000_000 == 0).then_some(millis),
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Cell<'a> {
    Empty,
    Boolean(bool),
    Number(&'a str, Style),
    /// A date or a time.
    Days(f64, Style),
    Text(&'a str, Style),
}

impl Cell<'_> {
    pub(super) fn write(&self, letters: &str, row: u32, xml: &mut Vec<u8>) {
        put!(xml, r#"<c r="{letters}{row}""#);
        match self {
            Self::Empty => xml.extend(b"/>"),
            Self::Boolean(value) => put!(xml, r#" t="b"><v>{}</v></c>"#, u8::from(*value)),
            Self::Number(text, style) => put!(xml, r#" s="{}"><v>{text}</v></c>"#, style.index()),
            Self::Days(days, style) => put!(xml, r#" s="{}"><v>{days}</v></c>"#, style.index()),
            Self::Text(text, style) => {
                put!(xml, r#" s="{}" t="inlineStr"><is><t xml:space="preserve">"#, style.index());
                escape(text, xml);
                xml.extend(b"</t></is></c>");
            }
        }
    }
}

/// Escapes text for XML. Characters that XML forbids are written as `_x0001_` (the type `ST_Xstring`).
fn escape(text: &str, xml: &mut Vec<u8>) {
    for (at, character) in text.char_indices() {
        match character {
            '&' => xml.extend(b"&amp;"),
            '<' => xml.extend(b"&lt;"),
            '>' => xml.extend(b"&gt;"),
            // Parsers turn a literal one into a line feed.
            '\r' => xml.extend(b"&#13;"),
            '\t' | '\n' => xml.push(character as u8),
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => put!(xml, "_x{:04X}_", u32::from(character)),
            '_' if begins_like_escape(&text.as_bytes()[at..]) => xml.extend(b"_x005F_"),
            _ => xml.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// The closing underscore is not required, since the next character's escape could supply it.
fn begins_like_escape(text: &[u8]) -> bool {
    text.starts_with(b"_x") && text.get(2..6).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit))
}
