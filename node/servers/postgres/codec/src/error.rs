//! Errors as PostgreSQL's clients see them.

use std::fmt::Display;
use std::io;

use pgwire::error::PgWireError;
use pgwire::messages::response::ErrorResponse;

/// The codes of the errors that this server raises itself, under PostgreSQL's names for them.
pub mod sqlstate {
    pub const SUCCESSFUL_COMPLETION: &str = "00000";
    pub const WARNING: &str = "01000";
    pub const CONNECTION_FAILURE: &str = "08006";
    pub const PROTOCOL_VIOLATION: &str = "08P01";
    pub const FEATURE_NOT_SUPPORTED: &str = "0A000";
    pub const NUMERIC_VALUE_OUT_OF_RANGE: &str = "22003";
    pub const CHARACTER_NOT_IN_REPERTOIRE: &str = "22021";
    pub const INVALID_PARAMETER_VALUE: &str = "22023";
    pub const INVALID_TEXT_REPRESENTATION: &str = "22P02";
    pub const INVALID_BINARY_REPRESENTATION: &str = "22P03";
    pub const BAD_COPY_FILE_FORMAT: &str = "22P04";
    pub const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";
    pub const IN_FAILED_SQL_TRANSACTION: &str = "25P02";
    pub const IDLE_IN_TRANSACTION_SESSION_TIMEOUT: &str = "25P03";
    pub const INVALID_SQL_STATEMENT_NAME: &str = "26000";
    pub const INVALID_AUTHORIZATION_SPECIFICATION: &str = "28000";
    pub const INVALID_CURSOR_NAME: &str = "34000";
    pub const INVALID_CATALOG_NAME: &str = "3D000";
    pub const SYNTAX_ERROR: &str = "42601";
    pub const DUPLICATE_COLUMN: &str = "42701";
    pub const UNDEFINED_COLUMN: &str = "42703";
    pub const DATATYPE_MISMATCH: &str = "42804";
    pub const UNDEFINED_TABLE: &str = "42P01";
    pub const DUPLICATE_CURSOR: &str = "42P03";
    pub const DUPLICATE_PREPARED_STATEMENT: &str = "42P05";
    pub const OUT_OF_MEMORY: &str = "53200";
    pub const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
    pub const OBJECT_NOT_IN_PREREQUISITE_STATE: &str = "55000";
    pub const QUERY_CANCELED: &str = "57014";
    pub const ADMIN_SHUTDOWN: &str = "57P01";
    pub const IDLE_SESSION_TIMEOUT: &str = "57P05";
    pub const INTERNAL_ERROR: &str = "XX000";
}

/// Longer texts are cut off, since they may quote what the client sent.
const FIELD_CHARS: usize = 8 << 10;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug)]
pub struct Error {
    pub sqlstate: &'static str,
    pub message: String,
    /// The place in the statement, in bytes.
    pub offset: Option<usize>,
    /// Whether the connection ends.
    pub is_fatal: bool,
    /// The optional fields of the response, by their codes.
    fields: Vec<(u8, String)>,
}

impl Error {
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        Self { sqlstate, message: message.into(), offset: None, is_fatal: false, fields: Vec::new() }
    }

    pub fn protocol(message: impl Into<String>) -> Self {
        Self::new(sqlstate::PROTOCOL_VIOLATION, message)
    }

    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
    }

    pub fn limit(message: impl Into<String>) -> Self {
        Self::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
    }

    pub fn internal(cause: impl Display) -> Self {
        Self::new(sqlstate::INTERNAL_ERROR, cause.to_string())
    }

    pub fn cancelled() -> Self {
        Self::new(sqlstate::QUERY_CANCELED, "canceling statement due to user request")
    }

    /// Drivers know this error by its text or its routine, and prepare the statement again.
    pub fn result_type_changed() -> Self {
        Self::unsupported("cached plan must not change result type").with(b'R', "RevalidateCachedQuery".to_owned())
    }

    pub fn fatal(self) -> Self {
        Self { is_fatal: true, ..self }
    }

    pub fn at(self, offset: usize) -> Self {
        Self { offset: Some(offset), ..self }
    }

    /// For an error in a part of a text that begins at `start`. A part that was generated has no place.
    pub fn shifted(self, start: impl Into<Option<usize>>) -> Self {
        Self { offset: self.offset.zip(start.into()).map(|(offset, start)| offset + start), ..self }
    }

    /// Turns the offset in `sql` into the position that clients get, which counts characters from 1.
    pub fn located_in(mut self, sql: &str) -> Self {
        match self.offset.take().and_then(|offset| sql.get(..offset)) {
            Some(before) => self.with(b'P', (before.chars().count() + 1).to_string()),
            None => self,
        }
    }

    pub fn hint(self, hint: impl Into<String>) -> Self {
        self.with(b'H', hint.into())
    }

    pub fn column(self, name: &str) -> Self {
        self.with(b'c', name.to_owned())
    }

    pub fn detail(self, detail: String) -> Self {
        self.with(b'D', detail)
    }

    /// Says where the error happened. A later call goes in front.
    pub fn context(self, context: String) -> Self {
        self.with(b'W', context)
    }

    fn with(mut self, code: u8, text: String) -> Self {
        match self.fields.iter_mut().find(|(known, _)| *known == code) {
            Some((_, earlier)) => *earlier = format!("{text}, {earlier}"),
            None => self.fields.push((code, text)),
        }
        self
    }

    pub fn into_response(self) -> ErrorResponse {
        let severity = if self.is_fatal { "FATAL" } else { "ERROR" };
        ErrorResponse::new(self.into_fields(severity))
    }

    pub fn into_fields(self, severity: &str) -> Vec<(u8, String)> {
        let required = [(b'S', severity), (b'V', severity), (b'C', self.sqlstate), (b'M', &self.message)];
        let fields = required.into_iter().chain(self.fields.iter().map(|(code, text)| (*code, text.as_str())));
        fields.map(|(code, text)| (code, c_string(&format!("{text:.FIELD_CHARS$}")))).collect()
    }
}

/// A text for a field that ends at a zero byte.
pub fn c_string(text: &str) -> String {
    text.replace('\0', "\\0")
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(sqlstate::CONNECTION_FAILURE, error.to_string()).fatal()
    }
}

impl From<PgWireError> for Error {
    fn from(error: PgWireError) -> Self {
        Self::protocol(error.to_string()).fatal()
    }
}
