//! HTTP features around rows and statements: Parquet, compression, the list of running queries, request ids and
//! statistics, tokens and CORS.

use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use arrow::array::{ArrayRef, DictionaryArray, Int32Array, RecordBatch, StringArray};
use flate2::read::GzDecoder;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::launch::{self, TOKEN};
use raftduck_tests::network::loopback;
use raftduck_tests::process::Process;
use raftduck_tests::{content, port, wait};
use raftduck_wire::client::direct;
use raftduck_wire::http::{
    CancelAnswer, InferAnswer, PreparedStatement, Problem, QueriesAnswer, RowsAnswer, SqlAnswer, Statistics,
    StoresAnswer, header, media,
};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;

/// Runs for hours on one store.
const ENDLESS: &str =
    "SELECT count(*) FROM load a, load b, load c, load d WHERE a.ordinal + b.ordinal > c.ordinal + d.ordinal";

/// A plain HTTP client of a gateway.
#[derive(Clone)]
struct Gateway {
    http: reqwest::Client,
    base: String,
    token: &'static str,
}

impl Gateway {
    fn new(base: &str, token: &'static str) -> Self {
        Self { http: direct().build().unwrap_or_default(), base: base.to_owned(), token }
    }

    fn call(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.base)).bearer_auth(self.token)
    }

    fn sql(&self, sql: &str, accept: &str) -> RequestBuilder {
        let call = self.call(Method::POST, "/v1/sql").header("content-type", media::TEXT).header("accept", accept);
        call.body(sql.to_owned())
    }

    fn rows(&self, path: &str, content_type: &str, body: impl Into<reqwest::Body>) -> RequestBuilder {
        self.call(Method::POST, path).header("content-type", content_type).body(body)
    }

    async fn queries(&self) -> Result<QueriesAnswer> {
        read(self.call(Method::GET, "/v1/queries")).await
    }

    async fn cancel(&self, id: &str) -> Result<Response> {
        Ok(self.call(Method::DELETE, &format!("/v1/queries/{id}")).send().await?)
    }
}

/// Starts a query that runs for hours, and returns once it is running.
async fn start_long_query(gateway: &Gateway, sql: &str, id: &str) -> Result<JoinHandle<reqwest::Result<Response>>> {
    let ask = || tokio::spawn(gateway.sql(sql, media::JSON).header(header::REQUEST_ID, id).send());
    let mut asked = ask();
    wait::until("the query runs", TIMEOUT, async || {
        // A busy machine may refuse the query at first.
        if asked.is_finished() {
            asked = ask();
        }
        let queries = gateway.queries().await.ok()?.queries;
        queries.into_iter().find(|query| query.id == id && query.sql == sql && query.state == "run")
    })
    .await?;
    Ok(asked)
}

/// The response to a request that has to succeed.
async fn read<T: DeserializeOwned>(call: RequestBuilder) -> Result<T> {
    let reply = call.send().await?;
    let status = reply.status();
    let text = reply.text().await?;
    ensure!(status.is_success(), "{status} {text}");
    serde_json::from_str(&text).with_context(|| text.clone())
}

async fn expect_problem(call: RequestBuilder, status: u16, code: &str) -> Result<Problem> {
    let reply = call.send().await?;
    let (found, text) = (reply.status(), reply.text().await?);
    let problem: Problem = serde_json::from_str(&text).with_context(|| format!("{found} {text}"))?;
    ensure!((found.as_u16(), problem.code.as_str()) == (status, code), "{found} {text} and not {status} {code}");
    Ok(problem)
}

