//! Returns the free space in the file to the volume.
//!
//! DuckDB writes to the first free blocks, and a checkpoint cuts off a free end. So rows are written again until little
//! is free: first the newest of each table, which lie at the end most probably, and then more. Each move is an ordinary
//! transaction that changes no row, and takes no more room than the file has.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_duckdb::Fault;
use tokio::sync::oneshot;

use super::background::{Pause, Task};
use super::compaction::LONG_READ;
use super::moves::Move;
use super::{Applier, schema_change};
use crate::relation::Relation;

/// A vacuum begins by itself once half of the file is free, and so much. It ends below an eighth, or so much.
const MIN_BYTES_TO_BEGIN: u64 = 64 << 20;
const MIN_BYTES_TO_GO_ON: u64 = 2 << 20;
/// Each pass takes the newest rows of each table: the so manyth part of them, and at least so many row groups.
const PASSES: [u64; 3] = [u64::MAX, 8, 1];
const MIN_GROUPS: u64 = 8;
/// The rest after a vacuum. It doubles while they leave much free, up to so many times.
const REST: Duration = Duration::from_secs(30);
const MAX_DOUBLINGS: u32 = 7;

#[derive(Default)]
pub(super) struct Vacuum {
    round: Option<Round>,
    /// The VACUUM statements that wait for the next round, and for this one.
    waiting: Vec<oneshot::Sender<()>>,
    served: Vec<oneshot::Sender<()>>,
    not_before: Option<Instant>,
    failures: u32,
}

#[derive(Default)]
struct Round {
    /// The number of passes that have begun.
    passes: usize,
    /// What the pass has left: the names of tables, each with the number of rows to move. None stands for all.
    tables: Vec<(String, Option<u64>)>,
    /// The first and the last row id to move in the last of these, once they are known.
    rows: Option<(i64, i64)>,
    /// The checkpoints since the last move. The first frees its blocks, and the second the metadata that names them.
    checkpoints: u32,
    /// The bytes that were moved since the last of these.
    moved: u64,
}

impl Vacuum {
    pub(super) fn is_awaited(&self) -> bool {
        self.waiting.iter().chain(&self.served).any(|sender| !sender.is_closed())
    }
}

impl Applier {
    /// `finished` learns of the end of a vacuum that begins after this call.
    pub(crate) fn request_vacuum(&mut self, finished: oneshot::Sender<()>) {
        self.vacuum.waiting.push(finished);
        self.background.pause(Task::Vacuum, Pause::BRIEF);
    }

    pub(super) fn vacuum_step(&mut self) -> Result<Pause, Fault> {
        // These free more.
        if self.shared.spans.expired().is_some() || !self.removals.is_empty() {
            return Ok(Pause::POLL);
        }
        let Some(mut round) = self.vacuum.round.take().or_else(|| self.begin_vacuum()) else { return Ok(Pause::IDLE) };
        match self.advance(&mut round) {
            Ok(Some(pause)) => {
                self.vacuum.round = Some(round);
                return Ok(pause);
            }
            Ok(None) => {}
            Err(fault) => self.tolerate("a vacuum", fault)?,
        }
        self.vacuum.failures = if self.is_half_free() { self.vacuum.failures + 1 } else { 0 };
        self.vacuum.not_before = Some(Instant::now() + REST * (1 << self.vacuum.failures.min(MAX_DOUBLINGS)));
        tracing::info!(bytes = self.shared.attachment.file_bytes(), passes = round.passes, "the file was vacuumed");
        // Sending fails if the caller no longer waits.
        self.vacuum.served.drain(..).for_each(|finished| _ = finished.send(()));
        Ok(Pause::BRIEF)
    }

    fn is_half_free(&self) -> bool {
        self.shared.attachment.free_bytes() >= MIN_BYTES_TO_BEGIN.max(self.shared.attachment.file_bytes() / 2)
    }

    fn begin_vacuum(&mut self) -> Option<Round> {
        self.vacuum.served = std::mem::take(&mut self.vacuum.waiting);
        let has_rested = self.vacuum.not_before.is_none_or(|time| time <= Instant::now());
        (self.vacuum.is_awaited() || has_rested && self.is_half_free()).then(Round::default)
    }

