//! What the values of one column show: their type, and the notations that fit them.

use raftduck_model::ColumnType;

use super::infer::{InferredType, infer_type};
use crate::options::{DateOrder, Decimal};
use crate::parse::cell::Cell;
use crate::parse::local_number::{self, CURRENCIES, fits_double, is_code};
use crate::parse::local_time::Moment;
use crate::parse::notation::{self, Notation, is_numeric};
use crate::parse::time;
use crate::partial_type::PartialType;

/// What programs and people write for a missing value, in any case.
const MISSING: [&str; 24] = [
    "", "NA", "N/A", "n.a.", "<NA>", "NULL", "(null)", "None", "nil", "NaT", "\\N", "-", "--", "–", "—", "?", ".",
    "#N/A", "#NV", "#DIV/0!", "#VALUE!", "#REF!", "#NAME?", "#NUM!",
];
/// After so many words, and fewer other values, a column is text without further ado.
const WORDS: u64 = 100;

pub(super) fn is_missing_word(text: &str) -> bool {
    MISSING.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// What is known about the type of a new column.
#[derive(Clone, Debug, Default)]
pub(crate) struct Guess {
    pub kind: InferredType,
    /// The most digits before and after the point, and whether a DOUBLE would lose some.
    pub whole: usize,
    pub scale: usize,
    pub is_long: bool,
    /// The type that files state.
    pub stated: PartialType,
}

impl Guess {
    /// Adds what more values show, except for stated types.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.kind.take(other.kind.clone());
        self.whole = self.whole.max(other.whole);
        self.scale = self.scale.max(other.scale);
        self.is_long |= other.is_long;
    }

    #[inline]
    fn take(&mut self, kind: InferredType) {
        if self.kind != kind {
            self.kind.take(kind);
        }
    }
}

/// A kind of value, of which a column keeps the first example.
#[derive(Clone, Copy)]
pub(super) enum Sign {
    /// No number, date or truth value.
    Word,
    /// A word that is not even a number in a string of JSON.
    Prose,
    Integer,
    /// A number that needs a decimal point (`1.5`, `1,234,567`), or a decimal comma.
    Point,
    Comma,
    /// `1.234,5`: the point certainly separates thousands.
    CommaAndPoint,
    /// `1.234` and `1,234`.
    UnclearPoint,
    UnclearComma,
    /// `1.200`, which no program writes beside `980`.
    PaddedPoint,
    /// A number that is read only with the option `decimal`.
    Decorated,
    Currency,
    /// `01067`.
    Code,
    /// `+4930`.
    Telephone,
    /// A date that is not in ISO 8601, one that needs an order, and one that another order changes.
    LocalDate,
    OrderedDate,
    UnclearDate,
    /// A timestamp with digits below a microsecond.
    Nanos,
}

pub(super) struct Column<'a> {
    pub name: String,
    /// Its type, unless that is to be inferred.
    pub target: Option<&'a ColumnType>,
    pub is_excluded: bool,
    pub guess: Guess,
    /// The number of cells that are not empty, of words among them, and of numbers that may be meant as text.
    pub values: u64,
    pub words: u64,
    doubtful: u64,
    /// The words for a missing value that it has, and how often.
    pub missing: Vec<(String, u64)>,
    /// Which of [`DateOrder::ALL`] fit all dates.
    pub orders: [bool; 3],
    examples: [Option<Box<str>>; Sign::Nanos as usize + 1],
}

impl<'a> Column<'a> {
    pub(super) fn new(name: String, target: Option<&'a ColumnType>, is_excluded: bool) -> Self {
        let (guess, missing, examples) = Default::default();
        Self {
            name,
            target,
            is_excluded,
            guess,
            values: 0,
            words: 0,
            doubtful: 0,
            missing,
            orders: [true; 3],
            examples,
        }
    }

    pub(super) fn example(&self, sign: Sign) -> Option<&str> {
        self.examples.get(sign as usize)?.as_deref()
    }

    pub(super) fn has(&self, sign: Sign) -> bool {
        self.example(sign).is_some()
    }

    #[inline]
    fn saw(&mut self, sign: Sign, text: &str) {
        if let Some(example @ None) = self.examples.get_mut(sign as usize) {
            *example = Some(text.chars().take(60).collect());
        }
    }

    fn missing_count(&self) -> u64 {
        self.missing.iter().map(|(_, count)| count).sum()
    }

