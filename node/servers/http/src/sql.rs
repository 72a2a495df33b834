//! `/v1/sql`: runs a statement from the body, or a query from the URL.

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::response::IntoResponse;
use raftduck_control::answer::Answer;
use raftduck_control::caller::{Reservation, Role};
use raftduck_control::{Code, Options, Outcome, Problem, Refused, Session, Statement};
use raftduck_formats::render::{ResultFormat, usual_chunk_bytes};
use raftduck_model::limits;
use raftduck_wire::http::{
    Consistency, DdlAnswer, Numbers, PreparedStatement, RowsAnswer, SqlAnswer, SqlRequest, media,
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::compression::{self, Uncompressed};
use super::openapi::Operation;
use super::request::RequestId;
use super::unsent::{self, ExemptFromLimit};
use super::uri::query;
use super::{Answered, App, RequestOrigin, bad, body, json, render, sender, session, workbook};

mod statement_body;

use statement_body::StatementBody;

/// Proxies refuse a response with a large head.
const MOST_WARNINGS: usize = 4;

/// The largest body: a statement in JSON with every character escaped, and its parameters.
const REQUEST_BYTES: usize = 8 * limits::STATEMENT_BYTES;
/// The media type of whatever `curl -d` sends, if no other is given.
const FORM: &str = "application/x-www-form-urlencoded";

pub(super) async fn run(State(app): State<App>, request: Request) -> Answered {
    let response = ResponseOptions::of(&request, None)?;
    let key = body::idempotency_key(request.headers())?;
    let (body, reservation) = read(&app, request).await?;
    let response = response.for_spreadsheet(body.spreadsheet)?;
    let session = &response.origin.session;
    let options = Options { key, reservation: Some(reservation.into()), ..response.options(&body) };
    let sql = body.text(session).await?;
    if body.read_only {
        only_query(session, &sql, || Problem::new(Code::NotSupported, "a request with read_only runs only queries"))?;
    }
    let outcome = session.run_script(&sql, body.params()?, options).await?;
    response.respond(&app, outcome, body.numbers).await
}

fn only_query(session: &Session, sql: &str, refusal: impl FnOnce() -> Problem) -> Result<Statement, Problem> {
    let query = Statement::parse(sql).and_then(|parsed| if parsed.is_query() { Ok(parsed) } else { Err(refusal()) });
    query.inspect_err(|problem| session.log_refusal(Refused::Sql(sql), problem))
}

/// A query in the URL.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QueryParameters {
    sql: String,
    format: Option<String>,
    #[serde(default)]
    spreadsheet: bool,
    #[serde(default)]
    consistency: Consistency,
    max_rows: Option<u64>,
    timeout_ms: Option<u64>,
}

/// Runs a query for programs that can only open an address. Statements that write are refused: browsers may open an
/// address again, and web pages of others can make them open it.
pub(super) async fn open(State(app): State<App>, request: Request) -> Answered {
    let QueryParameters { sql, format, spreadsheet, consistency, max_rows, timeout_ms } = query(&request)?;
    let unknown = |name: &str| bad(format!("format is json, ndjson, csv, arrow, parquet or xlsx, not {name:.20}"));
    let format = format.map(|name| ResultFormat::of_extension(&name).ok_or_else(|| unknown(&name))).transpose()?;
    let response = ResponseOptions::of(&request, format)?.for_spreadsheet(spreadsheet)?;
    let refusal = || Problem::new(Code::NotSupported, "a GET runs only queries").hint("send the statement by POST");
    let statement = only_query(&response.origin.session, &sql, refusal)?;
    let body = StatementBody { consistency, max_rows, timeout_ms, ..StatementBody::default() };
    let outcome = response.origin.session.execute(&statement, body.params()?, response.options(&body)).await?;
    response.respond(&app, outcome, body.numbers).await
}

/// How to answer a request with rows.
struct ResponseOptions {
    origin: RequestOrigin,
    id: RequestId,
    format: ResultFormat,
    /// Compressing the response would take more time than it saves.
    is_uncompressed: bool,
}

impl ResponseOptions {
    fn of(request: &Request, format: Option<ResultFormat>) -> Result<Self, Problem> {
        let format = format.map_or_else(|| render::negotiate(&body::accepted(request.headers())), Ok);
        let format = format.map_err(|error| {
            Problem::new(Code::NotAcceptable, error.to_string()).hint("send Accept: application/json")
        })?;
        Ok(Self {
            origin: sender(request)?,
            id: RequestId::given(request),
            format,
            is_uncompressed: compression::compression_is_slow(format, request.headers()),
        })
    }

    /// Applies the request's option `spreadsheet`.
    fn for_spreadsheet(self, spreadsheet: bool) -> Result<Self, Problem> {
        match (spreadsheet, self.format) {
            (false, _) | (true, ResultFormat::Xlsx) => Ok(self),
            (true, ResultFormat::Csv) => Ok(Self { format: ResultFormat::SpreadsheetCsv, ..self }),
            (true, _) => {
                Err(bad("spreadsheet is an option of CSV").hint("send Accept: text/csv, or format=csv in a GET"))
            }
        }
    }

