//! Finds the separator and the header of CSV in its first records.

use raftduck_model::Table;

use super::header::{HEADER_RECORDS, find_by_shape, is_row};
use super::sample::{Look, RECORDS, Record, Sample};
use super::{Detected, Request};
use crate::error::IngestError;
use crate::options::{Character, Pair, ReadOptions};
use crate::parse::cell::Cell;
use crate::parse::{csv, local_number, notation};
use crate::records::TextFormat;
use crate::syntax::{self, Syntax};

/// The last one is Hive's.
const SEPARATORS: [u8; 5] = [b',', b';', b'\t', b'|', 1];
/// So many records suffice if the first one fits the table. More would slow small requests down.
const FEW_RECORDS: usize = 16;

pub(super) fn detect(
    head: &str,
    is_cut: bool,
    is_sheet: bool,
    request: Request<'_>,
    found: &mut Detected,
) -> Result<(), IngestError> {
    let given = found.options.clone();
    let skipped = syntax::end_of_lines(head.as_bytes(), given.skip.unwrap_or(0));
    let (suggested, stated) = syntax::separator(head.as_bytes().get(skipped..).unwrap_or_default());
    let text = head.get(skipped + stated..).unwrap_or_default();
    let suggested =
        given.header.as_ref().filter(|_| stated == 0).map_or(suggested, |names| syntax::separator(names.as_bytes()).0);
    let layout =
        Layout { text, is_cut, is_sheet, is_literal: request.is_literal(), given: &given, table: request.table };
    let is_fixed = given.separator.is_some() || stated > 0;
    let (mut sample, index) = layout.choose(suggested, is_fixed)?;
    if !is_fixed && layout.has_decimal_commas_only(&sample, index) {
        sample = layout.sample(b';', RECORDS);
    }
    found.text = Some(TextFormat::Csv(sample.syntax));
    found.options.separator = Some(Character(Some(sample.syntax.separator)));
    found.options.trim = given.trim.or(sample.syntax.trim.then_some(true));
    if found.options.trim != given.trim {
        found.notes.push("spaces around cells are removed (`trim=false` keeps them)".to_owned());
    }
    if given.quote.is_none() && sample.syntax.quote != Some(b'"') {
        found.options.quote = Some(Character(sample.syntax.quote));
        found.notes.push(match sample.syntax.quote {
            Some(_) => "cells are in single quotes (`quote='`)".to_owned(),
            None => "quotes are ordinary text (`quote=none`)".to_owned(),
        });
    }
    let Some(first) = sample.records.get(index) else { return Ok(()) };
    if index > 0 {
        let lines = syntax::line_count(head.as_bytes().get(..stated).unwrap_or_default()) + first.line;
        let top = sample.records.iter().take(index).find(|record| record.filled() > 0).map_or("", |record| record.text);
        found
            .notes
            .push(format!("the lines above the table are skipped (`skip={lines}`): {}", Cell::Text(top).excerpt()));
        found.options.skip = u32::try_from(lines).ok();
    }
    if first.filled() > 0 || given.header.is_some() {
        found.options.skip_empty.get_or_insert(true);
    }
    if given.header.is_none() {
        layout.read_header(&sample, index, first, found)?;
    }
    if found.options.header_row_count() > 0 {
        // So the survey counts them.
        found.options.skip_headers.get_or_insert(true);
    }
    Ok(())
}

struct Layout<'a> {
    text: &'a str,
    is_cut: bool,
    is_sheet: bool,
    is_literal: bool,
    given: &'a ReadOptions,
    table: Option<&'a Table>,
}

