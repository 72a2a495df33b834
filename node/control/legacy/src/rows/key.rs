//! Idempotency keys. A key belongs to one request, however often that request is sent.
//!
//! The hash of the key chooses a partition, its home. Before any row of a request with a client's key is written, the
//! home partition registers the request's [`Fingerprint`] under the key, as the digest of a part without rows: the
//! marker. From then on, it refuses any other body under that key. The fingerprint also contains the version of the
//! table by which the rows were first parsed, so that a repetition splits them in the same way. A key that a gateway
//! generated contains its fingerprint, so it need not be registered.
//!
//! If a table has no partition key, a request's first rows go to the same home partition. Their own digest is then the
//! fingerprint, so they register the key themselves and no marker is sent.

use std::num::NonZeroU32;
use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use raftduck_cluster::catalog::CatalogUnavailable;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::{AppendError, Chunk, Failure, Order, Part, SplitError, Spread};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{BodyDigest, KeyDigest, LogIndex, PartitionId, SchemaVersion, Table};
use raftduck_rows::{arrow_schema, batch};
use raftduck_write::key::{first_rows_register, home, name, registered_as};
use raftduck_write::rows::SplitResult;
use tokio::time::{Instant, timeout_at};

use super::fingerprint::Fingerprint;

/// A request with an `Idempotency-Key`, which may be a repetition.
pub(super) struct KeyedRequest<'a> {
    pub control: &'a Control,
    /// The home partition, which the key chooses.
    pub home: PartitionId,
    pub key: &'a str,
    pub body: BodyDigest,
    pub deadline: Instant,
}

impl<'a> KeyedRequest<'a> {
    /// A request that only asks about the key.
    fn without_body(control: &'a Control, key: &'a str, deadline: Instant) -> Result<Self, WriteError> {
        let partitions = control.view().meta.bucket_count().ok_or(WriteError::NotReady)?;
        let home = Spread::of(home(&name(Some(key))), partitions).home;
        Ok(Self { control, home, key, body: BodyDigest(0), deadline })
    }

    /// Returns the request's rows as they were split when it was first sent, and the table as it was then. `now` is the
    /// result of parsing the rows by `table`. The key is registered when this returns, unless the first rows do that.
    ///
    /// # Errors
    /// If the key belongs to another request, or `now`'s error if the key is free. Nothing was written then.
    pub(crate) async fn original_split<E: From<WriteError>, F: Future<Output = SplitResult<E>>>(
        &self,
        table: Arc<Table>,
        now: SplitResult<E>,
        read: &impl Fn(&Arc<Table>) -> F,
    ) -> Result<(Arc<Table>, Vec<Chunk>), E> {
        let wanted = now.as_ref().ok().map(|chunks| Fingerprint::new(table.version, self.body, chunks));
        let registered = match (Fingerprint::of_key(self.key), wanted) {
            (Some(made), _) => Some(made),
            (None, Some(wanted)) if first_rows_register(self.key, &table) => Some(wanted),
            (None, Some(wanted)) => Some(self.register(&table, wanted).await?),
            // The body cannot be parsed by this version of the table. If it is a repetition, an earlier version
            // accepted it. For any other body, the error in its rows is returned, and not that the key is taken.
            (None, None) if table.version > SchemaVersion(1) => {
                self.look_up(&table).await?.filter(|registered| registered.is_of(self.body))
            }
            (None, None) => None,
        };
        match registered.filter(|registered| Some(*registered) != wanted) {
            Some(registered) => self.split_as_registered(&table, registered, read).await,
            None => now.map(|chunks| (table, chunks)),
        }
    }

    /// Returns the request's rows as they were split when the key was registered, and the table as it was then.
    pub(crate) async fn split_as_registered<E: From<WriteError>, F: Future<Output = SplitResult<E>>>(
        &self,
        table: &Table,
        registered: Fingerprint,
        read: &impl Fn(&Arc<Table>) -> F,
    ) -> Result<(Arc<Table>, Vec<Chunk>), E> {
        if !registered.is_of(self.body) {
            return Err(WriteError::KeyReused.into());
        }
        let then = self.table_at(table, registered.version()).await?;
        let chunks = read(&then).await?;
        if Fingerprint::new(then.version, self.body, &chunks) != registered {
            return Err(WriteError::SplitDifferently.into());
        }
        // The fingerprint may come from a marker that is not committed yet, so the marker is sent again.
        let needs_marker = Fingerprint::of_key(self.key).is_none() && !first_rows_register(self.key, table);
        if needs_marker && self.register(table, registered).await? != registered {
            return Err(WriteError::KeyReused.into());
        }
        Ok((then, chunks))
    }

