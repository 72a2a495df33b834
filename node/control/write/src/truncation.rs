//! Records when a table was last empty, as a position in each partition's log.
//!
//! A row that is missing from its log entry may have been deleted, or moved to another entry by an UPDATE. If the table
//! has been empty since, it was deleted, so that loading it again cannot double it.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::{KeyReader, transact_own};
use raftduck_model::kv::{self, Change, Compare, Expected, Expiry};
use raftduck_model::{Feature, LogIndex, PartitionId, Table, limits};
use raftduck_query::Execution;
use raftduck_query::stored_rows::StoredRows;
use raftduck_request::problem::Problem;
use raftduck_wire::http::Consistency;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

/// A record outlasts the idempotency keys from before it, and then the keys that have replaced these.
const LIFETIME: Duration = limits::KEY_AGE.saturating_mul(2);
/// How long a DELETE that has emptied a table may take to record that.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
pub struct Truncation {
    /// Differs for each record of a table.
    #[serde(skip)]
    pub revision: u64,
    /// See [`raftduck_model::meta::Meta::timeline`].
    timeline: u64,
    /// For each partition from 1, the log index up to which all rows are deleted.
    indexes: Vec<u64>,
}

impl Truncation {
    /// Whether all stores accept the key of a record. It is among those of views, which backups leave out.
    pub fn is_supported(control: &Control) -> bool {
        control.view().meta.has(Feature::MaterializedViews)
    }

    /// The table's latest record, if it has one.
    pub async fn read(control: &Control, table: &Table, deadline: Instant) -> Result<Option<Self>, Problem> {
        let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline };
        let (Some(found), _) = reader.get_beside(&table.id.to_string(), key(table)).await? else { return Ok(None) };
        let mut record: Self = serde_json::from_slice(&found.value).map_err(|error| Problem::internal(&error))?;
        if record.timeline != control.view().meta.timeline() {
            record.indexes.clear();
        }
        Ok(Some(Self { revision: found.revision, ..record }))
    }

    /// Whether the table was empty after this entry.
    pub fn follows(&self, partition: PartitionId, index: LogIndex) -> bool {
        let last = (partition.0 as usize).checked_sub(1).and_then(|position| self.indexes.get(position));
        last.is_some_and(|last| index.0 <= *last)
    }

    /// Writes a record if the table is empty, unless another has replaced the `known` one. So loads that find the table
    /// empty at the same time agree on one record.
    pub async fn record_if_empty(rows: StoredRows<'_>, known: Option<&Self>) -> Result<(), Problem> {
        let StoredRows { control, table, asked, .. } = rows;
        let meta = control.view().meta.clone();
        let partitions = meta.bucket_count().ok_or_else(Problem::not_ready)?;
        let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: asked.deadline };
        // They are read first, so that the count includes all rows up to them.
        let indexes = try_join_all((1..=partitions.get()).map(|id| reader.applied_index(PartitionId(id)))).await?;
        if !rows.is_empty().await? {
            return Ok(());
        }
        let indexes = indexes.into_iter().map(Option::unwrap_or_default).collect();
        let record = Self { timeline: meta.timeline(), indexes, ..Self::default() };
        let value = serde_json::to_vec(&record).map_err(|error| Problem::internal(&error))?;
        let expected = known.map_or(Expected::Absent, |known| Expected::Revision(LogIndex(known.revision)));
        let compare = vec![Compare { key: key(table), expected }];
        let then = vec![
            Change { key: key(table), value: Some(value.into()) },
            Expiry { key: key(table), after: LIFETIME }.change(),
        ];
        let partition = kv::bucket_of(&table.id.to_string(), partitions);
        let written = transact_own(control, partition, compare, then, asked.deadline).await;
        written.map(drop).map_err(|error| Problem::from(&error.nothing_written()))
    }
}

/// Records that a statement has deleted all rows. A failure is not the statement's: without the record, a load finds
/// the table empty by itself, or reports its rows as missing.
pub fn record<'a>(work: Execution<'a>, table: &'a Table) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let Execution { control, statements, asked } = work;
        if !Truncation::is_supported(control) {
            return;
        }
        let record = async {
            let known = Truncation::read(control, table, asked.deadline).await?;
            Truncation::record_if_empty(StoredRows { control, statements, asked, table }, known.as_ref()).await
        };
        if !matches!(timeout(RECORD_TIMEOUT, record).await, Ok(Ok(()))) {
            tracing::debug!(table = %table.id, "the truncation was not recorded");
        }
    })
}

fn key(table: &Table) -> Bytes {
    [&kv::VIEWS[..], b"e", &table.id.0.to_be_bytes()].concat().into()
}
