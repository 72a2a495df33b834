//! Describes DuckDB's operators for EXPLAIN ANALYZE, with the names that the user has given to tables and columns.

use std::time::Duration;

use raftduck_duckdb::{Operator, Profile};
use raftduck_model::meta::Meta;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{ColumnId, Table, TableId};

/// Projections are between nearly all operators, so they are left out unless they take this fraction of the time.
const PROJECTION_FRACTION: u32 = 20;
const STORED: &str = "stored ";

pub(super) struct OperatorLine {
    pub depth: usize,
    pub text: String,
    pub rows: u64,
    pub time: Duration,
}

/// A line for each operator, before those of its inputs.
pub(super) fn describe(profile: &Profile, catalog: &Meta) -> Vec<OperatorLine> {
    let operators = profile.operators();
    let least = operators.iter().map(|operator| operator.time).sum::<Duration>() / PROJECTION_FRACTION;
    // The depths of the operators above the current one that have a line.
    let (mut lines, mut above) = (Vec::new(), Vec::new());
    for (place, operator) in operators.iter().enumerate() {
        above.retain(|depth| *depth < operator.depth);
        if operator.kind == "PROJECTION" && operator.time <= least {
            continue;
        }
        // A filter right above a scan has its names for the columns.
        let input = operators.get(place + 1).filter(|next| operator.kind == "FILTER" && next.depth > operator.depth);
        let table = stored_table(input.unwrap_or(operator), catalog);
        let Operator { rows, time, .. } = *operator;
        lines.push(OperatorLine { depth: above.len(), text: text(operator, table), rows, time });
        above.push(operator.depth);
    }
    lines
}

/// The table whose rows, or deleted rows, the operator scans in a store's file.
fn stored_table<'a>(operator: &Operator, catalog: &'a Meta) -> Option<&'a Table> {
    let id = operator.details.get("Table")?.strip_prefix("store.main.")?.strip_prefix(['t', 'p'])?;
    catalog.tables.get(&TableId(id.parse().ok()?))
}

