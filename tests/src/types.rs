//! All types of DuckDB with example values, and the documentation's table of them.

use std::collections::HashMap;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use arrow::ipc::reader::StreamReader;
use raftduck_model::ColumnType;
use raftduck_model::column::TypeError;
use raftduck_model::ident::quote;
use raftduck_wire::client::Client;
use raftduck_wire::http::{SqlRequest, media};
use serde_json::value::RawValue;

/// Further extreme values, in addition to those that DuckDB lists: a name and two SQL expressions each.
const EXTREME_VALUES: [(&str, &str, &str); 14] = [
    ("float nan", "'nan'::FLOAT", "'-inf'::FLOAT"),
    ("float least", "'1e-45'::FLOAT", "'-0.0'::FLOAT"),
    ("double nan", "'nan'::DOUBLE", "'inf'::DOUBLE"),
    ("double least", "'5e-324'::DOUBLE", "'-0.0'::DOUBLE"),
    ("double digits", "0.1::DOUBLE + 0.2::DOUBLE", "123456789012345680000::DOUBLE"),
    ("date infinity", "'infinity'::DATE", "'-infinity'::DATE"),
    ("date year 0", "'0001-12-31 (BC)'::DATE", "'10000-01-01'::DATE"),
    ("timestamp infinity", "'infinity'::TIMESTAMP", "'-infinity'::TIMESTAMP"),
    ("timestamp before 1970", "'1969-12-31 23:59:59.999999'::TIMESTAMP", "'0044-03-15 (BC) 12:00:00'::TIMESTAMP"),
    ("interval signs", "INTERVAL '-1 month' + INTERVAL '1 microsecond'", "INTERVAL '-1 day' - INTERVAL '25 hours'"),
    ("interval greatest", "INTERVAL '178956970 years 7 months 2147483647 days'", "INTERVAL '2562046:59:59.999999'"),
    ("text empty", "''", "'NULL'"),
    ("text quoted", "' \"a'', {b}: [c] \\ '", "chr(13) || chr(10) || chr(9) || chr(1) || ','"),
    ("blob empty", "''::BLOB", "'\\x00\\xFF,\"'::BLOB"),
];

#[derive(Debug)]
pub struct Column {
    pub name: String,
    /// The type, as DuckDB writes it.
    pub kind: String,
    /// An SQL expression for the value in a line.
    value: String,
    /// An SQL expression for the value as a table can store it.
    held: String,
}

/// All types, with three lines of values each: the least, the greatest and NULL.
#[derive(Debug)]
pub struct AllTypes {
    pub columns: Vec<Column>,
}

impl AllTypes {
    pub async fn read(client: &Client) -> Result<Self> {
        let more = EXTREME_VALUES
            .map(|(name, least, greatest)| (name, format!("CASE line WHEN 1 THEN {least} WHEN 2 THEN {greatest} END")));
        let items: Vec<String> = more.iter().map(|(name, value)| format!("{value} AS {}", quote(name))).collect();
        let sql = format!("SELECT * EXCLUDE (line), {} FROM {TYPES}", items.join(", "));
        let answer = client.query(&SqlRequest::new(sql)).await.context("asking for all types")?;
        let column = |column: raftduck_wire::http::ColumnInfo| {
            let (name, kind) = (column.name, column.kind);
            let made = more.iter().find(|(more, _)| *more == name);
            let value = made.map_or_else(|| quote(&name).into_owned(), |(_, sql)| sql.clone());
            let (value, held) = match kind.as_str() {
                // The extreme values are refused, which another test checks.
                "HUGEINT" => (format!("{value} // 2"), format!("{value} // 2")),
                // Tables do not store digits below a microsecond.
                "TIMESTAMP_NS" => (value.clone(), format!("CAST({value} AS VARCHAR)")),
                kind if kind.starts_with("MAP(") => (value.clone(), format!("map_entries({value})")),
                _ => (value.clone(), value),
            };
            Column { name, kind, value, held }
        };
        Ok(Self { columns: answer.columns.into_iter().map(column).collect() })
    }

    /// A SELECT of `first` and of every type's value, for which `?` stands in the expression `within`.
    pub fn select(&self, first: &str, within: &str) -> String {
        let item = |column: &Column| format!("{} AS {}", within.replace('?', &column.value), quote(&column.name));
        let items: Vec<String> = self.columns.iter().map(item).collect();
        format!("SELECT {first}, {} FROM {TYPES}", items.join(", "))
    }

