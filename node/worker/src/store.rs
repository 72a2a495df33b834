//! A store that belongs to a cluster: its replicas, its DuckDB and its volume's records.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant, UNIX_EPOCH};

use raftduck_duckdb::{ProcessShares, SpillFolder, spill_limit};
use raftduck_engine::{Compaction, IndexKeys, OpenError, Store as Engine, StoreOptions, TableIndexes};
use raftduck_model::Table;
use raftduck_model::meta::Meta;
use raftduck_replica::{Config, Member, MemberParts, Membership, MovePauses, Tcp};
use raftduck_sql::indexed_expressions;
use raftduck_tier::Files;
use raftduck_wal::{OpenError as LogError, Options, RealDisk, Wal, abort_process};
use raftduck_wire::http::Space;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::WorkerConfig;
use crate::exchange::Exchanges;
use crate::rows::EngineRows;
use crate::rows::given::KeptTables;
use crate::rows::tier::EngineTier;
use crate::volume::{
    CACHE_FOLDER, EXCHANGE_FOLDER, INCOMING_FOLDER, LOG_FOLDER, ROWS_FOLDER, Records, SPILL_FOLDER, Volume,
    retry_while_locked, space,
};

/// Memory for recent log entries of all groups together. The limit is an eighth of DuckDB's memory if that is less.
const LOG_CACHE_BYTES: usize = 64 << 20;
/// The most bytes of unpacked rows that were proposed here and are not applied yet. Beyond it, clients have to wait.
const UNAPPLIED_BYTES: usize = 64 << 20;
/// The most bytes of rows in requests that are not answered yet. Requests beyond it are refused at once, and may be
/// sent again.
const IN_FLIGHT_BYTES: usize = 128 << 20;
/// The cache of moved rows takes a tenth of the volume, but no more than this.
const DEFAULT_CACHE_BYTES: u64 = 20 << 30;
const MOVE_PAUSES: MovePauses = MovePauses { search: Duration::from_secs(1), remainder: Duration::from_secs(600) };
/// For tests with small tables.
const EAGER_MOVE_PAUSES: MovePauses =
    MovePauses { search: Duration::from_millis(30), remainder: Duration::from_millis(500) };
/// How often the volume's record is checked for the cluster's new level.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Store {
    pub member: Arc<Member>,
    pub engine: Engine,
    pub files: Files,
    pub records: Records,
    pub exchanges: Exchanges,
    pub kept_tables: KeptTables,
}

impl Store {
    /// Opens the volume's log and rows, but no Raft group yet.
    pub(crate) fn open(
        volume: &Volume,
        membership: Membership,
        config: &WorkerConfig,
        stop: CancellationToken,
    ) -> anyhow::Result<Self> {
        let began = Instant::now();
        let log_options = Options { cache_bytes: log_cache_bytes(config.memory_bytes), ..Options::default() };
        let log = volume.subfolder(LOG_FOLDER)?;
        let open = || Wal::open(Arc::new(RealDisk), &log, log_options, abort_process());
        let wal = retry_while_locked(open, |error| matches!(error, LogError::InUse(_)))?;
        let log_ms = began.elapsed().as_millis() as u64;
        let halted = stop.clone();
        let spill = volume.subfolder(SPILL_FOLDER)?;
        let spill_bytes = spill_limit(&config.data, config.spill_bytes);
        let shares = ProcessShares::of_worker(config.memory_bytes, config.max_memory_bytes, config.threads);
        let exchanged = SpillFolder::create(config.data.join(EXCHANGE_FOLDER), spill_bytes / shares.count as u64);
        // A query process of a killed store may still write there for a moment, or the volume has no room for a folder.
        // Neither may keep this store from serving.
        let exchanged = exchanged.inspect_err(|error| tracing::warn!(%error, "exchanged rows must fit into memory"));
        let exchanges = Exchanges::new(shares, exchanged.ok());
        // A store that halts ends the process. What it holds in memory can no longer be trusted, and the log has
        // everything.
        let on_halt = Arc::new(move |_: &str| halted.cancel());
        let cache_bytes = config.cache_bytes.unwrap_or_else(|| spill_limit(&config.data, DEFAULT_CACHE_BYTES));
        let files = Files::open(config.locations.clone(), config.data.join(CACHE_FOLDER), cache_bytes)?;
        let options = StoreOptions {
            files: Some(files.clone()),
            level: membership.level,
            max_memory_bytes: config.max_memory_bytes.max(config.memory_bytes),
            spill_bytes,
            history_bytes: config.history_bytes,
            history_age: config.history_age,
            gather_time: config.apply_delay,
            gather_bytes: config.apply_bytes,
            compaction: config.compaction,
            find_lookups: raftduck_sql::lookups,
            named_columns: raftduck_sql::named_columns,
            read_expressions: raftduck_sql::read_indexed_expressions,
            ..StoreOptions::new(config.memory_bytes, config.threads, spill, on_halt)
        };
        let rows = volume.subfolder(ROWS_FOLDER)?;
        let engine =
            retry_while_locked(|| Engine::open(&rows, options.clone()), |error| matches!(error, OpenError::InUse(_)))?;
        let rows_ms = began.elapsed().as_millis() as u64 - log_ms;
        tracing::info!(log_ms, rows_ms, "the volume is open");
        let records = volume.records();
        if let Err(error) = records.delete_unsent_snapshots() {
            tracing::warn!(%error, "unsent snapshots of the last process cannot be deleted");
        }
        let (space_sender, space) = watch::channel(Space::Enough);
        let (is_crowded, is_eager) = (Arc::<AtomicBool>::default(), config.compaction == Compaction::Eager);
        let pauses = if is_eager { EAGER_MOVE_PAUSES } else { MOVE_PAUSES };
        let tier =
            EngineTier { engine: engine.clone(), files: files.clone(), is_crowded: Arc::clone(&is_crowded), pauses };
        tokio::spawn(stop.clone().run_until_cancelled_owned(limit_cache(files.clone(), cache_bytes, space.clone())));
        let member = Member::open(MemberParts {
            store: volume.store(),
            membership,
            config: Config {
                advertise: config.advertise.clone(),
                zone: config.zone.clone(),
                level: config.level,
                replace_after: config.replace_after,
                log_bytes: config.log_bytes,
                max_unapplied_bytes: UNAPPLIED_BYTES,
                max_request_bytes: IN_FLIGHT_BYTES,
                timing: config.timing.clone(),
                credential: config.credential.clone(),
                incoming: volume.subfolder(INCOMING_FOLDER)?,
                wall_clock,
            },
            wal: wal.clone(),
            rows: Arc::new(EngineRows::new(tier, config.answer_bytes, space.clone())),
            records: Arc::new(records.clone()),
            network: Arc::new(Tcp(config.credential.clone())),
            space,
            stop: stop.clone(),
        })?;
        for (group, entry) in records.passed()?.entries {
            member.host.passed_over().insert(group, entry);
        }
        let (folder, rows, changed) = (config.data.clone(), engine.clone(), member.groups_changed.clone());
        tokio::spawn(async move {
            let file = || space::FileSpace {
                reusable: rows.free_bytes(),
                unwritten: rows.unwritten_bytes(),
                // The current segment and a spare one.
                owed_to_log: (2 * log_options.segment_bytes).saturating_sub(wal.stats().reserve_bytes),
            };
            let watching = space::watch(folder, file, space_sender, &is_crowded, || changed.send_replace(()));
            stop.run_until_cancelled(watching).await
        });
        Ok(Self { member, engine, files, records, exchanges, kept_tables: KeptTables::new(config.memory_bytes) })
    }
}

