//! Logs requests that fail before the core has begun to run them, or to write their rows.

use axum::extract::{MatchedPath, Request};
use axum::http::{Method, Uri};
use percent_encoding::percent_decode_str;
use raftduck_control::{Bearer, Code, Problem, Refused};
use raftduck_wire::http::{path, plain};

use super::App;

/// What the log says of a request.
pub(super) struct RequestLine {
    method: Method,
    uri: Uri,
    route: Option<MatchedPath>,
    is_of_other_protocol: bool,
}

impl RequestLine {
    pub(super) fn of(request: &Request, is_of_other_protocol: bool) -> Self {
        let route = request.extensions().get().cloned();
        Self { method: request.method().clone(), uri: request.uri().clone(), route, is_of_other_protocol }
    }

    /// Of requests without rows or SQL, only forbidden ones are logged: a missing key, for one, is an ordinary answer.
    pub(super) fn log(&self, app: &App, bearer: &Bearer, problem: &Problem) {
        let route = self.route.as_ref().map_or("", MatchedPath::as_str);
        let is_plain = plain::path::ALL.contains(&route) && route != plain::path::COMMAND;
        let has_rows_or_sql = self.is_of_other_protocol || is_plain || matches!(route, path::SQL | path::STATEMENTS);
        // The query string is left out, since some senders put their password there.
        let path = self.uri.path();
        if route == path::ROWS {
            let table = percent_decode_str(path.rsplit('/').nth(1).unwrap_or_default()).decode_utf8_lossy();
            app.log_refusal(bearer, "http", Refused::Upload(&table), problem);
        } else if has_rows_or_sql || problem.code() == Code::Forbidden {
            app.log_refusal(bearer, "http", Refused::Request(&format!("{} {path}", self.method)), problem);
        }
    }
}