    /// Whether it is, or can become, something else than a text column.
    pub(super) fn is_typed(&self) -> bool {
        match self.target {
            Some(kind) => {
                !matches!(kind, ColumnType::Varchar | ColumnType::Blob | ColumnType::Json | ColumnType::Enum(_))
            }
            None => {
                let is_mixed = self.has(Sign::LocalDate) && (self.has(Sign::Integer) || self.has(Sign::Point));
                let has_values = self.values > self.missing_count() + self.doubtful;
                self.words == 0
                    && has_values
                    && !is_mixed
                    && !self.has(Sign::Code)
                    && !self.has(Sign::Currency)
                    && self.orders.contains(&true)
            }
        }
    }

    pub(super) fn final_guess(&self) -> Guess {
        let is_text = self.doubtful > 0 && !self.is_typed();
        Guess { kind: if is_text { InferredType::Text } else { self.guess.kind.clone() }, ..self.guess.clone() }
    }

    pub(super) fn merge(&mut self, later: Self) {
        self.guess.merge(&later.guess);
        if matches!(self.guess.stated, PartialType::Unknown) {
            self.guess.stated = later.guess.stated;
        }
        self.values += later.values;
        self.words += later.words;
        self.doubtful += later.doubtful;
        later.missing.iter().for_each(|(word, count)| self.count_missing(word, *count));
        self.orders.iter_mut().zip(later.orders).for_each(|(fits, too)| *fits &= too);
        self.examples.iter_mut().zip(later.examples).for_each(|(first, later)| *first = first.take().or(later));
    }

    fn count_missing(&mut self, word: &str, count: u64) {
        match self.missing.iter_mut().find(|(known, _)| known == word) {
            Some((_, sum)) => *sum += count,
            None => self.missing.push((word.to_owned(), count)),
        }
    }

    #[inline]
    pub(super) fn observe(&mut self, cell: Cell<'_>, reading: Reading<'_>) {
        let is_text = self.target.map_or(self.words > WORDS && self.words * 2 > self.values, |kind| {
            matches!(kind, ColumnType::Varchar | ColumnType::Blob | ColumnType::Json | ColumnType::Enum(_))
        });
        match cell {
            Cell::Null | Cell::EmptyQuotes => return,
            Cell::Unquoted(word @ ("\\N" | "NULL")) if is_text => self.count_missing(word, 1),
            Cell::Unquoted(text) if text.trim_ascii_start().is_empty() => return,
            _ if is_text => self.words += 1,
            Cell::Unquoted("true" | "false") => self.guess.take(InferredType::Boolean),
            Cell::Number(text) if reading.is_plain && self.plain_number(text, true) => {}
            Cell::Unquoted(text) if reading.is_plain && self.plain_number(text, reading.is_sheet) => {}
            Cell::Text(text) if reading.is_plain && reading.is_csv && self.plain_number(text, false) => {
                // In a sheet, they are text on purpose, unless the column has real numbers too.
                self.doubtful += u64::from(reading.is_sheet);
            }
            Cell::Unquoted(text) | Cell::Text(text) if reading.is_plain && self.plain_date(text) => {}
            Cell::Unquoted(text) => self.other_value(text.trim(), cell, reading),
            Cell::Text(text) | Cell::Number(text) => self.other_value(text, cell, reading),
            Cell::Bool(_) | Cell::Json(_) if self.target.is_some() && !reading.infers_all => {}
            Cell::Bool(_) | Cell::Json(_) if self.guess.kind == InferredType::Text => {}
            Cell::Bool(_) | Cell::Json(_) => self.guess.take(infer_type(cell, false)),
        }
        self.values += 1;
    }

    /// The short way for most numbers. Returns false for any other text. A number that `is_typed` has no thousands.
    #[inline]
    fn plain_number(&mut self, text: &str, is_typed: bool) -> bool {
        let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
        let whole = digits.iter().take_while(|digit| digit.is_ascii_digit()).count();
        match digits.split_at(whole) {
            ([] | [b'0', _, ..], _) => return false,
            (_, []) if whole <= f64::DIGITS as usize => {
                self.guess.take(InferredType::Integer { huge: false, exact: false });
                self.saw(Sign::Integer, text);
            }
            ([first, ..], [b'.', fraction @ ..]) if !fraction.is_empty() && fraction.iter().all(u8::is_ascii_digit) => {
                self.guess.take(InferredType::Double);
                self.guess.scale = self.guess.scale.max(fraction.len());
                self.guess.is_long |= self.target.is_none() && !fits_double(text);
                if is_typed || fraction.len() != 3 || whole > 3 || *first == b'0' {
                    self.saw(Sign::Point, text);
                } else {
                    self.saw_unclear(text);
                }
            }
            _ => return false,
        }
        self.guess.whole = self.guess.whole.max(whole);
        true
    }

