use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;
use crate::http::{JobState, SqlRequest};

/// Starts a server that answers each connection with the next of `replies`, or closes it if that is empty. Returns the
/// server's address and the requests that it receives.
pub(super) async fn serve(replies: Vec<String>) -> (String, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    let (asked, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        for reply in replies {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !is_whole(&request) {
                if socket.read_buf(&mut request).await.unwrap() == 0 {
                    break;
                }
            }
            asked.send(String::from_utf8(request).unwrap()).unwrap();
            socket.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    (base, requests)
}

fn is_whole(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request).to_ascii_lowercase();
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
    body.len() >= length.parse().unwrap()
}

pub(super) fn reply(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
}

fn problem(status: u16, code: &str) -> String {
    let body = format!(r#"{{"status":{status},"code":"{code}","detail":"d"}}"#);
    reply(&format!("{status} x"), &body)
}

fn client(base: &str) -> Client {
    let config = ClientConfig { retries: 3, ..ClientConfig::default() };
    Client::new(base, config).unwrap()
}

fn key_of(request: &str) -> String {
    let line = request.lines().find(|line| line.starts_with(header::IDEMPOTENCY_KEY)).unwrap();
    line.split_once(": ").unwrap().1.to_owned()
}

const WRITTEN: &str = r#"{"table":"t","rows":1,"duplicate":true,"elapsed_ms":1}"#;

#[tokio::test]
async fn each_warning_of_a_result_is_returned() {
    let head = format!("200 OK\r\n{0}: a, b\r\n{0}: c", header::WARNING);
    let (base, _requests) = serve(vec![reply(&head, "7")]).await;
    let (answer, warned) = client(&base).statement_with_warnings::<u8>(&SqlRequest::new("FROM t"), None).await.unwrap();
    assert_eq!(answer, 7);
    assert_eq!(warned, ["a, b", "c"]);
}

#[tokio::test]
async fn a_write_whose_reply_is_lost_is_repeated_under_the_same_key() {
    let (base, mut requests) = serve(vec![String::new(), problem(503, "no_leader"), reply("200 OK", WRITTEN)]).await;
    let rows = Rows { body: Bytes::from_static(b"[{}]"), content_type: media::JSON };
    let answer = client(&base).insert("t", &rows, &RowsOptions::default()).await.unwrap();
    assert!(answer.duplicate);
    let keys: Vec<String> = [requests.recv().await, requests.recv().await, requests.recv().await]
        .map(|request| key_of(&request.unwrap()))
        .into();
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
}

#[tokio::test]
async fn a_write_that_may_be_done_is_not_called_refused_after_its_last_attempt() {
    let rows = Rows { body: Bytes::from_static(b"[{}]"), content_type: media::JSON };
    let (refused, unanswered) = (problem(503, "no_leader"), String::new());
    for (first, last, code) in [
        (&refused, &refused, "no_leader"),
        (&unanswered, &refused, "outcome_unknown"),
        (&unanswered, &problem(507, "disk_full"), "outcome_unknown"),
        (&unanswered, &problem(422, "store_ended"), "outcome_unknown"),
        (&unanswered, &problem(422, "bad_value"), "bad_value"),
    ] {
        let (base, mut requests) = serve([first, last, last, last].map(String::clone).into()).await;
        let error = client(&base).insert("t", &rows, &RowsOptions::default()).await.unwrap_err();
        assert_eq!((error.code(), error.may_be_written()), (Some(code), code == "outcome_unknown"), "{error}");
        let ClientError::Problem(problem) = error else { panic!("another error") };
        let key = Some(key_of(&requests.recv().await.unwrap()));
        assert_eq!(problem.idempotency_key, key.filter(|_| code == "outcome_unknown"));
    }
}

#[tokio::test]
async fn a_stream_is_opened_again_while_the_server_is_busy() {
    let (base, _requests) = serve(vec![problem(429, "busy"), problem(422, "bad_value")]).await;
    let error = client(&base).stream(&SqlRequest::new("SELECT 1"), media::CSV).await.unwrap_err();
    assert_eq!(error.code(), Some("bad_value"));
}

#[tokio::test]
async fn errors_of_a_proxy_whose_server_is_away_are_retried() {
    let away = |status| reply(status, "<html>try again</html>");
    let replies = vec![away("502 Bad Gateway"), away("503 Service Unavailable"), reply("200 OK", WRITTEN)];
    let (base, _requests) = serve(replies).await;
    let rows = Rows { body: Bytes::from_static(b"[{}]"), content_type: media::JSON };
    client(&base).insert("t", &rows, &RowsOptions::default()).await.unwrap();
    // A page that does exist is not our server, so a retry is useless.
    let (base, _requests) = serve(vec![reply("404 Not Found", "<html></html>"), reply("200 OK", WRITTEN)]).await;
    let error = client(&base).insert("t", &rows, &RowsOptions::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreadable { status: 404, .. }), "{error}");
}

/// Many Ingress controllers redirect HTTP to HTTPS.
#[tokio::test]
async fn a_redirect_is_reported_with_the_right_address() {
    let redirect =
        "HTTP/1.1 308 Permanent Redirect\r\nLocation: https://db.example/v1/sql\r\nContent-Length: 0\r\n\r\n";
    let (base, _requests) = serve(vec![redirect.to_owned()]).await;
    let error = client(&base).query(&SqlRequest::new("SELECT 1")).await.unwrap_err().to_string();
    assert!(error.contains("redirects to https://db.example/v1/sql"), "{error}");
}

#[test]
fn an_address_that_cannot_be_called_is_refused_at_once() {
    for address in ["", "127.0.0.1:8080", "localhost:8080", "ftp://db.example"] {
        let refused = Client::new(address, ClientConfig::default());
        assert!(matches!(refused, Err(ClientError::BadAddress(_))), "{address}");
    }
    // On a machine without certificates, this is refused for another reason.
    let accepted = Client::new("https://db.example", ClientConfig::default());
    assert!(!matches!(accepted, Err(ClientError::BadAddress(_))));
}

#[tokio::test]
async fn ddl_whose_reply_is_lost_is_repeated_under_the_same_key() {
    let done = r#"{"done":"CREATE TABLE","elapsed_ms":1}"#;
    let (base, mut requests) = serve(vec![String::new(), reply("200 OK", done)]).await;
    client(&base).ddl("CREATE TABLE t (a INTEGER)").await.unwrap();
    let (first, second) = (requests.recv().await.unwrap(), requests.recv().await.unwrap());
    assert!(first.contains("CREATE TABLE") && key_of(&first) == key_of(&second));
}

#[tokio::test]
async fn a_permanent_problem_is_returned_at_once() {
    let (base, _requests) = serve(vec![problem(422, "key_reused"), reply("200 OK", WRITTEN)]).await;
    let rows = Rows { body: Bytes::from_static(b"[]"), content_type: media::JSON };
    let error = client(&base).insert("t", &rows, &RowsOptions::default()).await.unwrap_err();
    assert_eq!(error.code(), Some("key_reused"));
}

#[tokio::test]
async fn a_statement_that_took_too_long_is_not_run_again_and_a_write_of_unknown_outcome_is() {
    let replies = |code| vec![problem(504, code), reply("200 OK", WRITTEN)];
    let (base, _requests) = serve(replies("statement_timeout")).await;
    let error = client(&base).query(&SqlRequest::new("SELECT 1")).await.unwrap_err();
    assert_eq!(error.code(), Some("statement_timeout"));
    let delete = SqlRequest::new("DELETE FROM t");
    let (base, _requests) = serve(replies("statement_timeout")).await;
    let error = client(&base).insert_sql(&delete, None).await.unwrap_err();
    assert_eq!(error.code(), Some("statement_timeout"));
    let (base, _requests) = serve(replies("outcome_unknown")).await;
    client(&base).insert_sql(&delete, None).await.unwrap();
    let of_proxy = reply("504 Gateway Time-out", "<html>504</html>");
    let (base, _requests) = serve(vec![of_proxy, reply("200 OK", WRITTEN)]).await;
    let error = client(&base).insert_sql(&delete, None).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreadable { status: 504, .. }), "{error}");
}

