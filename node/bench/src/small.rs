//! Measures small requests as an application sends them: rows, each request with its own idempotency key, short
//! queries, keys with values, and jobs.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use raftduck_duckdb::Fault;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_wire::client::{Client, JobAction, KeyIs, Rows, RowsOptions};
use raftduck_wire::http::{CompleteRequest, LeaseRequest, NewJob, SqlRequest, media};
use serde_json::value::to_raw_value;

use super::load::{self, Workload};
use super::{Bench, data};

/// The tables for the rows. In the first, the rows of a request stay together. In the second, they are distributed by
/// their partition key.
const TABLES: [(&str, &str, &str); 2] = [("together", "", ""), ("keyed", " PARTITIONED BY (device)", ", by a key")];
/// The rows in a request, and the numbers of connections.
const WRITES: [(u32, &[u16]); 2] = [(1, &[1, 16, 64, 256]), (100, &[4, 64])];
const QUERY_CONNECTIONS: &[u16] = &[1, 16, 64];
const KEY_CONNECTIONS: &[u16] = &[1, 64, 256];
/// The number of queues, which the connections share.
const QUEUES: u64 = 8;
const SMALL_TABLE_ROWS: u32 = 15_000;
/// The time between rows that are written during queries.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn write(bench: &Bench<'_>, plain: &PlainDuckDb) -> anyhow::Result<Vec<Workload>> {
    print_line!("\nsmall writes, {:?} for each line", bench.time);
    let mut workloads = Vec::new();
    for (table, partitioned, by) in TABLES {
        let create = data::CREATE.replacen("readings", table, 1);
        bench.client.ddl(&format!("{create}{partitioned}")).await.context("CREATE TABLE")?;
        plain.execute(&create)?;
        for (rows, connections) in WRITES {
            let name = match rows {
                1 => format!("one row{by}"),
                _ => format!("{rows} rows{by}"),
            };
            // Each connection has its own range of ids at each load level.
            let from = move |level: u64, connection: u64, request: u64| {
                (level << 44) + (connection << 34) + request * u64::from(rows)
            };
            let send = move |client: Client, level: u64, connection: u64, request: u64| async move {
                insert(&client, table, from(level, connection, request), rows).await
            };
            workloads.push(measure(bench, &bench.pids, name.clone(), connections, send).await?);
            // The single DuckDB has no partitions.
            if partitioned.is_empty() {
                let append = move |plain: &PlainDuckDb, level: u64, connection: u64, request: u64| {
                    plain.append(table, &data::batch(from(level, connection, request), rows)?)?;
                    anyhow::Ok(())
                };
                workloads.push(measure_plain(bench, plain, &name, connections, append).await?);
            }
        }
    }
    Ok(workloads)
}

/// Measures setting and reading keys.
pub(crate) async fn keys(bench: &Bench<'_>) -> anyhow::Result<Vec<Workload>> {
    let bytes = bench.options.value_bytes as usize;
    print_line!("\nkeys with values of {bytes} bytes, {:?} for each line", bench.time);
    let mut workloads = Vec::new();
    for (name, puts) in [("put", true), ("get", false)] {
        let send = move |client: Client, _: u64, connection: u64, request: u64| async move {
            if puts {
                return put(&client, connection, request, bytes).await;
            }
            client.value(&key(connection, request)).await?;
            Ok(())
        };
        workloads.push(measure(bench, &bench.pids, name.to_owned(), KEY_CONNECTIONS, send).await?);
    }
    Ok(workloads)
}

/// Measures adding jobs, and leasing and completing them one by one.
pub(crate) async fn jobs(bench: &Bench<'_>) -> anyhow::Result<Vec<Workload>> {
    let bytes = bench.options.value_bytes as usize;
    print_line!("\njobs with {bytes} bytes, {:?} for each line", bench.time);
    let mut workloads = Vec::new();
    for (name, adds) in [("add", true), ("lease and complete", false)] {
        let send = move |client: Client, _: u64, connection: u64, _: u64| async move {
            if adds { add_job(&client, connection, bytes).await } else { do_jobs(&client, connection).await }
        };
        workloads.push(measure(bench, &bench.pids, name.to_owned(), KEY_CONNECTIONS, send).await?);
    }
    Ok(workloads)
}

/// Each connection has a thousand keys, so that reads find the keys that were set before.
pub(super) fn key(connection: u64, request: u64) -> String {
    format!("{connection}/{}", request % 1_000)
}

pub(super) async fn put(client: &Client, connection: u64, request: u64, bytes: usize) -> anyhow::Result<()> {
    client.put(&key(connection, request), vec![b'x'; bytes], KeyIs::Anything).await?;
    Ok(())
}

fn queue(connection: u64) -> String {
    format!("bench-{}", connection % QUEUES)
}

pub(super) async fn add_job(client: &Client, connection: u64, bytes: usize) -> anyhow::Result<()> {
    let payload = to_raw_value(&"x".repeat(bytes))?;
    client.add_jobs(&queue(connection), &[NewJob::new(payload)], None).await?;
    Ok(())
}

/// Leases one job, which is the default, and completes it.
pub(super) async fn do_jobs(client: &Client, connection: u64) -> anyhow::Result<()> {
    let queue = queue(connection);
    for job in client.lease(&queue, &LeaseRequest::default()).await? {
        let complete = CompleteRequest { lease: job.lease.unwrap_or_default(), result: None };
        client.act(&queue, &job.id, &JobAction::Complete(complete)).await?;
    }
    Ok(())
}