impl<'a> Layout<'a> {
    /// The sample with this separator, and with the padding and the quotes that it shows.
    fn sample(&self, separator: u8, most: usize) -> Sample<'a> {
        let of = |syntax| Sample::of(self.text, self.is_cut, syntax, most);
        let mut sample = of(Syntax::of(self.given, separator));
        let lines = || sample.records.iter().filter(|record| !record.is_comment());
        let later_cells = |lines_above| {
            lines()
                .skip(lines_above)
                .flat_map(|record| record.cells.iter().skip(1))
                .filter(|cell| !cell.quoted && !cell.text.is_empty())
        };
        let mut above =
            lines().find(|record| record.cells.len() > 1).into_iter().flat_map(|record| record.cells.iter().skip(1));
        let is_padded = !self.is_literal
            && above.clone().any(|cell| !cell.quoted && cell.text.starts_with(' '))
            && above.all(|cell| cell.quoted || cell.text.is_empty() || cell.text.starts_with(' '))
            || later_cells(0).any(|cell| cell.text.starts_with(" \""));
        let mostly = later_cells(1).filter(|cell| cell.text.starts_with(' ')).count() * 2 >= later_cells(1).count();
        let is_aligned = separator == b' ' && lines().any(|record| record.text.contains("  "));
        if self.given.trim.is_none() && (is_padded && mostly || is_aligned) {
            sample = of(Syntax { trim: true, ..sample.syntax });
        }
        // The survey finds stray quotes in later rows. One in the first would hide how many columns there are.
        if self.given.quote.is_none()
            && separator == b'\t'
            && sample.records.first().is_some_and(|first| first.is_malformed)
        {
            let bare = of(Syntax { quote: None, ..sample.syntax });
            if bare.records.first().is_some_and(|first| first.looks.iter().any(|look| look.is_value()))
                && bare.records.iter().all(|record| record.cells.len() == bare.width)
            {
                return bare;
            }
        }
        if self.given.quote.is_none() && sample.records.first().is_some_and(|first| first.text.contains('\'')) {
            let single = of(Syntax { quote: Some(b'\''), ..sample.syntax });
            let is_quoted = |record: &Record<'_>| {
                record.cells.iter().zip(&record.looks).all(|(cell, look)| cell.quoted || *look != Look::Text)
            };
            let is_known = sample.records.first().is_some_and(|first| self.names_only_columns(first));
            if !is_known
                && single.records.first().is_some_and(is_quoted)
                && !single.records.iter().any(|record| record.is_malformed)
            {
                return single;
            }
        }
        sample
    }

    /// The sample with the right separator, and the index of the table's first record in it.
    fn choose(&self, suggested: u8, is_fixed: bool) -> Result<(Sample<'a>, usize), IngestError> {
        let plain = self.sample(suggested, FEW_RECORDS);
        // A title may happen to be the name of one column.
        let may_be_title =
            |first: &Record<'_>| first.cells.len() == 1 && self.table.is_some_and(|table| table.columns.len() > 1);
        // What fits the table as it stands is never reinterpreted. So a repeated load is cut as the first one was.
        if self.given.header.is_none()
            && plain.records.first().is_none_or(|first| self.names_only_columns(first) && !may_be_title(first))
        {
            return Ok((plain, 0));
        }
        let plain = self.sample(suggested, RECORDS);
        let others = SEPARATORS
            .into_iter()
            .filter(|other| !is_fixed && *other != suggested && self.text.as_bytes().contains(other));
        let mut samples: Vec<_> = others.map(|separator| self.sample(separator, RECORDS)).collect();
        if !is_fixed && plain.width == 1 && (self.table.is_some() || !self.is_literal) {
            let spaced = self.sample(b' ', RECORDS);
            let is_even = spaced.records.iter().all(|record| record.is_comment() || record.cells.len() == spaced.width);
            let numbers = spaced.typed_columns(0).iter().filter(|(_, look)| *look == Look::Number).count();
            samples.extend(
                (is_even && spaced.width + numbers > 3 && numbers > 0 && plain.typed_columns(0).is_empty())
                    .then_some(spaced),
            );
        }
        let rank = |sample: &Sample<'_>| {
            let names = match &self.given.header {
                Some(names) => usize::from(
                    csv::given_names(names, sample.syntax.separator).is_ok_and(|names| names.len() == sample.width),
                ),
                None => self.find_by_names(sample).map_or(0, |(count, _)| count),
            };
            (names, sample.fit())
        };
        let is_one_name =
            self.given.header.as_ref().is_some_and(|names| !names.bytes().any(|byte| SEPARATORS.contains(&byte)));
        let best = samples.into_iter().max_by_key(rank).filter(|other| rank(other) > rank(&plain) && !is_one_name);
        let sample = best.as_ref().unwrap_or(&plain);
        let index = match self.find_by_names(sample) {
            _ if self.given.skip.is_some() || self.given.header.is_some() => 0,
            Some((_, index)) => index,
            None => find_by_shape(sample)?,
        };
        // Below a single name, separators are text.
        let is_one_column =
            self.given.header.is_none() && sample.records.get(index).is_some_and(|first| first.cells.len() == 1);
        Ok((best.filter(|_| !is_one_column).unwrap_or(plain), index))
    }

    /// Whether the file is one column of numbers such as `1,5`.
    fn has_decimal_commas_only(&self, sample: &Sample<'_>, index: usize) -> bool {
        let Some([name]) = sample.records.get(index).map(|first| first.cells.as_slice()) else { return false };
        let takes_them = |table: &Table| {
            table
                .column(name.text.trim())
                .is_some_and(|(_, column)| notation::is_numeric(&column.kind) && !column.kind.is_integer())
        };
        self.table.is_none_or(takes_them)
            && sample.below(index).any(|row| row.cells.len() == 2)
            && sample.below(index).all(|row| Look::of(row.text) == Look::Number)
    }

    fn names_only_columns(&self, record: &Record<'_>) -> bool {
        let has =
            |table: &Table, name: &str| self.given.column_name(name).is_none_or(|name| table.column(name).is_some());
        !record.is_malformed
            && self.table.is_some_and(|table| csv::names(&record.cells).iter().all(|name| has(table, name)))
    }

    /// The first record with the most names of the table's columns: their number, and its index.
    fn find_by_names(&self, sample: &Sample<'_>) -> Option<(usize, usize)> {
        let columns: std::collections::HashSet<String> =
            self.table?.columns.iter().map(|column| loosely(&column.name)).collect();
        let count = |(index, record): (usize, &Record<'_>)| {
            let names = record.cells.iter().map(|cell| cell.text.trim()).filter(|name| !name.is_empty());
            let known = names
                .filter(|name| self.given.column_name(name).is_none_or(|name| columns.contains(&loosely(name))))
                .count();
            // A row may have a column's name as a value.
            (known * 2 > record.filled() || index == 0 && known > 1).then_some((known, index))
        };
        sample.records.iter().take(HEADER_RECORDS).enumerate().filter_map(count).rev().max_by_key(|(known, _)| *known)
    }

    /// Decides whether the table's first record has names, and which.
    fn read_header(
        &self,
        sample: &Sample<'_>,
        index: usize,
        first: &Record<'_>,
        found: &mut Detected,
    ) -> Result<(), IngestError> {
        let is_row = match self.given.header_rows {
            Some(rows) => rows == 0,
            None => {
                !self.names_only_columns(first)
                    && self.find_by_names(sample).is_none()
                    && is_row(sample, index, first, &mut found.notes)?
            }
        };
        if is_row {
            return self.name_by_position(first, found);
        }
        if self.given.header_rows.is_none()
            && let Some(second) = sample.records.get(index + 1).filter(|second| self.has_units(sample, index, second))
        {
            let detail =
                format!("{} below the names may be a row or a part of the header", Cell::Text(second.text).excerpt());
            return Err(IngestError::ambiguous(detail, "header_rows", [1, 2]));
        }
        // Only the header, or only the rows, end with a separator.
        let named = first.looks.iter().rposition(|look| *look != Look::Empty).map_or(0, |last| last + 1);
        let differs_by_padding = |row: &Record<'_>| {
            row.cells.len() != first.cells.len()
                && row.cells.len() >= named
                && row.looks.iter().skip(first.cells.len()).all(|look| *look == Look::Empty)
        };
        if sample.below(index).filter(|row| differs_by_padding(row)).count() * 2 > sample.below(index).count() {
            found.options.ragged.get_or_insert(true);
        }
        self.match_names(first, found);
        Ok(())
    }

    fn name_by_position(&self, first: &Record<'_>, found: &mut Detected) -> Result<(), IngestError> {
        let mut names: Vec<String> = (0..first.cells.len()).map(|place| format!("column{place}")).collect();
        let lacks =
            |table: &Table, name: &str| self.given.column_name(name).is_some_and(|name| table.column(name).is_none());
        if let Some(table) = self.table.filter(|table| names.iter().any(|name| lacks(table, name))) {
            if self.given.header_rows.is_none() {
                let detail =
                    "it has no header. Name its columns with `header=NAMES`, or if they are in the table's order";
                return Err(IngestError::ambiguous(detail.to_owned(), "header_rows", [0]));
            }
            for (name, column) in names.iter_mut().zip(&table.columns) {
                *name = format!("\"{}\"", column.name.replace('"', "\"\""));
            }
        }
        if self.given.header_rows.is_none() {
            let note = "it has no header, so its columns are numbered (`header=NAMES` names them; `header_rows=1` takes the first line)";
            found.notes.push(note.to_owned());
        }
        found.options.header = Some(names.join(","));
        Ok(())
    }

    /// Whether the record below the names at `index` looks like units, or like a rule.
    fn has_units(&self, sample: &Sample<'_>, index: usize, second: &Record<'_>) -> bool {
        if second.filled() == 0 || second.looks.iter().any(|look| look.is_value()) {
            return false;
        }
        let mut typed = sample.typed_columns(index + 1);
        if let (Some(table), Some(names)) = (self.table, sample.records.get(index)) {
            let column = |place: usize| table.column(names.cells.get(place)?.text.trim());
            typed.retain(|(place, _)| column(*place).is_some_and(|(_, column)| notation::is_numeric(&column.kind)));
        }
        let count = |look: Look| typed.iter().filter(|(place, _)| second.look(*place) == look).count();
        let is_rule = second.cells.iter().all(|cell| cell.text.is_empty() || cell.text.contains("---"));
        second.look(0) == Look::Empty && count(Look::Text) + count(Look::Missing) == second.filled()
            || self.table.is_none() && (is_rule || count(Look::Text) >= 2)
    }

    /// Renames columns that the table has in another spelling, such as `Order Id` for `order_id`.
    fn match_names(&self, header: &Record<'_>, found: &mut Detected) {
        let names = csv::names(&header.cells);
        let mut spellings = None;
        for (name, cell) in
            names.iter().zip(&header.cells).filter(|(name, _)| self.given.column_name(name) == Some(name))
        {
            if !cell.text.trim().is_empty() && !cell.text.contains(name.as_str()) {
                found.notes.push(format!("the header repeats a name: that column is called {name:?}"));
            }
            // Nobody sees them in a spreadsheet.
            let has_spaces =
                self.is_sheet && !name.trim().is_empty() && !names.iter().any(|other| other == name.trim());
            if has_spaces && self.table.is_none() && !name.contains('=') {
                found.options.rename.push(Pair { name: name.clone(), value: name.trim().to_owned() });
            }
            let Some(table) = self.table.filter(|table| table.column(name).is_none() && !name.contains('=')) else {
                continue;
            };
            let spellings: &Vec<_> = spellings.get_or_insert_with(|| {
                table.columns.iter().map(|column| (loosely(&column.name), &column.name)).collect()
            });
            let wanted = loosely(name);
            let mut alike = spellings.iter().filter(|(spelling, _)| *spelling == wanted).map(|(_, column)| *column);
            if let (Some(column), None) = (alike.next(), alike.next())
                && !names.iter().any(|other| other.eq_ignore_ascii_case(column))
            {
                found.notes.push(format!("{name:?} is loaded into the column {column:?}"));
                found.options.rename.push(Pair { name: name.clone(), value: column.clone() });
            }
        }
    }
}

/// A name without its case, and without what only separates its words.
fn loosely(name: &str) -> String {
    let letters =
        name.chars().map(local_number::narrow).filter(|next| !next.is_whitespace() && !"_-.()[]".contains(*next));
    letters.flat_map(char::to_lowercase).collect()
}
