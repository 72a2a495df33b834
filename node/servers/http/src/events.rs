//! Changes of keys and jobs as server-sent events. An event's id is the revision after which a client can resume.

use std::convert::Infallible;
use std::mem::take;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use raftduck_control::caller::{Bearer, Caller, Role};
use raftduck_control::keys::changes::{Kind, Watcher};
use raftduck_control::{Code, Problem, Session};
use raftduck_model::kv::KeyEvent;
use raftduck_model::limits;
use raftduck_wire::http::KeyWatchRequest;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;

use super::compression::Uncompressed;
use super::openapi::Operation;
use super::uri::Names;
use super::{Answered, App, bad, bearer, body, session};

const EVENTS: &str = "text/event-stream";
/// The header in which browsers send the id of the last event that they received.
const LAST: &str = "last-event-id";
/// One of this many connections is reserved for other requests of the same token, because event streams do not end.
const RESERVED_SHARE: usize = 4;
/// Longer texts are not copied for each watcher.
const SHORT_BYTES: usize = 4 << 10;

pub(super) async fn watch_keys(State(app): State<App>, Names(name): Names<String>, mut request: Request) -> Answered {
    if name != "watch" {
        let detail = "a key is put, read and deleted; POST goes to /v1/kv and /v1/kv/watch";
        return Err(Problem::new(Code::NotFound, detail).into());
    }
    let (body, _room) = body::read(&app, &mut request, limits::KV_KEY_BYTES * 8).await?;
    let KeyWatchRequest { prefix, key, after } = body::parsed(&body, r#"{"prefix": "users/"}"#)?;
    let (text, exact) = match (prefix, key) {
        (Some(prefix), None) => (prefix, false),
        (None, Some(key)) if !key.is_empty() => (key, true),
        _ => return Err(bad("a watch is for either a prefix or a key").into()),
    };
    // A client that reconnects sends the same body, but has received more events since.
    let after = last_event(request.headers())?.max(after);
    let session = session(&request)?;
    let watching = session.watch_keys(&text, exact, after).await?;
    Ok(until_terminated(&session, answer(&app, bearer(&request), Kind::Keys, text, watching)?))
}

pub(super) async fn of_jobs(State(app): State<App>, Names(queue): Names<String>, request: Request) -> Answered {
    let (session, after) = (session(&request)?, last_event(request.headers())?);
    let watching = session.watch_jobs(&queue, after).await?;
    Ok(until_terminated(&session, answer(&app, bearer(&request), Kind::Jobs, queue, watching)?))
}

fn until_terminated(session: &Session, events: Response) -> Response {
    let terminated = session.terminated().cancelled_owned();
    events.map(|body| Body::from_stream(body.into_data_stream().take_until(terminated)))
}

fn last_event(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(value) = headers.get(LAST) else { return Ok(None) };
    let revision = value.to_str().ok().and_then(|text| text.parse().ok());
    revision.map(Some).ok_or_else(|| bad(format!("{LAST} is the id of an event")))
}

/// A permit for one of the caller's event streams, until it is dropped.
pub(super) fn turn(app: &App, caller: Caller) -> Result<OwnedSemaphorePermit, Problem> {
    let most = app.control.limits.connections;
    let turn = app.streams.try_take(caller, most - most / RESERVED_SHARE, 1);
    turn.ok_or_else(|| {
        Problem::busy("too many clients watch through this gateway").hint("add gateways, or end some watches")
    })
}

fn answer(app: &App, bearer: Bearer, kind: Kind, name: String, (watcher, first): (Watcher, Vec<KeyEvent>)) -> Answered {
    let begun = stream::iter(events(kind, &first, watcher.after()));
    let next = stream::unfold(Some((watcher, turn(app, bearer.caller)?)), move |watching| async move {
        let (mut watcher, turn) = watching?;
        match watcher.next().await {
            Ok(changes) => Some((events(kind, &changes, watcher.after()), Some((watcher, turn)))),
            // It is too late for an error status: the response's head was sent already.
            Err(problem) => {
                let problem = serde_json::to_string(problem.body()).unwrap_or_default();
                Some((vec![format!("event: error\ndata: {problem}\n\n").into()], None))
            }
        }
    });
    let all = begun.chain(next.flat_map(stream::iter));
    // If the token was removed or has other keys, a client that reconnects is refused.
    // A watch goes on if its token only loses the right to write.
    let bearer = Bearer { role: Role::Read, ..bearer };
    let all = all.take_until(app.stop.clone().cancelled_owned()).take_until(app.until_hidden(
        bearer,
        name,
        matches!(kind, Kind::Jobs),
    ));
    // The last header is for nginx, which by default buffers responses until it has some kilobytes.
    let headers = [
        (header::CONTENT_TYPE, EVENTS),
        (header::CACHE_CONTROL, "no-cache"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    // A compressor for each watcher would take a megabyte, and would compress the shared texts again.
    Ok((Extension(Uncompressed), headers, Body::from_stream(all.map(Ok::<_, Infallible>))).into_response())
}

/// The events of all changes up to `upto`, in pieces. Only the last event of a revision has its id, so that a client
/// that resumes there has received all of them.
fn events(kind: Kind, changes: &[KeyEvent], upto: u64) -> Vec<Bytes> {
    let (mut pieces, mut text) = (Vec::new(), Vec::<u8>::new());
    for changes in changes.chunk_by(|one, next| one.revision == next.revision) {
        let revision = changes.first().map_or(upto, |change| change.revision.0);
        let (begin, between, end) = match kind {
            Kind::Keys => (format!("data: {{\"revision\":{revision},\"changes\":["), ",", "]}"),
            Kind::Jobs => ("data: ".to_owned(), "\n\ndata: ", ""),
        };
        text.extend_from_slice(begin.as_bytes());
        for (number, told) in changes.iter().filter_map(|change| change.value.as_ref()).enumerate() {
            if number > 0 {
                text.extend_from_slice(between.as_bytes());
            }
            if told.len() > SHORT_BYTES {
                pieces.extend([Bytes::from(take(&mut text)), told.clone()]);
            } else {
                text.extend_from_slice(told);
            }
        }
        text.extend_from_slice(format!("{end}\nid: {revision}\n\n").as_bytes());
    }
    if changes.last().is_none_or(|last| last.revision.0 < upto) {
        // An event without data, so that the client resumes after this revision.
        text.extend_from_slice(format!("id: {upto}\n\n").as_bytes());
    }
    pieces.push(text.into());
    pieces
}

fn resumable(operation: Operation) -> Operation {
    let id = json!({"type": "string", "pattern": "^[0-9]{1,19}$"});
    operation.optional("header", LAST, id, "Resumes after the event with this id")
}

pub(super) fn about_keys() -> Operation {
    let summary = "Changes of keys from now on, or after a revision; the path is /v1/kv/watch";
    resumable(Operation::of(Role::Read, summary))
        .name("key", "watch", "`watch`")
        .takes::<KeyWatchRequest>()
        .answers_as(EVENTS, "Events whose data are `{\"revision\", \"changes\"}`, one for each revision")
        .fails(&[Code::RevisionGone, Code::NotReady, Code::NoLeader, Code::NotFound])
}

pub(super) fn about_jobs() -> Operation {
    let summary = "Changes of a queue's jobs from now on, or after the event of `Last-Event-ID`";
    resumable(Operation::of(Role::Read, summary))
        .name("queue", "emails", "The queue's name")
        .answers_as(EVENTS, "Events whose data are the changed jobs, without payloads")
        .fails(&[Code::RevisionGone, Code::Busy, Code::NotReady, Code::NoLeader])
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt;
    use raftduck_control::caller::Auth;
    use raftduck_control::keys::changes::testkit::cluster_in_view;
    use raftduck_control::{Control, DatabaseName, testkit};
    use raftduck_model::LogIndex;
    use raftduck_wire::http::KeyChanges;
    use tokio::time::timeout;
    use tokio_util::sync::CancellationToken;

    use super::*;

    async fn cluster() -> Arc<Control> {
        let (_, control, view) = cluster_in_view().await;
        view.send_modify(|view| *view = testkit::seen([None; 3]).into());
        control
    }

    async fn begin(app: &App, bearer: Bearer) -> Answered {
        let session = app.session(bearer.clone(), "http", DatabaseName::Memory).unwrap();
        let watching = session.watch_keys("a/", false, None).await;
        answer(app, bearer, Kind::Keys, String::new(), watching.unwrap())
    }

    #[tokio::test]
    async fn events_end_when_their_token_is_removed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "old read\nnew read\n").unwrap();
        let auth = Auth::load(None, Some(file.path())).unwrap();
        let [old, new] = [b"old", b"new"].map(|token| auth.bearer(Some(token)).unwrap());
        let control = cluster().await;
        let app = App::new(
            raftduck_control::Gateway::new(control, auth.clone(), CancellationToken::new()),
            crate::Endpoints::default,
        );
        let answer = begin(&app, old.clone()).await.unwrap();
        assert_eq!(auth.clone().until_removed(old).now_or_never(), None);
        std::fs::write(file.path(), "new write\n").unwrap();
        let following = tokio::spawn(auth.clone().follow());
        let all = axum::body::to_bytes(answer.into_body(), usize::MAX);
        timeout(Duration::from_secs(30), all).await.unwrap().unwrap();
        assert_eq!(auth.until_removed(new).now_or_never(), None);
        following.abort();
    }

    #[tokio::test]
    async fn event_streams_leave_connections_for_other_requests() {
        let control = cluster().await;
        let app = App::without_tokens(control);
        for caller in [Caller::Anonymous, Caller::Token(1)] {
            let bearer = Bearer::new(caller, Role::Read);
            let stream = begin(&app, bearer.clone()).await.unwrap();
            let others: Vec<_> = std::iter::from_fn(|| turn(&app, caller).ok()).collect();
            assert_eq!(others.len() + 1, app.control.limits.connections / 4 * 3);
            assert_eq!(begin(&app, bearer).await.unwrap_err().0.code(), Code::Busy);
            drop(stream);
            assert!(turn(&app, caller).is_ok());
        }
    }

    #[tokio::test]
    async fn event_streams_are_not_compressed() {
        let control = cluster().await;
        let answer = begin(&App::without_tokens(control), Bearer::new(Caller::Anonymous, Role::Read)).await.unwrap();
        assert!(answer.extensions().get::<Uncompressed>().is_some());
    }

    #[test]
    fn events_are_whole_whether_their_texts_are_shared_or_not() {
        let change = |revision, value: &str| {
            let text = format!(r#"{{"key":"a/b","value":"{value}","revision":{revision}}}"#);
            KeyEvent { revision: LogIndex(revision), key: Bytes::from_static(b"a/b"), value: Some(text.into()) }
        };
        let long = "x".repeat(SHORT_BYTES);
        let changes = [change(3, "1"), change(3, &long), change(5, &long)];
        let pieces = events(Kind::Keys, &changes, 6);
        assert!(pieces.contains(changes[1].value.as_ref().unwrap()));
        let text = String::from_utf8(pieces.iter().flatten().copied().collect()).unwrap();
        let mut told = text.split("\n\n");
        for (revision, count) in [(3, 2), (5, 1)] {
            let (data, id) = told.next().unwrap().split_once("\nid: ").unwrap();
            let changes: KeyChanges = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
            assert_eq!((changes.revision, changes.changes.len(), id), (revision, count, &*revision.to_string()));
        }
        assert!(told.eq(["id: 6", ""]));
        let jobs = events(Kind::Jobs, &[change(3, "1"), change(3, "2")], 3);
        assert_eq!(jobs.len(), 1);
        assert!(jobs[0].starts_with(b"data: {") && jobs[0].ends_with(b"}\nid: 3\n\n"));
    }
}