    /// The fingerprint that was registered before, if the first rows were refused because of it. If any rows are
    /// written, another partition refused its own rows, and the digest that it remembers is no fingerprint.
    pub(crate) fn registered_before(&self, table: &Table, refused: &AppendError) -> Option<Fingerprint> {
        registered_in(refused).filter(|_| first_rows_register(self.key, table) && !refused.may_have_rows())
    }

    /// Registers the key for the request. Returns the fingerprint that is registered then, which may be an earlier one.
    async fn register(&self, table: &Table, fingerprint: Fingerprint) -> Result<Fingerprint, WriteError> {
        let router = self.control.router.if_current(true);
        match router.register(table, self.marker(table, fingerprint)?, self.deadline).await {
            Ok(_) => Ok(fingerprint),
            Err(error) => registered_in(&error).ok_or_else(|| WriteError::Unwritten(error.nothing_written())),
        }
    }

    /// The part without rows that registers the key.
    pub(crate) fn marker(&self, table: &Table, fingerprint: Fingerprint) -> Result<Part, SplitError> {
        let data = batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(table)))?;
        Ok(Part { digest: BodyDigest(fingerprint.0), data, ..self.lookup_part(table) })
    }

    /// The registered fingerprint, if there is one.
    ///
    /// # Errors
    /// If no replica answers in time. Rows of an earlier attempt may be written, so the body's own error would mislead.
    async fn look_up(&self, table: &Table) -> Result<Option<Fingerprint>, WriteError> {
        let answer =
            self.control.router.append(table, vec![self.lookup_part(table)], Order::AtOnce, self.deadline).await;
        let Err(error) = answer else { return Ok(None) };
        if error.failed.values().all(|failure| matches!(failure, Failure::Final(_))) {
            return Ok(registered_in(&error));
        }
        Err(WriteError::Unwritten(error.nothing_written()))
    }

    /// A part without data. It writes nothing, and the refusal contains the registered fingerprint.
    fn lookup_part(&self, table: &Table) -> Part {
        Part {
            partition: self.home,
            key: registered_as(self.key, table),
            digest: BodyDigest(0),
            rows: 0,
            data: Bytes::new(),
            gone: Bytes::new(),
        }
    }

    /// The table at a version that this gateway may not know yet.
    async fn table_at(&self, table: &Table, version: SchemaVersion) -> Result<Arc<Table>, WriteError> {
        let mut view = self.control.watch();
        let heard = view.wait_for(|view| view.meta.tables.get(&table.id).is_none_or(|now| now.version >= version));
        let Ok(Ok(view)) = timeout_at(self.deadline, heard).await else { return Err(CatalogUnavailable::Late.into()) };
        Ok(Arc::new(view.meta.tables.get(&table.id).unwrap_or(table).at(version)))
    }
}

/// The log entry that has registered a client's key, if there is one.
pub(crate) async fn registering_entry(
    control: &Control,
    table: &Table,
    key: &str,
    deadline: Instant,
) -> Result<Option<(PartitionId, LogIndex)>, WriteError> {
    let request = KeyedRequest::without_body(control, key, deadline)?;
    let Some(fingerprint) = request.look_up(table).await? else { return Ok(None) };
    // Only the response to a repeated marker names the entry.
    let written = control.router.append_one(table, request.marker(table, fingerprint)?, deadline).await;
    let written = written.map_err(|error| WriteError::Unwritten(error.nothing_written()))?;
    // If the key has expired between the two calls, the entry is older than any that is remembered.
    Ok(Some((request.home, if written.duplicate { written.index } else { LogIndex(0) })))
}

/// Where a client's key is registered: the partition, and the key of the part that registers it.
pub(crate) fn partition_of_key(key: &str, table: &Table, partitions: NonZeroU32) -> (PartitionId, KeyDigest) {
    (Spread::of(home(&name(Some(key))), partitions).home, registered_as(key, table))
}

/// The registered fingerprint, if a store refused a part because of it.
fn registered_in(error: &AppendError) -> Option<Fingerprint> {
    error.remembered().map(|digest| Fingerprint(digest.0))
}

#[cfg(test)]
mod tests;
