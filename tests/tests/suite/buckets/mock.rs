//! A small S3 server with one bucket, which can be strict, refuse requests and drop connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use raftduck_tests::port;
use reqwest::Url;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const PAGE_KEYS: usize = 5;

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    Error(u16, &'static str),
    /// The request is carried out, and the connection ends within the response.
    Cut,
}

#[derive(Default)]
pub(crate) struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// As with Object Lock. Otherwise, checksums are refused, as by some compatible servers.
    pub needs_checksums: bool,
    /// No object can be replaced or deleted.
    pub is_write_once: bool,
    pub is_read_only: bool,
    /// Each request meets these before it succeeds.
    pub faults: Vec<Fault>,
    /// How long each GET takes.
    pub read_time: Duration,
    pub requests: usize,
    /// The objects that replace all others after this many requests.
    pub replacement: Option<(usize, BTreeMap<String, Vec<u8>>)>,
    /// Those of objects.
    pub served_bytes: usize,
    attempts: BTreeMap<String, usize>,
    /// By key and number.
    parts: BTreeMap<(String, u32), Vec<u8>>,
}

pub(crate) struct Mock {
    pub state: Arc<Mutex<State>>,
    /// As `--location` takes it, with the name `b`.
    pub location: String,
    _keys: TempDir,
    _server: JoinSet<()>,
}

impl Mock {
    pub(crate) async fn start() -> Result<Self> {
        let (listener, keys) = (TcpListener::bind(("127.0.0.1", port::free_block(1)?)).await?, tempfile::tempdir()?);
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            std::fs::write(keys.path().join(name), "key")?;
        }
        let location =
            format!("b=s3://b?endpoint=http://{}&credentials={}", listener.local_addr()?, keys.path().display());
        let (state, mut server) = (Arc::new(Mutex::new(State::default())), JoinSet::new());
        let shared = state.clone();
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, shared.clone()));
            }
        });
        Ok(Self { state, location, _keys: keys, _server: server })
    }
}

struct Request {
    method: String,
    key: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// The status, further header lines, and the body.
type Response = (u16, String, Vec<u8>);

async fn serve(stream: TcpStream, state: Arc<Mutex<State>>) -> Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    let (method, target) =
        head.split_once(" HTTP/").and_then(|(line, _)| line.split_once(' ')).context("no request")?;
    let pairs = head.lines().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut body = vec![0; headers.get("content-length").map_or(Ok(0), |length| length.parse::<usize>())?];
    stream.read_exact(&mut body).await?;
    let url = Url::parse(&format!("http://127.0.0.1{target}"))?;
    let key = url.path().strip_prefix("/b/").unwrap_or_default().replace("%3D", "=");
    let request =
        Request { method: method.to_owned(), key, query: url.query_pairs().into_owned().collect(), headers, body };
    let pause = if method == "GET" { state.lock().read_time } else { Duration::ZERO };
    tokio::time::sleep(pause).await;
    let (fault, (status, headers, body)) = state.lock().attempt(format!("{method} {target}"), request);
    let head =
        format!("HTTP/1.1 {status} -\r\nconnection: close\r\netag: 1\r\n{headers}content-length: {}", body.len());
    let mut bytes =
        [head.as_bytes(), b"\r\n\r\n".as_slice(), if method == "HEAD" { &body[..0] } else { &body[..] }].concat();
    bytes.truncate(bytes.len() - if matches!(fault, Some(Fault::Cut)) { 3 } else { 0 });
    Ok(stream.write_all(&bytes).await?)
}

fn error(status: u16, code: &str) -> Response {
    (status, String::new(), format!("<Error><Code>{code}</Code><Message>the mock says so</Message></Error>").into())
}

fn ok(body: impl Into<Vec<u8>>) -> Response {
    (200, String::new(), body.into())
}

