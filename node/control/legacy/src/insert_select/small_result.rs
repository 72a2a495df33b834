//! Writes a result that fits into one log entry exactly once under a key, even if the gateway is killed meanwhile.
//!
//! Without a partition key, one entry has all rows, and also marks the statement as done. Otherwise the rows go to
//! several partitions, and a repetition would find other rows for those that are missing. So a job first stores its
//! rows as a key with a value. Each attempt writes the stored rows, and partitions recognise those that they have.
//!
//! Partitions forget what they have written, the oldest first. So before the rows are stored, every partition records
//! that they will come. While it remembers that, it has forgotten none of the rows.

use std::num::NonZeroU32;
use std::time::Duration;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::future::join_all;
use raftduck_cluster::keys::{self, KeyReader, KeyTransaction};
use raftduck_cluster::route::{Failure, Order, Part, PermanentFailure, Spread, split};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::codec::Reader;
use raftduck_model::hash::{BodyHasher, body_digest};
use raftduck_model::kv::{Change, Compare, Expected, Expiry};
use raftduck_model::{BodyDigest, Distribution, SchemaVersion, Table, limits};
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError};
use raftduck_request::caller::Caller;
use raftduck_request::caller::reserved_keys::INSERT_KEYS;
use raftduck_rows::{arrow_schema, batch};
use raftduck_wire::http::{Consistency, RowsAnswer};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::InsertInParts;
use crate::idempotency::IdempotencyRecord;

/// How long a job tries to delete its stored rows once they are written. If it cannot, they expire.
const DELETE_TIME: Duration = Duration::from_secs(2);

impl InsertInParts<'_> {
    /// Writes a statement's rows if they are few enough, and if a repetition could complete that. Otherwise writes
    /// nothing, and returns none.
    pub(super) async fn write_small(
        &self,
        table: &Table,
        record: &IdempotencyRecord<'_>,
        rows: &RecordBatch,
    ) -> Result<Option<RowsAnswer>, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let (all, count) = (rows.clone(), rows.num_rows() as u32);
        let is_together = table.distribution == Distribution::Random || count == 0;
        if asked.call.key.is_none() || !is_together && self.storage_key(table).is_none() {
            return Ok(None);
        }
        let data = spawn_blocking(move || in_one_entry(&all)).await.map_err(internal)??;
        let Some(data) = data else { return Ok(None) };
        if !is_together {
            return match self.store(table, &data).await? {
                Some(stored) => self.write_stored(table, record, stored).await.map(Some),
                None => Ok(None),
            };
        }
        let before = loop {
            match record.write_in_one_entry(count, data.clone()).await {
                Err(error) => self.check_retry(error)?,
                Ok(before) => break before,
            }
        };
        let (rows, duplicate) = (before.unwrap_or(count.into()), before.is_some());
        control.metrics.rows(rows, duplicate);
        Ok(Some(asked.rows_answer(table, rows, duplicate)))
    }

    /// The key under which the statement's rows are stored. None for requests of clients: each that fails could leave
    /// its rows in memory for a day.
    fn storage_key(&self, table: &Table) -> Option<String> {
        let asked = self.work.asked;
        let is_stored = asked.call.caller == Caller::Jobs && table.distribution != Distribution::Random;
        is_stored.then(|| format!("{INSERT_KEYS}{}/{}", asked.name, table.id))
    }

    /// The rows that an attempt has stored.
    pub(super) async fn stored_rows(&self, table: &Table) -> Result<Option<Bytes>, StatementError> {
        let Some(key) = self.storage_key(table) else { return Ok(None) };
        let Execution { control, asked, .. } = self.work;
        let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: asked.deadline };
        let found = asked.unless_cancelled(reader.get(&key)).await?;
        let (found, _) = found.map_err(|problem| StatementError::NoQuorum(problem.body().detail.clone()))?;
        Ok(found.map(|found| found.value))
    }

    /// Stores encoded rows, and returns them with the table's version. If another attempt was faster, returns the rows
    /// that it has stored. Returns none if they cannot be stored, for example for lack of memory.
    async fn store(&self, table: &Table, data: &Bytes) -> Result<Option<Bytes>, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let Some(key) = self.storage_key(table).map(Bytes::from) else { return Ok(None) };
        let rows = Bytes::from([table.version.0.to_le_bytes().as_slice(), &data[..]].concat());
        self.select().announce(table, &self.name_of(&rows)).await?;
        let compare = vec![Compare { key: key.clone(), expected: Expected::Absent }];
        // By then, the partitions have forgotten which of them they have.
        let expiry = Expiry { key: key.clone(), after: limits::KEY_AGE }.change();
        let then = vec![Change { key, value: Some(rows.clone()) }, expiry];
        let wanted = KeyTransaction { compare, then, ..KeyTransaction::default() };
        match keys::transact(control, wanted, None, asked.deadline).await {
            Ok(stored) if stored.held => Ok(Some(rows)),
            Ok(_) => self.stored_rows(table).await,
            Err(_) => Ok(None),
        }
    }

    /// The name under which partitions know these stored rows. No header contains a NUL, so no client's key is like it.
    fn name_of(&self, stored: &Bytes) -> String {
        format!("{}\0stored {}", self.work.asked.name, body_digest(stored).0)
    }

    /// Writes stored rows. Any number of attempts may do this, also at the same time.
    ///
    /// # Errors
    /// [`WriteError::Unfinished`] if a partition may have forgotten which of the rows it has, or if an attempt has
    /// begun to write others: because it found too many to store them, or in an older gateway.
    pub(super) async fn write_stored(
        &self,
        table: &Table,
        record: &IdempotencyRecord<'_>,
        stored: Bytes,
    ) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let partitions = control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        let name = self.name_of(&stored);
        let asks = self.select().announcement(table, &name, &Bytes::new()).into_iter();
        let asks = asks.map(|ask| control.router.append(table, vec![ask], Order::AtOnce, asked.deadline));
        for answer in join_all(asks).await {
            let is_unknown = |why: &Failure| *why == Failure::Final(PermanentFailure::KeyUnknown);
            if answer.is_err_and(|error| error.failed.values().any(is_unknown)) {
                return Err(WriteError::Unfinished.into());
            }
        }
        let newest = table.clone();
        let parts = spawn_blocking(move || parts_of(&stored, &name, &newest, partitions));
        let (then, parts) = parts.await.map_err(internal)??;
        record.begin_stored(digest_of(&parts)).await?;
        let written = loop {
            match control.router.append(&then, parts.clone(), Order::AtOnce, asked.deadline).await {
                Ok(written) => break written,
                Err(error) => {
                    let key = asked.call.key.clone();
                    self.check_retry(WriteError::Append { error, key, created: false }.into())?;
                }
            }
        };
        record.mark_done(written.rows, true).await?;
        if let Some(key) = self.storage_key(table).map(Bytes::from) {
            let then = [Expiry::mark(&key), key].map(|key| Change { key, value: None }).into();
            let gone = KeyTransaction { then, ..KeyTransaction::default() };
            let _ = keys::transact(control, gone, None, Instant::now() + DELETE_TIME).await;
        }
        control.metrics.rows(written.rows, written.duplicate);
        Ok(asked.rows_answer(table, written.rows, written.duplicate))
    }
}

