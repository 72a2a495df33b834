//! SQL statements, as text or prepared.

use std::time::{Duration, Instant};

use bytes::Bytes;
use reqwest::{Method, Response};
use serde::de::DeserializeOwned;

use super::{Client, ClientError, is_read_only, new_key, read_body, read_json, send};
use crate::http::{DdlAnswer, PreparedStatement, RowsAnswer, SqlAnswer, SqlRequest, header, media, path};

/// No attempt begins later than this after the first one. Without a quorum, the server tries for as long in each attempt.
const RETRY_TIME: Duration = Duration::from_secs(45);

impl Client {
    /// Runs a query, and returns its complete result.
    pub async fn query(&self, request: &SqlRequest) -> Result<SqlAnswer, ClientError> {
        self.statement(request, None).await
    }

    /// Runs a CREATE, DROP or ALTER. Retries do not run it twice.
    pub async fn ddl(&self, sql: &str) -> Result<DdlAnswer, ClientError> {
        self.statement(&SqlRequest::new(sql), Some(&new_key())).await
    }

    /// Runs an INSERT. If `key` is absent, a new idempotency key is used.
    pub async fn insert_sql(&self, request: &SqlRequest, key: Option<&str>) -> Result<RowsAnswer, ClientError> {
        let key = key.map_or_else(new_key, str::to_owned);
        self.statement(request, Some(&key)).await
    }

    /// Runs any statement, and reads the response as a `T`.
    pub async fn statement<T: DeserializeOwned>(
        &self,
        request: &SqlRequest,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        self.statement_with_warnings(request, key).await.map(|(answer, _)| answer)
    }

    /// Like [`Self::statement`]. Also returns the [`warnings`] of a result with rows.
    pub async fn statement_with_warnings<T: DeserializeOwned>(
        &self,
        request: &SqlRequest,
        key: Option<&str>,
    ) -> Result<(T, Vec<String>), ClientError> {
        let may_retry = retry_condition(&request.sql, key.is_some());
        let attempt = || async {
            let mut call = self.call(self.http.post(self.url(path::SQL)), media::JSON).json(request);
            if let Some(key) = key {
                call = call.header(header::IDEMPOTENCY_KEY, key);
            }
            let response = send(call).await?;
            let warned = warnings(&response);
            read_json::<T>(response).await.map(|answer| (answer, warned))
        };
        match key {
            Some(key) => self.retrying_write(key, may_retry, attempt).await,
            None => self.retrying(may_retry, attempt).await,
        }
    }

    /// Runs a query, and returns the response as a stream in the media type `accept`. Retries until it begins.
    pub async fn stream(&self, request: &SqlRequest, accept: &str) -> Result<Response, ClientError> {
        self.stream_with_key(request, accept, None).await
    }

    /// Like [`Self::stream`], for a script that writes under an idempotency key before its query.
    pub async fn stream_with_key(
        &self,
        request: &SqlRequest,
        accept: &str,
        key: Option<&str>,
    ) -> Result<Response, ClientError> {
        let may_retry = retry_condition(&request.sql, key.is_some());
        let Some(key) = key else { return self.retrying(may_retry, || self.open(request, accept)).await };
        let call = || self.call(self.http.post(self.url(path::SQL)), accept).json(request);
        self.retrying_write(key, may_retry, || send(call().header(header::IDEMPOTENCY_KEY, key))).await
    }

    /// Makes one attempt to run a query.
    async fn open(&self, request: &SqlRequest, accept: &str) -> Result<Response, ClientError> {
        send(self.call(self.http.post(self.url(path::SQL)), accept).json(request)).await
    }

    /// Stores a statement in the cluster, and returns the id that replaces its text in [`SqlRequest::statement`].
    /// Requests with this id are not retried automatically, because they may write.
    pub async fn prepare(&self, sql: &str) -> Result<String, ClientError> {
        let request = SqlRequest::new(sql);
        let kept: PreparedStatement =
            self.request(Method::POST, self.url(path::STATEMENTS), |call| call.json(&request)).await?;
        Ok(kept.id)
    }

    /// Runs a query, and returns the complete response in the media type `accept`.
    pub async fn bytes(&self, request: &SqlRequest, accept: &str) -> Result<Bytes, ClientError> {
        self.retrying(retry_condition(&request.sql, false), || async {
            read_body(self.open(request, accept).await?).await
        })
        .await
    }
}

/// The warnings of a result with rows. Other responses have theirs in the body.
pub fn warnings(response: &Response) -> Vec<String> {
    let values = response.headers().get_all(header::WARNING);
    values.iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
}

/// Returns a function that tells after which errors a statement is retried.
fn retry_condition(sql: &str, has_key: bool) -> impl Fn(&ClientError) -> bool {
    let may_be_script = sql.trim_end().trim_end_matches(';').contains(';');
    let may_retry = if has_key || is_read_only(sql) && !may_be_script {
        ClientError::is_retryable_for_statement
    } else {
        ClientError::is_without_effect
    };
    let begun = Instant::now();
    // If a store ended while it ran the statement, only that gateway knows it. Another one might lose a store, too.
    // Older gateways answer this with 503.
    move |error| may_retry(error) && error.code() != Some("store_ended") && begun.elapsed() < RETRY_TIME
}
