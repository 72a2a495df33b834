//! `GET /v1/tables/{table}/changes`: a table's changes as NDJSON, with checkpoints between them.

use std::convert::Infallible;

use arrow::array::RecordBatch;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderName, header};
use axum::response::IntoResponse;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use raftduck_control::caller::Role;
use raftduck_control::{Code, FeedItem, FeedStart, Problem};
use raftduck_formats::render::{self, Numbers, ResultFormat, usual_chunk_bytes};
use raftduck_wire::http::{ChangesRequest, FeedMessage, media};
use tokio_util::sync::CancellationToken;

use super::compression::Uncompressed;
use super::openapi::Operation;
use super::uri::{Names, query};
use super::{Answered, App, events, session, unsent};

type Chunks = BoxStream<'static, Result<Vec<u8>, Problem>>;

pub(super) async fn get(State(app): State<App>, Names(table): Names<String>, request: Request) -> Answered {
    let (ChangesRequest { after, follow }, session) = (query(&request)?, session(&request)?);
    let start = match after.as_deref() {
        None => FeedStart::Snapshot,
        Some(ChangesRequest::NOW) => FeedStart::Now,
        Some(position) => FeedStart::After(position),
    };
    let caller = session.bearer().caller;
    let turn = follow.then(|| events::turn(&app, caller)).transpose()?;
    let feed = session.changes(&table, start, follow).await?;
    // A stream that ends by itself is finished first, like any result.
    let stop = if follow { app.stop.clone() } else { CancellationToken::new() };
    let items = stream::try_unfold((feed, stop, turn), |(mut feed, stop, turn)| async move {
        let next = stop.run_until_cancelled(feed.next_item()).await;
        let next = next.unwrap_or_else(|| Err(Problem::busy("this gateway is stopping")))?;
        Ok::<_, Problem>(next.map(|item| (lines(item), (feed, stop, turn))))
    });
    // It is too late for an error status: the response's head was sent already.
    let chunks = stream::unfold(Some(items.try_flatten().boxed()), |chunks: Option<Chunks>| async move {
        let mut chunks = chunks?;
        Some(match chunks.next().await? {
            Ok(chunk) => (chunk, Some(chunks)),
            Err(problem) => (FeedMessage::Error { error: problem.body().clone().into() }.line(), None),
        })
    });
    // The last header is for nginx, which by default buffers responses until it has some kilobytes.
    let headers = [
        (header::CONTENT_TYPE, media::NDJSON),
        (header::CACHE_CONTROL, "no-cache"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    // A compressor for each follower would take a megabyte.
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    let response = (follow.then_some(Extension(Uncompressed)), headers, body).into_response();
    Ok(unsent::reserve_long_chunks(&app.control.answers, caller, usual_chunk_bytes(ResultFormat::Ndjson), response)
        .await?)
}

fn lines(item: FeedItem) -> Chunks {
    match item {
        FeedItem::Checkpoint(position) => stream::iter([Ok(FeedMessage::Checkpoint { position }.line())]).boxed(),
        FeedItem::Rows(rows) => stream::try_unfold(rows, |rows| async move { first_lines(&rows) }).boxed(),
    }
}

/// The text of as many rows as fit into a chunk, and the other rows.
fn first_lines(rows: &RecordBatch) -> Result<Option<(Vec<u8>, RecordBatch)>, Problem> {
    if rows.num_rows() == 0 {
        return Ok(None);
    }
    let mut text = Vec::new();
    let writer = render::writer(&rows.schema(), ResultFormat::Ndjson, Numbers::Number, Box::new(|_| String::new()));
    let count = writer.and_then(|mut writer| writer.rows(rows, &mut text)).map_err(|error| Problem::from(&error))?;
    Ok(Some((text, rows.slice(count, rows.num_rows() - count))))
}

pub(super) fn about() -> Operation {
    Operation::of(Role::Read, "The changes of a table in commit order")
        .name("table", "readings", "The table's name")
        .query("after", "string", "A position, or `now`. Without one, all rows come first, as inserts")
        .query("follow", "boolean", "Waits for further changes, and repeats the last checkpoint every few seconds")
        .reads()
        .fails(&[Code::Cancelled])
        .answers_as(media::NDJSON, "Rows with `_change_type`, `_commit_timestamp` and `_position`, and checkpoints")
}
