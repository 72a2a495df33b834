//! `POST /v1/tables/{table}/rows`.

use std::panic::resume_unwind;
use std::sync::Arc;

use axum::extract::{Request, State};
use bytes::Bytes;
use raftduck_model::hash::body_digest;
use raftduck_model::{BodyDigest, limits};
use raftduck_wire::http::RowsAnswer;
use serde::{Deserialize, Deserializer, de};
use tokio::time::Instant;

use super::body::{self, parsing_turn};
use super::openapi::Operation;
use super::uri::{Names, query};
use super::{Answered, App, bad, bearer, json, meter, parquet};
use crate::Format;
use crate::caller::{Caller, Reservation, Role};
use crate::catalog::{self, CatalogStaleness};
use crate::ingest::{self, IngestError, ReserveError};
use crate::meter::{Meter, Stage};
use crate::problem::{Code, Problem};
use crate::route::Chunk;
use crate::write::{self, Splitter, Target, Write};

/// Bodies up to this size are parsed on the thread that received them. Passing them to another thread would take
/// longer.
const INLINE_BODY_BYTES: usize = 16 << 10;
/// The memory for the rows of such a body. Compressed rows, and empty rows of a wide table, take far more than the
/// body.
const INLINE_ROWS_BYTES: usize = 3 << 19;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    /// Creates the table if it does not exist, with columns that are inferred from the rows.
    #[serde(default, deserialize_with = "flag")]
    create: bool,
    /// The partition key of a table that is created. Without one, the rows of a request stay together.
    partition_key: Option<String>,
}

/// Accepts the notations of several programming languages, such as `True`.
fn flag<'a, D: Deserializer<'a>>(value: D) -> Result<bool, D::Error> {
    let text = String::deserialize(value)?;
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(de::Error::custom(format!("{text:?} is neither true nor false"))),
    }
}

pub(super) async fn insert(State(app): State<App>, Names(table): Names<String>, mut request: Request) -> Answered {
    let (role, meter) = (bearer(&request).role, meter(&request));
    role.require(Role::Write)?;
    let options: Options = query(&request)?;
    let format = format(&request)?;
    let key = body::idempotency_key(request.headers())?;
    let (body, mut reservation) = body::read(&app, &mut request, limits::INFLATED_BODY_BYTES).await?;
    meter.plan("rows");
    meter.enter(Stage::Parse);
    let deadline = app.control.deadline();
    let digest = body_digest(&body);
    let (format, body) = parquet::to_arrow(&app, format, body, &mut reservation, deadline).await?;
    // The split rows take about as much memory again.
    reservation.grow_to(2 * body.len())?;
    let upload =
        Upload { app: &app, format, body, reservation: &reservation, digest, key: key.as_deref(), meter, deadline };
    Ok(json(&upload.write(|| upload.target(&table, &options, role)).await?))
}

/// Rows that a client sent for a table.
pub(super) struct Upload<'a> {
    pub app: &'a App,
    pub format: Format,
    pub body: Bytes,
    /// The memory that the request has reserved for its body.
    pub reservation: &'a Reservation,
    /// The digest of the body as the client sent it.
    pub digest: BodyDigest,
    /// The client's `Idempotency-Key`.
    pub key: Option<&'a str>,
    pub meter: Meter,
    pub deadline: Instant,
}

