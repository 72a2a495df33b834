//! Tables whose old rows are in files: what their tests share, kills at each step, and measurements.

mod gate;
mod kills;
mod measure;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, from_value};
use uuid::Uuid;

pub use self::kills::kill_at_each_step;
pub use self::measure::measure;
use crate::cluster::{ClusterConfig, TIMEOUT};
use crate::{content, wait};

/// Rows move at once, and dead files soon go. The first flag of each process has the `locations`.
pub fn config(locations: &str) -> ClusterConfig {
    let location: &str = format!("--location={locations}").leak();
    ClusterConfig {
        worker_flags: vec![location, "--compaction=eager"].leak(),
        control_flags: vec![location, "--keep-dead-files=4s", "--keep-dropped=1s", "--spans-from=2"].leak(),
        ..ClusterConfig::default()
    }
}

/// Returns its rows, or their number.
pub async fn execute(client: &Client, sql: &str) -> Result<Value> {
    let answer = client.statement::<Value>(&SqlRequest::new(sql), Some(&Uuid::new_v4().to_string())).await;
    Ok(answer.with_context(|| sql.to_owned())?["rows"].take())
}

/// What a table has in files.
#[derive(Clone, Copy, Debug)]
pub struct Moved {
    pub files: usize,
    pub rows: u64,
    pub bytes: u64,
}

/// Waits until all rows of a table are in their places.
pub async fn settle(client: &Client, table: &str) -> Result<Moved> {
    settle_within(client, table, 3 * TIMEOUT).await
}

async fn settle_within(client: &Client, table: &str, limit: Duration) -> Result<Moved> {
    let sums = ["files", "rows", "bytes", "pending_rows"].map(|name| format!("coalesce(sum({name}), 0)::DOUBLE"));
    let sql = format!("SELECT {}, max(error) FROM raftduck.moved_rows WHERE table_name = '{table}'", sums.join(", "));
    let mut last = None;
    let moved = wait::until("rows have moved", limit, async || {
        let found = last.insert(content::rows(client, &sql).await).as_ref().ok()?[0].clone();
        let (files, rows, bytes, pending, _): (f64, f64, f64, f64, Value) = from_value(found).ok()?;
        (pending == 0.0).then_some(Moved { files: files as usize, rows: rows as u64, bytes: bytes as u64 })
    });
    moved.await.with_context(|| format!("{last:?}"))
}

/// Those of moved rows below a folder, in order. MinIO keeps each as a folder.
pub fn parquet_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "parquet") {
            found.push(path);
        } else if path.is_dir() && !path.ends_with("backups") {
            found.extend(parquet_files(&path)?);
        }
    }
    found.sort();
    Ok(found)
}

/// The table `large`, whose rows are old, and do not compress.
pub struct Large<'a> {
    client: &'a Client,
    /// A multiple of five. Each has about 50 MiB.
    pub batches: u64,
}

impl<'a> Large<'a> {
    pub const BATCH_ROWS: u64 = 200_000;
    const ROW_BYTES: u64 = 256;

    /// It is empty, and has at least so many bytes once all batches are inserted.
    pub async fn create(client: &'a Client, bytes: u64, options: &str) -> Result<Self> {
        client.ddl(&format!("CREATE TABLE large (n BIGINT, ts TIMESTAMPTZ, payload BLOB) {options}")).await?;
        Ok(Self { client, batches: bytes.div_ceil(Self::BATCH_ROWS * Self::ROW_BYTES).next_multiple_of(5) })
    }

    pub async fn insert(&self, batch: u64) -> Result<()> {
        let [first, end, rows] = [batch, batch + 1, self.batches].map(|batches| batches * Self::BATCH_ROWS);
        let parts = (0..Self::ROW_BYTES / 32).map(|part| format!("unhex(sha256(n || '-{part}'))"));
        let payload = Vec::from_iter(parts).join(" || ");
        let time = format!("now() - INTERVAL 103 DAY + to_seconds(n * 8640000 // {rows})");
        let sql = format!("INSERT INTO large SELECT n, {time}, {payload} FROM range({first}, {end}) r(n)");
        execute(self.client, &sql).await.map(drop)
    }
}

/// The tables `moved` and `kept`, which get the same statements. In these, `$t` stands for either.
pub struct Twins<'a>(&'a Client);

impl<'a> Twins<'a> {
    pub const DIGEST: &'static str = "SELECT count(*), sum(hash(t)) FROM $t t";
    pub const RECENT: &'static str = "SELECT count(*), sum(hash(t)) FROM $t t WHERE ts > current_date - 5";

    /// With rows of the last 100 days, the oldest first. Their times are about noon, so none becomes old in a test.
    pub async fn create(client: &'a Client, rows: u32) -> Result<Self> {
        let twins = Self(client);
        twins.change("CREATE TABLE $t (n BIGINT, ts TIMESTAMPTZ, v INTEGER, label VARCHAR) PARTITIONED BY (n)").await?;
        let time = format!("date_trunc('hour', now()) - to_days((n * 100 // {rows})::INTEGER) - INTERVAL 12 HOUR");
        let select = format!(
            "SELECT n, {time} + to_seconds(n % 3600), n % 1000, nullif(md5(n::VARCHAR), md5('7')) FROM range({rows}) r(n)"
        );
        execute(client, &format!("INSERT INTO kept {select}")).await?;
        for quarter in (0..4).rev() {
            execute(client, &format!("INSERT INTO moved FROM kept WHERE n * 4 // {rows} = {quarter}")).await?;
        }
        Ok(twins)
    }

    pub async fn change(&self, sql: &str) -> Result<()> {
        self.compare_on(sql).await
    }

    pub async fn compare(&self) -> Result<()> {
        for query in [
            Self::DIGEST,
            Self::RECENT,
            "SELECT count(*) FROM $t",
            "SELECT min(ts), max(ts), count(label), count(DISTINCT v) FROM $t WHERE n BETWEEN 700 AND 15000",
            "FROM $t WHERE n IN (7, 1999, 4321, 19000) OR label IS NULL AND n % 500 = 0 ORDER BY ALL",
            "SELECT n, ts FROM $t ORDER BY ts, n LIMIT 3",
            "SELECT count(*), sum(a.v) FROM $t a JOIN $t b ON a.v = b.n WHERE a.ts < current_date - 70",
        ] {
            self.compare_on(query).await?;
        }
        Ok(())
    }

    pub async fn compare_on(&self, sql: &str) -> Result<()> {
        let kept = execute(self.0, &sql.replace("$t", "kept")).await?;
        let moved = execute(self.0, &sql.replace("$t", "moved")).await?;
        ensure!(moved == kept, "{sql} gives {moved} instead of {kept}");
        Ok(())
    }
}