impl State {
    fn attempt(&mut self, line: String, request: Request) -> (Option<Fault>, Response) {
        if let Some((_, objects)) = self.replacement.take_if(|(after, _)| *after == self.requests) {
            self.objects = objects;
        }
        self.requests += 1;
        let attempts = self.attempts.entry(line).or_default();
        let fault = self.faults.get(*attempts).copied();
        *attempts = if fault.is_some() { *attempts + 1 } else { 0 };
        match fault {
            Some(Fault::Error(status, code)) => (fault, error(status, code)),
            _ => (fault, self.respond(request)),
        }
    }

    fn respond(&mut self, Request { method, key, query, headers, body }: Request) -> Response {
        let (exists, is_multipart) = (self.objects.contains_key(&key), query.contains_key("uploadId"));
        let has_checksum = headers.contains_key("x-amz-checksum-sha256");
        match method.as_str() {
            "GET" if query.contains_key("list-type") => self.list(&query),
            "GET" | "HEAD" => {
                let response = self.objects.get(&key).map_or(error(404, "NoSuchKey"), |all| read(all, &headers));
                self.served_bytes += if method == "GET" && exists { response.2.len() } else { 0 };
                response
            }
            "PUT" if has_checksum != self.needs_checksums => error(400, "InvalidRequest"),
            _ if self.is_read_only || exists && self.is_write_once => error(403, "AccessDenied"),
            "PUT" if exists && headers.contains_key("if-none-match") => error(412, "PreconditionFailed"),
            "PUT" => {
                match query.get("partNumber").and_then(|number| number.parse::<u32>().ok()) {
                    // An upload has checksums only if it has begun with their algorithm.
                    Some(_) if query["uploadId"] != has_checksum.to_string() => return error(400, "InvalidRequest"),
                    Some(number) => self.parts.insert((key, number), body),
                    None => self.objects.insert(key, body),
                };
                ok("")
            }
            "POST" if is_multipart => {
                let parts = self.parts.iter().filter(|((of, _), _)| *of == key).map(|(_, part)| part.as_slice());
                let whole = parts.collect::<Vec<_>>().concat();
                self.objects.insert(key, whole);
                ok("<Result><ETag>1</ETag></Result>")
            }
            "POST" => {
                let id = headers.contains_key("x-amz-checksum-algorithm");
                ok(format!("<Result><UploadId>{id}</UploadId></Result>"))
            }
            _ if is_multipart => ok(""),
            _ => {
                self.objects.remove(&key);
                ok("")
            }
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Response {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let escaped = |key: &str| key.replace('&', "&amp;").replace('\u{1}', "&#x1;");
        // The token is the next key, not a number, so that deleting listed objects skips none.
        let start = query.get("continuation-token").and_then(|token| serde_json::from_str(token).ok());
        let start = String::from_utf8(start.unwrap_or_default()).unwrap_or_default();
        let (mut page, mut next) = (Vec::new(), None);
        for (key, content) in self.objects.range(start..).filter(|(key, _)| key.starts_with(prefix)) {
            let entry = match key[prefix.len()..].split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((name, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{}/</Prefix></CommonPrefixes>", escaped(name))
                }
                None => format!(
                    "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    escaped(key),
                    content.len()
                ),
            };
            if page.last() == Some(&entry) {
                continue;
            }
            if page.len() == PAGE_KEYS {
                next = Some(format!("<NextContinuationToken>{:?}</NextContinuationToken>", key.as_bytes()));
                break;
            }
            page.push(entry);
        }
        // Elements of one name have to be adjacent.
        page.sort();
        page.extend(next);
        ok(format!("<ListBucketResult>{}</ListBucketResult>", page.concat()))
    }
}

fn read(content: &[u8], headers: &BTreeMap<String, String>) -> Response {
    let range = headers.get("range").and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
    match range.and_then(|(first, last)| first.parse::<usize>().ok().zip(last.parse::<usize>().ok())) {
        Some((first, last)) => {
            (206, format!("content-range: bytes {first}-{last}/{}\r\n", content.len()), content[first..=last].to_vec())
        }
        None => ok(content),
    }
}