    /// None at the round's end.
    fn advance(&mut self, round: &mut Round) -> Result<Option<Pause>, Fault> {
        let (shared, begun) = (Arc::clone(&self.shared), Instant::now());
        // DuckDB frees nothing that a query may still read.
        if shared.running.reads_for(LONG_READ) {
            return Ok(Some(Pause::IDLE));
        }
        let Some((name, rows)) = round.tables.last().cloned() else { return self.end_pass(round) };
        if let Some(pause) = self.obstacle_to_deleting()? {
            return Ok(Some(pause));
        }
        if Relation::parse(&name).is_some_and(|relation| !self.exists(relation)) {
            (round.rows, _) = (None, round.tables.pop());
            return Ok(Some(Pause::BRIEF));
        }
        let Some(rowids) = round.rows else {
            round.rows = self.begin_table(&name, rows)?;
            round.tables.truncate(round.tables.len() - usize::from(round.rows.is_none()));
            return Ok(Some(self.pause_after_moving(begun.elapsed())));
        };
        if self.compactor.is_redoing() {
            return Ok(Some(Pause::POLL));
        }
        let room = shared.attachment.free_bytes().saturating_sub(round.moved).min(shared.options.run_bytes());
        if round.moved > 0 && room < shared.options.run_bytes() / 2 {
            round.moved = 0;
            return Ok(Some(Pause::until_checkpoint(shared.checkpoints.request())));
        }
        let moved = self.move_rows(&Move { name: &name, condition: "true", rowids }, room)?;
        round.rows = moved.map(|(next, _)| (next, rowids.1));
        round.tables.truncate(round.tables.len() - usize::from(moved.is_none()));
        round.moved += moved.map_or(0, |(_, bytes)| bytes);
        Ok(Some(self.pause_after_moving(begun.elapsed())))
    }

    /// Has checkpoints show what is free, and begins another pass if that is worth it.
    fn end_pass(&mut self, round: &mut Round) -> Result<Option<Pause>, Fault> {
        let shared = &self.shared;
        if round.checkpoints < 2 {
            (round.checkpoints, round.moved) = (round.checkpoints + 1, 0);
            shared.attachment.prefer_no_readers();
            return Ok(Some(Pause::until_checkpoint(shared.checkpoints.request())));
        }
        let is_worth = shared.attachment.free_bytes() >= MIN_BYTES_TO_GO_ON.max(shared.attachment.file_bytes() / 8);
        let Some(part) = PASSES.get(round.passes).filter(|_| is_worth) else { return Ok(None) };
        let least = MIN_GROUPS * shared.row_group_rows();
        let sizes = self.write(|connection, _, _| schema_change::table_sizes(connection))?;
        let tables = sizes.into_iter().filter(|(_, rows)| round.passes == 0 || *rows > least);
        round.tables =
            tables.map(|(name, rows)| (name, Some(least.max(rows / part)).filter(|it| *it < rows))).collect();
        (round.passes, round.checkpoints) = (round.passes + 1, 0);
        Ok(Some(Pause::BRIEF))
    }

    fn exists(&self, relation: Relation) -> bool {
        match relation {
            Relation::Live(table) => self.catalog.physical(table).is_some(),
            Relation::Past(table) => self.catalog.learned.has_past(table),
        }
    }

    /// The row ids of the table's newest rows, or of all. Compaction moves what it can of them first, since it keeps runs
    /// apart. None if the table is empty.
    fn begin_table(&mut self, name: &str, rows: Option<u64>) -> Result<Option<(i64, i64)>, Fault> {
        let file = format!("store.main.{name}");
        let last = format!("SELECT max(rowid) FROM {file}");
        let last: Option<i64> =
            self.write(|connection, _, _| Ok(connection.query_row(&last, [], |row| row.get(0))?))?;
        let Some(last) = last else {
            // DuckDB leaves the metadata of an unchanged table where it is. This row is in no partition, so nobody reads it.
            let statements = [format!("INSERT INTO {file} DEFAULT VALUES"), format!("DELETE FROM {file}")];
            self.write(|connection, _, _| Ok(statements.iter().try_for_each(|sql| connection.execute_batch(sql))?))?;
            return Ok(None);
        };
        let first = rows.map_or(0, |rows| (last + 1 - rows as i64).max(0));
        if let Some(Relation::Live(table)) = Relation::parse(name)
            && self.compactor.has_runs(table)
        {
            let oldest = format!("SELECT min(_idx) FROM {file} WHERE rowid >= {first}");
            let oldest = self.write(|connection, _, _| Ok(connection.query_row(&oldest, [], |row| row.get(0))?))?;
            self.compact_again(table, oldest, (last + 1 - first) as u64)?;
        }
        Ok(Some((first, last)))
    }
}
