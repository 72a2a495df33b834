//! Problems as responses.

use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use raftduck_control::{Code, Problem};
use raftduck_wire::http::plain::Failure;
use raftduck_wire::http::{self, media};
use serde::Serialize;

/// The error of a handler.
#[derive(Debug)]
pub struct HttpError(pub Problem);

impl<E> From<E> for HttpError
where
    Problem: From<E>,
{
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl HttpError {
    /// The response's body with the request's id. `plain` selects the format of the plain endpoints.
    pub(crate) fn naming(self, id: &str, plain: bool) -> Vec<u8> {
        let body = http::Problem { request_id: Some(id.to_owned()), ..self.0.body().clone() };
        if plain { text(&Failure::from(body)) } else { text(&body) }
    }

    /// The response of a plain endpoint, without the request's id.
    pub fn plain(self) -> Response {
        let body = text(&Failure::from(self.0.body().clone()));
        self.into_response().map(|_| body.into())
    }
}

/// Serialises a problem. It contains only text and numbers, so this cannot fail.
fn text(problem: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(problem).unwrap_or_default()
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let problem = self.0.abridged();
        let mut response = (problem.code().status(), text(problem.body())).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media::PROBLEM));
        if let Some(wait) = problem.retry_delay() {
            // The header's unit is whole seconds.
            headers.insert(header::RETRY_AFTER, HeaderValue::from(wait.as_millis().div_ceil(1000).max(1) as u64));
        }
        if problem.code() == Code::Unauthorized {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The middleware that counts problems and adds the request's id reads it from here.
        response.extensions_mut().insert(problem);
        response
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::StatusCode;

    use super::*;

    #[test]
    fn a_problem_is_sent_with_its_headers() {
        let response = HttpError(Problem::busy("later").retry_after(Duration::from_millis(1200))).into_response();
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[header::RETRY_AFTER], "2");
        assert_eq!(response.headers()[header::CONTENT_TYPE], media::PROBLEM);
        let response = HttpError(Problem::new(Code::Unauthorized, "who")).into_response();
        assert_eq!(response.headers()[header::WWW_AUTHENTICATE], "Bearer");
    }

    /// A request may contain a name of several megabytes, and thousands of clients may not read the errors about them.
    #[test]
    fn a_problem_with_a_long_name_is_short() {
        let long = "é".repeat(1 << 20);
        let response =
            HttpError(Problem::new(Code::BadRequest, long.clone()).hint(long.clone()).column(long)).into_response();
        let problem = response.extensions().get::<Problem>().unwrap().clone();
        assert!(problem.body().detail.starts_with("éé") && problem.body().detail.ends_with("é…"));
        assert!(HttpError(problem).naming("1", false).len() < 32 << 10);
    }
}
