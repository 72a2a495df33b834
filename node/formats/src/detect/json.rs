//! Tells JSON from CSV, and finds its rows.

use std::io::{BufRead, BufReader};

use serde::de::IgnoredAny;

use super::{Detected, HEAD_BYTES, Purpose, Request};
use crate::error::IngestError;
use crate::format::Format;
use crate::json_lines::JsonLines;
use crate::json_path::{Outline, outline};
use crate::records::TextFormat;
use crate::syntax::{end_of_line, end_of_lines};

/// How many bytes show how objects follow one another.
const SHAPE_BYTES: usize = 64 << 10;
/// How the names of fields begin that APIs put beside their rows.
const ENVELOPE: [&str; 24] = [
    "@", "_", "$", "code", "count", "crs", "cursor", "error", "has_more", "hasmore", "limit", "links", "meta", "next",
    "offset", "ok", "pag", "per_page", "prev", "schema", "status", "success", "total", "type",
];

/// Returns false if the text is not JSON.
pub(super) fn detect(head: &str, request: Request<'_>, found: &mut Detected) -> Result<bool, IngestError> {
    if request.format == Some(Format::Ndjson) && found.options.json_path.is_none() {
        // Each line is a row, which the client may leave out by its number.
        (found.format, found.text) = (Format::Ndjson, Some(TextFormat::Ndjson));
        return Ok(true);
    }
    let given = found.options.skip;
    let mut text = head.as_bytes().get(end_of_lines(head.as_bytes(), given.unwrap_or(0))..).unwrap_or_default();
    let mut comments = 0;
    while given.is_none() && matches!(text, [b'/', b'/', ..] | [b'#', ..] | [b'`', b'`', b'`', ..]) {
        (text, comments) = (text.get(end_of_line(text)..).unwrap_or_default(), comments + 1);
    }
    let text = text.trim_ascii_start();
    let is_json = match text {
        // Some databases write names as in `[a],[b]`.
        [b'[', rest @ ..] => {
            let first = || serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>().next();
            rest.trim_ascii_start().starts_with(b"{") || !matches!(first(), Some(Err(error)) if error.is_syntax())
        }
        _ => text.starts_with(b"{"),
    };
    let is_csv = found.options.separator.is_some() || request.table.is_some() && request.format == Some(Format::Csv);
    match request.format {
        None | Some(Format::Csv) if !is_json || is_csv && !text.starts_with(b"{\"") => return Ok(false),
        Some(Format::Csv) => {
            return Err(IngestError::File("the body is JSON, but its Content-Type is that of CSV".to_owned()));
        }
        _ => {}
    }
    if comments > 0 && head.starts_with("```") {
        return Err(IngestError::File(
            "it is JSON within a code fence of Markdown: remove the first and the last line".to_owned(),
        ));
    } else if comments > 0 {
        found.options.skip = Some(comments);
        found.notes.push(format!("the comment at the top is skipped (`skip={comments}`)"));
    }
    let shape = text.get(..SHAPE_BYTES).unwrap_or(text);
    let (format, lines) = match text.first() {
        _ if found.options.json_path.is_some() => (Format::Ndjson, TextFormat::Array),
        Some(b'[') => (Format::Json, TextFormat::Array),
        Some(b'{') if is_sql_answer(text) => (Format::Json, TextFormat::Answer),
        Some(b'{') => {
            let outline = outline(text);
            let (first, rest) = text.split_at(outline.end.unwrap_or(text.len()));
            let is_huge = outline.end.is_none() && head.len() > HEAD_BYTES / 4;
            if request.purpose == Purpose::Load && (is_huge || outline.end.is_some()) && rest.trim_ascii().is_empty() {
                unwrap(&outline, is_huge, request, found)?;
            }
            let is_broken_over_lines = first.contains(&b'\n') && serde_json::from_slice::<IgnoredAny>(first).is_ok();
            if is_broken_over_lines || spans_lines(shape) || shares_line(shape) {
                found.options.json_path.get_or_insert_with(|| ".".to_owned());
            }
            (Format::Ndjson, if found.options.json_path.is_some() { TextFormat::Array } else { TextFormat::Ndjson })
        }
        _ => (request.format.unwrap_or(Format::Ndjson), TextFormat::Ndjson),
    };
    (found.format, found.text) = (format, Some(lines));
    Ok(true)
}

/// Decides whether the only object of a file is a row, or has the rows in one of its fields.
fn unwrap(outline: &Outline, is_huge: bool, request: Request<'_>, found: &mut Detected) -> Result<(), IngestError> {
    let leads_to =
        |field: &str, path: &str| path.strip_prefix(field).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let (wrappers, others): (Vec<_>, Vec<_>) =
        outline.fields.iter().partition(|field| outline.arrays.iter().any(|path| leads_to(field, path)));
    let is_envelope = |field: &&String| ENVELOPE.iter().any(|word| field.to_ascii_lowercase().starts_with(word));
    let is_column = |field: &&String| request.table.is_some_and(|table| table.column(field).is_some());
    if wrappers.iter().any(is_column) {
        return Ok(());
    }
    let has_rows = is_huge
        || others.iter().all(is_envelope) && (request.table.is_some() || !request.is_literal())
        || request.table.is_some() && !others.iter().any(is_column);
    match outline.arrays.as_slice() {
        // As from data frames that are written by column.
        [] if request.table.is_none() && outline.fields.len() > 1 && outline.nested == outline.fields.len() => {
            found.notes.push("the object is one row; for several, write an array with one object for each".to_owned());
        }
        [] => {}
        [path, ..] if !has_rows => {
            found.notes.push(format!("the object is one row; `json_path={path}` loads the rows in that field instead"));
        }
        // The table refuses neither reading, so the wrong one would lose values silently.
        [path] if !is_huge && request.options.ignores_unknown() && others.iter().any(is_column) => {
            let detail = format!("the object may be one row, or have the rows in {path:?}");
            return Err(IngestError::ambiguous(detail, "json_path", [path.as_str(), "."]));
        }
        [path] => {
            found.notes.push(format!("the rows are those at `json_path={path}`; any other fields are not loaded"));
            found.options.json_path = Some(path.clone());
        }
        paths => {
            let choices = paths.iter().take(20).map(String::as_str).chain(["."]);
            return Err(IngestError::ambiguous(
                "several fields of the object have rows".to_owned(),
                "json_path",
                choices,
            ));
        }
    }
    Ok(())
}

/// Whether the text begins like a statement's answer in JSON, which the server converts to rows.
fn is_sql_answer(text: &[u8]) -> bool {
    if !text.get(1..).is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"columns\"")) {
        return false;
    }
    let text: String = String::from_utf8_lossy(text).split_whitespace().collect();
    text.starts_with(r#"{"columns":[{"name":"#) && text.contains(r#"}],"rows":["#)
}

/// Whether the first object continues after its first line.
fn spans_lines(text: &[u8]) -> bool {
    let text = text.trim_ascii_start();
    let end = text.iter().position(|byte| *byte == b'\n');
    let line = end.and_then(|end| text.get(..end)).unwrap_or_default().trim_ascii_end();
    matches!(line.last(), Some(b'{' | b'[' | b',' | b':'))
}

/// Whether another object follows the first one on its line.
fn shares_line(text: &[u8]) -> bool {
    let line = text.trim_ascii_start().split(|byte| *byte == b'\n').next().unwrap_or_default();
    let parts = BufReader::new(JsonLines::objects(line)).split(b'\n').map_while(Result::ok);
    parts.filter(|part| part.trim_ascii_start().starts_with(b"{")).nth(1).is_some()
}
