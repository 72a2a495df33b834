//! Prints results as a table that is no wider than the screen.
//!
//! The layout is like that of DuckDB's shell: names and types on top, numbers aligned to the right, and long values
//! cut. If not all columns fit, those in the middle are left out. Of a long result, only the first and the last rows
//! are shown.

use comfy_table::{Cell, CellAlignment, ContentArrangement, Table, presets};
use raftduck_terminal::{cells, escape_chars};
use raftduck_wire::http::{ColumnInfo, SqlAnswer};
use serde_json::Value;

/// The maximum width of a column if others need space, in characters.
const MAX_COLUMN_WIDTH: usize = 40;
/// The width that a column needs besides its text: two spaces and a line.
const COLUMN_FRAME: usize = 3;
/// Marks omitted columns and cut values.
const ELLIPSIS: &str = "…";

/// How much of a result is shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Screen {
    /// The line's width in characters. None if the output is not a terminal.
    pub(super) width: Option<u16>,
    /// The most rows of a result. None for all.
    pub(super) rows: Option<usize>,
}

/// The result as a table, without a summary line.
pub(super) fn table(answer: &SqlAnswer, screen: Screen) -> Table {
    let rows = shown_rows(answer, screen.rows);
    let columns = shown_columns(&answer.columns, &rows, screen.width);
    let mut table = Table::new();
    table.load_style(presets::UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(screen.width.unwrap_or(u16::MAX)).set_truncation_indicator(ELLIPSIS);
    let cell = |column: &Option<usize>, text: &dyn Fn(usize) -> String| match column {
        Some(place) => Cell::new(text(*place)).set_alignment(alignment(&answer.columns[*place])),
        None => Cell::new(ELLIPSIS),
    };
    let head = |place: usize| cells([&answer.columns[place].name, &answer.columns[place].kind]).join("\n");
    table.set_header(columns.iter().map(|column| cell(column, &head)));
    for row in rows {
        let mut line = comfy_table::Row::from(
            columns
                .iter()
                .map(|column| cell(column, &|place| row.map_or_else(|| "·".to_owned(), |row| text(row.get(place)))))
                .collect::<Vec<_>>(),
        );
        line.max_height(1);
        table.add_row(line);
    }
    table
}

/// Whether the table leaves out columns that do not fit.
pub(super) fn omits_columns(answer: &SqlAnswer, screen: Screen) -> bool {
    shown_columns(&answer.columns, &shown_rows(answer, screen.rows), screen.width).contains(&None)
}

/// Each value on a line of its own, after its column's name. There is an empty line between rows.
pub(super) fn lines(answer: &SqlAnswer, most: Option<usize>) -> String {
    let names = cells(answer.columns.iter().map(|column| &column.name));
    let width = names.iter().map(|name| name.chars().count()).max().unwrap_or_default();
    let line = |(name, value): (&String, &Value)| format!("{name:>width$} = {}\n", text(Some(value)));
    let row = |row: Option<&Vec<Value>>| match row {
        Some(row) => names.iter().zip(row).map(line).collect(),
        None => format!("{ELLIPSIS}\n"),
    };
    shown_rows(answer, most).into_iter().map(row).collect::<Vec<String>>().join("\n")
}

pub(super) fn markdown(answer: &SqlAnswer) -> String {
    let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
    let escaped = |text: String| escape_markdown(&text);
    let names = cells(answer.columns.iter().map(|column| &column.name));
    let mut out = line(names.into_iter().map(escaped).collect());
    let rules = answer.columns.iter().map(|column| match alignment(column) {
        CellAlignment::Right => "---:".to_owned(),
        _ => "---".to_owned(),
    });
    out.push_str(&line(rules.collect()));
    for row in &answer.rows {
        out.push_str(&line(row.iter().map(|value| escaped(text(Some(value)))).collect()));
    }
    out
}

/// Escapes what Markdown takes for markup within a table's cell.
fn escape_markdown(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        match character {
            // Entities, since not every dialect accepts a backslash before these.
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '&' => escaped.push_str("&amp;"),
            '\n' | '\r' => escaped.push(' '),
            // Within a word, as in `user_id`, an underscore is not emphasis.
            '_' if text[..at].ends_with(char::is_alphanumeric) && text[at + 1..].starts_with(char::is_alphanumeric) => {
                escaped.push('_');
            }
            '\\' | '|' | '`' | '*' | '_' | '~' | '[' | ']' | '$' => escaped.extend(['\\', character]),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// A value as text: NULL, text without quotes, and anything else as in JSON. Control characters are escaped for the
/// terminal.
fn text(value: Option<&Value>) -> String {
    let text = match value {
        None | Some(Value::Null) => "NULL".to_owned(),
        Some(Value::String(text)) => text.replace(['\n', '\r'], "␤").replace('\t', " "),
        Some(other) => other.to_string(),
    };
    escape_chars(&text, char::is_control)
}

fn alignment(column: &ColumnInfo) -> CellAlignment {
    let kind = column.kind.as_str();
    let number = kind.ends_with("INT")
        || kind.starts_with("DECIMAL")
        || ["INTEGER", "UINTEGER", "FLOAT", "DOUBLE"].contains(&kind);
    if number { CellAlignment::Right } else { CellAlignment::Left }
}

/// The first and the last rows, with `None` for those between them.
fn shown_rows(answer: &SqlAnswer, most: Option<usize>) -> Vec<Option<&Vec<Value>>> {
    let rows = &answer.rows;
    match most {
        Some(most) if rows.len() > most => {
            // If the server truncated the result, the last rows here are not the result's last ones.
            let last = if answer.truncated { 0 } else { most / 2 };
            let first = most - last;
            let tail = rows.iter().skip(rows.len() - last);
            rows.iter().take(first).map(Some).chain([None]).chain(tail.map(Some)).collect()
        }
        _ => rows.iter().map(Some).collect(),
    }
}

/// The columns that fit, with `None` for omitted ones. The first and the last columns stay.
fn shown_columns(columns: &[ColumnInfo], rows: &[Option<&Vec<Value>>], width: Option<u16>) -> Vec<Option<usize>> {
    let all = (0..columns.len()).map(Some).collect();
    let Some(width) = width.map(usize::from) else { return all };
    let wanted: Vec<usize> = columns
        .iter()
        .enumerate()
        .map(|(place, column)| {
            let values = rows.iter().flatten().map(|row| text(row.get(place)).chars().count());
            let head = column.name.chars().count().max(column.kind.chars().count());
            COLUMN_FRAME + values.chain([head]).max().unwrap_or(0).min(MAX_COLUMN_WIDTH)
        })
        .collect();
    if wanted.iter().sum::<usize>() < width {
        return all;
    }
    let (mut left, mut right) = (Vec::new(), Vec::new());
    let mut room = width.saturating_sub(1 + COLUMN_FRAME + 1);
    let (mut next, mut last) = (0, columns.len());
    while next < last {
        let from_left = left.len() <= right.len();
        let place = if from_left { next } else { last - 1 };
        // One column is always shown, and comfy-table cuts its values.
        if wanted[place] > room && !left.is_empty() {
            break;
        }
        room = room.saturating_sub(wanted[place]);
        if from_left {
            left.push(Some(place));
            next += 1;
        } else {
            right.push(Some(place));
            last -= 1;
        }
    }
    if next < last {
        left.push(None);
    }
    left.into_iter().chain(right.into_iter().rev()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answer(columns: &[(&str, &str)], rows: Vec<Vec<Value>>) -> SqlAnswer {
        let columns =
            columns.iter().map(|(name, kind)| ColumnInfo { name: (*name).to_owned(), kind: (*kind).to_owned() });
        serde_json::from_value(json!({
            "columns": columns.collect::<Vec<_>>(), "row_count": rows.len(), "rows": rows,
            "is_partial": false, "total_nodes": 3, "responding_nodes": 3, "elapsed_ms": 1.0,
        }))
        .unwrap()
    }

    #[test]
    fn names_types_and_values_stand_in_columns() {
        let answer = answer(
            &[("city", "VARCHAR"), ("n", "BIGINT")],
            vec![vec![json!("Köln"), json!(7)], vec![json!(null), json!(1234)]],
        );
        let table = table(&answer, Screen { width: Some(80), rows: Some(40) }).to_string();
        let expected = "\
┌─────────┬────────┐
│ city    ┆      n │
│ VARCHAR ┆ BIGINT │
╞═════════╪════════╡
│ Köln    ┆      7 │
│ NULL    ┆   1234 │
└─────────┴────────┘";
        assert_eq!(table, expected);
        assert_eq!(markdown(&answer), "| city | n |\n| --- | ---: |\n| Köln | 7 |\n| NULL | 1234 |\n");
    }

    #[test]
    fn markdown_escapes_markup_in_names_and_values() {
        for (text, escaped) in [
            ("<b>x</b> &lt;", "&lt;b&gt;x&lt;/b&gt; &amp;lt;"),
            ("![a](b) `c` *d* ~e~", r"!\[a\](b) \`c\` \*d\* \~e\~"),
            (r"_user_id_ \|", r"\_user_id\_ \\\|"),
            ("-1.5", "-1.5"),
        ] {
            let table = markdown(&answer(&[(text, "VARCHAR")], vec![vec![json!(text)]]));
            assert_eq!(table, format!("| {escaped} |\n| --- |\n| {escaped} |\n"));
        }
    }

    #[test]
    fn a_row_with_many_columns_is_shown_line_by_line() {
        let mut answer = answer(&[("n", "BIGINT"), ("city", "VARCHAR")], vec![vec![json!(7), json!("Köln")]]);
        assert_eq!(lines(&answer, Some(40)), "   n = 7\ncity = Köln\n");
        answer.rows = vec![answer.rows[0].clone(); 5];
        assert_eq!(lines(&answer, Some(2)).matches("Köln\n\n").count(), 1);
    }

    #[test]
    fn control_characters_are_escaped() {
        let answer = answer(&[("a\u{1b}[2J", "VARCHAR")], vec![vec![json!("\u{1b}[2J")], vec![json!(["\u{9b}2J"])]]);
        let screen = Screen { width: Some(80), rows: Some(40) };
        for text in [table(&answer, screen).to_string(), markdown(&answer)] {
            assert!(text.contains(r"a\u{1b}[2J") || text.contains(r"a\\u{1b}\[2J"), "{text}");
            assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
        }
    }

    #[test]
    fn no_line_is_wider_than_the_screen() {
        let names: Vec<String> = (0..50).map(|column| format!("column_{column}")).collect();
        let columns: Vec<_> = names.iter().map(|name| (name.as_str(), "VARCHAR")).collect();
        let answer = answer(&columns, vec![vec![json!("x".repeat(500)); 50]]);
        for width in [20, 40, 80, 200] {
            let table = table(&answer, Screen { width: Some(width), rows: Some(40) });
            let widest = table.lines().map(|line| line.chars().count()).max().unwrap();
            assert!(widest <= usize::from(width), "{widest} of {width}\n{table}");
            assert!(table.to_string().contains("column_0"), "{table}");
            assert!(omits_columns(&answer, Screen { width: Some(width), rows: Some(40) }));
        }
        assert!(!omits_columns(&answer, Screen { width: None, rows: None }));
    }

    #[test]
    fn a_long_result_shows_its_first_and_its_last_rows() {
        let mut answer = answer(&[("n", "BIGINT")], (0..1000).map(|n| vec![json!(n)]).collect());
        let screen = Screen { width: Some(80), rows: Some(4) };
        let text = table(&answer, screen).to_string();
        let has = |text: &str, number: &str| text.lines().any(|line| line.ends_with(&format!(" {number} │")));
        assert!(has(&text, "1") && has(&text, "998") && !has(&text, "500"), "{text}");
        answer.truncated = true;
        let text = table(&answer, screen).to_string();
        assert!(has(&text, "3") && !has(&text, "999"), "{text}");
    }
}
