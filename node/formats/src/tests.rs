//! Loads whole files as the gateway does and in chunks as the command line does, and expects the same rows.

mod archives;
mod dialects;
mod unknown;
mod values;

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::util::display::array_value_to_string;
use bytes::Bytes;
use raftduck_model::{Column, Distribution, SchemaVersion, Table, TableId};

use super::*;

pub(crate) fn table(columns: &[(&str, &str)]) -> Table {
    let column = |(name, text): &(&str, &str)| {
        let kind = text.trim_end_matches(" NOT NULL");
        let (kind, default) =
            kind.split_once(" DEFAULT ").map_or((kind, None), |(kind, text)| (kind, Some(text.to_owned())));
        Column {
            nullable: !text.ends_with(" NOT NULL"),
            default,
            ..Column::new((*name).to_owned(), kind.parse().unwrap())
        }
    };
    let columns = columns.iter().map(column).collect();
    Table {
        id: TableId(1),
        name: "t".to_owned(),
        version: SchemaVersion(1),
        columns,
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

pub(crate) fn texts(rows: &RecordBatch) -> Vec<String> {
    let text = |column: &ArrayRef, row| {
        if column.is_null(row) { "NULL".to_owned() } else { array_value_to_string(column, row).unwrap() }
    };
    (0..rows.num_rows())
        .map(|row| rows.columns().iter().map(|column| text(column, row)).collect::<Vec<_>>().join("|"))
        .collect()
}

fn room() -> MemoryReserver {
    Arc::new(|_| Ok(()))
}

/// The columns of the table that a body creates.
pub(crate) fn infer(format: Format, body: &Bytes) -> Result<Vec<Column>, IngestError> {
    let body = Body::exact(format, body.clone(), ReadOptions::default());
    let table = body.new_table()?;
    body.read(&table, MESSAGE_BYTES, &room()).map(|_| table.columns)
}

/// Options as in a query string.
fn options(query: &str) -> ReadOptions {
    let mut options = ReadOptions::default();
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .for_each(|(name, value)| options.set(name, value).unwrap());
    options
}

/// Loads into a table with these columns, or into a new one. Returns the new table's columns and the rows, and the notes.
fn load(file: &[u8], columns: &str, query: &str) -> Result<(String, String), IngestError> {
    let files =
        unpack(Input::Memory(file.to_vec().into()), &options(query), &mut Storage::in_memory(16 << 20, room()))?;
    let body = Body::new(files.clone(), None, options(query));
    let given: Vec<_> = columns.split(", ").filter_map(|column| column.split_once(' ')).collect();
    let table = if given.is_empty() { body.new_table()? } else { table(&given) };
    let (rows, notes) = body.read(&table, MESSAGE_BYTES, &room())?;
    // This is also how a load is repeated, once the table exists.
    let mut in_chunks = Vec::new();
    for file in files.iter().filter(|file| file.content == Content::Text) {
        let found = detect(file, Request { threads: 2, ..Request::new(&options(query), Some(&table)) }).unwrap();
        let (mut chunks, mut sent) = (found.chunks(file.input.reader()?), ReadOptions::default());
        chunks.body_options().pairs().iter().for_each(|(name, value)| sent.set(name, value).unwrap());
        while let Some(chunk) = chunks.next_chunk()? {
            let (format, bytes) = chunk.body();
            let rows = read_within(format, &bytes, &sent, &table, MESSAGE_BYTES, &room()).unwrap();
            assert_eq!(rows.num_rows(), chunk.record_ranges().count());
            in_chunks.extend(texts(&rows));
        }
    }
    assert!(files[0].content != Content::Text || in_chunks == texts(&rows), "{:?}", String::from_utf8_lossy(file));
    let types: Vec<_> = table.columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
    let types = if given.is_empty() { types.join(", ") + ": " } else { String::new() };
    Ok((types + &texts(&rows).join(" / "), notes.join("\n")))
}

/// Each case is a file, the table's columns, options, and the rows. Text after `!` is expected in the notes, or without
/// any rows in the error.
fn check<F: AsRef<[u8]>>(cases: &[(F, &str, &str, &str)]) {
    let wrong = cases.iter().filter_map(|(file, columns, query, expected)| {
        let (rows, said) = expected.split_once('!').unwrap_or((expected, ""));
        let found = load(file.as_ref(), columns, query).unwrap_or_else(|error| (String::new(), error.to_string()));
        let file: String = String::from_utf8_lossy(file.as_ref()).chars().take(100).collect();
        (found.0 != rows.trim_end() || !found.1.contains(said))
            .then(|| format!("{file:?} {query}\n  {found:?}\n  not {expected}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}
