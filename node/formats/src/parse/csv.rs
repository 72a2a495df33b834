//! Parses the header and the rows of CSV.

use std::collections::HashSet;

use raftduck_model::limits;

use super::cell::Cell;
use super::{EXCLUDED, IngestError, RefusedRows, RowSink};
use crate::names::distinct;
use crate::options::ReadOptions;
use crate::repeated_header::RepeatedHeader;
use crate::syntax::{self, Field, Syntax, Tokenizer};

/// An empty line is a row with a NULL if there is one column; otherwise it is skipped.
pub(super) fn read(text: &str, options: &ReadOptions, rows: &mut impl RowSink) -> Result<(), IngestError> {
    let (names, mut records) = header(text, options).map_err(|reason| IngestError::Syntax { row: 0, reason })?;
    let places = names.iter().map(|name| rows.place(name, 0)).collect::<Result<Vec<_>, _>>()?;
    let mut known = HashSet::new();
    if let Some((_, name)) = places.iter().zip(&names).find(|(place, _)| **place != EXCLUDED && !known.insert(**place))
    {
        let reason = format!("the header has column {} twice", Cell::Text(name).excerpt());
        return Err(IngestError::Syntax { row: 0, reason });
    }
    rows.only(|place| known.contains(&place))?;
    let above = text.get(..text.len() - records.rest.len()).filter(|_| options.skip_headers == Some(true));
    let header = above.map(|above| RepeatedHeader::of(above, records.syntax()));
    let (mut refused, mut cells, mut headers) = (RefusedRows::default(), Vec::new(), 0);
    loop {
        headers += header.as_ref().map_or(0, |header| header.skip(&mut records));
        match read_row(&mut records, &mut cells, &places, options.ragged == Some(true), header.as_ref(), rows) {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => refused.add(error, rows)?,
        }
    }
    rows.skipped(records.empty_rows, headers);
    refused.settle()
}

/// The names of the columns, and the records below the header.
pub(crate) fn header<'a>(text: &'a str, options: &ReadOptions) -> Result<(Vec<String>, Tokenizer<'a>), String> {
    let (separator, start) = syntax::separator(text.as_bytes());
    let syntax = Syntax::of(options, separator);
    let mut records = Tokenizer::new(text.get(start..).unwrap_or_default(), syntax);
    let mut cells = Vec::new();
    match &options.header {
        Some(names) => cells = given_names(names, syntax.separator)?,
        None => _ = records.clone().next(&mut cells)?,
    }
    if cells.len() <= 1 && cells.iter().all(|only| only.text.trim().is_empty()) {
        return Err("the body has no header row with column names".to_owned());
    }
    if cells.len() > limits::COLUMNS {
        return Err(format!("the header has more than {} columns", limits::COLUMNS));
    }
    if options.header.is_none() && options.header_row_count() == 0 {
        cells.iter_mut().for_each(|cell| cell.text = "".into());
    }
    for _ in 0..options.header_row_count() {
        records.next(&mut Vec::new())?;
    }
    records.most = cells.len();
    Ok((names(&cells), records))
}

/// The cells of the option `header`, which has any usual separator, or the file's.
pub(crate) fn given_names(names: &str, separator: u8) -> Result<Vec<Field<'_>>, String> {
    let usual = syntax::separator(names.as_bytes()).0;
    let separator = if names.as_bytes().contains(&usual) { usual } else { separator };
    let mut cells = Vec::new();
    Tokenizer::new(names, Syntax::standard(separator)).next(&mut cells)?;
    Ok(cells)
}

/// The columns' names in a header. Pandas and R leave the name of row numbers empty. The column is then named by its
/// position, as in DuckDB.
pub(crate) fn names(cells: &[Field<'_>]) -> Vec<String> {
    let name = |(place, cell): (usize, &Field<'_>)| {
        let text: &str = if cell.quoted { &cell.text } else { cell.text.trim() };
        // A name can be as long as the body, and is copied several times. It stays too long for a column.
        if text.is_empty() { format!("column{place}") } else { text.chars().take(limits::NAME_BYTES + 1).collect() }
    };
    let names: Vec<String> = cells.iter().enumerate().map(name).collect();
    distinct(names.iter().map(String::as_str))
}

/// Parses the next row. Returns false at the end.
fn read_row<'a>(
    records: &mut Tokenizer<'a>,
    cells: &mut Vec<Field<'a>>,
    places: &[usize],
    is_ragged: bool,
    header: Option<&RepeatedHeader>,
    rows: &mut impl RowSink,
) -> Result<bool, IngestError> {
    let row = rows.row();
    if !records.next(cells).map_err(|reason| IngestError::Syntax { row, reason })? {
        return Ok(false);
    }
    if header.is_some_and(|header| header.has_names(cells)) {
        // This is no fault of one row: those below it would go into the wrong columns.
        let line = cells.iter().map(|cell| &*cell.text).collect::<Vec<_>>().join(",");
        return Err(IngestError::File(format!(
            "{} has the header's names in another order: load each of the joined files by itself, or set \
             `skip_headers=false` if it is a row",
            Cell::Text(&line).excerpt()
        )));
    }
    if cells.len() != places.len() {
        let is_lossless = cells.get(places.len()).is_none_or(|extra| extra.text.trim().is_empty());
        if !(is_ragged && is_lossless) {
            let found = if cells.len() > places.len() { "more".to_owned() } else { cells.len().to_string() };
            let advice = if is_lossless { "; `ragged=true` accepts that" } else { "" };
            let reason = format!("it has {found} cells, the header has {}{advice}", places.len());
            return Err(IngestError::Syntax { row, reason });
        }
        cells.resize(places.len(), Field { text: "".into(), quoted: false });
    }
    for (place, cell) in places.iter().zip(cells.iter()) {
        let value = match &*cell.text {
            "" if cell.quoted => Cell::EmptyQuotes,
            text if cell.quoted => Cell::Text(text),
            "" => Cell::Null,
            text => Cell::Unquoted(text),
        };
        rows.set(*place, value)?;
    }
    rows.end_row()?;
    Ok(true)
}
