//! The kinds of heavy work. Each goes on with the table as the one before has left it.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use raftduck_terminal::encode_ipc;
use raftduck_wire::client::{Rows, RowsOptions};
use raftduck_wire::http::{ClusterAnswer, OperationKind, OperationRequest, SqlRequest, media};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::settle::settle;
use crate::split::split;
use crate::{Bench, Target, data, with_comment};

pub(super) const TABLE: &str = "busy";
const LOADERS: usize = 3;
/// The number of different batches, which the loaders send again and again.
const BODIES: u64 = 16;
const HEAVY_QUERIES: usize = 4;
const RESIZE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
pub(super) enum Work {
    Nothing,
    Load,
    Compaction,
    HeavyQueries,
    Backup,
    Update,
    Delete,
    /// A further worker gets its share of the replicas.
    Copy,
    /// Each partition splits in two.
    Split,
}

impl Work {
    pub(super) const HEAVY: [Self; 8] = [
        Self::Load,
        Self::Compaction,
        Self::HeavyQueries,
        Self::Backup,
        Self::Update,
        Self::Delete,
        Self::Copy,
        Self::Split,
    ];

    /// Returns what was done. Work that has no end of its own stops after `time`.
    pub(super) async fn run(self, bench: &Bench<'_>, target: &Target, time: Duration) -> anyhow::Result<String> {
        let began = Instant::now();
        let change = async |verb: &str, sql: String| {
            let answer = bench.client.insert_sql(&SqlRequest::new(sql), None).await.context(verb.to_owned())?;
            anyhow::Ok(format!("beside {verb} of {} rows", answer.rows))
        };
        let done = match self {
            Self::Nothing => {
                sleep(time).await;
                "alone".to_owned()
            }
            Self::Load => load(bench, time).await?,
            Self::Compaction => {
                let sort = format!("ALTER TABLE {TABLE} SET (sort_key = 'c1')");
                bench.client.ddl(&sort).await.context("ALTER TABLE")?;
                timeout(time, settle(target)).await.unwrap_or(Ok(()))?;
                "beside the compaction of these rows by a new sort key".to_owned()
            }
            Self::HeavyQueries => {
                let _ = timeout(time, join_all((0..HEAVY_QUERIES).map(|_| query_heavily(bench)))).await;
                format!("beside {HEAVY_QUERIES} heavy queries")
            }
            Self::Backup => {
                let folder = bench.folder.join("backup").to_string_lossy().into_owned();
                let request = OperationRequest::new(OperationKind::Backup, folder);
                bench.client.run_operation("beside", &request, &|_| {}).await.context("the backup")?;
                "beside a backup".to_owned()
            }
            Self::Update => change("an UPDATE", format!("UPDATE {TABLE} SET c3 = c3 + 1 WHERE c1 % 10 = 0")).await?,
            Self::Delete => change("a DELETE", format!("DELETE FROM {TABLE} WHERE c1 % 2 = 0")).await?,
            Self::Split => {
                let split = timeout(RESIZE_TIMEOUT, split(&bench.client, &target.admin)).await;
                format!("beside the split of {} partitions", split.context("the splits have not ended")??)
            }
            Self::Copy => {
                let copied = timeout(RESIZE_TIMEOUT, wait_for_copies(bench, target)).await;
                format!("beside the copy of {} replicas", copied.context("the new worker has not got its share")??)
            }
        };
        Ok(format!("{done}, {:.1} s", began.elapsed().as_secs_f64()))
    }
}

/// Each loader has `--clients` requests under way.
async fn load(bench: &Bench<'_>, time: Duration) -> anyhow::Result<String> {
    let batch = bench.options.batch;
    // On another thread, since the probes share this one.
    let encode =
        move || (0..BODIES).map(|number| encode_ipc(&data::wide_batch(number * u64::from(batch), batch)?)).collect();
    let bodies: anyhow::Result<Vec<Bytes>> = tokio::task::spawn_blocking(encode).await?;
    let (bodies, client, refused, began) = (bodies?, bench.client.with_retries(0), Cell::new(0_u64), Instant::now());
    let send = async || {
        let mut rows = 0;
        for body in bodies.iter().cycle().take_while(|_| began.elapsed() < time) {
            match client
                .insert(TABLE, &Rows { body: body.clone(), content_type: media::ARROW }, &RowsOptions::default())
                .await
            {
                Ok(_) => rows += u64::from(batch),
                Err(error) if error.is_retryable() => refused.set(refused.get() + 1),
                Err(error) => return Err(error),
            }
        }
        Ok(rows)
    };
    let loader =
        async || anyhow::Ok(try_join_all((0..bench.options.clients).map(|_| send())).await?.iter().sum::<u64>());
    let rows = try_join_all((0..LOADERS).map(|_| loader())).await?;
    let rates: Vec<String> =
        rows.iter().map(|rows| format!("{:.0}", *rows as f64 / began.elapsed().as_secs_f64())).collect();
    Ok(format!(
        "beside {LOADERS} loaders of 16 columns ({} rows/s, {} requests refused)",
        rates.join(" + "),
        refused.get()
    ))
}

/// Waits until a worker has joined and has its share. Returns the number of replicas in a share.
async fn wait_for_copies(bench: &Bench<'_>, target: &Target) -> anyhow::Result<usize> {
    let workers = usize::from(target.workers) + 1;
    loop {
        let ClusterAnswer { stores, partitions, .. } = bench.client.cluster().await?;
        let share = partitions.iter().map(|partition| partition.replicas.len()).sum::<usize>() / workers;
        let filled = stores.iter().filter(|store| store.groups as usize >= share).count();
        if filled == workers && partitions.iter().all(|partition| partition.change.is_none()) {
            return Ok(share);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn query_heavily(bench: &Bench<'_>) {
    let sql = format!("SELECT count(*) FROM {TABLE} a JOIN {TABLE} b ON a.c0 = b.c0 WHERE a.c1 < b.c1");
    loop {
        // It may well run out of time.
        let _ = bench.client.query(&SqlRequest::new(with_comment(&sql, Uuid::new_v4()))).await;
    }
}
