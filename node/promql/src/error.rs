//! Why a query has no answer.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text or the times are wrong, whatever the samples. Prometheus answers with 400.
    #[error("{0}")]
    Invalid(String),
    /// The query cannot be evaluated. Prometheus answers with 422.
    #[error("{0}")]
    Execution(String),
    /// The evaluation would pass a limit.
    #[error("{0}")]
    TooLarge(String),
    #[error("the query was cancelled")]
    Cancelled,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn same_labels() -> Self {
        Self::Execution("vector cannot contain metrics with the same labelset".into())
    }
}

/// The start of a user's text, in quotes, for a message.
pub(crate) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(100) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
