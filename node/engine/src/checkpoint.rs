//! The thread that writes checkpoints: all that was applied becomes durable in the file.
//!
//! Appends to a table wait while a checkpoint writes that table. The wait is proportional to what no checkpoint
//! contains yet, so checkpoints run early and often. Only the apply thread has to wait.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::running::EndReason;

use crate::apply::journal::Journal;
use crate::store::options::StoreOptions;
use crate::store::shared::Shared;
use crate::system_tables::values::ValueLayout;
use crate::write_buffer::Scope;

/// DuckDB's error if a checkpoint cannot begin yet. Nothing has changed then.
///
/// A committed transaction that created or changed a table keeps a shared lock, which prevents checkpoints, until every
/// query and export that began before it has ended (`recently_committed_transactions` in DuckDB's
/// `duck_transaction_manager.cpp`). A transaction that only appends rows does not.
const REFUSAL: &str = "Cannot CHECKPOINT: there are other write transactions active";
/// The pause before a refused checkpoint is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// If queries overlap and tables change between them, every checkpoint could be refused. So while a checkpoint waits,
/// tables may not change in the last 10 seconds of each half minute. The apply thread may have to wait for that, but
/// most queries end within that time.
const CYCLE_SECONDS: u64 = 30;
const CHANGE_SECONDS: u64 = 20;
/// A query or an export that has been reading for longer than this will probably continue for longer than writes should
/// wait. Tables may change then.
const LONG_READ: Duration = Duration::from_secs(10);

pub(crate) fn run(shared: &Arc<Shared>, connection: &Connection) {
    while let Some(requests) = shared.checkpoints.wait(&shared.options)
        && shared.checkpoints.wait_for_room()
    {
        if let Err(fault) = drain_buffer(shared, connection).and_then(|()| checkpoint(shared, connection)) {
            halt(shared, &fault);
            break;
        }
        shared.checkpoints.completed.send_replace(requests);
    }
    shared.checkpoints.stop();
    shared.checkpoints.completed.send_replace(u64::MAX);
}

/// Empties the write buffer. Entries are applied between its runs.
fn drain_buffer(shared: &Shared, connection: &Connection) -> Result<(), Fault> {
    shared.buffer.set_draining(true);
    while shared.with_retries(|| shared.flush_run(connection, &shared.checkpoints.journal(), Scope::All))? {}
    Ok(())
}

/// Halts the store. DuckDB invalidates a database whose checkpoint failed. The Raft logs have everything that the file
/// lacks, so the process ends, and the next one applies it again from the last checkpoint.
fn halt(shared: &Shared, fault: &Fault) {
    shared.halt(&format!("a checkpoint failed, restart the process to recover from the log: {fault}"));
}

/// Whether DuckDB only refused to begin the checkpoint. Then nothing has changed, and it can be retried.
fn is_refused(fault: &Fault) -> bool {
    fault.to_string().contains(REFUSAL)
}

/// Writes a checkpoint. Retries while readers prevent it from beginning. If that takes too long, queries are asked to
/// leave the file, and copies are ended.
fn checkpoint(shared: &Shared, connection: &Connection) -> Result<(), Fault> {
    let begun = Instant::now();
    let StoreOptions { longest_copy, checkpoint_patience, .. } = shared.options;
    let (mut held_lock, room) = (None, room_for_merges(shared, connection));
    let merges = shared.merges.next_step(shared.attachment.max_group_rows(), shared.options.threads, room);
    connection.execute_batch(&format!("SET GLOBAL max_vacuum_tasks = {}", merges.tasks))?;
    loop {
        shared.check_halted()?;
        let structure_lock = held_lock.take().unwrap_or_else(|| shared.schema_lock.lock());
        match attempt(shared, connection) {
            Ok(took) => {
                if !merges.is_last {
                    shared.checkpoints.begin_after(took);
                }
                if shared.running.reads_for(checkpoint_patience) && keeps_too_much(shared, connection) {
                    shared.running.ask_to_leave(checkpoint_patience);
                }
                let mut stats = shared.stats.lock();
                stats.checkpoints += 1;
                stats.checkpoint_micros += took.as_micros() as u64;
                tracing::debug!(millis = took.as_millis() as u64, "checkpoint written");
                return Ok(());
            }
            Err(fault) if is_refused(&fault) => {
                let waited = begun.elapsed();
                if waited > checkpoint_patience || shared.is_filling() {
                    shared.running.ask_to_leave(waited.max(LONG_READ).min(checkpoint_patience));
                }
                let reads_long = shared.running.reads_for(LONG_READ);
                if waited > longest_copy {
                    shared.running.end_copies_older_than(longest_copy);
                    // Only a checkpoint lets the log shrink, and writes come first. One reader may be all that it takes.
                    if reads_long && !shared.checkpoints.has_spare_room() && !shared.running.has_ending_reader() {
                        shared.running.end_longest(EndReason::Closing);
                    }
                }
                held_lock = blocks_table_changes(waited, checkpoint_patience, reads_long).then_some(structure_lock);
                std::thread::sleep(RETRY_PAUSE);
            }
            Err(fault) => return Err(fault),
        }
    }
}

