//! Why an operation failed.

pub type Result<T> = std::result::Result<T, Error>;

/// Each variant has a whole message for people, without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A setting, path or range is wrong, or the server refuses the request as it is.
    #[error("{0}")]
    Invalid(String),
    /// The location's setting or its server forbids it.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Exists(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// Whether the storage has refused, so that the same request would fail again.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::Denied(_) | Self::Exists(_))
    }

    pub(crate) fn not_found() -> Self {
        Self::NotFound("it does not exist".to_owned())
    }

    pub(crate) fn exists() -> Self {
        Self::Exists("it exists already".to_owned())
    }

    /// Puts what the error is about before its message.
    pub(crate) fn about(mut self, subject: &str) -> Self {
        let (Self::Invalid(message)
        | Self::Denied(message)
        | Self::NotFound(message)
        | Self::Exists(message)
        | Self::Unavailable(message)) = &mut self;
        *message = format!("{subject}: {message}");
        self
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        use std::io::ErrorKind as Kind;
        match error.kind() {
            Kind::NotFound => Self::not_found(),
            Kind::PermissionDenied | Kind::ReadOnlyFilesystem => Self::Denied(error.to_string()),
            Kind::NotADirectory | Kind::IsADirectory | Kind::InvalidFilename => Self::Invalid(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}
