//! A client for the HTTP API of gateways. The command line, the benchmarks and the tests use it.
//!
//! All attempts of a write have the same `Idempotency-Key`, so a write whose response was lost is repeated without
//! writing anything twice. Statements without a key are repeated only if they just read, or if the error proves that
//! nothing happened.

use std::net::IpAddr;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::redirect::Policy;
use reqwest::{Method, RequestBuilder, Url};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use uuid::Uuid;

use crate::credential::Credential;
use crate::http::{
    CancelAnswer, ClusterAnswer, HealthAnswer, LoginAnswer, LoginRequest, Problem, QueriesAnswer, RowsAnswer,
    SchemaAnswer, TableInfo, TablesAnswer, UserAnswer, header, media, path,
};
use crate::moment::moment;

mod backups;
mod changes;
mod events;
mod jobs;
mod keys;
mod outcome;
mod reply;
mod statements;
mod transactions;

pub use changes::{Changes, ChangesItem};
pub use events::Events;
pub use jobs::JobAction;
pub use keys::KeyIs;
pub use statements::warnings;

use reply::{read_body, read_json, send};

/// The settings of a [`Client`]. The defaults suit people and tests alike.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The bearer token, if the server requires one. White space around it is ignored.
    pub token: Option<String>,
    /// The timeout of one attempt, from connecting to the last byte of the response.
    pub attempt_timeout: Duration,
    /// How often a failed call is retried. With 0, the caller sees every failure.
    pub retries: usize,
    /// The `X-Request-Id` of every call. If absent, the server creates one for each call.
    pub request_id: Option<String>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            token: None,
            // Longer than the default timeout of a statement, so that the server's error arrives.
            attempt_timeout: Duration::from_secs(75),
            retries: 8,
            request_id: None,
        }
    }
}

/// Why a call failed, after all retries.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server returned an error.
    #[error("{0}")]
    Problem(Box<Problem>),
    /// No complete response arrived. The outcome of a write is unknown: repeat it with the same key.
    #[error("no reply from {url}")]
    Transport {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    /// The response has an unexpected format.
    #[error("{url} did not respond as a Raftduck server does: {found}")]
    Unreadable {
        url: String,
        /// The HTTP status of the response.
        status: u16,
        /// An excerpt of the response.
        found: String,
    },
    /// The response is too long to be held in memory.
    #[error("{url} sent more than {most} bytes, too many to be held in memory: take --format csv, or a LIMIT")]
    TooLong {
        url: String,
        /// The maximum length of a response in bytes.
        most: usize,
    },
    /// The client cannot call this server address.
    #[error("{0:?} is not an address such as http://127.0.0.1:8080 or https://db.example.com")]
    BadAddress(String),
    /// This name cannot be part of a URL's path, where servers would read it as a different path.
    #[error("{0:?} cannot be used as a name in a URL")]
    BadName(String),
}

/// The characters that are not escaped in a segment of a URL's path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Rows to write, in one of the body formats.
#[derive(Clone, Debug)]
pub struct Rows {
    /// The request body. Clones share it, so a retry does not copy it.
    pub body: Bytes,
    /// The body's media type, one of [`media`].
    pub content_type: &'static str,
}

#[derive(Clone, Debug, Default)]
pub struct RowsOptions {
    /// The idempotency key. If absent, a new one is used.
    pub key: Option<String>,
    /// See [`header::LOAD_ID`].
    pub load_id: Option<String>,
    /// The id of the transaction to write in.
    pub transaction: Option<String>,
    /// Whether to create the table if it does not exist, with columns inferred from the rows.
    pub create: bool,
    /// The partition key of the created table. If absent, it has none.
    pub partition_key: Option<String>,
    /// `replace` or `ignore`, for rows whose primary key is taken. If absent, they are an error.
    pub on_conflict: Option<String>,
    /// `gzip` or `zstd`, if the body is compressed.
    pub encoding: Option<&'static str>,
    /// How the body is read, as query parameters such as `separator`.
    pub dialect: Vec<(&'static str, String)>,
}

/// A client of one gateway, or of a Service in front of several. Clones share its connections.
#[derive(Clone, Debug)]
pub struct Client {
    renewed: Option<watch::Receiver<String>>,
    http: reqwest::Client,
    base: Url,
    config: ClientConfig,
}

impl Client {
    /// Creates a client of the server at `base`, such as `http://127.0.0.1:8080`. It connects when it is first used.
    pub fn new(base: &str, config: ClientConfig) -> Result<Self, ClientError> {
        let bad = || ClientError::BadAddress(base.to_owned());
        let base = Url::parse(base).map_err(|_| bad())?;
        let http = builder_for(&base).ok_or_else(bad)?;
        Self::with_builder(base, http, config)
    }

    /// Like [`Self::new`], with the caller's settings for TLS and proxies.
    pub fn with_builder(base: Url, http: reqwest::ClientBuilder, config: ClientConfig) -> Result<Self, ClientError> {
        // A redirected request would arrive without its token.
        let http = http.redirect(Policy::none()).connect_timeout(Duration::from_secs(2));
        let http = http.timeout(config.attempt_timeout).tcp_nodelay(true);
        let http = http.build().map_err(|source| ClientError::Transport { url: base.to_string(), source })?;
        Ok(Self { renewed: None, http, base, config })
    }

