//! Server-sent events. After a connection is lost, the stream resumes where it ended.

use std::marker::PhantomData;
use std::time::Duration;

use reqwest::{Response, StatusCode, Url};
use serde::de::DeserializeOwned;

use super::{Client, ClientError, send};
use crate::http::KeyWatchRequest;

/// A stream of events, each of which is read as a `T`.
#[derive(Debug)]
pub struct Events<T> {
    client: Client,
    url: Url,
    /// The body of a `POST` request. If there is none, the request is a `GET`.
    wanted: Option<KeyWatchRequest>,
    /// The id of the last event that was received.
    last: Option<u64>,
    response: Option<Response>,
    /// Whether the server has ever answered with a stream.
    has_connected: bool,
    read: Vec<u8>,
    item: PhantomData<fn() -> T>,
}

/// How long a server may send nothing before the client reconnects. Servers send something every few seconds.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum duration of one connection.
pub(super) const CONNECTION_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

impl<T: DeserializeOwned> Events<T> {
    pub(super) fn new(client: Client, url: Url, wanted: Option<KeyWatchRequest>) -> Self {
        let read = Vec::new();
        Self { client, url, wanted, last: None, response: None, has_connected: false, read, item: PhantomData }
    }

    /// Waits for the next event. If the connection is lost, the client reconnects and resumes after the last event,
    /// however long the server is away.
    ///
    /// # Errors
    /// If no server answers the first request, or if the server no longer has the events that came next.
    pub async fn next(&mut self) -> Result<T, ClientError> {
        loop {
            while let Some(end) = self.read.windows(2).position(|two| two == b"\n\n") {
                let event: Vec<u8> = self.read.drain(..end + 2).collect();
                if let Some(event) = self.event(&String::from_utf8_lossy(&event))? {
                    return Ok(event);
                }
            }
            let response = match &mut self.response {
                Some(response) => response,
                None => {
                    self.read.clear();
                    let response = self.connect().await?;
                    self.has_connected = true;
                    self.response.insert(response)
                }
            };
            match tokio::time::timeout(SILENCE_TIMEOUT, response.chunk()).await {
                Ok(Ok(Some(chunk))) => self.read.extend_from_slice(&chunk),
                Ok(Ok(None) | Err(_)) | Err(_) => self.response = None,
            }
        }
    }

    async fn connect(&self) -> Result<Response, ClientError> {
        // The first request may have a wrong address, which the caller should learn soon.
        let retries = if self.has_connected { usize::MAX } else { self.client.config.retries };
        let client = self.client.with_retries(retries);
        client
            .retrying(ClientError::is_retryable, || async {
                let call = match &self.wanted {
                    Some(wanted) => client.http.post(self.url.clone()).json(wanted),
                    None => client.http.get(self.url.clone()),
                };
                let call = client.call(call, "text/event-stream").timeout(CONNECTION_TIMEOUT);
                send(self.last.iter().fold(call, |call, last| call.header("last-event-id", last.to_string()))).await
            })
            .await
    }

    fn event(&mut self, text: &str) -> Result<Option<T>, ClientError> {
        let field = |name: &str| text.lines().find_map(|line| Some(line.strip_prefix(name)?.trim_start()));
        let data = field("data:");
        if field("event:") == Some("error")
            && let Some(problem) = data.and_then(|data| serde_json::from_str(data).ok())
        {
            return Err(ClientError::Problem(problem));
        }
        if let Some(id) = field("id:").and_then(|id| id.parse().ok()) {
            self.last = Some(id);
        }
        data.map(serde_json::from_str).transpose().map_err(|error| ClientError::Unreadable {
            url: self.url.to_string(),
            status: StatusCode::OK.as_u16(),
            found: error.to_string(),
        })
    }
}
