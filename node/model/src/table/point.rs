//! What identifies a point of line protocol in a table: as in InfluxDB, its time and its tags.
//!
//! Tags and string fields are both text. The column's comment tells them apart, since every release stores, dumps and
//! restores that. Text of an unknown role counts as a tag, so different points are never merged.

use super::{Column, Table};
use crate::column::ColumnType;

pub const TIME_COLUMN: &str = "time";
/// The nanoseconds that a TIMESTAMP cuts off.
pub const NANOS_COLUMN: &str = "_nanos";
pub const TAG_COMMENT: &str = "tag";
pub const FIELD_COMMENT: &str = "field";

/// The comment that a stored column lacks. Once a tag, a column stays one, and a user's own comment stays too.
pub fn missing_comment<'a>(stored: &Column, sent: &'a Column) -> Option<&'a str> {
    match (stored.comment.as_deref(), sent.comment.as_deref()) {
        (None, role) | (Some(FIELD_COMMENT), role @ Some(TAG_COMMENT)) if stored.kind == ColumnType::Varchar => role,
        _ => None,
    }
}

/// The positions of the columns that identify a point. `sent` has the columns of a request.
pub fn key(table: &Table, sent: &Table) -> Vec<usize> {
    if !table.primary_key.is_empty() {
        return table.primary_key_positions();
    }
    let identifies = |position: usize, column: &Column| {
        let roles = [Some(column), sent.column(&column.name).map(|(_, sent)| sent)];
        let is = |role| roles.iter().flatten().any(|column| column.comment.as_deref() == Some(role));
        let is_time = [TIME_COLUMN, NANOS_COLUMN].iter().any(|name| column.name.eq_ignore_ascii_case(name));
        let takes_text =
            matches!(column.kind, ColumnType::Varchar | ColumnType::Enum(_) | ColumnType::Uuid | ColumnType::Date);
        let is_tag = is(TAG_COMMENT) || takes_text && !is(FIELD_COMMENT) && !column.is_computed();
        // A row cannot move to another partition.
        is_time || is_tag && !column.kind.is_nested() || table.key() == Some(position)
    };
    table.columns.iter().enumerate().filter(|(at, column)| identifies(*at, column)).map(|(at, _)| at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_identifies_a_point_unless_it_is_known_to_be_only_a_field() {
        let text = |name: &str, role: Option<&str>| Column {
            comment: role.map(str::to_owned),
            ..Column::new(name, ColumnType::Varchar)
        };
        let (tag, field) = (Some(TAG_COMMENT), Some(FIELD_COMMENT));
        let columns = vec![
            Column::new("time", ColumnType::Timestamp),
            Column::new("number", ColumnType::Double),
            text("unknown", None),
            text("sent_as_field", None),
            text("field", field),
            text("both", tag),
        ];
        let sent = Table { columns: vec![text("sent_as_field", field), text("both", field)], ..Table::default() };
        assert_eq!(key(&Table { columns, ..Table::default() }, &sent), [0, 2, 5]);
        for (stored, sent, expected) in
            [(None, field, field), (field, tag, tag), (tag, field, None), (Some("mine"), tag, None)]
        {
            assert_eq!(missing_comment(&text("a", stored), &text("a", sent)), expected);
        }
    }
}
