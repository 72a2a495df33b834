//! The formats of rows in requests.

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Format {
    /// An array of row objects, one row object, or a statement's result.
    Json,
    /// One row object per line.
    Ndjson,
    /// RFC 4180 with a header row. An empty cell is NULL. In a text column, a quoted one is empty text.
    Csv,
    /// An Arrow IPC stream.
    Arrow,
    Parquet,
}

impl Format {
    pub const ALL: [Self; 5] = [Self::Json, Self::Ndjson, Self::Csv, Self::Arrow, Self::Parquet];

    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Ndjson => "application/x-ndjson",
            Self::Csv => "text/csv",
            Self::Arrow => "application/vnd.apache.arrow.stream",
            Self::Parquet => "application/vnd.apache.parquet",
        }
    }

    /// The format of a body with this media type, which is in lower case and without parameters.
    pub fn of_media_type(media_type: &str) -> Option<Self> {
        match media_type {
            // NDJSON has no registered media type, and clients send these too.
            "application/ndjson" | "application/jsonl" => Some(Self::Ndjson),
            // Parquet's media type was registered late, so clients also send these.
            "application/x-parquet" | "application/parquet" => Some(Self::Parquet),
            _ => Self::ALL.into_iter().find(|format| format.media_type() == media_type),
        }
    }
}
