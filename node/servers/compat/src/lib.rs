//! The plain endpoints, which write numbers and read aggregates without tables or SQL.
//!
//! They are for programs that were written for a similar service, and only change its address. The values are stored as
//! rows of two ordinary tables, `points` and `metrics`, which can be written and read like any others.

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use raftduck_control::Problem;
use raftduck_control::caller::Reservation;
use raftduck_http::openapi::Routes;
use raftduck_http::{App, Endpoints, body};
use raftduck_model::limits;
use raftduck_wire::http::media;
use raftduck_wire::http::plain::path;

mod aggregate;
mod command;
mod metrics;
mod points;
mod status;
mod store;

/// The routes, for [`App::new`].
pub fn endpoints() -> Endpoints {
    Endpoints { with_bodies: routes_with_bodies(), without_bodies: routes_without_bodies(), protocols: Vec::new() }
}

fn routes_with_bodies() -> Routes {
    Routes::default()
        .post(path::INSERT, points::insert, points::about_insert())
        .post(path::COMPUTE, points::compute, points::about_compute())
        .post(path::METRICS, metrics::record, metrics::about_record())
        .post(path::COMMAND, command::run, command::about())
        .post(path::BATCH, metrics::record_all, metrics::about_record_all())
}

fn routes_without_bodies() -> Routes {
    Routes::default()
        .get(path::STATUS, status::status, status::about())
        .get(path::RAFT_STATUS, status::status, status::about())
        .get(path::ANALYTICS, points::analytics, points::about_analytics())
        .get(path::METRIC, metrics::newest, metrics::about_newest())
        .get(path::BATCH, metrics::newest_of_batch, metrics::about_newest_of_batch())
        .get(path::SUMMARY, metrics::summary, metrics::about_summary())
        .get(path::AGGREGATE, metrics::aggregate, metrics::about_aggregate())
}

/// The memory for parsed values, for each byte of the body: many values are only two bytes long.
const PARSED_FACTOR: usize = 16;

/// Reads a request's body, and reserves memory for the rows that are parsed from it.
async fn read(app: &App, mut request: Request) -> Result<(Bytes, Reservation), Problem> {
    let (body, mut reservation) = body::read(app, &mut request, limits::INFLATED_BODY_BYTES).await?;
    reservation.grow_to(PARSED_FACTOR * body.len())?;
    Ok((body, reservation))
}

/// Whether a media type, in lower case, is that of protocol buffers.
fn is_protobuf(kind: &str) -> bool {
    matches!(kind, media::PROTOBUF | "application/protobuf")
}

/// Whether the client prefers protocol buffers to JSON. JSON is the default.
fn wants_protobuf(headers: &HeaderMap) -> bool {
    let named = body::listed(headers, header::ACCEPT).filter_map(|item| {
        let item = item.to_ascii_lowercase();
        let mut parts = item.split(';').map(str::trim);
        let kind = parts.next().filter(|kind| is_protobuf(kind) || *kind == media::JSON)?;
        let quality = parts.find_map(|part| part.strip_prefix("q="));
        Some((is_protobuf(kind), quality.map_or(1.0, |quality| quality.parse::<f32>().unwrap_or(0.0))))
    });
    // The first of equal preferences wins.
    let best = named.reduce(|best, next| if next.1 > best.1 { next } else { best });
    best.is_some_and(|(is_protobuf, quality)| is_protobuf && quality > 0.0)
}

/// The state of a gateway without tokens that does not know the table yet.
#[cfg(test)]
async fn behind(table: raftduck_model::Table) -> App {
    let control = raftduck_control::catalog::testkit::behind(table).await;
    App::new(raftduck_control::Gateway::without_tokens(control.into()), endpoints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_buffers_are_for_those_who_prefer_them() {
        for (accept, expected) in [
            ("application/x-protobuf", true),
            ("Application/Protobuf, */*;q=0.8", true),
            ("application/json;q=0.5, application/x-protobuf", true),
            ("application/json, application/x-protobuf", false),
            ("application/x-protobuf;q=0.5, application/json", false),
            ("application/x-protobuf;q=0, */*", false),
            ("*/*", false),
        ] {
            let headers: HeaderMap = [(header::ACCEPT, accept.parse().unwrap())].into_iter().collect();
            assert_eq!(wants_protobuf(&headers), expected, "{accept}");
        }
    }
}