impl Upload<'_> {
    /// Writes the rows to `target`, which is asked again if this gateway's catalog turns out to be outdated.
    pub(crate) async fn write<F>(&self, target: impl Fn() -> F) -> Result<RowsAnswer, Problem>
    where
        F: Future<Output = Result<Target, Problem>>,
    {
        let Self { app, digest, key, deadline, .. } = *self;
        let write = || async {
            let write = Write { target: target().await?, key, digest, meter: self.meter.clone(), deadline };
            write::write(&app.control, write, |splitter| self.parse_and_split(splitter)).await
        };
        catalog::with_current_catalog(&app.control, deadline, false, staleness, write).await
    }

    /// The table to write to. If it does not exist and the request asks for it, it will be created with columns
    /// inferred from the rows.
    async fn target(&self, name: &str, options: &Options, role: Role) -> Result<Target, Problem> {
        let mut meta = self.app.control.view().meta.clone();
        meta.partition_count().ok_or_else(Problem::not_ready)?;
        if options.create && meta.table(name).is_none() {
            // If another gateway has just created the table, neither the role nor the partition key matters.
            meta = catalog::newest_view(&self.app.control, self.deadline).await?.meta.clone();
        }
        if let Some(table) = meta.table(name) {
            return Ok(Target::Table(Arc::new(table.clone())));
        }
        if !options.create {
            return Err(Problem::no_such_table(name));
        }
        role.require(Role::Admin)?;
        let (format, body, caller) = (self.format, self.body.clone(), self.reservation.caller());
        let columns = run_blocking(self.app, caller, self.deadline, move || Ok(ingest::infer(format, &body)?)).await?;
        let key = match &options.partition_key {
            None => meta.default_key(),
            Some(wanted) => {
                let named = columns.iter().position(|column| column.name.eq_ignore_ascii_case(wanted));
                Some(named.ok_or_else(|| bad(format!("partition_key names {wanted:?}, which no row has")))?)
            }
        };
        Ok(Target::New { name: name.to_owned(), columns, key })
    }

    /// Parses the body by a table's columns, and splits its rows.
    async fn parse_and_split(&self, splitter: Splitter) -> Result<Vec<Chunk>, Problem> {
        let Self { app, format, reservation, deadline, .. } = *self;
        let body = self.body.clone();
        let table = app.statements.with_defaults(&app.control, deadline, &splitter.table).await?;
        if body.len() <= INLINE_BODY_BYTES {
            let room: ingest::MemoryReserver =
                Arc::new(|bytes| if bytes > INLINE_ROWS_BYTES { Err(ReserveError::TooLarge) } else { Ok(()) });
            match ingest::read_within(format, &body, &table, INLINE_ROWS_BYTES, &room) {
                // They are parsed on another thread, with more memory.
                Err(IngestError::TooLarge { .. }) => {}
                rows => return reserve_encoded(app, reservation, body.len(), splitter.split(&rows?)?),
            }
        }
        // This does not count for the caller's share: a client can delay the end of its body, but not that of parsing.
        let room = app.bodies.growing(Caller::Anonymous, reservation.bytes())?;
        let length = body.len();
        let read = move || {
            let rows = ingest::read_within(format, &body, &table, ingest::MESSAGE_BYTES, &room)?;
            drop(body);
            Ok(splitter.split(&rows)?)
        };
        reserve_encoded(app, reservation, length, run_blocking(app, reservation.caller(), deadline, read).await?)
    }
}

/// Reserves memory for encoded rows until they are dropped, if they take far more than the body of this `length`: the
/// request has reserved as much as that. Each chunk of the widest tables takes 100 KB, even if it has only one row.
fn reserve_encoded(
    app: &App,
    reservation: &Reservation,
    length: usize,
    chunks: Vec<Chunk>,
) -> Result<Vec<Chunk>, Problem> {
    let bytes = chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>().saturating_sub(length);
    if bytes <= INLINE_BODY_BYTES {
        return Ok(chunks);
    }
    let room = app.bodies.growing(reservation.caller(), reservation.bytes())?;
    room(bytes).map_err(|error| match error {
        ReserveError::Busy => Problem::busy("too many rows of other requests are in memory"),
        ReserveError::TooLarge => {
            Problem::new(Code::TooLarge, "the rows take more memory than one request may have: send them in several")
        }
    })?;
    let reserved = |chunk: Chunk| {
        let data = Bytes::from_owner(EncodedRows { data: chunk.data, _room: room.clone() });
        Chunk { data, ..chunk }
    };
    Ok(chunks.into_iter().map(reserved).collect())
}

struct EncodedRows {
    data: Bytes,
    _room: ingest::MemoryReserver,
}