    fn saw_unclear(&mut self, text: &str) {
        let has_point = text.contains('.');
        self.saw(if has_point { Sign::UnclearPoint } else { Sign::UnclearComma }, text);
        if has_point && text.ends_with('0') {
            self.saw(Sign::PaddedPoint, text);
        }
    }

    /// The same for dates and timestamps in ISO 8601.
    fn plain_date(&mut self, text: &str) -> bool {
        let bytes = text.as_bytes();
        // Neither `42.1-` nor `1-12-2026`.
        if !matches!(bytes, [_, _, _, _, b'-', b'0'..=b'9', ..])
            || !bytes.iter().take(4).all(u8::is_ascii_digit)
            || text.ends_with(')')
            || self.target.is_none() && time::timestamp(text).is_none()
        {
            return false;
        }
        self.guess.take(if text.len() == 10 { InferredType::Date } else { InferredType::of_timestamp(text) });
        if let Some([b'.', fraction @ ..]) = bytes.get(19..)
            && fraction.iter().take_while(|digit| digit.is_ascii_digit()).skip(6).any(|digit| *digit != b'0')
        {
            self.saw(Sign::Nanos, text);
        }
        true
    }

    fn other_value(&mut self, text: &str, cell: Cell<'_>, reading: Reading<'_>) {
        let Reading { notation, is_csv, .. } = reading;
        let is_number = matches!(cell, Cell::Number(_));
        if notation.is_missing(text) {
            return self.count_missing(text, 1);
        }
        let by_epoch =
            || notation.0.epoch.filter(|_| is_time_name(&self.name)).and_then(|unit| Moment::of_number(text, unit));
        let takes_numbers = self.target.map_or(is_csv || is_number || notation.0.decimal.is_some(), is_numeric);
        let kind = if let Some(moment) = notation.by_pattern(text).or_else(by_epoch) {
            type_of(moment)
        } else if notation.time(text).is_some() {
            InferredType::Time
        } else if self.plain_date(text) {
            return;
        } else if !reading.is_literal && notation::truth_value(text).is_some() {
            InferredType::Boolean
        } else if is_missing_word(text) {
            self.count_missing(text, 1);
            InferredType::Text
        } else if let Some(kind) = takes_numbers.then(|| self.number(text, cell, reading)).flatten() {
            kind
        } else if let Some(kind) = self.date(text, reading) {
            kind
        } else {
            let kind = infer_type(Cell::Text(text), is_csv);
            // With a decimal comma, `1.` is no number.
            let is_word = kind == InferredType::Text
                || kind == InferredType::Double && notation.0.decimal == Some(Decimal::Comma);
            if is_word { self.word(text) } else { kind }
        };
        self.guess.take(kind);
    }

    fn word(&mut self, text: &str) -> InferredType {
        self.words += 1;
        self.saw(Sign::Word, text);
        if !self.has(Sign::Prose) && (text.parse::<f64>().is_err() || is_code(text)) {
            self.saw(Sign::Prose, text);
        }
        InferredType::Text
    }