/// Empties the cache of moved rows while the volume is short of space.
async fn limit_cache(files: Files, bytes: u64, mut space: watch::Receiver<Space>) {
    let mut limit = bytes;
    while space.changed().await.is_ok() {
        let wanted = if *space.borrow() == Space::Enough { bytes } else { 0 };
        if std::mem::replace(&mut limit, wanted) != wanted {
            let files = files.clone();
            let _ = tokio::task::spawn_blocking(move || files.limit_cache(wanted)).await;
        }
    }
}

fn log_cache_bytes(memory: u64) -> usize {
    usize::try_from(memory / 8).map_or(LOG_CACHE_BYTES, |share| share.min(LOG_CACHE_BYTES))
}

/// Microseconds since the Unix epoch by this machine's clock, or 0 if the clock is set before the epoch.
pub(crate) fn wall_clock() -> u64 {
    UNIX_EPOCH.elapsed().map_or(0, |elapsed| u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
}

/// Raises the engine's level when the cluster's level rises, but only after the volume has a record of the new level.
/// From then on, older releases refuse the volume.
pub(crate) async fn follow_level(member: Arc<Member>, engine: Engine, records: Records) {
    let mut meta = member.meta.clone();
    loop {
        let level = meta.borrow_and_update().level;
        if level <= engine.level() {
            if meta.changed().await.is_err() {
                return;
            }
        } else if matches!(records.membership(), Ok(Some(written)) if written.level >= level) {
            engine.set_level(level);
        } else {
            // Another task writes the record. It learns of the new level at the same time as this one.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// `trees` has the parsed expressions of the last call, which most changes of the catalog leave as they are.
fn indexes(meta: &Meta, engine: &Engine, trees: &mut HashMap<String, String>) -> IndexKeys {
    let (known, trees) = (std::mem::take(trees), RefCell::new(trees));
    let parse = |sql: &str| {
        let tree = known.get(sql).cloned().or_else(|| engine.parse(sql))?;
        trees.borrow_mut().insert(sql.to_owned(), tree.clone());
        Some(tree)
    };
    let of =
        |table: &Table| TableIndexes { keys: table.indexed_keys(), expressions: indexed_expressions(table, &parse) };
    meta.stored_tables().map(|table| (table.id, of(table))).collect()
}

/// Tells the engine which tables to compact, by which columns, and which indexes to build.
pub(crate) async fn follow_layouts(member: Arc<Member>, engine: Engine) {
    let (mut meta, mut trees) = (member.meta.clone(), HashMap::new());
    loop {
        let now = meta.borrow_and_update().clone();
        // A replicated table has only one partition.
        let tables = now.stored_tables().filter(|table| !table.is_replicated() || !table.sort_key().is_empty());
        engine.set_sort_keys(tables.map(|table| (table.id, table.sort_key())).collect());
        engine.set_indexes(indexes(&now, &engine, &mut trees));
        if meta.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_store_caches_less_of_its_log() {
        assert_eq!([128 << 20, 4 << 30].map(log_cache_bytes), [16 << 20, LOG_CACHE_BYTES]);
    }
}
