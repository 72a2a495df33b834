//! Tells permanent refusals from transient failures, and finds their cause.

use object_store::RetryError;
use object_store::client::{HttpError, HttpErrorKind};
use reqwest::StatusCode;

use super::Bucket;
use crate::error::Error;
use crate::transport::{causes, element};

const MESSAGE_BYTES: usize = 600;

impl Bucket {
    pub(super) fn error(&self, error: object_store::Error) -> Error {
        let message = self.describe(&error);
        let code = message.split(':').next().unwrap_or_default();
        match (&error, status(&error).map(|status| status.as_u16())) {
            // A missing bucket must not look like an empty one.
            _ if matches!(code, "NoSuchBucket" | "ContainerNotFound") => Error::Invalid(message),
            _ if code == "NoSuchUpload" => Error::Unavailable(message),
            (object_store::Error::NotFound { .. }, _) => Error::not_found(),
            // This is also how Azure refuses to change an immutable blob, so the cause is kept.
            (_, Some(409)) => Error::Exists(message),
            (object_store::Error::AlreadyExists { .. }, _) => Error::exists(),
            (_, Some(401 | 403)) => Error::Denied(message),
            (_, Some(408 | 429 | 500 | 502..)) => Error::Unavailable(message),
            (_, Some(_)) => Error::Invalid(message),
            _ => match find::<HttpError>(&error).map(HttpError::kind) {
                Some(HttpErrorKind::InvalidRequest) => Error::Invalid(message),
                // A redirect without a target, with which S3 responds in the wrong region.
                None if is_of_request(&error) => Error::Invalid(message),
                _ => Error::Unavailable(message),
            },
        }
    }

    fn describe(&self, error: &object_store::Error) -> String {
        let mut text = error.to_string();
        if let Some(cause) = causes(error).last().map(ToString::to_string).filter(|cause| !text.contains(cause)) {
            text = format!("{text}: {cause}");
        }
        // The other elements of a server's answer can quote the request, with its session token.
        if let Some(code) = element(&text, "Code") {
            text = format!("{code}: {}", element(&text, "Message").unwrap_or_default());
        }
        let mut text = self.secrets.redact(text);
        text.truncate(text.floor_char_boundary(MESSAGE_BYTES));
        text
    }
}

/// The status of the last response, if the request got one.
pub(super) fn status(error: &object_store::Error) -> Option<StatusCode> {
    find::<RetryError>(error)?.status()
}

/// Whether a request has failed, with all its retries, rather than the body of a download.
pub(super) fn is_of_request(error: &object_store::Error) -> bool {
    find::<RetryError>(error).is_some()
}

fn find<T: std::error::Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}
