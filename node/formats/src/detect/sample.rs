//! The first records of CSV under one syntax, and what they look like.

use std::collections::BTreeMap;

use super::column::is_missing_word;
use crate::options::{DateOrder, Decimal};
use crate::parse::local_time::{self, Moment};
use crate::parse::{local_number, notation};
use crate::repeated_header::RepeatedHeader;
use crate::syntax::{Field, Syntax, Tokenizer, line_count};

pub(super) const RECORDS: usize = 200;
/// Of wide files, fewer records are read.
const CELLS: usize = 20_000;

/// What a cell looks like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Look {
    Empty,
    Missing,
    Number,
    Time,
    Boolean,
    Text,
}

impl Look {
    const VALUES: [Self; 3] = [Self::Number, Self::Time, Self::Boolean];

    pub(super) fn of(text: &str) -> Self {
        match text.trim() {
            "" => Self::Empty,
            text if is_missing_word(text) || text.eq_ignore_ascii_case("nan") => Self::Missing,
            text if notation::truth_value(text).is_some() => Self::Boolean,
            text if !text.contains(char::is_numeric) => Self::Text,
            text if text.parse::<f64>().is_ok() => Self::Number,
            text if DateOrder::ALL.iter().any(|order| Moment::parse(text, Some(*order)).is_some()) => Self::Time,
            text if local_time::time(text).is_some() => Self::Time,
            text if local_number::standard(text.trim_end_matches('%'), Decimal::Both).is_some() => Self::Number,
            _ => Self::Text,
        }
    }

    pub(super) fn is_value(self) -> bool {
        Self::VALUES.contains(&self)
    }
}

pub(super) struct Record<'a> {
    /// The number of lines above it.
    pub line: u64,
    pub text: &'a str,
    pub cells: Vec<Field<'a>>,
    pub looks: Vec<Look>,
    pub is_malformed: bool,
    pub follows_blank: bool,
}

impl Record<'_> {
    /// The number of cells that are not empty.
    pub(super) fn filled(&self) -> usize {
        self.looks.iter().filter(|look| **look != Look::Empty).count()
    }

    pub(super) fn look(&self, place: usize) -> Look {
        self.looks.get(place).copied().unwrap_or(Look::Empty)
    }

    pub(super) fn is_year(&self, place: usize) -> bool {
        self.cells.get(place).is_some_and(|cell| matches!(cell.text.trim().parse(), Ok(1800..=2100)))
    }

    pub(super) fn is_comment(&self) -> bool {
        ["#", "\"#", "//", "```"].iter().any(|mark| self.text.starts_with(mark))
    }
}

pub(super) struct Sample<'a> {
    pub syntax: Syntax,
    pub records: Vec<Record<'a>>,
    /// The usual number of cells.
    pub width: usize,
}

impl<'a> Sample<'a> {
    /// Reads at `most` so many records. If the text `is_cut`, its last record is left out.
    pub(super) fn of(text: &'a str, is_cut: bool, syntax: Syntax, most: usize) -> Self {
        let mut tokenizer = Tokenizer::new(text, Syntax { skip_empty: false, ..syntax });
        let (mut records, mut count) = (Vec::<Record<'_>>::new(), 0);
        let (mut line, mut uncounted) = (0, text);
        // Repetitions of the probable header would look like rows of text, or like another table.
        let (mut header, mut header_width) = (RepeatedHeader::default(), 0);
        while records.len() < most && count < CELLS {
            let (before, mut cells) = (tokenizer.rest.len(), Vec::new());
            let follows_header = header.skip(&mut tokenizer) > 0;
            let rest = tokenizer.rest;
            let is_malformed = tokenizer.next(&mut cells).is_err();
            if rest.is_empty() || is_cut && tokenizer.rest.is_empty() && !records.is_empty() {
                break;
            }
            count += cells.len();
            line += line_count(uncounted.split_at(uncounted.len() - rest.len()).0.as_bytes());
            uncounted = rest;
            let record = Record {
                line,
                text: rest.split_at(rest.len() - tokenizer.rest.len()).0.trim_end_matches(['\r', '\n']),
                looks: cells.iter().map(|cell| Look::of(&cell.text)).collect(),
                cells,
                is_malformed,
                follows_blank: before > rest.len() && !follows_header
                    || records.last().is_some_and(|above| above.filled() == 0),
            };
            if record.filled() > header_width && !record.looks.iter().any(|look| look.is_value()) {
                (header, header_width) = (RepeatedHeader::of(record.text, syntax), record.filled());
            }
            records.push(record);
        }
        // A few wide rows outweigh more short lines above them.
        let mut weights = BTreeMap::<usize, usize>::new();
        for record in &records {
            *weights.entry(record.cells.len()).or_default() +=
                if record.is_comment() { 1 } else { RECORDS * record.cells.len().min(8) };
        }
        let width = weights.into_iter().max_by_key(|(_, weight)| *weight).map_or(0, |(width, _)| width);
        Self { syntax, records, width }
    }

    /// The records after the one at `index`, without empty ones.
    pub(super) fn below(&self, index: usize) -> impl Iterator<Item = &Record<'a>> + Clone {
        self.records.iter().skip(index + 1).filter(|record| record.looks.iter().any(|look| *look != Look::Empty))
    }

    /// The columns in which most cells below a record are values of one kind.
    pub(super) fn typed_columns(&self, index: usize) -> Vec<(usize, Look)> {
        let rows: Vec<_> = self.below(index).collect();
        let typed = |place: usize| {
            let count = |look: Look| rows.iter().filter(|record| record.look(place) == look).count();
            let most = Look::VALUES.into_iter().max_by_key(|look| count(*look))?;
            (count(most) > count(Look::Text)).then_some((place, most))
        };
        (0..self.width).filter_map(typed).collect()
    }

    /// How well the syntax fits; more is better. First counts how many records have the usual width, then that no other
    /// separator is left in cells, then how many cells are values.
    pub(super) fn fit(&self) -> (usize, isize, usize) {
        let is_regular = |record: &&Record<'_>| {
            let unpadded = record.looks.iter().rposition(|look| *look != Look::Empty).map_or(0, |last| last + 1);
            self.width > 1 && record.cells.len() > 1 && (unpadded..=record.cells.len() + 1).contains(&self.width)
        };
        let regular = self.records.iter().filter(is_regular);
        let cells = regular.clone().flat_map(|record| record.cells.iter().zip(&record.looks));
        let has_separator = |text: &str| {
            text.contains([';', '\t', '|']) || text.split(',').skip(1).any(|after| !after.starts_with(' '))
        };
        let unsplit =
            cells.clone().filter(|(cell, look)| **look == Look::Text && !cell.quoted && has_separator(&cell.text));
        let flaws = unsplit.count()
            + regular.clone().filter(|record| record.is_malformed || record.cells.len() != self.width).count();
        (
            regular.count() * RECORDS / self.records.len().max(1),
            -(flaws as isize),
            cells.filter(|(_, look)| look.is_value()).count(),
        )
    }
}
