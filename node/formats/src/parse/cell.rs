//! A single value as text, before its type is known.

use raftduck_model::ColumnType;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Cell<'a> {
    /// JSON's `null`, or an empty CSV cell.
    Null,
    Bool(bool),
    /// A JSON number as it was written.
    Number(&'a str),
    /// A JSON string, unescaped, or a CSV cell in quotes.
    Text(&'a str),
    /// A CSV cell without quotes.
    Unquoted(&'a str),
    /// The CSV cell `""`. Programs that write every cell in quotes also write it for a missing value.
    EmptyQuotes,
    /// A JSON array or object as it was written.
    Json(&'a str),
}

/// How much of a value error messages quote.
const EXCERPT_CHARS: usize = 60;

impl Cell<'_> {
    /// The value of the cell in a column, whose type may not be known yet. Spaces around an unquoted cell only count in
    /// text columns, and `""` is a value only where an empty text is one.
    pub(crate) fn in_column(self, kind: Option<&ColumnType>) -> Self {
        match self {
            Cell::EmptyQuotes if matches!(kind, Some(ColumnType::Varchar | ColumnType::Blob)) => Cell::Text(""),
            Cell::EmptyQuotes if matches!(kind, Some(ColumnType::Enum(labels)) if labels.iter().any(String::is_empty)) => {
                Cell::Text("")
            }
            Cell::EmptyQuotes => Cell::Null,
            Cell::Unquoted(text)
                if matches!(kind, Some(ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_))) =>
            {
                Cell::Text(text)
            }
            Cell::Unquoted(text) => match text.trim() {
                "" => Cell::Null,
                value => Cell::Text(value),
            },
            other => other,
        }
    }

    /// The value for an error message: shortened, and with quotes if it is text.
    pub(crate) fn excerpt(&self) -> String {
        let cut = |text: &str| match text.char_indices().nth(EXCERPT_CHARS) {
            Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
            None => text.to_owned(),
        };
        match self {
            Cell::Null => "NULL".to_owned(),
            Cell::Bool(value) => value.to_string(),
            Cell::Number(text) | Cell::Json(text) => cut(text),
            Cell::Text(text) | Cell::Unquoted(text) => format!("{:?}", cut(text)),
            Cell::EmptyQuotes => "\"\"".to_owned(),
        }
    }
}
