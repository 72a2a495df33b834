//! Bad input of every kind gets a clear error. It ends no process and takes little memory.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, TIMEOUT};
use raftduck_tests::content;
use raftduck_tests::launch::TOKEN;
use raftduck_wire::client::direct;
use raftduck_wire::client::{Rows, RowsOptions};
use raftduck_wire::http::{Problem, SqlRequest, media};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use reqwest::{Method, StatusCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ROWS: &str = "/v1/tables/load/rows";

struct Case {
    name: &'static str,
    path: &'static str,
    content_type: &'static str,
    body: Vec<u8>,
}

fn case(name: &'static str, path: &'static str, content_type: &'static str, body: impl Into<Vec<u8>>) -> Case {
    Case { name, path, content_type, body: body.into() }
}

fn cases() -> Vec<Case> {
    const SQL: &str = "/v1/sql";
    let wide = (0..10_000).map(|column| format!("c{column} INTEGER")).collect::<Vec<_>>().join(", ");
    let wide_row = (0..10_000).map(|column| format!("\"c{column}\":1")).collect::<Vec<_>>().join(",");
    let long = format!("SELECT '{}'", "x".repeat(2 << 20));
    let changes = vec![r#"{"key":"a"}"#; 100_000].join(",");
    let sql = |name, text: &str| case(name, SQL, media::TEXT, text);
    vec![
        case("truncated JSON", ROWS, media::JSON, r#"[{"id":1,"client":2"#),
        case("truncated NDJSON", ROWS, media::NDJSON, "{\"id\":1}\n{\"id\":"),
        case("an open quote in CSV", ROWS, media::CSV, "id,text\n1,\"open"),
        case("a CSV row too long", ROWS, media::CSV, "id,client\n1,2,3\n"),
        case("truncated Arrow", ROWS, media::ARROW, vec![0xff, 0xff, 0xff, 0xff, 0x10, 0, 0, 0, 1, 2, 3]),
        case("Arrow that is none", ROWS, media::ARROW, vec![7; 4096]),
        case("text where a number belongs", ROWS, media::JSON, r#"[{"id":"seven"}]"#),
        case("a number out of range", ROWS, media::JSON, r#"[{"id":9223372036854775808}]"#),
        case("a fraction where an integer belongs", ROWS, media::JSON, r#"[{"id":1.5}]"#),
        case("an object where a number belongs", ROWS, media::JSON, r#"[{"id":{"a":1}}]"#),
        case("an unknown column", ROWS, media::JSON, r#"[{"id":1,"nobody":2}]"#),
        case("rows that are no objects", ROWS, media::JSON, "[1,2,3]"),
        case("invalid UTF-8 in JSON", ROWS, media::JSON, b"[{\"id\":1,\"text\":\"\xff\xfe\"}]".as_slice()),
        case("invalid UTF-8 in CSV", ROWS, media::CSV, b"id,text\n1,\xff\xfe\n".as_slice()),
        case("deep JSON", ROWS, media::JSON, "[".repeat(200_000)),
        case("deep objects", ROWS, media::JSON, "{\"a\":".repeat(100_000)),
        case("10,000 columns in a row", ROWS, media::JSON, format!("[{{{wide_row}}}]")),
        case("10,000 columns inferred", "/v1/tables/wide/rows?create=true", media::JSON, format!("[{{{wide_row}}}]")),
        sql("a NUL in a field's name", "CREATE TABLE nul (a INTEGER, o STRUCT(\"x\0y\" INTEGER))"),
        case("an unknown media type", ROWS, "image/png", vec![1, 2, 3]),
        case("an unknown table", "/v1/tables/nobody/rows", media::JSON, r#"[{"id":1}]"#),
        case("SQL in a table's name", "/v1/tables/x%22;DROP%20TABLE%20load/rows", media::JSON, r#"[{"id":1}]"#),
        case("100,000 changes of a key", "/v1/kv", media::JSON, format!("{{\"then\":[{changes}]}}")),
        case("SQL that is no JSON", SQL, media::JSON, "{"),
        case("a misspelt option", SQL, media::JSON, r#"{"sql":"SELECT 1","maxrows":2}"#),
        case("deep JSON as a request", SQL, media::JSON, "[".repeat(200_000)),
        case("invalid UTF-8 in SQL", SQL, media::TEXT, b"SELECT '\xff'".as_slice()),
        sql("bad SQL", "SELEC 1"),
        sql("no SQL", ""),
        sql("a script with an open transaction", "BEGIN; SELECT 2"),
        sql("an unknown table in SQL", "SELECT * FROM nobody"),
        sql("an unknown column in SQL", "SELECT nobody FROM load"),
        sql("a statement too long", &long),
        sql("10,000 columns in SQL", &format!("CREATE TABLE wide ({wide})")),
        sql("deep parentheses", &format!("SELECT {}1{}", "(".repeat(50_000), ")".repeat(50_000))),
        sql("a file of the server", "SELECT * FROM read_text('/etc/passwd')"),
        sql("a file by its name", "SELECT * FROM '/etc/passwd'"),
        sql("writing a file", "COPY (SELECT 1) TO '/tmp/raftduck-was-here'"),
        sql("attaching a database", "ATTACH '/tmp/raftduck-was-here.db'"),
        sql("an extension", "INSTALL httpfs"),
        sql("a setting", "SET memory_limit = '100GB'"),
        sql("a HUGEINT of 39 digits", "INSERT INTO wide_numbers VALUES (170141183460469231731687303715884105727)"),
        sql(
            "a HUGEINT of 39 digits below zero",
            "INSERT INTO wide_numbers VALUES (-170141183460469231731687303715884105728)",
        ),
        sql(
            "a HUGEINT of 39 digits in a list",
            "INSERT INTO wide_numbers VALUES (1, [170141183460469231731687303715884105727])",
        ),
        sql(
            "a default of 39 digits",
            "ALTER TABLE wide_numbers ADD COLUMN d HUGEINT DEFAULT 170141183460469231731687303715884105727",
        ),
        sql("a unique key of a missing column", "CREATE TABLE p (a INTEGER, UNIQUE (b))"),
        sql("a huge string in SELECT", "SELECT repeat('a', 1500000000)"),
        sql("a huge string in WHERE", "SELECT count(*) FROM load WHERE repeat('a', 1500000000) = text"),
        sql("a huge list in SELECT", "SELECT len(range(300000000))"),
        sql("a huge list in WHERE", "SELECT count(*) FROM load WHERE len(range(300000000)) = id"),
        case(
            "endless recursion",
            SQL,
            media::JSON,
            r#"{"sql":"WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT max(n) FROM r",
                "timeout_ms":3000}"#,
        ),
    ]
}

/// Objects and lists that do not fit any column type, and are stored as JSON.
fn shapeless() -> Vec<Case> {
    let long_type = (0..1_500).map(|key| format!("\"{}{key}\":1", "k".repeat(50))).collect::<Vec<_>>().join(",");
    vec![
        case("a NUL in a nested key inferred", ROWS, media::JSON, r#"[{"id":1,"o":{"a\u0000b":1}}]"#),
        case("a NUL in a nested key further in", ROWS, media::JSON, r#"[{"id":1,"o":[{"x":[{"\u0000":1}]}]}]"#),
        case("an empty nested key inferred", ROWS, media::JSON, r#"[{"id":1,"o":{"":1}}]"#),
        case(
            "lists too deep inferred",
            ROWS,
            media::JSON,
            format!(r#"[{{"id":1,"o":{}1{}}}]"#, "[".repeat(17), "]".repeat(17)),
        ),
        case("a type too long inferred", ROWS, media::JSON, format!(r#"[{{"id":1,"o":{{{long_type}}}}}]"#)),
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn bad_input_gets_an_error_and_the_cluster_goes_on() -> Result<()> {
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    content::load(&client, 100).await?;
    client.ddl("CREATE TABLE wide_numbers (n HUGEINT, list HUGEINT[])").await?;
    let ids = cluster.process_ids();

    let mut wrong = Vec::new();
    for case in cases() {
        let name = case.name;
        if let Err(error) = refused(&cluster, case).await {
            wrong.push(format!("{name}: {error:#}"));
        }
        // The server still answers, and not with a cached result.
        let answer = client.query(&SqlRequest::new(format!("SELECT count(*) FROM load -- after {name}"))).await;
        let count = answer.with_context(|| format!("queries fail after {name}"))?.rows;
        if count != vec![vec![serde_json::json!(100)]] {
            wrong.push(format!("{name}: the table then had {count:?} rows"));
        }
    }
    let shapeless = shapeless();
    let sent = shapeless.len();
    for case in shapeless {
        let (name, body) = (case.name, Rows { body: case.body.into(), content_type: media::JSON });
        let options = RowsOptions { create: true, ..RowsOptions::default() };
        if let Err(error) = client.insert("new", &body, &options).await {
            wrong.push(format!("{name}: {error}"));
        }
    }
    let kept = client.query(&SqlRequest::new("SELECT count(*) FROM \"new\" WHERE json_valid(o)")).await?.rows;
    if kept != vec![vec![serde_json::json!(sent)]] {
        wrong.push(format!("{kept:?} of {sent} shapeless values are kept"));
    }
    if let Err(error) = on_the_wire(&cluster).await {
        wrong.push(format!("{error:#}"));
    }
    ensure!(wrong.is_empty(), "{} wrong answers:\n{}\n{}", wrong.len(), wrong.join("\n"), cluster.logs());

    ensure!(cluster.process_ids() == ids, "a process ended: {}", cluster.logs());
    println!("resident at the most, in bytes: {:?}", cluster.peak_memory()?);
    cluster.wait_ready().await
}

/// Checks that the response is a problem with a 4xx status, or with 503 to 507 if the error only shows during
/// execution.
async fn refused(cluster: &Cluster, case: Case) -> Result<()> {
    let http = direct().timeout(Duration::from_secs(60)).build()?;
    let response = http
        .request(Method::POST, format!("{}{}", cluster.url(), case.path))
        .bearer_auth(TOKEN)
        .header("content-type", case.content_type)
        .body(case.body)
        .send()
        .await?;
    let status = response.status();
    let kind = response.headers().get("content-type").and_then(|kind| kind.to_str().ok()).map(str::to_owned);
    let body = response.text().await?;
    ensure!(!status.is_success(), "bad input was accepted: {status} {body}");
    ensure!(status != StatusCode::INTERNAL_SERVER_ERROR, "{body}");
    ensure!(kind.as_deref() == Some(media::PROBLEM), "{status} as {kind:?}: {body}");
    let problem: Problem = serde_json::from_str(&body).context("reading the problem")?;
    ensure!(problem.status == status.as_u16() && !problem.code.is_empty() && !problem.detail.is_empty(), "{body}");
    Ok(())
}

async fn on_the_wire(cluster: &Cluster) -> Result<()> {
    const SHORT: Duration = Duration::from_secs(5);
    let control = cluster.url().trim_start_matches("http://");
    let ports: Vec<&str> =
        std::iter::once(control).chain(cluster.worker_addresses().iter().map(String::as_str)).collect();

    // Sends random bytes to every port, with and without the start of an HTTP/2 connection or of a request.
    let mut random = StdRng::seed_from_u64(5);
    for port in &ports {
        for preface in [
            b"".as_slice(),
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            b"POST /raftduck.store.v1.Store/Query HTTP/1.1\r\n\r\n",
        ] {
            let mut noise = vec![0; 64 << 10];
            random.fill_bytes(&mut noise);
            exchange(port, &[preface, &noise].concat(), SHORT).await?;
        }
    }

    // Without a token, or with a wrong one.
    for authorization in ["", "authorization: Bearer wrong\r\n", "authorization: Basic bG9jYWw6\r\n"] {
        let request = format!("GET /v1/tables HTTP/1.1\r\nhost: h\r\n{authorization}connection: close\r\n\r\n");
        let answer = exchange(control, request.as_bytes(), TIMEOUT).await?;
        let answer = String::from_utf8_lossy(&answer);
        ensure!(answer.starts_with("HTTP/1.1 401"), "{authorization:?} was answered with {answer}");
    }

    // A body beyond the limit is refused by its announced length, before it is sent.
    let answer = exchange(control, &head(ROWS, 1 << 40), TIMEOUT).await?;
    ensure!(answer.starts_with(b"HTTP/1.1 413"), "a TiB was answered with {}", String::from_utf8_lossy(&answer));

    // Clients that never finish sending or never read do not block others.
    let mut idle = Vec::new();
    for _ in 0..50 {
        let mut sender = TcpStream::connect(control).await?;
        sender.write_all(&head(ROWS, 1000)).await?;
        sender.write_all(b"[").await?;
        idle.push(sender);
        // This query would run for longer than the other clients wait.
        let sql = br#"{"sql":"SELECT a.*, b.* FROM load a, load b, load c","timeout_ms":600000}"#;
        let mut reader = TcpStream::connect(control).await?;
        reader.write_all(&head("/v1/sql", sql.len())).await?;
        reader.write_all(sql).await?;
        idle.push(reader);
    }
    let request = SqlRequest::new("SELECT count(*) FROM load -- beside idle clients");
    let request = SqlRequest { timeout_ms: Some(300_000), ..request };
    let answer = cluster.client(Duration::from_secs(310))?.query(&request).await;
    answer.context("queries fail while other clients are idle")?;
    Ok(())
}

/// Sends the bytes, and reads until the server closes the connection or `timeout` has passed. A connection that is cut
/// counts as an empty response.
async fn exchange(address: &str, bytes: &[u8], timeout: Duration) -> Result<Vec<u8>> {
    let mut socket = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
    let mut answer = Vec::new();
    let talk = async {
        socket.write_all(bytes).await?;
        socket.read_to_end(&mut answer).await
    };
    let _ = tokio::time::timeout(timeout, talk).await;
    Ok(answer)
}

/// The head of a request that announces this many bytes of JSON.
fn head(path: &str, length: usize) -> Vec<u8> {
    format!(
        "POST {path} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {TOKEN}\r\n\
         content-type: application/json\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
    )
    .into_bytes()
}