    fn options(&self, body: &StatementBody) -> Options {
        Options { id: Some(self.id.0.clone()), meter: self.origin.meter.clone(), ..body.options(self.format) }
    }

    async fn respond(self, app: &App, outcome: Outcome, numbers: Numbers) -> Answered {
        let notices = self.origin.session.take_notices();
        let notes = notices.iter().map(|notice| notice.message.clone());
        match outcome {
            Outcome::Answer(answer) => {
                let mut response = self.rows(app, answer, numbers).await?;
                let mut warnings =
                    Vec::from_iter(notices.iter().filter(|it| it.is_warning).map(|it| it.message.clone()));
                if let left_out @ 1.. = warnings.len().saturating_sub(MOST_WARNINGS) {
                    warnings.splice(MOST_WARNINGS.., [format!("further warnings are left out: {left_out}")]);
                }
                for warning in warnings {
                    let text = format!("{warning:.300}").replace(|c: char| !c.is_ascii_graphic(), " ");
                    if let Ok(text) = HeaderValue::try_from(text) {
                        response.headers_mut().append(raftduck_wire::http::header::WARNING, text);
                    }
                }
                Ok(response)
            }
            Outcome::Done(mut answer) => {
                answer.notes.extend(notes);
                Ok((Extension(ExemptFromLimit), json(&answer)).into_response())
            }
            Outcome::Written(mut answer) => {
                answer.notes.extend(notes);
                Ok(json(&answer))
            }
        }
    }

    async fn rows(self, app: &App, answer: Answer, numbers: Numbers) -> Answered {
        let RequestOrigin { session, meter } = self.origin;
        let response = render::respond(answer, self.format, numbers, meter).await;
        let mut response = response.map_err(|error| Problem::from(&error))?;
        if self.format == ResultFormat::Xlsx {
            response = workbook::complete(response, &session.reserve()?).await?;
        }
        let (caller, usual) = (session.bearer().caller, usual_chunk_bytes(self.format));
        let mut response = unsent::reserve_long_chunks(&app.control.answers, caller, usual, response).await?;
        if self.is_uncompressed {
            response.extensions_mut().insert(Uncompressed);
        }
        Ok(response)
    }
}

/// Parses the statement in a request's body. Also returns the memory that is reserved for the body.
async fn read(app: &App, mut request: Request) -> Result<(StatementBody, Reservation), Problem> {
    let kind = body::media_type(request.headers());
    let unread = |kind: &str| {
        let detail = format!("Content-Type {:?} is not read here", kind.chars().take(100).collect::<String>());
        let hint =
            format!("send {} such as {{\"sql\": \"SELECT 1\"}}, or the statement as {}", media::JSON, media::TEXT);
        Problem::new(Code::UnsupportedMediaType, detail).hint(hint)
    };
    let is_text = match kind.as_deref() {
        Some(media::JSON) => false,
        Some(media::TEXT | FORM) | None => true,
        Some(other) => return Err(unread(other)),
    };
    let (text, reservation) = body::read(app, &mut request, REQUEST_BYTES).await?;
    let unmarked = body::without_mark(&text);
    // A real form, as Python's `requests` sends it for `data={"sql": …}`.
    if kind.as_deref() == Some(FORM) && text.starts_with(b"sql=") {
        return Err(unread(FORM));
    }
    // Browsers' `fetch` labels JSON as text, and Python's `requests` sends no type. No statement begins with a brace.
    let is_text = is_text && unmarked.trim_ascii_start().first() != Some(&b'{');
    Ok((if is_text { StatementBody::from_text(&text)? } else { StatementBody::from_json(unmarked)? }, reservation))
}

/// Stores a statement, so that clients can run it by its id.
pub(super) async fn prepare(State(app): State<App>, request: Request) -> Answered {
    let session = session(&request)?;
    let (body, _reservation) = read(&app, request).await?;
    if body.statement.is_some() {
        return Err(bad("this is prepared already").hint("send the text of another one as `sql`").into());
    }
    if body.has_options() {
        return Err(
            bad("a statement is prepared without parameters and options: they are sent each time it runs").into()
        );
    }
    Ok(json(&PreparedStatement { id: session.store_statement(&body.text(&session).await?).await? }))
}

pub(super) fn about() -> Operation {
    Operation::of(
        Role::Read,
        "Runs a statement or script; writing rows requires the role `write`, and changing tables `admin`",
    )
    .takes::<SqlRequest>()
    .takes_as(media::TEXT)
    .writes()
    .reads()
    .fails(&[Code::Cancelled, Code::DuplicateKey, Code::NotReturned, Code::NoSuchStatement, Code::LocationUnavailable])
    .answers::<StatementAnswer>("The rows of a query, or what the statement changed")
    .answers_rows()
}