/// The parts of stored rows, and the table as it was when they were stored.
fn parts_of(
    stored: &Bytes,
    name: &str,
    table: &Table,
    partitions: NonZeroU32,
) -> Result<(Table, Vec<Part>), StatementError> {
    let version = SchemaVersion(Reader::new(stored.clone()).u32("version").map_err(internal)?);
    if version > table.version {
        return Err(StatementError::CatalogChanged("the table was altered meanwhile".to_owned()));
    }
    let table = table.at(version);
    let data = stored.slice(size_of::<u32>()..);
    let rows = batch::decode(data, &arrow_schema::of_table(&table)).map_err(internal)?;
    let body = body_digest(stored);
    let chunks = split(&rows, &table, Spread::of(name, partitions))?;
    let parts = chunks.into_iter().map(|chunk| chunk.part_of(name, body, table.id)).collect();
    Ok((table, parts))
}

/// Identifies the rows, and how they are split: a release that splits them differently must not continue.
fn digest_of(parts: &[Part]) -> BodyDigest {
    let mut digest = BodyHasher::new();
    for part in parts {
        digest.update(&part.partition.0.to_le_bytes());
        digest.update(&part.digest.0.to_le_bytes());
    }
    digest.finish()
}

/// The rows as one log entry; none if they need several.
fn in_one_entry(rows: &RecordBatch) -> Result<Option<Bytes>, StatementError> {
    // Millions of narrow rows fit into a few bytes, but every store adds an id to each row.
    if rows.num_rows() > limits::REWRITTEN_ROWS || batch::value_bytes(rows) > 8 * limits::ENTRY_BYTES {
        return Ok(None);
    }
    let data = batch::encode(rows).map_err(internal)?;
    let unpacked = batch::unpacked_bytes(&data).map_err(internal)?;
    // Booleans may take more, since eight of them share a byte. A single row with so many is refused when rows are
    // split.
    Ok((data.len() <= limits::ENTRY_BYTES && unpacked <= limits::PART_BYTES / 3).then_some(data))
}

#[cfg(test)]
mod tests;