/// How many rows of the file's average size a checkpoint can copy, besides writing the new ones.
fn room_for_merges(shared: &Shared, connection: &Connection) -> u64 {
    let Some((_, free)) = shared.checkpoints.volume() else { return u64::MAX };
    let (reusable, unwritten) = (shared.attachment.free_bytes(), shared.checkpoints.unwritten_bytes());
    // The log grows meanwhile.
    let room = (free / 2 + reusable).saturating_sub(unwritten);
    let bytes = shared.attachment.file_bytes().saturating_sub(reusable) + unwritten;
    if bytes <= room {
        return u64::MAX;
    }
    let sql = "SELECT coalesce(sum(estimated_size), 0)::UBIGINT FROM duckdb_tables() WHERE database_name = 'store'";
    // If queries leave no memory for this, a later checkpoint merges.
    let rows: u64 = connection.query_row(sql, [], |row| row.get(0)).unwrap_or_default();
    room / (bytes / rows.max(1)).max(1)
}

/// Whether tables may not change until the next attempt. `reads_long` says that a reader has been active for longer
/// than [`LONG_READ`].
fn blocks_table_changes(waited: Duration, patience: Duration, reads_long: bool) -> bool {
    !reads_long && (waited > patience || waited.as_secs() % CYCLE_SECONDS >= CHANGE_SECONDS)
}

/// Whether old readers make DuckDB keep so much, even after a checkpoint, that they would soon be ended for it.
fn keeps_too_much(shared: &Shared, connection: &Connection) -> bool {
    shared.attachment.is_overdue() || shared.needs_checkpoint(connection).unwrap_or(true)
}

/// Tries to write a checkpoint, and returns how long it took. The caller prevents changes of tables meanwhile.
fn attempt(shared: &Shared, connection: &Connection) -> Result<Duration, Fault> {
    let begun = Instant::now();
    // Read the positions before the checkpoint begins. It may contain later entries too.
    let partitions = shared.partitions.all().into_iter();
    let applied: Vec<_> = partitions.map(|(_, partition)| (partition.applied().last, partition)).collect();
    let is_small = !shared.options.applies_during_checkpoints;
    let query_pause = if is_small { shared.free_memory(connection) } else { None };
    let mut query_pause =
        shared.attachment.wait_for_readers(query_pause, &shared.running, shared.options.exclusive_checkpoint_interval);
    shared.doublewrite.copy(connection)?;
    shared.attachment.count_written(shared.schemas.rewritten_values.swap(0, Relaxed));
    let widest = shared.schemas.widest();
    let reattach = shared.attachment.should_reattach(widest);
    let mut contained = 0;
    shared.with_retries(|| {
        let flush = |journal: &mut Journal| {
            contained = shared.checkpoints.unwritten_bytes();
            shared.flush_buffer(connection, journal, Scope::All)?;
            shared.buffer.set_draining(false);
            journal.flush(connection, ValueLayout::at(shared.schemas.level()))
        };
        shared.checkpoints.write(reattach, flush, || {
            let mut write = || -> Result<(), Fault> {
                connection.execute_batch("CHECKPOINT store")?;
                if reattach {
                    query_pause = query_pause.take().or_else(|| shared.attachment.pause_queries());
                }
                match &query_pause {
                    Some(pause) if reattach => {
                        shared.attachment.try_reattach(pause, connection, &shared.running, widest)
                    }
                    _ => Ok(()),
                }
            };
            let written = write();
            // Halt before the next transaction or query begins. It would find no tables, and blame the entry or the
            // statement.
            if let Some(fault) = written.as_ref().err().filter(|fault| !is_refused(fault)) {
                halt(shared, fault);
            }
            written
        })
    })??;
    shared.attachment.update_free_bytes(connection);
    shared.checkpoints.note_written(contained);
    for (last, partition) in applied {
        partition.0.checkpointed.send_replace(last);
    }
    Ok(begun.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Previously, all writes to the store waited for ten seconds of each half minute while a long query ran.
    #[test]
    fn tables_change_beside_readers_that_will_not_end_soon() {
        let (patience, at) = (Duration::from_secs(60), Duration::from_secs);
        assert!(!blocks_table_changes(at(19), patience, false) && blocks_table_changes(at(20), patience, false));
        assert!(!blocks_table_changes(at(20), patience, true) && !blocks_table_changes(at(59), patience, true));
        assert!(blocks_table_changes(at(61), patience, false) && !blocks_table_changes(at(61), patience, true));
    }
}