#[tokio::test]
async fn a_statement_that_ended_a_store_is_not_sent_to_another_gateway() {
    let (base, _requests) = serve(vec![problem(503, "store_ended"), reply("200 OK", WRITTEN)]).await;
    let error = client(&base).query(&SqlRequest::new("SELECT 1")).await.unwrap_err();
    assert_eq!(error.code(), Some("store_ended"));
}

#[tokio::test]
async fn a_token_may_end_in_a_newline_and_one_of_two_lines_is_not_tried_again() {
    let (base, mut requests) = serve(vec![reply("200 OK", "")]).await;
    let with = |token: &str| client(&base).with_token(Some(token.to_owned()));
    with("abc\n").metrics().await.unwrap();
    assert!(requests.recv().await.unwrap().contains("authorization: Bearer abc\r\n"));
    assert!(!with("a\nb").metrics().await.unwrap_err().is_retryable());
}

/// A stream that ends after the event of a job in this state.
fn event(state: &str, id: &str) -> String {
    let job = format!(r#"{{"id":"1","state":"{state}","priority":0,"attempt":1,"attempts":2,"added_at":""}}"#);
    reply("200 OK", &format!("data: {job}\n{id}\n"))
}

#[tokio::test]
async fn only_the_first_connection_of_a_stream_has_limited_retries() {
    let away = || problem(503, "no_leader");
    let (base, _requests) = serve(vec![away(), event("running", "id: 7\n"), away(), event("done", "")]).await;
    let mut events = client(&base).with_retries(0).job_events("q").unwrap();
    assert_eq!(events.next().await.unwrap_err().code(), Some("no_leader"));
    for state in [JobState::Running, JobState::Done] {
        assert_eq!(events.next().await.unwrap().state, state);
    }
}

#[tokio::test]
async fn events_resume_after_the_last_received_one() {
    let (base, mut requests) = serve(vec![event("running", "id: 7\n"), event("done", "")]).await;
    let mut events = client(&base).job_events("q").unwrap();
    for state in [JobState::Running, JobState::Done] {
        assert_eq!(events.next().await.unwrap().state, state);
    }
    assert!(!requests.recv().await.unwrap().contains("last-event-id"));
    assert!(requests.recv().await.unwrap().contains("last-event-id: 7"));
}

#[tokio::test]
async fn retries_are_limited() {
    let mut calls = 0;
    let failing = client("http://127.0.0.1:1");
    let result: Result<(), ClientError> = failing
        .retrying(ClientError::is_retryable, || {
            calls += 1;
            async { Err(ClientError::Problem(Box::new(Problem { status: 503, ..Problem::default() }))) }
        })
        .await;
    assert!(result.is_err());
    assert_eq!(calls, 4);
}

#[test]
fn a_table_name_stays_one_path_segment() {
    let url = client("http://h:1").url_below(path::TABLES, ["a/b ?ü\t%", "rows"]).unwrap();
    assert_eq!(url.as_str(), "http://h:1/v1/tables/a%2Fb%20%3F%C3%BC%09%25/rows");
    for name in ["", ".", ".."] {
        assert!(matches!(client("http://h:1").url_below(path::TABLES, [name]), Err(ClientError::BadName(_))));
    }
}

#[test]
fn a_server_may_have_a_path_of_its_own() {
    for base in ["http://h:1/raftduck", "http://h:1/raftduck/"] {
        assert_eq!(client(base).url(path::SQL).as_str(), "http://h:1/raftduck/v1/sql");
    }
}

#[test]
fn only_statements_that_just_read_are_always_retried() {
    for sql in ["SELECT 1", " (select 1)", "WITH a AS (SELECT 1) SELECT 2", "FROM t"] {
        assert!(is_read_only(sql), "{sql}");
    }
    assert!(is_read_only("EXPLAIN ANALYZE FROM t") && !is_read_only("EXPLAIN ANALYZE TRUNCATE t"));
    let with = "WITH a AS (SELECT 1) DELETE FROM t";
    for sql in ["INSERT INTO t VALUES (1)", "CREATE TABLE t (a INT)", with, "selection", "/* c */ SELECT 1", ""] {
        assert!(!is_read_only(sql), "{sql}");
    }
}