    pub fn with_token(&self, token: Option<String>) -> Self {
        Self { config: ClientConfig { token, ..self.config.clone() }, renewed: None, ..self.clone() }
    }

    /// Each call has the token that was sent last.
    #[must_use]
    pub fn with_renewed_token(self, tokens: watch::Receiver<String>) -> Self {
        Self { renewed: Some(tokens), ..self }
    }

    pub fn with_retries(&self, retries: usize) -> Self {
        Self { config: ClientConfig { retries, ..self.config.clone() }, ..self.clone() }
    }

    /// The same client with this `X-Request-Id` for all calls.
    pub fn with_request_id(&self, id: impl Into<String>) -> Self {
        Self { config: ClientConfig { request_id: Some(id.into()), ..self.config.clone() }, ..self.clone() }
    }

    pub async fn insert(&self, table: &str, rows: &Rows, options: &RowsOptions) -> Result<RowsAnswer, ClientError> {
        self.write_once(Method::POST, self.url_below(path::TABLES, [table, "rows"])?, options.key.as_deref(), |call| {
            let mut call = call.header(reqwest::header::CONTENT_TYPE, rows.content_type).body(rows.body.clone());
            if let Some(encoding) = options.encoding {
                call = call.header(reqwest::header::CONTENT_ENCODING, encoding);
            }
            if let Some(id) = &options.load_id {
                call = call.header(header::LOAD_ID, id);
            }
            if let Some(id) = &options.transaction {
                call = call.query(&[("transaction", id)]);
            }
            if options.create {
                call = call.query(&[("create", "true")]);
            }
            if let Some(column) = &options.partition_key {
                call = call.query(&[("partition_key", column)]);
            }
            if let Some(action) = &options.on_conflict {
                call = call.query(&[("on_conflict", action)]);
            }
            call.query(&options.dialect)
        })
        .await
    }

    pub async fn tables(&self) -> Result<TablesAnswer, ClientError> {
        self.get(self.url(path::TABLES)).await
    }

    /// The statements that create all that the catalog holds.
    pub async fn schema(&self) -> Result<SchemaAnswer, ClientError> {
        self.get(self.url(path::SCHEMA)).await
    }

    /// One table, if it exists. Unlike [`Self::table`], this needs no answer from its partitions.
    pub async fn definition(&self, name: &str) -> Result<Option<TableInfo>, ClientError> {
        self.url_below(path::TABLES, [name])?;
        Ok(self.tables().await?.tables.into_iter().find(|table| table.name.eq_ignore_ascii_case(name)))
    }

    /// One table, with its row count and size.
    pub async fn table(&self, name: &str) -> Result<TableInfo, ClientError> {
        self.get(self.url_below(path::TABLES, [name])?).await
    }

    pub async fn user(&self) -> Result<UserAnswer, ClientError> {
        self.get(self.url(path::USER)).await
    }

    pub async fn log_in(&self, step: &LoginRequest) -> Result<LoginAnswer, ClientError> {
        self.request(Method::POST, self.url(path::LOGIN), |call| call.json(step)).await
    }

    /// Stores, the partition map and leaders.
    pub async fn cluster(&self) -> Result<ClusterAnswer, ClientError> {
        self.get(self.url(path::CLUSTER)).await
    }

    /// The statements and uploads that are running on all gateways.
    pub async fn all_queries(&self) -> Result<QueriesAnswer, ClientError> {
        self.request(Method::GET, self.url(path::QUERIES), |call| call.query(&[("all", "true")])).await
    }

    /// The queries that are running on this gateway.
    pub async fn queries(&self) -> Result<QueriesAnswer, ClientError> {
        self.get(self.url(path::QUERIES)).await
    }

    /// Cancels the queries whose requests had this id, on all gateways.
    pub async fn cancel(&self, id: &str) -> Result<CancelAnswer, ClientError> {
        self.request(Method::DELETE, self.url_below(path::QUERIES, [id])?, |call| call).await
    }

    pub async fn health(&self) -> Result<HealthAnswer, ClientError> {
        self.get(self.url(path::HEALTH)).await
    }

    /// Whether the gateway can serve requests. Makes one attempt.
    pub async fn ready(&self) -> bool {
        send(self.http.get(self.url(path::READYZ))).await.is_ok()
    }

    /// The gateway's metrics, in Prometheus' text format.
    pub async fn metrics(&self) -> Result<String, ClientError> {
        let response = send(self.call(self.http.get(self.url(path::METRICS)), "text/plain")).await?;
        Ok(String::from_utf8_lossy(&read_body(response).await?).into_owned())
    }

    /// The response to a GET of an API path, with all its fields, also those that this release does not know.
    pub async fn json(&self, path: &str) -> Result<serde_json::Value, ClientError> {
        self.get(self.url(path)).await
    }

    async fn get<T: DeserializeOwned>(&self, url: Url) -> Result<T, ClientError> {
        self.request(Method::GET, url, |call| call).await
    }

