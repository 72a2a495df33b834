//! Measures rows per second and CPU seconds for large batches, with the cluster and with one DuckDB in two ways.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use arrow::array::RecordBatch;
use bytes::Bytes;
use raftduck_duckdb::plain::{Durability, PlainDuckDb};
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};

use super::{Bench, data, print_goal, usage};

/// The goal: the cluster's rate as a share of one DuckDB's.
const GOAL: f64 = 1.0 / 3.0;

struct Load {
    table: &'static str,
    rows: u64,
    clients: u16,
    /// Makes rows: from which number on, and how many.
    batch: fn(u64, u32) -> anyhow::Result<RecordBatch>,
}

struct LoadResult {
    rows: u64,
    wall: Duration,
    cpu: f64,
}

impl LoadResult {
    fn rate(&self) -> f64 {
        self.rows as f64 / self.wall.as_secs_f64()
    }

    fn print(&self, name: &str) -> anyhow::Result<()> {
        let per_million = self.cpu / (self.rows as f64 / 1e6);
        print_line!("  {name:<44} {:>11.0} rows/s {per_million:>7.2} CPU s per million rows", self.rate());
        Ok(())
    }
}

/// Loads the cluster and the plain DuckDB. `compare` also measures a DuckDB without a log, and a wide table.
pub(crate) async fn run(bench: &Bench<'_>, plain: &PlainDuckDb, compare: bool) -> anyhow::Result<()> {
    let options = bench.options;
    print_line!("ingest: {} rows in Arrow batches of {}, {} clients", options.rows, options.batch, options.clients);
    let load = Load { table: "readings", rows: options.rows, clients: options.clients, batch: data::batch };
    let cluster = load_cluster(bench, &load).await?;
    let own_log = load_plain(bench, &load, plain)?;
    plain.execute("CHECKPOINT")?;
    cluster.print("cluster, until a query sees all rows")?;
    own_log.print("one DuckDB, its own log, a commit a batch")?;
    if compare {
        let without = bench.plain(Durability::None)?;
        let mut no_log = load_plain(bench, &load, &without)?;
        let (began, used) = (Instant::now(), usage::own_seconds());
        without.execute("CHECKPOINT")?;
        no_log.wall += began.elapsed();
        no_log.cpu += usage::own_seconds() - used;
        no_log.print("one DuckDB, no log, checkpoint at the end")?;
        print_line!("  cluster / DuckDB without log: {:.2}", cluster.rate() / no_log.rate());
    }
    let ratio = cluster.rate() / own_log.rate();
    print_line!("  cluster / DuckDB with its log: {ratio:.2}");
    print_goal(ratio >= GOAL, "a third of DuckDB with its log")?;
    if compare {
        let create = data::create_wide();
        bench.client.ddl(&format!("{create} PARTITIONED BY (c0)")).await.context("CREATE TABLE")?;
        plain.execute(&create)?;
        // A tenth of the rows, since each takes three times as much memory.
        let load = Load { table: "wide", rows: options.rows / 10, clients: 1, batch: data::wide_batch };
        load_cluster(bench, &load).await?.print("cluster, 16 columns, one client")?;
        load_plain(bench, &load, plain)?.print("one DuckDB, 16 columns, its own log")?;
    }
    Ok(())
}

/// The rows are created before the measurement begins, as for the plain DuckDB. Readings need about 45 bytes of memory
/// each.
async fn load_cluster(bench: &Bench<'_>, load: &Load) -> anyhow::Result<LoadResult> {
    let (bodies, next) = (Arc::new(bodies(load, bench.options.batch)?), Arc::new(AtomicUsize::new(0)));
    let cpu = || usage::cpu_seconds(bench.pids.iter().copied());
    let (began, used) = (Instant::now(), cpu());
    let clients: Vec<_> = (0..load.clients)
        .map(|_| tokio::spawn(send_batches(bench.client.clone(), load.table, Arc::clone(&bodies), Arc::clone(&next))))
        .collect();
    for client in clients {
        client.await.context("a client ended")??;
    }
    // Rows are acknowledged before they are applied. This waits until a store has applied them.
    bench.client.query(&SqlRequest::new(format!("SELECT count(*) FROM {}", load.table))).await?;
    Ok(LoadResult { rows: load.rows, wall: began.elapsed(), cpu: cpu() - used })
}

fn bodies(load: &Load, batch: u32) -> anyhow::Result<Vec<Bytes>> {
    let starts = (0..load.rows).step_by(batch.max(1) as usize);
    starts
        .map(|from| raftduck_terminal::encode_ipc(&(load.batch)(from, (load.rows - from).min(batch.into()) as u32)?))
        .collect()
}

async fn send_batches(
    client: Client,
    table: &'static str,
    bodies: Arc<Vec<Bytes>>,
    next: Arc<AtomicUsize>,
) -> anyhow::Result<()> {
    while let Some(body) = bodies.get(next.fetch_add(1, Ordering::Relaxed)) {
        let rows = Rows { body: body.clone(), content_type: media::ARROW };
        client.insert(table, &rows, &RowsOptions::default()).await?;
    }
    Ok(())
}

/// Measures only the appends, and not the creation of the rows.
fn load_plain(bench: &Bench<'_>, load: &Load, plain: &PlainDuckDb) -> anyhow::Result<LoadResult> {
    let mut result = LoadResult { rows: load.rows, wall: Duration::ZERO, cpu: 0.0 };
    let mut from = 0;
    while from < load.rows {
        let rows = (load.rows - from).min(bench.options.batch.into()) as u32;
        let batch = (load.batch)(from, rows)?;
        let (began, used) = (Instant::now(), usage::own_seconds());
        plain.append(load.table, &batch)?;
        result.wall += began.elapsed();
        result.cpu += usage::own_seconds() - used;
        from += u64::from(rows);
    }
    Ok(result)
}
