//! Tells titles, the header and rows apart by what their cells look like, where no table's names help.

use super::sample::{Look, Record, Sample};
use super::survey::Survey;
use super::{Detected, Request};
use crate::error::IngestError;
use crate::parse::cell::Cell;
use crate::syntax::Field;

/// Among how many records the header is looked for.
pub(super) const HEADER_RECORDS: usize = 100;

/// What a record has above the columns of values.
#[derive(Default)]
struct Heading {
    /// Cells of another kind than the values below them. In a pivot table, these are dates.
    names: usize,
    /// Years above other numbers.
    years: usize,
    values: usize,
}

impl Heading {
    fn of(sample: &Sample<'_>, index: usize, record: &Record<'_>) -> Self {
        let (mut heading, rows) = (Self::default(), sample.below(index));
        let has_years = |place| rows.clone().filter(|row| row.is_year(place)).count() * 2 >= rows.clone().count();
        for (place, below) in sample.typed_columns(index) {
            match record.look(place) {
                Look::Empty | Look::Missing => {}
                look if look != below => heading.names += 1,
                _ if record.is_year(place) && !has_years(place) => heading.years += 1,
                _ => heading.values += 1,
            }
        }
        heading
    }

    fn is_header(&self) -> bool {
        self.names + self.years > self.values
    }
}

fn has_values(record: &Record<'_>) -> bool {
    record.looks.iter().any(|look| look.is_value())
}

/// Whether the table's first record is a row. If it is only probably the header, `notes` say so.
pub(super) fn is_row(
    sample: &Sample<'_>,
    index: usize,
    first: &Record<'_>,
    notes: &mut Vec<String>,
) -> Result<bool, IngestError> {
    let (heading, line) = (Heading::of(sample, index, first), Cell::Text(first.text).excerpt());
    // Pandas numbers its columns from 0, and people number months or hours.
    let numbers: Vec<i32> = first.cells.iter().filter_map(|cell| cell.text.trim().parse().ok()).collect();
    let is_count = numbers.len() > 1
        && numbers.len() == first.looks.iter().filter(|look| look.is_value()).count()
        && numbers.windows(2).all(|pair| matches!(pair, [one, next] if one.checked_add(1) == Some(*next)));
    if !has_values(first) || heading.is_header() || is_count && heading.names > 0 {
        if heading.values > 0 || heading.names == 0 && heading.years < 2 && is_like_rows(sample, index, first) {
            notes.push(format!("{line} is taken for the header; if it is a row, set `header=NAMES`"));
        }
        return Ok(false);
    }
    // A code such as `09S` above numbers looks like a name, but names do not recur in their columns.
    if heading.values + recurring_words(sample, index, first) > 4 * heading.names && !is_count {
        return Ok(true);
    }
    let detail = format!("{line} may be a row, whose columns `header=NAMES` can name, or the header");
    Err(IngestError::ambiguous(detail, "header_rows", [0, 1]))
}

/// The number of a record's words that most rows below have in the same column.
fn recurring_words(sample: &Sample<'_>, index: usize, first: &Record<'_>) -> usize {
    let recurs = |(place, word): &(usize, &Field<'_>)| {
        let has_it = |row: &&Record<'_>| row.cells.get(*place).is_some_and(|cell| cell.text == word.text);
        first.look(*place) == Look::Text && sample.below(index).filter(has_it).count() * 2 > sample.below(index).count()
    };
    first.cells.iter().enumerate().filter(recurs).count()
}

/// Whether a cell recurs below, or is unusual as a name.
fn is_like_rows(sample: &Sample<'_>, index: usize, first: &Record<'_>) -> bool {
    let recurs = |row: &Record<'_>| {
        row.cells.iter().zip(&first.cells).any(|(cell, name)| !name.text.is_empty() && cell.text == name.text)
    };
    first.text.contains(|next: char| next.is_ascii_digit() || matches!(next, '@' | '/'))
        || sample.below(index).any(recurs)
}