    /// Sends a write, and retries it without writing anything twice. If `key` is absent, a new idempotency key is used.
    async fn write_once<T: DeserializeOwned>(
        &self,
        method: Method,
        url: Url,
        key: Option<&str>,
        prepare: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<T, ClientError> {
        let key = key.map_or_else(new_key, str::to_owned);
        self.retrying_write(&key, ClientError::is_retryable, || async {
            let call = self.call(self.http.request(method.clone(), url.clone()), media::JSON);
            read_json(send(prepare(call).header(header::IDEMPOTENCY_KEY, &key)).await?).await
        })
        .await
    }

    async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        url: Url,
        prepare: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<T, ClientError> {
        self.retrying(ClientError::is_retryable, || async {
            read_json(send(prepare(self.call(self.http.request(method.clone(), url.clone()), media::JSON))).await?)
                .await
        })
        .await
    }

    /// The URL of an API path. The server's address may have a path of its own, as behind an Ingress.
    fn url(&self, path: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{path}", self.base.path().trim_end_matches('/')));
        url
    }

    /// The URL of `names` below an API path. Each name becomes one segment, whatever characters it contains.
    fn url_below<'a>(&self, path: &str, names: impl IntoIterator<Item = &'a str>) -> Result<Url, ClientError> {
        let mut path = path.to_owned();
        for name in names {
            if matches!(name, "" | "." | "..") {
                return Err(ClientError::BadName(name.to_owned()));
            }
            path.push('/');
            path.extend(utf8_percent_encode(name, SEGMENT));
        }
        Ok(self.url(&path))
    }

    fn call(&self, call: RequestBuilder, accept: &str) -> RequestBuilder {
        let mut call = call.header(reqwest::header::ACCEPT, accept);
        if let Some(id) = &self.config.request_id {
            call = call.header(header::REQUEST_ID, id);
        }
        match self.renewed.as_ref().map(watch::Receiver::borrow).as_deref().or(self.config.token.as_ref()) {
            Some(token) => call.bearer_auth(token.trim()),
            None => call,
        }
    }

    /// Runs an attempt, and retries it after errors for which `is_retryable` is true.
    async fn retrying<T, F>(
        &self,
        is_retryable: impl Fn(&ClientError) -> bool,
        attempt: impl FnMut() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let waits = ExponentialBuilder::new()
            .with_min_delay(Duration::from_millis(50))
            .with_max_delay(Duration::from_secs(2))
            .with_max_times(self.config.retries)
            .with_jitter();
        attempt.retry(waits).when(is_retryable).await
    }
}

/// A builder for clients of a gateway that the user has named. None unless the scheme is HTTP or HTTPS.
pub fn builder_for(url: &Url) -> Option<reqwest::ClientBuilder> {
    let http = match url.scheme() {
        "http" => without_tls(),
        "https" => builder(),
        _ => return None,
    };
    Some(if is_local(url) { http.no_proxy() } else { http })
}

/// A builder for clients of processes that speak plain HTTP, on this machine or in the cluster. It ignores the proxy
/// settings of the environment: the proxy cannot reach these servers, and should not see their secrets.
pub fn direct() -> reqwest::ClientBuilder {
    without_tls().no_proxy()
}

/// Like [`direct`], for the workers of the cluster that uses this credential.
pub fn direct_to_workers(credential: &Credential) -> reqwest::ClientBuilder {
    match credential.tls() {
        Some(tls) => direct().tls_backend_preconfigured(tls.client_config()),
        None => direct(),
    }
}

/// Without any certificates, since many containers have none, and reqwest would then refuse to make a client.
fn without_tls() -> reqwest::ClientBuilder {
    builder().tls_certs_only([])
}

/// A builder for clients that trust the system's certificates.
fn builder() -> reqwest::ClientBuilder {
    // Fails if another call has done this already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // HTTP/2 would put concurrent requests on one connection, and so on one gateway.
    reqwest::Client::builder().http1_only()
}

/// Whether the URL points to this machine.
fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// A new, unique idempotency key. The part in braces chooses the partition of tables without a partition key.
fn new_key() -> String {
    format!("{{{:08x}}}{}", moment(), Uuid::new_v4())
}

/// Whether the statement only reads. Statements that are not recognised count as writes.
fn is_read_only(sql: &str) -> bool {
    let mut words = sql.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let is_one_of = |word: &str, known: &[&str]| known.iter().any(|known| word.eq_ignore_ascii_case(known));
    let begins = sql.trim_start_matches(|c: char| c.is_whitespace() || c == '(').starts_with(char::is_alphabetic);
    match words.next().filter(|_| begins) {
        // The clause may come before a statement that writes.
        Some(word) if is_one_of(word, &["with"]) => !words.any(|word| is_one_of(word, &["insert", "update", "delete"])),
        // With ANALYZE, it runs such a statement.
        Some(word) if is_one_of(word, &["explain"]) => {
            !words.any(|word| is_one_of(word, &["insert", "update", "delete", "merge", "truncate", "create"]))
        }
        Some(word) => is_one_of(word, &["select", "from", "values", "describe", "show"]),
        None => false,
    }
}

#[cfg(test)]
mod tests;