pub(super) async fn insert(client: &Client, table: &str, from: u64, rows: u32) -> anyhow::Result<()> {
    let rows = match rows {
        1 => Rows { body: data::json(from).into(), content_type: media::JSON },
        _ => Rows { body: raftduck_terminal::encode_ipc(&data::batch(from, rows)?)?, content_type: media::ARROW },
    };
    client.insert(table, &rows, &RowsOptions::default()).await?;
    Ok(())
}

/// Measures short queries over a small table, and for one row of the large one. Stores cache small answers until a row
/// of the table changes, so each query is also measured while rows are written.
pub(crate) async fn query(bench: &Bench<'_>, plain: &PlainDuckDb) -> anyhow::Result<Vec<Workload>> {
    let (time, pause) = (bench.time, WRITE_INTERVAL);
    print_line!("\nshort queries, {time:?} for each line; beside writes, the table gets a row every {pause:?}");
    let create = data::CREATE.replacen("readings", "few", 1);
    bench.client.ddl(&create).await.context("CREATE TABLE")?;
    insert(&bench.client, "few", 0, SMALL_TABLE_ROWS).await?;
    plain.execute(&create)?;
    plain.append("few", &data::batch(0, SMALL_TABLE_ROWS)?)?;
    let rows = bench.options.rows;
    let mut workloads = Vec::new();
    for (name, table, writes) in [
        (format!("mean of {SMALL_TABLE_ROWS} rows"), "few", false),
        ("the same beside writes".to_owned(), "few", true),
        (format!("one row of {rows}"), "readings", false),
        ("one row beside writes".to_owned(), "readings", true),
    ] {
        let sql = move |level: u64, connection: u64, request: u64| {
            if table == "few" {
                return aggregate_query(table);
            }
            let id = data::pseudo_random((level << 56) + (connection << 40) + request) % rows;
            format!("SELECT * FROM {table} WHERE id = {id}")
        };
        let send = move |client: Client, level: u64, connection: u64, request: u64| async move {
            client.query(&SqlRequest::new(sql(level, connection, request))).await?;
            anyhow::Ok(())
        };
        let asked = measure(bench, &bench.pids, name.clone(), QUERY_CONNECTIONS, send);
        workloads.push(tokio::select! {
            asked = asked => asked?,
            failed = write_rows(&bench.client, table), if writes => return Err(failed),
        });
        // It caches no answers, so writes make no difference.
        if !writes {
            let ask = move |plain: &PlainDuckDb, level: u64, connection: u64, request: u64| {
                plain.query(&sql(level, connection, request))?;
                anyhow::Ok(())
            };
            workloads.push(measure_plain(bench, plain, &name, QUERY_CONNECTIONS, ask).await?);
        }
    }
    Ok(workloads)
}

/// Writes a row at each [`WRITE_INTERVAL`], until that fails.
async fn write_rows(client: &Client, table: &str) -> anyhow::Error {
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    // No query selects these ids.
    let mut id = 1 << 40;
    loop {
        ticks.tick().await;
        if let Err(error) = insert(client, table, id, 1).await {
            return error.context("writing beside the queries");
        }
        id += 1;
    }
}

/// A query over all rows of a table.
pub(super) fn aggregate_query(table: &str) -> String {
    format!("SELECT count(*), avg(celsius) FROM {table}")
}

/// Does the same on the single DuckDB, where each client has a connection and a thread of its own.
async fn measure_plain(
    bench: &Bench<'_>,
    plain: &PlainDuckDb,
    name: &str,
    connections: &[u16],
    work: impl Fn(&PlainDuckDb, u64, u64, u64) -> anyhow::Result<()> + Clone + Send + 'static,
) -> anyhow::Result<Workload> {
    let most = connections.iter().copied().max().unwrap_or_default();
    let clients = Arc::new((0..most).map(|_| plain.another().map(Mutex::new)).collect::<Result<Vec<_>, Fault>>()?);
    let send = move |_: Client, level: u64, connection: u64, request: u64| {
        let (clients, work) = (Arc::clone(&clients), work.clone());
        async move {
            let run = move || {
                let client = clients.get(connection as usize).context("a client without a connection")?;
                work(&client.lock(), level, connection, request)
            };
            tokio::task::spawn_blocking(run).await?
        }
    };
    measure(bench, &[std::process::id()], format!("{name}, DuckDB"), connections, send).await
}

/// Sends one kind of request from more and more connections, and prints the results. `pids` are the processes that
/// answer.
async fn measure<F>(
    bench: &Bench<'_>,
    pids: &[u32],
    name: String,
    connections: &[u16],
    send: impl Fn(Client, u64, u64, u64) -> F + Clone + Send + 'static,
) -> anyhow::Result<Workload>
where
    F: Future<Output = anyhow::Result<()>> + Send,
{
    let mut levels = Vec::new();
    for (number, connections) in (0..).zip(connections) {
        let (client, send) = (bench.client.clone(), send.clone());
        let send = move |connection, request| send(client.clone(), number, connection, request);
        let level = load::run_level(*connections, bench.time, pids, send).await?;
        print_line!(
            "  {name:<28} {connections:>3} connections {:>7.0} requests/s, p50 {:>6.1} ms, p99 {:>6.1} ms, \
             {:>5.2} CPU s per thousand",
            level.rate,
            level.ms(0.5),
            level.ms(0.99),
            level.cpu
        );
        levels.push(level);
    }
    Ok(Workload { name, levels })
}