fn header_value<'a>(reply: &'a Response, name: &str) -> Option<&'a str> {
    reply.headers().get(name).and_then(|value| value.to_str().ok())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_come_and_go_as_parquet_and_compressed() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    content::load(&cluster.retrying_client()?, 20_000).await?;
    let gateway = Gateway::new(cluster.url(), TOKEN);

    let file = gateway.sql("SELECT * FROM load", media::PARQUET).send().await?;
    ensure!(header_value(&file, "content-type") == Some(media::PARQUET));
    let file = file.bytes().await?;
    let columns = |answer: InferAnswer| answer.columns.into_iter().map(|column| column.kind).collect::<Vec<_>>();
    let found = columns(read(gateway.rows("/v1/infer", media::PARQUET, file.clone())).await?);
    ensure!(found == ["BIGINT", "INTEGER", "BIGINT", "INTEGER", "BIGINT", "VARCHAR"], "{found:?}");
    for duplicate in [false, true] {
        let sent = gateway.rows("/v1/tables/copy/rows?create=true&partition_key=id", media::PARQUET, file.clone());
        let answer: RowsAnswer = read(sent.header(header::IDEMPOTENCY_KEY, "copy")).await?;
        ensure!((answer.rows, answer.duplicate) == (20_000, duplicate), "{answer:?}");
    }
    let differing = "SELECT count(*) FROM (SELECT * FROM load EXCEPT ALL SELECT * FROM copy)";
    let answer: SqlAnswer = read(gateway.sql(differing, media::JSON)).await?;
    ensure!(answer.rows == [[serde_json::json!(0)]], "{answer:?}");

    check_query_urls(&gateway).await?;

    let ids = cluster.process_ids();
    let cut = file.slice(..file.len() / 2);
    for (name, body) in [("nothing", vec![]), ("no file", b"PAR1 and PAR1".to_vec()), ("half a file", cut.to_vec())] {
        let sent = gateway.rows("/v1/tables/copy/rows", media::PARQUET, body);
        expect_problem(sent, 400, "bad_body").await.with_context(|| name)?;
    }
    let bomb = bomb()?;
    ensure!(bomb.len() < 1 << 20, "{} bytes", bomb.len());
    expect_problem(gateway.rows("/v1/tables/bomb/rows?create=true", media::PARQUET, bomb), 413, "too_large").await?;
    ensure!(cluster.process_ids() == ids, "a process ended: {}", cluster.logs());
    let memory = cluster.process(Role::Control(0))?.memory().context("control is gone")?;
    ensure!(memory.peak < 1 << 30, "control took {} MiB", memory.peak >> 20);

    check_compression(&gateway).await
}

/// Programs can open a query's URL, with the token as a password.
async fn check_query_urls(gateway: &Gateway) -> Result<()> {
    let open = |password: &str, sql: &str| {
        let call = gateway.http.get(format!("{}/v1/sql?format=csv&sql={sql}", gateway.base));
        call.basic_auth("any", Some(password))
    };
    let answer = open(TOKEN, "SELECT%20count(*)%20AS%20n%20FROM%20load").send().await?.text().await?;
    ensure!(answer.lines().eq(["n", "20000"]), "{answer}");
    expect_problem(open(TOKEN, "DROP%20TABLE%20load"), 400, "not_supported").await?;
    let unknown = open("wrong", "SELECT%201").send().await?;
    let asks = unknown.headers().get_all("www-authenticate").iter().any(|asks| asks.as_bytes().starts_with(b"Basic "));
    ensure!(unknown.status() == StatusCode::UNAUTHORIZED && asks, "{unknown:?}");
    Ok(())
}

/// Anyone who may write can prepare a statement. Anyone who may run it can do so with its id alone.
async fn check_prepared_statements(writer: &Gateway, reader: &Gateway) -> Result<()> {
    let prepare = |gateway: &Gateway, sql: &str| {
        gateway.rows("/v1/statements", media::JSON, serde_json::json!({ "sql": sql }).to_string())
    };
    let run = |body: serde_json::Value| reader.rows("/v1/sql", media::JSON, body.to_string());
    let sql = "SELECT count(*) AS n FROM load WHERE id < ?";
    expect_problem(prepare(reader, sql), 403, "forbidden").await?;
    expect_problem(prepare(writer, "SELECT id FROM nowhere"), 404, "no_such_table").await?;
    let made: PreparedStatement = read(prepare(writer, sql)).await?;
    ensure!(made == read::<PreparedStatement>(prepare(writer, sql)).await?);
    for most in [5, 70] {
        let answer: SqlAnswer = read(run(serde_json::json!({"statement": made.id, "params": [most]}))).await?;
        let whole: SqlAnswer = read(reader.sql(&sql.replace('?', &most.to_string()), media::JSON)).await?;
        ensure!(answer.rows == whole.rows, "{answer:?} {whole:?}");
    }
    expect_problem(run(serde_json::json!({"statement": made.id, "sql": sql, "params": [1]})), 400, "bad_request")
        .await?;
    expect_problem(run(serde_json::json!({"statement": made.id})), 400, "bad_request").await?;
    expect_problem(run(serde_json::json!({"statement": "0".repeat(64)})), 404, "no_such_statement").await?;
    let deletes: PreparedStatement = read(prepare(writer, "DELETE FROM load WHERE id = ?")).await?;
    expect_problem(run(serde_json::json!({"statement": deletes.id, "params": [1]})), 403, "forbidden").await?;
    Ok(())
}

