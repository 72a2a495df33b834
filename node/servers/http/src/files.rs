//! Opens a request's body as files with rows, by its `Content-Type` and the options in its query string.

use std::sync::Arc;

use axum::extract::Request;
use bytes::Bytes;
use raftduck_control::caller::{Caller, Reservation};
use raftduck_control::{Code, Problem};
use raftduck_formats::{Body, Content, DataFile, Format, Input, ReadOptions, Storage, unpack};
use raftduck_model::limits;
use tokio::time::Instant;

use super::body;
use super::openapi::Operation;
use super::uri::query;
use super::{App, bad, parquet};

/// The media type of a file whose format is told from its content, and others that clients send for such files.
const ANY_FILE: &str = "application/octet-stream";
const FILES: [&str; 11] = [
    ANY_FILE,
    "application/gzip",
    "application/x-gzip",
    "application/zstd",
    "application/zip",
    "application/x-zip-compressed",
    "application/x-tar",
    "application/vnd.apache.arrow.file",
    "application/vnd.ms-excel",
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
    "text/tab-separated-values",
];

/// What a request says about its body.
#[derive(Debug)]
pub(super) struct Described {
    format: Option<Format>,
    options: ReadOptions,
    detects: bool,
    /// The `charset` of the media type. Some clients add one whatever they send, so it counts only if that is not UTF-8.
    charset: Option<String>,
}

impl Described {
    /// Also returns the values of the route's `own` parameters.
    pub(super) fn of<const N: usize>(
        request: &Request,
        own: [&str; N],
    ) -> Result<(Self, [Option<String>; N]), Problem> {
        let (mut options, mut detects, mut values) = (ReadOptions::default(), true, [const { None }; N]);
        let parameter = |name| body::media_parameter(request.headers(), name);
        if parameter("header").as_deref() == Some("absent") {
            options.set("header_rows", "0")?;
        }
        let mut charset = parameter("charset");
        for (name, value) in query::<Vec<(String, String)>>(request)? {
            match own.iter().zip(&mut values).find(|(own, _)| **own == name) {
                Some((_, Some(_))) => return Err(bad(format!("the query string has {name} twice"))),
                Some((_, slot)) => *slot = Some(value),
                None if name == "detect" => detects = ReadOptions::switch(&name, &value)?,
                None => options.set(&name, &value)?,
            }
            charset = charset.filter(|_| name != "encoding");
        }
        Ok((Self { format: format(request)?, options, detects, charset }, values))
    }

    /// Unpacks the body. Afterwards, `reservation` covers the files.
    pub(super) async fn open(
        self,
        app: &App,
        bytes: Bytes,
        reservation: &mut Reservation,
        deadline: Instant,
    ) -> Result<Arc<Body>, Problem> {
        let Self { format, mut options, detects, charset } = self;
        // For UTF-16, the text itself says the order of its bytes.
        if let Some(charset) = charset.filter(|name| {
            !name.starts_with("utf")
                && format != Some(Format::Arrow)
                && format != Some(Format::Parquet)
                && str::from_utf8(&bytes).is_err()
        }) {
            // `file --mime` says `binary` and `unknown-8bit`, which leave it to detection.
            let _ = options.set("encoding", &charset);
        }
        let input = Input::Memory(bytes.clone());
        let mut files = match format {
            Some(Format::Parquet) => vec![DataFile::new(input, Content::Parquet)],
            Some(format) if format == Format::Arrow || !detects => {
                return Ok(Arc::new(Body::exact(format, bytes, options)));
            }
            _ if input.is_plain_text() => vec![DataFile::new(input, Content::Text)],
            _ => {
                let room = app.bodies.growing(Caller::Anonymous, reservation.bytes())?;
                let (mut storage, options) =
                    (Storage::in_memory(limits::INFLATED_BODY_BYTES as u64, room), options.clone());
                app.run_blocking(reservation.caller(), deadline, move || Ok(unpack(input, &options, &mut storage)?))
                    .await?
            }
        };
        drop(bytes);
        let mut held: usize = files.iter().map(|file| file.input.size() as usize).sum();
        reservation.grow_to(held)?;
        for file in files.iter_mut().filter(|file| file.content == Content::Parquet) {
            let packed = file.input.bytes()?;
            held -= packed.len();
            let rows = parquet::to_arrow(app, packed, held, reservation, deadline).await?;
            held += rows.len();
            file.input = Input::Memory(rows);
        }
        Ok(Arc::new(Body::new(files, format, options)))
    }
}

/// The value of a parameter that is true or false.
pub(super) fn switch(name: &str, value: Option<String>) -> Result<bool, Problem> {
    Ok(value.map_or(Ok(false), |value| ReadOptions::switch(name, &value))?)
}

/// `None` if the content is to tell.
fn format(request: &Request) -> Result<Option<Format>, Problem> {
    let found = body::media_type(request.headers());
    let format = found.as_deref().and_then(Format::of_media_type);
    if format.is_some() || found.as_deref().is_some_and(|found| FILES.contains(&found)) {
        return Ok(format);
    }
    let found = found.as_deref().map_or("no Content-Type".to_owned(), |found| {
        format!("Content-Type {:?}", found.chars().take(100).collect::<String>())
    });
    let known = Format::ALL.map(Format::media_type).join(", ");
    Err(Problem::new(Code::UnsupportedMediaType, format!("{found} is not read here"))
        .hint(format!("send one of {known}, or any file as {ANY_FILE}")))
}

/// Adds the bodies, options and errors of a route that reads files.
pub(super) fn about(operation: Operation) -> Operation {
    let add = |operation: Operation, (name, text): &(&'static str, &'static str)| {
        operation.query(name, "string", text.trim().trim_end_matches('.'))
    };
    ReadOptions::ALL
        .iter()
        .fold(operation, add)
        .query(
            "detect",
            "boolean",
            "If false, rows for an existing table are read by the `Content-Type` and the given options alone",
        )
        .takes_rows()
        .takes_as(ANY_FILE)
        .fails(&[Code::AmbiguousFile])
}

#[cfg(test)]
mod tests {
    use axum::http::header;

    use super::*;

    fn described(query: &str, kind: &str) -> Result<(Described, [Option<String>; 1]), Code> {
        let request = axum::http::Request::post(format!("/?{query}")).header(header::CONTENT_TYPE, kind);
        Described::of(&request.body(axum::body::Body::empty()).unwrap(), ["create"]).map_err(|problem| problem.code())
    }

    #[test]
    fn a_row_of_csv_is_not_taken_for_the_columns_names() {
        let options = |kind| described("", kind).unwrap().0.options.pairs();
        assert_eq!(options("text/csv; charset=utf-8; header=present"), []);
        for kind in ["text/csv; header=absent", "Text/CSV;charset=utf-8;Header=\"Absent\""] {
            assert_eq!(options(kind), [("header_rows", "0".to_owned())], "{kind}");
        }
    }

    #[test]
    fn whether_to_make_the_table_is_read_as_any_language_writes_it() {
        let create = |text: &str| {
            let (_, [create]) = described(&format!("create={text}"), ANY_FILE)?;
            switch("create", create).map_err(|problem| problem.code())
        };
        for (text, expected) in [("true", true), ("True", true), ("1", true), ("FALSE", false), ("0", false)] {
            assert_eq!(create(text), Ok(expected), "{text}");
        }
        for text in ["yes", "1&create=0", "1&seperator=;", "1&decimal=x"] {
            assert_eq!(create(text), Err(Code::BadRequest), "{text}");
        }
    }
}
