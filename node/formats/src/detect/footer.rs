//! Finds lines below the last row of CSV: a total, or remarks. A row that is merely cut off is no footer.

use super::Detected;
use super::sample::Look;
use super::survey::Survey;
use crate::encoding;
use crate::error::IngestError;
use crate::options::Decimal;
use crate::parse::cell::Cell;
use crate::parse::local_number;
use crate::records::TextFormat;
use crate::syntax::{Field, Syntax, Tokenizer, end_of_line, start_of_footer};

const TOTALS: [&str; 14] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "totaal",
    "totale",
    "total général",
    "итого",
    "合计",
    "合計",
];
/// The most lines of remarks.
const REMARKS: u16 = 10;

/// Returns whether there is a footer.
pub(super) fn detect(survey: &Survey<'_>, is_literal: bool, found: &mut Detected) -> Result<bool, IngestError> {
    let is_open = survey.is_complete && found.options.skip_footer.is_none() && survey.columns.len() > 1;
    let Some((TextFormat::Csv(syntax), last)) = survey.last.as_ref().filter(|_| is_open).map(|last| (last.text, last))
    else {
        return Ok(false);
    };
    let text = encoding::lossy(&last.data, found.options.encoding.filter(|charset| charset.0.is_single_byte()));
    let tail = Tail { text: &text, syntax, survey, is_literal };
    let mut lines = tail.remarks();
    if let Some((above, line, cells)) = tail.line(lines + 1) {
        let row = Cell::Text(line).excerpt();
        match tail.is_total(above, &cells, lines) {
            Total::No => {}
            Total::Yes => lines += 1,
            Total::Unlikely => {
                found.notes.push(format!("{row} is loaded as a row; if it is a total, set `skip_footer={}`", lines + 1))
            }
            Total::Likely => {
                return Err(IngestError::ambiguous(
                    format!("{row} may be a row or a total"),
                    "skip_footer",
                    [lines, lines + 1],
                ));
            }
        }
    }
    let Some((_, line, _)) = tail.line(lines).filter(|_| lines > 0) else { return Ok(false) };
    found
        .notes
        .push(format!("the lines below the table are skipped (`skip_footer={lines}`): {}", Cell::Text(line).excerpt()));
    found.options.skip_footer = Some(lines);
    Ok(true)
}

enum Total {
    No,
    Unlikely,
    Likely,
    Yes,
}

/// The last chunk of a file.
struct Tail<'a> {
    text: &'a str,
    syntax: Syntax,
    survey: &'a Survey<'a>,
    is_literal: bool,
}

impl<'a> Tail<'a> {
    /// The text above a line, counted from the end, the line, and its cells.
    fn line(&self, number: u16) -> Option<(&'a str, &'a str, Vec<Field<'a>>)> {
        let (above, rest) =
            self.text.split_at_checked(start_of_footer(self.text.as_bytes(), number, self.syntax.separator))?;
        let line = rest.get(..end_of_line(rest.as_bytes()))?.trim_end_matches(['\r', '\n']);
        let mut cells = Vec::new();
        Tokenizer::new(line, self.syntax).next(&mut cells).ok()?;
        // It could be the end of a cell of several lines.
        let is_record = !rest.contains('"')
            || cells.iter().all(|cell| cell.quoted || !cell.text.contains('"'))
                && rest.matches('"').count().is_multiple_of(2);
        (is_record && !above.trim().is_empty()).then_some((above, line, cells))
    }

    /// Whether a word cannot be a value of this column, since all others are numbers or dates.
    fn takes_no_words(&self, place: usize, footer: u16) -> bool {
        self.survey.columns.get(place).is_some_and(|column| match column.target {
            Some(_) => column.is_typed(),
            None => !self.is_literal && column.words <= footer.into() && column.values > column.words + 1,
        })
    }

    /// The number of last lines that cannot be rows, and that a blank line or their beginning marks as remarks.
    fn remarks(&self) -> u16 {
        let mut remarks = 0;
        for number in 1..=REMARKS {
            let Some((above, line, cells)) = self.line(number) else { break };
            let is_alone = cells.iter().skip(1).all(|cell| cell.text.trim().is_empty());
            let is_no_row = cells.len() < self.survey.columns.len() || is_alone && self.takes_no_words(0, number + 1);
            if !is_no_row || cells.first().is_some_and(|first| Look::of(&first.text) != Look::Text) {
                break;
            }
            let follows_blank = above.lines().next_back().is_some_and(|line| self.syntax.is_blank(line.as_bytes()));
            let is_count = line.starts_with('(') && line.ends_with(')');
            if follows_blank || remarks + 1 == number && (is_count || line.starts_with("```") || line == "\x1a") {
                remarks = number;
            }
        }
        remarks
    }

    fn is_total(&self, above: &str, cells: &[Field<'_>], remarks: u16) -> Total {
        let is_label = |cell: &Field<'_>| {
            cell.text.len() < 40 && TOTALS.contains(&cell.text.trim().trim_end_matches(':').to_lowercase().as_str())
        };
        let mut filled = cells.iter().enumerate().filter(|(_, cell)| !cell.text.trim().is_empty());
        let Some((label, _)) = filled.next().filter(|(_, cell)| is_label(cell)) else { return Total::No };
        if self.takes_no_words(label, remarks + 1) {
            return Total::Yes;
        }
        let number = |cell: &Field<'_>, mark| local_number::standard(&cell.text, mark)?.parse::<f64>().ok();
        // What is left of each number, with either decimal mark, after the rows are subtracted.
        let marks = |(place, cell)| {
            [Decimal::Point, Decimal::Comma]
                .map(|mark| Some((place, mark, number(cell, mark).filter(|sum| *sum != 0.0)?)))
        };
        let mut rests: Vec<_> = filled.flat_map(marks).flatten().collect();
        let (mut rows, mut row, mut count) = (Tokenizer::new(above, self.syntax), Vec::new(), 0);
        while rows.next(&mut row) != Ok(false) {
            if row.get(label).is_some_and(is_label) {
                return Total::No;
            }
            count += 1;
            rests.iter_mut().for_each(|(place, mark, rest)| {
                *rest -= row.get(*place).and_then(|cell| number(cell, *mark)).unwrap_or(0.0)
            });
        }
        let has_gaps = cells.iter().any(|cell| cell.text.is_empty());
        let is_sum = |of: usize| count > 1 && rests.iter().any(|(place, _, rest)| *place == of && rest.abs() < 0.005);
        let sums = rests.iter().filter(|(place, ..)| is_sum(*place)).count();
        // The rows of earlier chunks are not summed.
        let is_unsummed = count + 1 + u64::from(remarks) < self.survey.rows;
        let is_likely = sums > 0 && sums == rests.len() || has_gaps && (sums > 0 || is_unsummed);
        if is_likely && !self.is_literal { Total::Likely } else { Total::Unlikely }
    }
}