    /// A SELECT of the line number and of each value's text after a cast to the type of its table column. `kinds` has
    /// the types of all columns, including the two that precede those of the types.
    pub fn texts(&self, held: &str, kinds: &[String]) -> String {
        let item = |(column, kind): (&Column, &String)| {
            format!("CAST(CAST({} AS {kind}) AS VARCHAR)", held.replace('?', &column.held))
        };
        let items: Vec<String> = self.columns.iter().zip(kinds.iter().skip(2)).map(item).collect();
        format!("SELECT line, {} FROM {TYPES}", items.join(", "))
    }
}

/// DuckDB's types, with a number for each line.
const TYPES: &str = "(SELECT row_number() OVER () AS line, * FROM test_all_types()) AS types";

/// A text as an SQL literal. Literals cannot contain NUL.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''").replace('\0', "' || chr(0) || '"))
}

/// The error if a table cannot have a column of this type.
pub fn type_error(kind: &str) -> Option<TypeError> {
    kind.parse::<ColumnType>().err()
}

/// The documentation's table: for each kind of type, how its greatest value is written.
pub async fn table(client: &Client, source: &AllTypes, table: &str) -> Result<String> {
    let sql = format!("{} WHERE line = 2", source.select("line", "?"));
    // The text of each value, since a number may have more digits than a double.
    let json = client.bytes(&SqlRequest::new(sql.clone()), media::JSON).await?;
    let json: HashMap<String, Box<RawValue>> = serde_json::from_slice(&json).context("reading the answer")?;
    let rows = json.get("rows").context("an answer without rows")?.get();
    let [json] = serde_json::from_str::<[Vec<Box<RawValue>>; 1]>(rows).context("reading the one row")?;
    let arrow = client.bytes(&SqlRequest::new(sql), media::ARROW).await?;
    let schema = StreamReader::try_new(arrow.as_ref(), None)?.schema();
    let held = client.table(table).await?.columns;

    let mut page = String::from("| DuckDB's type | in a table | in JSON | in Arrow |\n|---|---|---|---|\n");
    let mut seen = Vec::new();
    for (place, column) in source.columns.iter().enumerate() {
        let kind = one_of_each(&column.kind);
        if seen.contains(&kind) {
            continue;
        }
        let value = json.get(place + 1).context("a value is missing")?.get();
        let arrow = schema.fields().get(place + 1).context("a field is missing")?.data_type();
        let whole = arrow.to_string();
        let arrow = if arrow.is_nested() { whole.split('(').next().unwrap_or(&whole) } else { whole.as_str() };
        let held = match type_error(&column.kind) {
            // Inference picks other types for these.
            None if column.kind.parse().is_ok_and(|kind: ColumnType| kind.is_extended()) => column.kind.clone(),
            None => held.get(place + 2).context("a column is missing")?.kind.clone(),
            Some(TypeError::Unsupported { advice, .. }) => format!("refused: {advice}"),
            Some(error) => format!("refused: {error}"),
        };
        let cell = |text: &str| text.replace('|', "\\|");
        writeln!(page, "| `{kind}` | {} | `{}` | `{}` |", cell(&held), cell(&excerpt(value)), cell(arrow))?;
        seen.push(kind);
    }
    Ok(page)
}

/// One name for all types of a kind, such as enumerations, decimals or lists.
fn one_of_each(kind: &str) -> String {
    let name = kind.split('(').next().unwrap_or(kind);
    match kind.rfind('[') {
        Some(bracket) if kind.ends_with(']') => {
            if kind.get(bracket..) == Some("[]") { "T[]" } else { "T[n]" }.to_owned()
        }
        _ if kind.contains('(') => format!("{name}(…)"),
        _ => kind.to_owned(),
    }
}

fn excerpt(text: &str) -> String {
    const CHARS: usize = 60;
    match text.char_indices().nth(CHARS) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

const BEGIN: &str = "<!-- written by the test `types` -->\n";
const END: &str = "<!-- end -->";

/// Compares a page's table with the generated one. With `RAFTDUCK_BLESS=1`, writes it instead.
pub fn compare(page: &Path, table: &str) -> Result<()> {
    let text = std::fs::read_to_string(page).with_context(|| format!("reading {}", page.display()))?;
    let Some((before, (old, after))) =
        text.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?)))
    else {
        bail!("{} has no markers for the table", page.display());
    };
    if std::env::var_os("RAFTDUCK_BLESS").is_some() {
        return std::fs::write(page, format!("{before}{BEGIN}{table}{END}{after}")).context("writing the page");
    }
    ensure!(old == table, "{} is out of date; RAFTDUCK_BLESS=1 updates it:\n{table}", page.display());
    Ok(())
}
