//! Reads the responses of stores, up to a size limit. The operator reads the responses of all clusters in a Kubernetes
//! cluster with little memory, and any program may listen at a store's address.

use std::error::Error;
use std::iter::successors;

use reqwest::Response;
use serde::de::DeserializeOwned;

use super::AdminError;
use crate::http::Problem;
use crate::tls::explain;

/// Size limit, in bytes, of refusals and of responses about one store. Both may name each of 4,096 groups.
pub(crate) const SMALL_BYTES: usize = 128 << 10;
/// Size limit of the cluster's state without tables, where 4,096 partitions with five replicas take 4 MB, and of the
/// report on a log entry, which may quote the entry.
pub(crate) const LARGE_BYTES: usize = 6 << 20;
/// How many characters of an unexpected response an error quotes.
const EXCERPT_CHARS: usize = 300;
/// The member of the cluster's state that holds the tables.
const TABLES: &[u8] = b"\"tables\":";

/// Reads a successful response of the store at `at`, and drops the tables from the cluster's state.
pub(crate) async fn read_json<T: DeserializeOwned>(
    at: &str,
    response: Response,
    max_bytes: usize,
) -> Result<T, AdminError> {
    let text = read_body(at, response, max_bytes).await?;
    serde_json::from_slice(&text).map_err(|error| {
        let why = excerpt(&error.to_string());
        AdminError::Silent(format!("{at}: its response cannot be read: {why}"))
    })
}

/// Reads the reason from an error response.
pub(crate) async fn error_response(at: &str, response: Response) -> AdminError {
    let status = response.status();
    let text = match read_body(at, response, SMALL_BYTES).await {
        Ok(text) => text,
        Err(error) => return error,
    };
    let problem = serde_json::from_slice(&text).unwrap_or_else(|_| Problem {
        status: status.as_u16(),
        code: "unknown_answer".to_owned(),
        detail: format!("{at}: {}", excerpt(&String::from_utf8_lossy(&text))),
        ..Problem::default()
    });
    AdminError::Refused(Box::new(problem))
}

pub(crate) fn transport_error(at: &str, error: &reqwest::Error) -> AdminError {
    // Only the innermost error is informative.
    let cause = successors(error.source(), |&error| error.source()).last();
    let tls = cause.and_then(explain);
    let why = tls.unwrap_or_else(|| cause.map_or_else(|| error.to_string(), ToString::to_string));
    let why = format!("{at}: {why}");
    if error.is_connect() { AdminError::Unreachable(why) } else { AdminError::Silent(why) }
}

fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARS).collect()
}

async fn read_body(at: &str, mut response: Response, max_bytes: usize) -> Result<Vec<u8>, AdminError> {
    let mut filter = TablesFilter::default();
    while let Some(chunk) = response.chunk().await.map_err(|error| transport_error(at, &error))? {
        chunk.iter().for_each(|byte| filter.push(*byte));
        if filter.kept.len() > max_bytes {
            let why = format!("{at}: it sends more than {max_bytes} bytes: is it a worker of Raftduck?");
            return Err(AdminError::Silent(why));
        }
    }
    Ok(filter.kept)
}

/// A response without the contents of `tables` in the cluster's state. No caller needs them, but earlier releases send
/// them, and they may take 96 MB. The operator has no memory for that. If it refused such a response instead, it would
/// not know the cluster's state until the workers are upgraded. A response whose tables never end is read until the
/// call times out.
#[derive(Default)]
struct TablesFilter {
    kept: Vec<u8>,
    /// The number of open brackets.
    depth: usize,
    in_string: bool,
    /// The previous byte was a backslash that escapes this one.
    is_escaped: bool,
    /// Offset in `kept` at which the newest member of the outermost object begins.
    member: usize,
    in_tables: bool,
}

impl TablesFilter {
    fn push(&mut self, byte: u8) {
        let before = self.depth;
        if self.in_string {
            self.in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
        } else {
            match byte {
                b'"' => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
        }
        if (before, self.depth) == (1, 2) {
            self.in_tables = self.kept.get(self.member..) == Some(TABLES);
        }
        // The brackets around the tables are kept.
        if !self.in_tables || before < 2 || self.depth < 2 {
            self.kept.push(byte);
        }
        if self.depth == 1 && !self.in_string && matches!(byte, b'{' | b',') {
            self.member = self.kept.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::StoreId;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use uuid::Uuid;

    use super::*;
    use crate::admin::{AdminClient, Order};
    use crate::credential::Credential;

    fn filtered(text: &str) -> String {
        let mut filter = TablesFilter::default();
        text.bytes().for_each(|byte| filter.push(byte));
        String::from_utf8(filter.kept).unwrap()
    }

    #[test]
    fn everything_but_the_tables_of_a_state_is_kept() {
        let state = r#"{"level":7,"tables":{"1":{"name":"}\"]\\","columns":[{}]},"2":{}},"partitions":[{"id":1}]}"#;
        assert_eq!(filtered(state), r#"{"level":7,"tables":{},"partitions":[{"id":1}]}"#);
        assert_eq!(filtered(r#"{"tables":{"1":{}}}"#), r#"{"tables":{}}"#);
        for other in [r#"{"a":{"tables":{"1":2}},"b":",\"tables\":{3}"}"#, r#"["tables",{"tables":{}}]"#, "}]<p>{"] {
            assert_eq!(filtered(other), other);
        }
    }

    /// Starts a server that answers every call with `status` and an endless body, and returns its address.
    async fn endless(status: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            loop {
                let (mut socket, _) = listener.accept().await.unwrap();
                let mut asked = Vec::new();
                while !asked.ends_with(b"\r\n\r\n") && socket.read_buf(&mut asked).await.unwrap() > 0 {}
                let head = format!("HTTP/1.1 {status}\r\n\r\n");
                let mut sent = socket.write_all(head.as_bytes()).await;
                while sent.is_ok() {
                    sent = socket.write_all(&[b' '; 4096]).await;
                }
            }
        });
        at
    }

    #[tokio::test]
    async fn an_endless_response_is_aborted() {
        let http = crate::client::direct().build().unwrap();
        let (client, store) = (AdminClient::new(http, Credential::new("")), StoreId(Uuid::nil()));
        let (answers, refuses) = (endless("200 OK").await, endless("409 Conflict").await);
        let errors = [
            (SMALL_BYTES, client.safe_to_remove(&answers, store).await.unwrap_err()),
            (LARGE_BYTES, client.committed(&answers).await.unwrap_err()),
            (SMALL_BYTES, client.order(&refuses, &Order::Drain(store)).await.unwrap_err()),
        ];
        for (max_bytes, error) in errors {
            assert!(error.to_string().contains(&format!("sends more than {max_bytes} bytes")), "{error}");
            assert!(error.may_ask_another_store());
        }
    }
}
