//! Refuses requests of limited bearers by their paths, before a body is read. Sessions check all names themselves.

use axum::RequestExt;
use axum::extract::{MatchedPath, RawPathParams, Request};
use raftduck_control::Problem;
use raftduck_control::caller::{Bearer, Role, Target};
use raftduck_wire::http::{path, plain};

/// Refuses a request of one who may not read everything, unless it is for what they may use. Routes that are not
/// named here are always refused.
pub(super) async fn check(bearer: &Bearer, request: &mut Request) -> Result<(), Problem> {
    if bearer.has_all_of(Role::Read) {
        return Ok(());
    }
    let route = request.extensions().get::<MatchedPath>().cloned();
    // Unescaped, as the handlers read them.
    let names = request.extract_parts::<RawPathParams>().await.ok();
    let name = names.as_ref().and_then(|names| names.iter().next()).map(|(_, name)| name);
    let target = match (request.method().as_str(), route.as_ref().map_or("", MatchedPath::as_str), name) {
        (_, path::USER, _) => return Ok(()),
        // These name their keys in the query string or in the body.
        ("GET" | "HEAD" | "POST", path::KEYS, _)
        | ("POST", path::KEY, Some("watch"))
        | ("POST", plain::path::COMMAND, _) => return Ok(()),
        // The session checks the names.
        (
            _,
            path::SQL
            | path::ROWS
            | path::TRANSACTIONS
            | path::TRANSACTION
            | path::COMMIT
            | path::CHANGES
            | path::INFER
            | path::TABLES
            | path::TABLE
            | path::QUERIES
            | path::QUERY
            | path::SESSION,
            _,
        ) if bearer.has_tables() => {
            return Ok(());
        }
        (_, path::KEY, Some(key)) => Target::Key(key),
        (_, route, Some(queue)) if route.starts_with(path::QUEUE) => Target::Queue(queue),
        _ => Target::Path(request.uri().path()),
    };
    bearer.check(target)
}