/// A Parquet file of a few hundred KB that contains 4 GB of text.
fn bomb() -> Result<Vec<u8>> {
    let long: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(200_000)]));
    let column: ArrayRef = Arc::new(DictionaryArray::new(Int32Array::from(vec![0; 20_000]), long));
    let rows = RecordBatch::try_from_iter([("text", column)])?;
    // With the Arrow schema, the reader would keep the repeated text only once.
    let options = ArrowWriterOptions::new().with_skip_arrow_metadata(true);
    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), rows.schema(), options)?;
    writer.write(&rows)?;
    Ok(writer.into_inner()?)
}

/// Responses are compressed as the client asks, if that saves space.
async fn check_compression(gateway: &Gateway) -> Result<()> {
    let all = "SELECT * FROM load ORDER BY id, ordinal";
    let plain = gateway.sql(all, media::CSV).send().await?.bytes().await?;
    for (takes, format, encoding) in [
        ("gzip, deflate", media::CSV, Some("gzip")),
        ("gzip;q=0.5, zstd", media::CSV, Some("zstd")),
        ("gzip, zstd", media::ARROW, Some("zstd")),
        ("gzip", media::ARROW, None),
        ("gzip, zstd", media::PARQUET, None),
        ("identity", media::CSV, None),
        ("br", media::JSON, None),
    ] {
        let reply = gateway.sql(all, format).header("accept-encoding", takes).send().await?;
        ensure!(header_value(&reply, "content-encoding") == encoding, "{format} for {takes:?}: {:?}", reply.headers());
        let body = reply.bytes().await?;
        if format == media::CSV {
            let mut unpacked = Vec::new();
            match encoding {
                Some("gzip") => GzDecoder::new(&*body).read_to_end(&mut unpacked)?,
                Some(_) => zstd::Decoder::new(&*body)?.read_to_end(&mut unpacked)?,
                None => (&*body).read_to_end(&mut unpacked)?,
            };
            ensure!(unpacked == plain, "{format} for {takes:?} is another answer");
        }
    }
    let tiny = gateway.sql("SELECT 1", media::JSON).header("accept-encoding", "gzip").send().await?;
    ensure!(
        header_value(&tiny, "content-encoding").is_none() && header_value(&tiny, "content-length").is_some(),
        "{tiny:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn queries_are_listed_and_can_be_cancelled() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { controls: 2, ..ClusterConfig::default() }).await?;
    let client = cluster.retrying_client()?;
    content::load(&client, 2_000).await?;
    let [first, second] = [0, 1].map(|control| Gateway::new(&cluster.urls()[control], TOKEN));

    // One query runs on a store, and one in a query process of the gateway. The other two would write what they find.
    // Each is cancelled through the gateway that runs it, and through the other one.
    let (delete, copy) =
        (format!("DELETE FROM load WHERE id < ({ENDLESS})"), format!("CREATE TABLE counted AS {ENDLESS}"));
    let in_process = "SELECT count(*) FROM range(10000000000000)";
    for (sql, plan) in [(ENDLESS, "local"), (in_process, "process"), (&*delete, "delete"), (&*copy, "create")] {
        for (through, status) in [(&first, 200), (&second, 202)] {
            let id = format!("{plan}/{status}");
            let give_up = Instant::now() + TIMEOUT;
            let (began, cancelled, reply) = loop {
                let asked = start_long_query(&first, sql, &id).await?;
                let began = Instant::now();
                let cancelled = through.cancel(&id.replace('/', "%2F")).await?;
                let reply = asked.await??;
                // Right after an election, a query may fail by itself before it can be cancelled.
                if reply.status() != StatusCode::SERVICE_UNAVAILABLE || Instant::now() > give_up {
                    break (began, cancelled, reply);
                }
            };
            let (found, words) = (cancelled.status(), cancelled.text().await?);
            ensure!(found == status, "{id}: {found} {words}; the query ended with {}", reply.text().await?);
            let problem: Problem = reply.json().await?;
            println!("{id} ended after {:?}", began.elapsed());
            ensure!((problem.code.as_str(), problem.request_id.as_deref()) == ("cancelled", Some(&*id)), "{problem}");
            ensure!(began.elapsed() < Duration::from_secs(20), "{id} took {:?} to end", began.elapsed());
        }
    }
    let left = content::rows(&client, "SELECT count(*) FROM load").await?;
    ensure!(left == serde_json::json!([[2_000]]) && content::rows(&client, "FROM counted").await.is_err(), "{left}");

    // This client reads only the head of the response.
    let sql = "SELECT a.*, b.* FROM load a, load b, load c";
    let unread = first.sql(sql, media::CSV).header(header::REQUEST_ID, "unread").send().await?;
    ensure!(first.queries().await?.queries.len() == 1);
    let answer: CancelAnswer = first.cancel("unread").await?.json().await?;
    ensure!(answer == CancelAnswer { cancelled: 1, told: 0 }, "{answer:?}");
    wait::until("no store runs anything", TIMEOUT, async || {
        let stores: StoresAnswer = read(first.call(Method::GET, "/v1/stores")).await.ok()?;
        stores.stores.iter().all(|store| store.queries == 0).then_some(())
    })
    .await?;
    ensure!(unread.bytes().await.is_err(), "an answer that was cancelled is not whole");
    let none = async || first.queries().await.ok()?.queries.is_empty().then_some(());
    wait::until("no query is listed", TIMEOUT, none).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_has_an_id_and_figures_and_a_token_its_own_queries() -> Result<()> {
    const LOADED: u32 = 3_000;
    let cluster = Cluster::start().await?;
    content::load(&cluster.retrying_client()?, LOADED).await?;
    let base = loopback(port::free_block(1)?);
    let tokens = cluster.folder().join("tokens");
    std::fs::write(&tokens, "boss admin\nann read\nbob read\neve write statements=1 time=30s memory=64MiB\n")?;
    let mut line = launch::control(Role::Control(1), &base, cluster.worker_addresses(), "512MiB", cluster.folder())?;
    line.environment.retain(|(name, _)| name != "RAFTDUCK_TOKEN");
    let flags = ["--token-file", &*tokens.to_string_lossy(), "--cors-origins", "https://app.example,http://[::1]:3000"];
    line.arguments.extend(flags.into_iter().chain(["--log-level", "info,request=debug"]).map(str::to_owned));
    let process = Process::start(line, cluster.folder())?;
    let [boss, ann, bob, eve] =
        ["boss", "ann", "bob", "eve"].map(|token| Gateway::new(&format!("http://{base}"), token));
    wait::until("the gateway is ready", TIMEOUT, async || {
        let answer: SqlAnswer = read(ann.sql("SELECT count(*) FROM load", media::JSON)).await.ok()?;
        (answer.total_nodes == 3).then_some(())
    })
    .await?;

    // Request ids and statistics.
    let sql = "SELECT sum(value) FROM load";
    let reply = ann.sql(sql, media::JSON).header(header::REQUEST_ID, "mine").send().await?;
    ensure!(header_value(&reply, header::REQUEST_ID) == Some("mine"));
    let answer: SqlAnswer = reply.json().await?;
    let Statistics { plan, partitions, rows_read, bytes_read, bytes_from_stores, run_ms, .. } = &answer.statistics;
    ensure!((plan.as_deref(), *partitions, *rows_read) == (Some("local"), 12, Some(LOADED.into())), "{answer:?}");
    ensure!(bytes_read.is_some_and(|bytes| bytes >= 8 * u64::from(LOADED)) && *run_ms > 0.0, "{answer:?}");
    ensure!(*bytes_from_stores > 0, "{answer:?}");
    // Results that are complete at once have their statistics in the headers. A busy machine may take longer.
    let reply = wait::until("an answer is there at once", TIMEOUT, async || {
        let reply = ann.sql(sql, media::CSV).send().await.ok()?;
        header_value(&reply, header::ROW_COUNT).is_some().then_some(reply)
    })
    .await?;
    ensure!(
        header_value(&reply, header::ROW_COUNT) == Some("1")
            && header_value(&reply, header::REQUEST_ID).is_some_and(|id| id != "mine")
    );
    let figures: Statistics = serde_json::from_str(header_value(&reply, header::STATISTICS).context("no figures")?)?;
    // There would be no `rows_read` if the store had cached the result.
    ensure!(figures.plan.as_deref() == Some("local") && figures.rows_read.is_some(), "{figures:?}");
    let row = boss.rows("/v1/tables/load/rows", media::JSON, r#"[{"id": -1}]"#).send().await?;
    let figures: Statistics = serde_json::from_str(header_value(&row, header::STATISTICS).context("no figures")?)?;
    ensure!((figures.plan.as_deref(), figures.partitions) == (Some("rows"), 1), "{figures:?}");
    let bad = ann.sql("SELECT nothing FROM load", media::JSON).header(header::REQUEST_ID, "bad");
    ensure!(expect_problem(bad, 400, "bad_statement").await?.request_id.as_deref() == Some("bad"));
    expect_problem(ann.sql(sql, media::JSON).header(header::REQUEST_ID, "a b"), 400, "bad_request").await?;
    for id in ["mine", "bad"] {
        // The log line may come a little after the response.
        let once = async || {
            let log = process.log_tail(usize::MAX);
            let lines = log.lines().filter(|line| line.contains(&format!("id=\"{id}\"")) && line.contains("answered"));
            (lines.count() == 1).then_some(())
        };
        let logged = wait::until(&format!("{id} is logged once"), TIMEOUT, once).await;
        logged.with_context(|| process.log_tail(usize::MAX))?;
    }

    // Users only see and cancel their own queries.
    let asked = start_long_query(&ann, ENDLESS, "long").await?;
    ensure!(boss.queries().await?.queries.len() == 1);
    ensure!(bob.queries().await?.queries.is_empty(), "bob sees what ann asks");
    ensure!(bob.cancel("long").await?.status() != 200, "bob ends what ann asks");
    ensure!(ann.queries().await?.queries.len() == 1, "bob ended what ann asks");
    ensure!(boss.cancel("long").await?.status() == 200);
    ensure!(asked.await??.status() == 409);

    // The limits of a token.
    let within = |millis: u64| {
        let body = format!(r#"{{"sql": "SELECT 1", "timeout_ms": {millis}}}"#);
        eve.rows("/v1/sql", media::JSON, body)
    };
    // A longer timeout than the token allows is reduced.
    read::<SqlAnswer>(within(30_001)).await?;
    let asked = start_long_query(&eve, ENDLESS, "eves").await?;
    expect_problem(within(300), 429, "busy").await?;
    read::<SqlAnswer>(ann.sql("SELECT 1", media::JSON)).await?;
    ensure!(eve.cancel("eves").await?.status() == 200);
    ensure!(asked.await??.status() == 409);
    read::<SqlAnswer>(within(30_000)).await?;
    // This query exceeds the memory limit of one token but not of the other. A job in a queue does not circumvent the
    // limits.
    let much = format!("SELECT len(repeat('a', 100000000 + {LOADED})) AS n");
    read::<SqlAnswer>(ann.sql(&much, media::JSON)).await?;
    expect_problem(eve.sql(&much, media::JSON), 507, "out_of_memory").await?;
    let job = eve.rows("/v1/queues/raftduck.sql/jobs", media::JSON, r#"{"payload": {"sql": "DELETE FROM load"}}"#);
    expect_problem(job, 403, "forbidden").await?;

    check_prepared_statements(&boss, &ann).await?;

    // Requests from pages of other origins.
    let preflight = |gateway: &Gateway, origin: &str| {
        let call = gateway.http.request(Method::OPTIONS, format!("{}/v1/sql", gateway.base)).header("origin", origin);
        call.header("access-control-request-method", "POST").header("access-control-request-headers", "authorization")
    };
    let allowed = "access-control-allow-origin";
    for (origin, answer) in [("https://app.example", Some("https://app.example")), ("https://other.example", None)] {
        let reply = preflight(&ann, origin).send().await?;
        ensure!(reply.status() == 200 && header_value(&reply, allowed) == answer, "{origin}: {reply:?}");
        let reply = ann.sql("SELECT 1", media::JSON).header("origin", origin).send().await?;
        ensure!(reply.status() == 200 && header_value(&reply, allowed) == answer, "{origin}: {reply:?}");
    }
    let reply = ann.sql("SELECT 1", media::JSON).header("origin", "https://app.example").send().await?;
    let exposed = header_value(&reply, "access-control-expose-headers");
    ensure!(exposed.is_some_and(|names| names.contains(header::WARNING)), "{reply:?}");
    let closed = preflight(&Gateway::new(cluster.url(), TOKEN), "https://app.example").send().await?;
    ensure!(!closed.status().is_success() && header_value(&closed, allowed).is_none(), "{closed:?}");
    Ok(())
}