/// The index of the table's first record. Titles and details above it have fewer cells than the header, or a blank line
/// below them.
pub(super) fn find_by_shape(sample: &Sample<'_>) -> Result<usize, IngestError> {
    let is_header = |index: usize, record: &Record<'_>| Heading::of(sample, index, record).is_header();
    let is_remark = |(index, record): &(usize, &Record<'_>)| {
        let precedes_names =
            || sample.below(*index).next().is_some_and(|next| next.is_comment() || is_header(index + 1, next));
        let is_no_row = || record.cells.len() != sample.width || record.text.starts_with("# ") && precedes_names();
        record.filled() == 0 || record.is_comment() && is_no_row()
    };
    let mut records = sample.records.iter().enumerate().skip_while(is_remark).take(HEADER_RECORDS);
    let Some((mut best, mut above)) = records.next() else { return Ok(0) };
    // Whether anything like a row stands below the best record so far.
    let (mut fullest, mut has_rows) = (above.filled(), false);
    for (index, record) in records {
        let is_fuller = record.filled() > fullest;
        let is_words = record.looks.iter().all(|look| matches!(look, Look::Text | Look::Empty));
        let is_title = above.filled() == 1 && (above.look(0) != Look::Empty || sample.width > 2);
        let is_narrow = above.cells.len() + 1 < sample.width;
        // Details such as `Account,123` may be as full as the header.
        let ends_details = record.follows_blank
            && is_words
            && record.filled() >= fullest
            && (has_values(above) || above.filled() < record.filled());
        let begins_table = record.cells.len().abs_diff(sample.width) <= 1
            && ((ends_details || is_fuller && !has_rows) && is_header(index, record)
                || is_fuller && (is_title || is_narrow) && record.follows_blank
                || is_fuller && is_words && above.cells.len() > 1 && (is_narrow || is_title && sample.width > 2));
        // Details begin with their label.
        let skips_rows =
            || sample.records.iter().take(index).skip(best + 1).any(|row| row.filled() > 1 && row.look(0).is_value());
        if begins_table && skips_rows() {
            let detail = format!("another table seems to begin in line {}", record.line + 1);
            return Err(IngestError::ambiguous(detail, "skip", [above.line, record.line]));
        } else if begins_table {
            (best, above, has_rows) = (index, record, false);
        } else if is_fuller
            && is_title
            && (is_words || is_narrow)
            && sample.below(best).all(|row| row.cells.len() == sample.width)
        {
            let detail = format!("{} may be the header or a title", Cell::Text(above.text).excerpt());
            return Err(IngestError::ambiguous(detail, "skip", [above.line, record.line]));
        } else {
            has_rows |= record.cells.len() == sample.width && record.filled() > 2 && has_values(record);
        }
        fullest = fullest.max(record.filled());
    }
    Ok(best)
}

/// Decides about the repetitions of the header, which the survey has skipped. Returns whether they are rows.
pub(super) fn are_repetitions_rows(
    survey: &Survey<'_>,
    request: Request<'_>,
    found: &mut Detected,
) -> Result<bool, IngestError> {
    let count = survey.repeated_headers;
    if request.options.skip_headers.is_some() || count == 0 {
        found.options.skip_headers = request.options.skip_headers;
        return Ok(false);
    }
    // One column of text may well have its own name as a value.
    let text_column = survey.columns.first().filter(|only| survey.columns.len() == 1 && !only.is_typed());
    let note = match text_column {
        None => format!("lines that repeat the header are skipped: {count} (`skip_headers=false` loads them as rows)"),
        Some(_) if request.is_literal() => {
            format!("lines that repeat the header are loaded as rows: {count} (`skip_headers=true` skips them)")
        }
        Some(only) => {
            let detail = format!("the line {:?} occurs again, and may be a repeated header or a row", only.name);
            return Err(IngestError::ambiguous(detail, "skip_headers", [true, false]));
        }
    };
    found.notes.push(note);
    found.options.skip_headers = Some(text_column.is_none());
    Ok(text_column.is_some())
}
