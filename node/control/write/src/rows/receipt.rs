//! Records where a request's rows are, so that a retry can tell whether the table still has them.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::{KeyReader, transact_own};
use raftduck_cluster::route::WrittenPart;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::key_digest;
use raftduck_model::kv::{self, Change, Expiry};
use raftduck_model::{PartitionId, Table, limits};
use raftduck_query::WrittenRows;
use raftduck_wire::http::Consistency;
use tokio::time::Instant;

/// The receipt of the request with a client's key. Without one, a retry only knows that the rows were written.
pub(super) struct Receipt<'a> {
    pub control: &'a Control,
    pub table: &'a Table,
    pub key: &'a str,
    pub deadline: Instant,
}

impl Receipt<'_> {
    /// Takes the parts of a committed transaction, each with its partition and its number of rows.
    pub(super) async fn store(
        &self,
        parts: Vec<((PartitionId, u32), WrittenPart)>,
        splits: u32,
    ) -> Result<(), WriteError> {
        let mut written = BTreeMap::new();
        for ((partition, rows), WrittenPart { stamps: (first, last), slot, ignored, .. }) in parts {
            let (first, last) = (first.row_index(slot), last.row_index(slot));
            let all =
                written.entry(partition).or_insert(WrittenRows { partition, splits, first, last, rows: 0, ignored: 0 });
            all.last = all.last.max(last);
            all.rows += u64::from(rows.saturating_sub(ignored));
            all.ignored += u64::from(ignored);
        }
        let value = serde_json::to_vec(&Vec::from_iter(written.into_values())).ok().map(Bytes::from);
        let expiry = Expiry { key: self.stored_key(), after: limits::KEY_AGE };
        let then = vec![Change { key: self.stored_key(), value }, expiry.change()];
        let partitions = self.control.view().meta.bucket_count().ok_or(WriteError::NotReady)?;
        let stored = transact_own(self.control, kv::bucket_of(self.key, partitions), Vec::new(), then, self.deadline);
        stored.await.map(drop).map_err(WriteError::Unwritten)
    }

    pub(super) async fn load(&self) -> Option<Vec<WrittenRows>> {
        let reader =
            KeyReader { control: self.control, consistency: Consistency::Linearizable, deadline: self.deadline };
        serde_json::from_slice(&reader.get_beside(self.key, self.stored_key()).await.ok()?.0?.value).ok()
    }

    /// It is among the keys of views, which backups leave out.
    fn stored_key(&self) -> Bytes {
        [&kv::VIEWS[..], b"w", &key_digest(self.table.id, self.key).0.to_be_bytes()].concat().into()
    }
}