pub(super) fn about_open() -> Operation {
    Operation::of(Role::Read, "Runs a query, for programs that can only open an address")
        .required("query", "sql", "SELECT 1", "The query")
        .query("format", "string", "`json`, `ndjson`, `csv`, `arrow`, `parquet` or `xlsx`, whatever `Accept` says")
        .query("spreadsheet", "boolean", "Writes CSV in which a spreadsheet takes no text for a formula")
        .query("consistency", "string", "`linearizable` or `stale`")
        .query("max_rows", "integer", "The most rows to return")
        .query("timeout_ms", "integer", "The query is cancelled after this time; 0 means no limit")
        .reads()
        .fails(&[Code::Cancelled])
        .answers::<SqlAnswer>("Its rows")
        .answers_rows()
}

pub(super) fn about_prepare() -> Operation {
    Operation::of(Role::Write, "Stores a statement under an id that `POST /v1/sql` accepts instead of its text")
        .takes::<StatementText>()
        .takes_as(media::TEXT)
        .changes_values()
        .fails(&[Code::BadStatement, Code::NotSupported, Code::NoSuchTable, Code::TableDropped])
        .answers::<PreparedStatement>("The statement is valid, and every gateway knows its id")
}

/// A statement to prepare, without parameters and options.
#[derive(JsonSchema)]
#[serde(deny_unknown_fields)]
#[allow(dead_code)] // Only its schema is of use.
struct StatementText {
    /// One statement.
    sql: String,
}

/// The result of a statement, as JSON.
#[derive(JsonSchema)]
#[serde(untagged)]
#[allow(dead_code)] // Only its schema is of use.
enum StatementAnswer {
    Rows(SqlAnswer),
    Written(RowsAnswer),
    Done(DdlAnswer),
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::{Arc, mpsc};

    use axum::body::Body;
    use axum::http::{HeaderValue, StatusCode, header};
    use raftduck_control::caller::Caller;
    use raftduck_control::catalog;
    use raftduck_control::testkit;
    use raftduck_wire::http::path;
    use tokio::sync::oneshot;
    use tokio::task::yield_now;
    use tower::ServiceExt;

    use super::*;
    use crate::router;

    /// Otherwise, a client that disconnects again and again could have any number of them run.
    #[tokio::test]
    async fn a_write_without_a_client_counts_as_a_request_until_it_ends() {
        let mut control = catalog::testkit::behind(testkit::table(Vec::new())).await;
        control.shared_mut().limits.connections = 1;
        let app = App::without_tokens(Arc::new(control));
        let (router, control) = (router(app.clone(), &[]), app.control.clone());
        let create = || {
            let request = axum::http::Request::post(path::SQL).body(Body::from("CREATE TABLE x (a INTEGER)")).unwrap();
            router.clone().oneshot(request)
        };
        // The statement waits for the only process that reads statements.
        let ((begins, begun), (ends, ended)) = (oneshot::channel(), mpsc::channel::<()>());
        tokio::spawn(async move {
            let deadline = control.deadline();
            control.scratch.run(Caller::Anonymous, deadline, move |_| (begins.send(()), ended.recv())).await.map(drop)
        });
        begun.await.unwrap();
        {
            let mut asked = pin!(create());
            let runs = async {
                while app.writes.is_empty() {
                    yield_now().await;
                }
            };
            tokio::select! {
                answer = &mut asked => panic!("{answer:?}"),
                () = runs => {}
            }
        }
        assert_eq!(create().await.unwrap().status(), StatusCode::TOO_MANY_REQUESTS);
        drop(ends);
        app.writes.close();
        app.writes.wait().await;
        assert_eq!(create().await.unwrap().status(), StatusCode::SERVICE_UNAVAILABLE, "there is no cluster");
    }

    #[tokio::test]
    async fn json_is_recognised_whatever_its_content_type() {
        let app = App::behind(testkit::table(Vec::new())).await;
        let statement = async |kind: Option<&'static str>, body: &'static str| {
            let mut request = Request::new(axum::body::Body::from(body));
            request.headers_mut().extend(kind.map(|kind| (header::CONTENT_TYPE, HeaderValue::from_static(kind))));
            read(&app, request).await.unwrap().0.statement
        };
        for kind in [None, Some("text/plain;charset=UTF-8"), Some(FORM), Some(media::JSON)] {
            for body in [r#" {"statement": "7"}"#, "\u{feff}{\"statement\": \"7\"}"] {
                assert_eq!(statement(kind, body).await.as_deref(), Some("7"), "{kind:?}");
            }
        }
        assert_eq!(statement(None, "SELECT {'a': 1}").await, None);
    }

    #[tokio::test]
    async fn what_curl_sends_is_a_statement_and_a_form_is_none() {
        let app = App::behind(testkit::table(Vec::new())).await;
        for (body, expected) in [("SELECT 1", Ok("SELECT 1")), ("sql=SELECT+1", Err(Code::UnsupportedMediaType))] {
            let mut request = Request::new(axum::body::Body::from(body));
            request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(FORM));
            let sql = read(&app, request).await.map(|(body, _)| body.sql.unwrap_or_default());
            assert_eq!(sql.as_deref().map_err(Problem::code), expected);
        }
    }
}
