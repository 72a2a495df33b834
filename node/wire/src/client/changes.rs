//! The changes of a table. After a connection is lost, the stream resumes at the last checkpoint.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::{Response, StatusCode, Url};
use tokio::time::{sleep, timeout};

use super::events::{CONNECTION_TIMEOUT, SILENCE_TIMEOUT};
use super::{Client, ClientError, send};
use crate::http::{ChangesRequest, FeedMessage, media, path};

/// The pause before a stream is resumed.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct Changes {
    client: Client,
    url: Url,
    /// It begins after the last checkpoint.
    wanted: ChangesRequest,
    response: Option<Response>,
    has_connected: bool,
    /// How often the stream has broken since the last checkpoint.
    failures: usize,
    read: BytesMut,
    /// How many of these bytes are known to have no line break.
    searched: usize,
}

#[derive(Debug)]
pub enum ChangesItem {
    /// A line of JSON.
    Change(Bytes),
    /// See [`FeedMessage::Checkpoint`].
    Checkpoint(String),
    /// The changes since the last checkpoint do not count. They come again.
    Restart,
}

impl Client {
    pub fn changes(&self, table: &str, wanted: ChangesRequest) -> Result<Changes, ClientError> {
        let (client, url, read) = (self.clone(), self.url_below(path::TABLES, [table, "changes"])?, BytesMut::new());
        Ok(Changes { client, url, wanted, response: None, has_connected: false, failures: 0, read, searched: 0 })
    }
}

impl Changes {
    /// None at the end, which a stream that follows does not have.
    ///
    /// # Errors
    /// If no server answers the first request, or if the changes that came next cannot be read.
    pub async fn next(&mut self) -> Result<Option<ChangesItem>, ClientError> {
        if self.response.is_none() {
            self.response = Some(self.connect().await?);
            (self.has_connected, self.read, self.searched) = (true, BytesMut::new(), 0);
        }
        match self.read_item().await {
            Ok(item) if item.is_some() || !self.wanted.follow => return Ok(item),
            Err(error) if !error.is_retryable_for_statement() || self.failures >= self.retries() => return Err(error),
            Ok(_) | Err(_) => (self.response, self.failures) = (None, self.failures + 1),
        }
        sleep(PAUSE).await;
        Ok(Some(ChangesItem::Restart))
    }

    /// The first request may have a wrong address, which the caller should learn soon.
    fn retries(&self) -> usize {
        if self.has_connected && self.wanted.follow { usize::MAX } else { self.client.config.retries }
    }

    async fn connect(&self) -> Result<Response, ClientError> {
        let client = self.client.with_retries(self.retries());
        let call = || client.call(client.http.get(self.url.clone()).query(&self.wanted), media::NDJSON);
        client.retrying(ClientError::is_retryable_for_statement, || send(call().timeout(CONNECTION_TIMEOUT))).await
    }

    async fn read_item(&mut self) -> Result<Option<ChangesItem>, ClientError> {
        let Some(line) = self.read_line().await? else { return Ok(None) };
        if !line.starts_with(FeedMessage::START) {
            return Ok(Some(ChangesItem::Change(line)));
        }
        match serde_json::from_slice(&line).map_err(|error| self.unreadable(StatusCode::OK, error.to_string()))? {
            FeedMessage::Checkpoint { position } => {
                (self.wanted.after, self.failures) = (Some(position.clone()), 0);
                Ok(Some(ChangesItem::Checkpoint(position)))
            }
            FeedMessage::Error { error } => Err(ClientError::Problem(error)),
        }
    }

    async fn read_line(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            if let Some(end) = self.read.iter().skip(self.searched).position(|byte| *byte == b'\n') {
                return Ok(Some(self.read.split_to(std::mem::take(&mut self.searched) + end + 1).freeze()));
            }
            self.searched = self.read.len();
            let Some(response) = &mut self.response else { return Ok(None) };
            match timeout(SILENCE_TIMEOUT, response.chunk()).await {
                Ok(Ok(Some(chunk))) => self.read.extend_from_slice(&chunk),
                Ok(Ok(None)) => return Ok(None),
                Ok(Err(source)) => return Err(ClientError::Transport { url: self.url.to_string(), source }),
                Err(_) => return Err(self.unreadable(StatusCode::SERVICE_UNAVAILABLE, "it fell silent".to_owned())),
            }
        }
    }

    fn unreadable(&self, status: StatusCode, found: String) -> ClientError {
        ClientError::Unreadable { url: self.url.to_string(), status: status.as_u16(), found }
    }
}