impl AsRef<[u8]> for EncodedRows {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Whether the refusal may be caused by this gateway's outdated catalog.
fn staleness(problem: &Problem) -> CatalogStaleness {
    match problem.code() {
        Code::TableDropped => CatalogStaleness::Certain,
        Code::NoSuchTable => CatalogStaleness::Missing,
        Code::NoSuchColumn | Code::BadValue => CatalogStaleness::Possible,
        _ => CatalogStaleness::None,
    }
}

pub(super) fn format(request: &Request) -> Result<Format, Problem> {
    let found = body::media_type(request.headers());
    let format = found.as_deref().and_then(Format::of_media_type);
    if format == Some(Format::Csv) && body::lacks_names(request.headers()) {
        return Err(Problem::new(Code::UnsupportedMediaType, "CSV without a header is not read here")
            .hint("begin it with a line that names the columns, and leave header=absent out"));
    }
    format.ok_or_else(|| {
        let found = found.as_deref().map_or("no Content-Type".to_owned(), |found| {
            format!("Content-Type {:?}", found.chars().take(100).collect::<String>())
        });
        let known = Format::ALL.map(Format::media_type).join(", ");
        Problem::new(Code::UnsupportedMediaType, format!("{found} is not read here"))
            .hint(format!("send one of {known}"))
    })
}

/// Runs `work` on a thread that may block, as soon as fewer than the allowed number of bodies are being parsed.
pub(super) async fn run_blocking<T: Send + 'static>(
    app: &App,
    caller: Caller,
    deadline: Instant,
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let turn = parsing_turn(app, caller, deadline).await?;
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    match done.await {
        Ok(done) => done,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(error) => Err(Problem::internal(&error)),
    }
}

pub(super) fn about() -> Operation {
    Operation::of(Role::Write, "Stores rows")
        .name("table", "readings", "The table's name")
        .query("create", "boolean", "Creates the table if it does not exist, which requires the role `admin`")
        .query(
            "partition_key",
            "string",
            "The partition key of a table that is created; without one, a request's rows stay together",
        )
        .takes_rows()
        .writes()
        .answers::<RowsAnswer>("The rows are on a quorum of volumes")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::body::Body;
    use axum::http::header;
    use raftduck_model::PartitionId;

    use super::*;
    use crate::testkit;

    #[test]
    fn a_row_of_csv_is_not_taken_for_the_columns_names() {
        let of = |kind: &str| {
            let request = axum::http::Request::post("/").header(header::CONTENT_TYPE, kind);
            format(&request.body(Body::empty()).unwrap()).map_err(|problem| problem.code())
        };
        assert_eq!(of("text/csv; charset=utf-8; header=present"), Ok(Format::Csv));
        for kind in ["text/csv; header=absent", "Text/CSV;charset=utf-8;Header=\"Absent\""] {
            assert_eq!(of(kind), Err(Code::UnsupportedMediaType), "{kind}");
        }
    }

    #[test]
    fn whether_to_make_the_table_is_read_as_any_language_writes_it() {
        let create = |text: &str| {
            let request = axum::http::Request::post(format!("/?create={text}")).body(Body::empty()).unwrap();
            query(&request).map(|options: Options| options.create).map_err(|problem| problem.code())
        };
        for (text, expected) in [("true", true), ("True", true), ("1", true), ("FALSE", false), ("0", false)] {
            assert_eq!(create(text), Ok(expected), "{text}");
        }
        assert_eq!(create("yes"), Err(Code::BadRequest));
    }

    #[tokio::test]
    async fn encoded_rows_are_counted_until_they_are_sent() {
        let mut control = catalog::testkit::behind(testkit::table(Vec::new())).await;
        control.limits.bodies_bytes = 1 << 20;
        let app = App::without_tokens(Arc::new(control));
        let (body, reservation) = body::read(&app, &mut Request::new(Body::from("{}")), 2).await.unwrap();
        let encode = || {
            let data = vec![0_u8; 600 << 10].into();
            let chunk = Chunk { partition: PartitionId(1), ordinal: 0, count: 1, rows: 1, data };
            reserve_encoded(&app, &reservation, body.len(), vec![chunk])
        };
        let waiting = encode().unwrap();
        assert_eq!(encode().err().map(|problem| problem.code()), Some(Code::Busy));
        drop(waiting);
        assert!(encode().is_ok());
    }

    #[tokio::test]
    async fn rows_for_a_table_that_another_gateway_created_do_not_require_the_role_admin() {
        let app = App::behind(testkit::table(Vec::new())).await;
        let upload = Upload {
            app: &app,
            format: Format::Ndjson,
            body: Bytes::new(),
            reservation: &app.bodies.reserve_none(Caller::Anonymous).unwrap(),
            digest: BodyDigest(0),
            key: None,
            meter: Meter::default(),
            deadline: Instant::now() + Duration::from_secs(60),
        };
        let target = upload.target("t", &Options { create: true, partition_key: None }, Role::Write).await;
        assert!(matches!(target.unwrap(), Target::Table(table) if table.name == "t"));
    }
}
