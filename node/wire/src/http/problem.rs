//! Error responses.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An error as in RFC 9457, with a `code` that never changes its meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// Always `about:blank`. The field `code` distinguishes problems.
    #[serde(rename = "type", default)]
    pub kind: String,
    /// The standard phrase of the HTTP status.
    #[serde(default)]
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The stable error code, in `snake_case`.
    #[serde(default)]
    pub code: String,
    /// What happened, including the invalid part of the request.
    #[serde(default)]
    pub detail: String,
    /// How to solve the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The number of the invalid row, counted from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row: Option<u64>,
    /// The name of the invalid column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// The numbers of all invalid rows that were found, counted from 1, if there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_rows: Vec<u64>,
    /// If a file can be read in several ways: the query parameter that decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub option: Option<String>,
    /// The values of that parameter that fit the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
    /// The position of the error in the request's SQL, in bytes from its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// If only a part of the rows was written: the partitions that have stored their rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written_partitions: Vec<u32>,
    /// The partitions that have not stored their rows, or for which that is unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_partitions: Vec<u32>,
    /// The outcomes of a write that may be incomplete, the worst first. Each partition appears once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outcomes: Vec<WriteOutcome>,
    /// The `Idempotency-Key` with which the write can be repeated without writing any row twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// The request's `X-Request-Id`, which also appears in the server's logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

/// The outcome of a write for some partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WriteOutcome {
    /// The outcome.
    pub outcome: WriteState,
    /// Why the rows may not have been written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The partitions with this outcome.
    pub partitions: Vec<u32>,
}

/// Whether a partition has stored its rows of a write, ordered from the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WriteState {
    /// Unknown: no response arrived in time.
    Unknown,
    /// Some rows were written.
    PartlyWritten,
    /// No row was written, and repeating the same request will not help.
    Refused,
    /// No row was written. Repeating the request may succeed.
    NotWritten,
    /// All rows were written durably.
    Written,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, HTTP {})", self.detail, self.code, self.status)?;
        // Beside a key, the hint is about the HTTP header. Whoever prints this knows how to repeat the write.
        match self.hint.as_ref().filter(|_| self.idempotency_key.is_none()) {
            Some(hint) => write!(f, "; {hint}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_keeps_its_golden_text() {
        let problem = Problem {
            kind: "about:blank".to_owned(),
            title: "Unprocessable Content".to_owned(),
            status: 422,
            code: "bad_value".to_owned(),
            detail: "row 3, column \"delay\": \"abc\" is not INTEGER".to_owned(),
            row: Some(3),
            column: Some("delay".to_owned()),
            ..Problem::default()
        };
        let text = r#"{"type":"about:blank","title":"Unprocessable Content","status":422,"code":"bad_value","detail":"row 3, column \"delay\": \"abc\" is not INTEGER","row":3,"column":"delay"}"#;
        assert_eq!(serde_json::to_string(&problem).unwrap(), text);
        assert_eq!(serde_json::from_str::<Problem>(text).unwrap(), problem);
    }
}
