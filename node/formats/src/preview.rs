//! The first rows of a file, as a table would store them.

use arrow::array::ArrayRef;
use arrow::util::display::array_value_to_string;
use raftduck_model::Table;

use crate::detect::Detected;
use crate::error::{IngestError, MemoryReserver};
use crate::input::Input;
use crate::parse::{MESSAGE_BYTES, read_within, reads_default};

pub const PREVIEW_ROWS: usize = 10;
/// Longer values are cut off.
const VALUE_CHARS: usize = 200;

/// The values of the first rows as text. `input` is a text, or Arrow that fits into memory.
///
/// # Errors
/// If the table would refuse these rows.
pub fn preview(
    input: &Input,
    found: &Detected,
    table: &Table,
    room: &MemoryReserver,
) -> Result<Vec<Vec<Option<String>>>, IngestError> {
    let ((format, body), options) = if found.text.is_some() {
        let mut chunks = found.chunks(input.reader()?).for_survey(found.is_partial);
        let Some(first) = chunks.next_chunk()? else { return Ok(Vec::new()) };
        let end = first.record_ranges().take(PREVIEW_ROWS).last().map_or(0, |last| last.end);
        (first.slice(0..end).body(), chunks.body_options())
    } else {
        ((found.format, input.bytes()?), found.options.clone())
    };
    // Defaults that only DuckDB can read are shown as NULL.
    let mut table = table.clone();
    for column in table.columns.iter_mut().filter(|column| !reads_default(column)) {
        (column.default, column.nullable) = (None, true);
    }
    let rows = read_within(format, &body, &options, &table, MESSAGE_BYTES, room)?;
    let text = |values: &ArrayRef, row: usize| {
        let text =
            values.is_valid(row).then(|| array_value_to_string(values, row).unwrap_or_else(|_| "…".to_owned()))?;
        Some(text.chars().take(VALUE_CHARS).chain(text.chars().nth(VALUE_CHARS).map(|_| '…')).collect())
    };
    Ok((0..rows.num_rows().min(PREVIEW_ROWS))
        .map(|row| rows.columns().iter().take(table.columns.len()).map(|values| text(values, row)).collect())
        .collect())
}
