//! The formats of query results.

use crate::format::Format;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ResultFormat {
    /// One object with the columns, the rows and a summary.
    Json,
    /// One row object per line.
    Ndjson,
    /// RFC 4180 with a header row.
    Csv,
    /// CSV with a byte order mark, in which no text can be taken for a formula.
    SpreadsheetCsv,
    /// An Arrow IPC stream.
    Arrow,
    Parquet,
    /// An Excel workbook with one sheet.
    Xlsx,
}

impl ResultFormat {
    /// One format per media type, in order of preference for clients that have none.
    pub const ALL: [Self; 6] = [Self::Json, Self::Ndjson, Self::Csv, Self::Arrow, Self::Parquet, Self::Xlsx];

    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json => Format::Json.media_type(),
            Self::Ndjson => Format::Ndjson.media_type(),
            Self::Csv | Self::SpreadsheetCsv => Format::Csv.media_type(),
            Self::Arrow => Format::Arrow.media_type(),
            Self::Parquet => Format::Parquet.media_type(),
            Self::Xlsx => "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::Csv | Self::SpreadsheetCsv => "text/csv; charset=utf-8; header=present",
            other => other.media_type(),
        }
    }

    /// The format with this media type, which is in lower case and without parameters.
    pub fn of_media_type(media_type: &str) -> Option<Self> {
        match media_type {
            "application/ndjson" | "application/jsonl" => Some(Self::Ndjson),
            "application/x-parquet" | "application/parquet" => Some(Self::Parquet),
            _ => Self::ALL.into_iter().find(|format| format.media_type() == media_type),
        }
    }

    pub fn of_extension(extension: &str) -> Option<Self> {
        match extension {
            "json" => Some(Self::Json),
            "ndjson" | "jsonl" => Some(Self::Ndjson),
            "csv" => Some(Self::Csv),
            "arrow" | "arrows" => Some(Self::Arrow),
            "parquet" => Some(Self::Parquet),
            "xlsx" => Some(Self::Xlsx),
            _ => None,
        }
    }
}
