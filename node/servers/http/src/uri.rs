//! Parses the path and the query string of a request.

use axum::extract::{FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use percent_encoding::{percent_decode, percent_decode_str};
use raftduck_control::Problem;
use serde::de::DeserializeOwned;

use super::{HttpError, bad};

/// The names in a path, unescaped.
pub struct Names<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Names<T> {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let read = Path::from_request_parts(parts, state).await;
        read.map(|path| Self(path.0))
            .map_err(|error| bad(format!("the path names nothing that can be: {error}")).into())
    }
}

/// The parameters of a query string.
pub fn query<T: DeserializeOwned>(request: &Request) -> Result<T, Problem> {
    // `Query` would replace invalid UTF-8, and so run another query than the one that was written.
    if percent_decode_str(request.uri().query().unwrap_or_default()).decode_utf8().is_err() {
        return Err(bad("the query string is not UTF-8: write ü as %C3%BC, not %FC"));
    }
    let read = Query::<T>::try_from_uri(request.uri());
    read.map(|Query(read)| read).map_err(|error| bad(format!("the query string: {error}")))
}

/// The names and values of a form or a query string, in which a name may be repeated.
pub fn form_pairs(encoded: &[u8]) -> impl Iterator<Item = Result<(String, String), Problem>> {
    encoded.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(|pair| {
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        Ok((form_text(parts.next().unwrap_or_default())?, form_text(parts.next().unwrap_or_default())?))
    })
}

fn form_text(encoded: &[u8]) -> Result<String, Problem> {
    let spaced: Vec<u8> = encoded.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    String::from_utf8(percent_decode(&spaced).collect())
        .map_err(|_| bad("a parameter is not UTF-8: write ü as %C3%BC, not %FC"))
}
