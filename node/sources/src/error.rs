//! Why a source cannot go on, by what has to happen next.

use std::fmt::Display;

use raftduck_control::{Code, Problem};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Another attempt may succeed.
    #[error("{0}")]
    Transient(String),
    /// The same, once another session has let go of a table.
    #[error("{0}")]
    Locked(String),
    /// A record or a file cannot be stored. It stops the source, unless that skips such records.
    #[error("{0}")]
    Invalid(String),
    /// The source stops until an admin resumes it.
    #[error("{0}")]
    Fatal(String),
    /// A statement or another gateway has changed the task since it was read.
    #[error("the source was changed meanwhile")]
    Superseded,
}

impl Error {
    pub(crate) fn transient(cause: impl Display) -> Self {
        Self::Transient(format!("{cause:#}"))
    }

    pub(crate) fn invalid(cause: impl Display) -> Self {
        Self::Invalid(format!("{cause:#}"))
    }

    pub(crate) fn fatal(cause: impl Display) -> Self {
        Self::Fatal(format!("{cause:#}"))
    }

    /// Says where it has happened.
    pub(crate) fn at(mut self, place: impl Display) -> Self {
        if let Self::Transient(text) | Self::Locked(text) | Self::Invalid(text) | Self::Fatal(text) = &mut self {
            *text = format!("{place}: {text}");
        }
        self
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        use Code::*;
        let detail = problem.body().detail.clone();
        match problem.code() {
            _ if problem.sqlstate() == "55P03" => Self::Locked(detail),
            NoSuchColumn => Self::Invalid(format!(
                "{detail}; add the column, or ALTER SOURCE … SET (exclude = 'NAME') or SET (ignore_unknown = true)"
            )),
            AmbiguousFile | BadBody | BadStatement | BadValue | DuplicateKey | TooLarge | UnsupportedMediaType => {
                Self::Invalid(detail)
            }
            BadRequest | BadTable | ColumnExists | Forbidden | NotSupported | TableExists => Self::Fatal(detail),
            _ => Self::Transient(detail),
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::Transient(_) | Error::Locked(_) => Code::LocationUnavailable,
            Error::Invalid(_) | Error::Fatal(_) => Code::BadStatement,
            Error::Superseded => Code::Conflict,
        };
        Self::new(code, error.to_string())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::transient(error)
    }
}

impl From<tokio::time::error::Elapsed> for Error {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::transient("the server does not respond")
    }
}

impl From<bytes::TryGetError> for Error {
    fn from(_: bytes::TryGetError) -> Self {
        Self::invalid("a message ends too early")
    }
}
