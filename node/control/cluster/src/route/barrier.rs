//! Writes that only follow others.

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_model::meta::Partition;
use raftduck_model::{BodyDigest, KeyDigest, Table};
use raftduck_rows::{arrow_schema, batch};
use tokio::time::Instant;

use super::{AppendError, Failure, Order, Part, PermanentFailure, Router};

impl Router {
    /// Commits an entry without rows in each of the table's partitions. It follows all rows that their leaders have
    /// accepted, and has the stores migrate the table to this version.
    pub fn write_nothing<'a>(&'a self, table: &'a Table, deadline: Instant) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(async move {
            self.across_splits(deadline, |map| async move { self.by(map).write_nothing_once(table, deadline).await })
                .await
        })
    }

    async fn write_nothing_once(&self, table: &Table, deadline: Instant) -> Result<(), AppendError> {
        let (table, meta) = (&table.at(table.stored_version()), self.view.borrow().meta.clone());
        let (key, data) =
            (KeyDigest(rand::random()), batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(table))));
        let part = |held: &Partition| match &data {
            Ok(data) => {
                let (partition, data, gone) = (held.id, data.clone(), Default::default());
                Ok(Part { partition, key, digest: BodyDigest(0), rows: 0, data, gone })
            }
            Err(error) => Err(AppendError::of(held.id, Failure::Final(PermanentFailure::Invalid(error.to_string())))),
        };
        let partitions =
            meta.all_partitions().filter(|held| meta.is_everywhere(held.id.group()) == table.is_replicated());
        let parts = partitions.map(part).collect::<Result<_, _>>()?;
        self.append(table, parts, Order::AtOnce, deadline).await.map(drop).map_err(AppendError::nothing_written)
    }
}