    /// The type by the options so far, if the text is a number in any notation.
    fn number(&mut self, text: &str, cell: Cell<'_>, reading: Reading<'_>) -> Option<InferredType> {
        let decimal = reading.notation.0.decimal.filter(|_| !matches!(cell, Cell::Number(_)));
        let (point, comma) =
            (local_number::standard(text, Decimal::Point), local_number::standard(text, Decimal::Comma));
        let any = point.as_ref().or(comma.as_ref())?;
        let is_typed = matches!(cell, Cell::Number(_)) || reading.is_sheet && matches!(cell, Cell::Unquoted(_));
        match (&point, &comma) {
            _ if point == comma => self.saw(Sign::Integer, text),
            (Some(_), Some(_)) if !is_typed => self.saw_unclear(text),
            (Some(_), _) => self.saw(Sign::Point, text),
            (None, _) => self.saw(Sign::Comma, text),
        }
        let has_fraction = any.contains('.');
        let is_telephone = text.starts_with('+') && !text.contains(['.', ',']);
        let is_plain = point.as_deref() == Some(text)
            || self.target.is_some() && point.as_deref() == text.strip_prefix('+') && point.is_some();
        let signs = [
            (Sign::CommaAndPoint, point.is_none() && has_fraction && text.contains('.')),
            (Sign::Decorated, !is_plain),
            (Sign::Currency, text.contains(CURRENCIES)),
            (Sign::Telephone, is_telephone),
            (Sign::Code, is_code(any) || is_telephone && self.target.is_none()),
        ];
        signs.into_iter().filter(|(_, is_seen)| *is_seen).for_each(|(sign, _)| self.saw(sign, text));
        // Telephone numbers, footnotes and network addresses are numbers only beside others.
        let is_grouped_code = text.trim().contains([' ', '(']) || text.ends_with('-') || text.matches('.').count() == 3;
        self.doubtful += u64::from(!has_fraction && is_grouped_code && !text.contains(','));
        let standard = match decimal {
            _ if is_telephone || text.contains(CURRENCIES) => None,
            None => point.filter(|_| is_plain),
            Some(Decimal::Point) => point,
            Some(Decimal::Comma) => comma,
            Some(both) => local_number::standard(text, both),
        };
        let Some(standard) = standard else { return Some(InferredType::Text) };
        let (whole, fraction) = standard.trim_start_matches('-').split_once('.').unwrap_or((&standard, ""));
        // With an exponent, no DECIMAL is sure to hold it.
        self.guess.whole = self.guess.whole.max(if standard.contains(['e', 'E']) { 99 } else { whole.len() });
        self.guess.scale = self.guess.scale.max(fraction.len());
        self.guess.is_long |= !fraction.is_empty() && !fits_double(&standard);
        Some(infer_type(Cell::Text(&standard), true))
    }

    /// The same for a date.
    fn date(&mut self, text: &str, reading: Reading<'_>) -> Option<InferredType> {
        if self.target.is_some_and(|kind| *kind != ColumnType::Date && !kind.is_timestamp()) {
            return None;
        }
        let order = reading.notation.0.date_format.as_ref().map(|format| format.order());
        let mut moment = Moment::parse(text, order);
        if moment.is_none() {
            // Such as 1.2.10.
            let is_version = self.target.is_none() && text.len() < 8 && text.contains('.');
            let mut readings = DateOrder::ALL.map(|order| Moment::parse(text, Some(order)).filter(|_| !is_version));
            // Where the month has a name, nobody begins with a short year.
            if let [Some(_), _, year_first] = &mut readings
                && text.bytes().take(5).any(|byte| byte.is_ascii_alphabetic())
            {
                *year_first = None;
            }
            let first = *readings.iter().flatten().next()?;
            self.saw(Sign::OrderedDate, text);
            if readings.iter().flatten().any(|other| *other != first) {
                self.saw(Sign::UnclearDate, text);
            }
            self.orders.iter_mut().zip(readings).for_each(|(fits, reading)| *fits &= reading.is_some());
        }
        self.saw(Sign::LocalDate, text);

        moment = moment.filter(|_| !reading.is_literal || order.is_some());
        Some(moment.map_or(InferredType::Text, type_of))
    }
}

fn type_of(moment: Moment) -> InferredType {
    if moment.time.is_some() {
        InferredType::Timestamp { is_zoned: moment.offset.is_some() }
    } else {
        InferredType::Date
    }
}

/// Whether a column's name says that it has points in time, as `created_at` does and `response_time` does not.
pub(super) fn is_time_name(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let last = lower.rsplit(['_', ' ', '-', '.', '@']).next().unwrap_or_default();
    matches!(lower.as_str(), "time" | "t" | "day" | "when" | "event_time" | "start_time" | "end_time")
        || matches!(last, "ts" | "at" | "on" | "date" | "datum" | "datetime" | "created" | "updated" | "modified")
        || lower.contains("timestamp")
        || lower.contains("epoch")
        || name.ends_with("At")
        || name.ends_with("Date")
}

/// How the values of a survey are read.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub notation: Notation<'a>,
    /// Whether standard numbers and dates mean what they say.
    pub is_plain: bool,
    pub is_csv: bool,
    /// Whether text in a local notation stays text in a new table.
    pub is_literal: bool,
    /// Whether cells without quotes are a workbook's typed values.
    pub is_sheet: bool,
    /// Whether nested values are looked into even if their column has a type.
    pub infers_all: bool,
}