fn text(operator: &Operator, table: Option<&Table>) -> String {
    let detail = |name: &str| operator.details.get(name).map_or("", String::as_str);
    let list = |name: &str, separator: &str| {
        let is_hidden = |value: &&str| words(value).any(|word| HIDDEN_COLUMNS.contains(&word) || word == "_del");
        let values = detail(name).lines().filter(|value| !is_hidden(value));
        values
            .map(|value| with_column_names(&with_stored_expressions(value), table))
            .collect::<Vec<_>>()
            .join(separator)
    };
    let kind = operator.kind.to_lowercase().replace('_', " ");
    let (head, tail) = match operator.kind.as_str() {
        "TABLE_SCAN" => {
            let source = match (table, detail("Table").rsplit_once('.')) {
                (Some(table), _) if detail("Table").starts_with("store.main.p") => format!("{}, deleted", table.name),
                (Some(table), _) => table.name.clone(),
                (None, Some((_, name))) => name.to_owned(),
                (None, None) if detail("Function") == "RAFTDUCK_SOURCE" => "files".to_owned(),
                (None, None) if detail("Function").starts_with("RAFTDUCK") => "rows in memory".to_owned(),
                (None, None) => detail("Function").to_lowercase(),
            };
            let read = operator.rows_scanned.filter(|rows| *rows > 0).map(|rows| format!(" ({rows} rows read)"));
            let stored = detail("Projections").lines().map(with_stored_expressions);
            let stored = stored.filter(|value| value.starts_with(STORED)).map(|value| with_column_names(&value, table));
            let stored = String::from_iter(stored.map(|value| format!(", {}", value.trim_end_matches(".value"))));
            (format!("scan {source}{}{stored}", read.unwrap_or_default()), list("Filters", " AND "))
        }
        "INDEX_FILTER" => {
            let name = table.map_or("", |table| &table.name);
            (format!("index on {name} ({})", list("Key", ", ")), format!("skipped {} rows", detail("Skipped")))
        }
        "FILTER" => (kind, list("Expression", " AND ")),
        "PROJECTION" => (kind, list("Projections", ", ")),
        _ if !detail("Join Type").is_empty() => {
            (format!("{kind}, {}", detail("Join Type").to_lowercase().replace('_', " ")), list("Conditions", " AND "))
        }
        _ => (kind, list("Order By", ", ")),
    };
    if tail.is_empty() { head } else { format!("{head}: {tail}") }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The words of an expression, outside of its strings.
fn words(expression: &str) -> impl Iterator<Item = &str> {
    expression.split('\'').step_by(2).flat_map(|code| code.split(|character| !is_in_word(character)))
}

/// A store's file has the values of an indexed expression under the name `c0:hash:SQL`.
fn with_stored_expressions(expression: &str) -> String {
    let is_hash = |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let (mut shown, mut rest) = (String::new(), expression);
    while let Some((before, after)) = rest.split_once(':') {
        (shown, rest) = match after.split_once(':').filter(|(hash, _)| is_hash(hash)) {
            Some((_, sql)) => (shown + before.trim_end_matches(is_in_word) + STORED, sql),
            None => (shown + before + ":", after),
        };
    }
    shown + rest
}

/// A store's file has a column under its id, as `c0`.
fn with_column_names(expression: &str, table: Option<&Table>) -> String {
    let name = |word: &str| {
        let position = table?.position_of(ColumnId(word.strip_prefix('c')?.parse().ok()?))?;
        Some(table?.columns.get(position)?.name.as_str())
    };
    let rename = |piece: &str| {
        let (word, rest) = piece.split_at(piece.find(|character| !is_in_word(character)).unwrap_or(piece.len()));
        format!("{}{rest}", name(word).unwrap_or(word))
    };
    let pieces = expression.split('\'').enumerate().map(|(place, piece)| match place % 2 {
        0 => piece.split_inclusive(|character| !is_in_word(character)).map(rename).collect(),
        _ => piece.to_owned(),
    });
    pieces.collect::<Vec<String>>().join("'")
}

#[cfg(test)]
mod tests {
    use raftduck_model::{Column, ColumnType};

    use super::*;

    #[test]
    fn operators_have_the_users_names_and_nothing_that_is_hidden() {
        let columns = ["id", "city"].map(|name| Column::new(name, ColumnType::Varchar)).to_vec();
        let table = Table { id: TableId(7), name: "visits".to_owned(), columns, ..Table::default() };
        let operator = |depth, kind: &str, millis, details: &[(&str, &str)]| Operator {
            depth,
            kind: kind.to_owned(),
            details: details.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            rows_scanned: (kind == "TABLE_SCAN").then_some(millis),
            time: Duration::from_millis(millis),
            ..Operator::default()
        };
        let operators = [
            operator(0, "PROJECTION", 0, &[]),
            operator(1, "HASH_JOIN", 9, &[("Join Type", "RIGHT_SEMI"), ("Conditions", "a = b\nc = d")]),
            operator(2, "FILTER", 1, &[("Expression", "(c0 < c1)")]),
            operator(3, "TABLE_SCAN", 30, &[("Table", "store.main.t7"), ("Filters", "(_part <= 4)\n(c1 = 'c0 _idx')")]),
            operator(2, "PROJECTION", 0, &[]),
            operator(3, "PROJECTION", 20, &[("Projections", "md5(b)\nd")]),
            operator(4, "TABLE_SCAN", 0, &[("Function", "RAFTDUCK_SENT_ROWS")]),
        ];
        let lines = describe(&Profile(serde_json::to_vec(&operators).unwrap()), &[table].into_iter().collect());
        assert_eq!(
            Vec::from_iter(lines.iter().map(|line| (line.depth, line.text.as_str()))),
            [
                (0, "hash join, right semi: a = b AND c = d"),
                (1, "filter: (id < city)"),
                (2, "scan visits (30 rows read): (city = 'c0 _idx')"),
                (1, "projection: md5(b), d"),
                (2, "scan rows in memory"),
            ]
        );
    }
}
