//! Caches stores' answers for tables that are given to other stores: these are small, change rarely, and are needed by
//! many queries.

use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::hash::BodyHasher;
use raftduck_model::{PartitionId, ReplicaId};
use raftduck_sql::Shipment;
use raftduck_wire::proto::store::GivenTable;

use crate::cache::{Cache, MemorySize};
use crate::remote::CachedAnswer;

impl MemorySize for CachedAnswer {
    fn bytes(&self) -> usize {
        self.rows.iter().map(Bytes::len).sum::<usize>() + size_of_val(self.changed.as_slice())
    }
}

/// A query for one store.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    pub shipment: &'a Shipment,
    pub sql: &'a str,
    pub partitions: &'a [PartitionId],
    /// The tables that the store is given along with the query.
    pub given: &'a [GivenTable],
    /// The cluster's oldest replica. After `raftduck recover`, all replicas are new, and their logs continue with
    /// numbers that were used before.
    pub oldest: Option<ReplicaId>,
}

/// The answers are found by query, tables, partitions and given rows. Only the store knows whether an answer is
/// still valid.
impl Cache<CachedAnswer> {
    pub(crate) fn find(&self, question: Question<'_>) -> Option<Arc<CachedAnswer>> {
        question.shipment.is_cached().then(|| self.get(&question.key(), question.version()))?
    }

    /// Caches a new answer, if the store has said how to check later whether it is still valid.
    pub(crate) fn keep(&self, question: Question<'_>, mut answer: CachedAnswer) -> Arc<CachedAnswer> {
        // The rows are slices of the received messages, which would stay in memory with them.
        answer.rows.iter_mut().for_each(|rows| *rows = Bytes::copy_from_slice(rows));
        let answer = Arc::new(answer);
        if question.shipment.is_cached() && !answer.changed.is_empty() {
            self.put(&question.key(), question.version(), Arc::clone(&answer));
        }
        answer
    }
}

impl Question<'_> {
    fn key(&self) -> String {
        let Self { shipment, sql, partitions, given, oldest } = self;
        let mut digest = BodyHasher::new();
        for bytes in given.iter().flat_map(|given| [&given.table].into_iter().chain(&given.rows)) {
            digest.update(&(bytes.len() as u64).to_le_bytes());
            digest.update(bytes);
        }
        let tables: Vec<u32> = shipment.reads.iter().map(|table| table.id.0).collect();
        format!("{oldest:?} {tables:?} {partitions:?} {:?} {sql}", digest.finish())
    }

    /// Changes whenever one of the tables is altered.
    fn version(&self) -> u64 {
        self.shipment.reads.iter().map(|table| u64::from(table.version.0)).sum()
    }
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::testkit;
    use raftduck_sql::Destination;

    use super::*;

    /// The store only checks that its own tables are unchanged.
    #[test]
    fn an_answer_is_only_found_for_the_same_given_rows() {
        let table = testkit::table(Vec::new());
        let shipment = Shipment { destination: Destination::Stores, ..Shipment::of(table.clone(), vec![table]) };
        let key = |rows: &[&'static str]| {
            let rows = rows.iter().map(|rows| Bytes::from(*rows)).collect();
            let given = [GivenTable { table: "t".into(), rows, ..GivenTable::default() }];
            Question { shipment: &shipment, sql: "", partitions: &[], given: &given, oldest: None }.key()
        };
        assert_eq!(key(&["a", "b"]), key(&["a", "b"]));
        for other in [&["a", "c"][..], &["ab"], &[]] {
            assert_ne!(key(&["a", "b"]), key(other));
        }
    }
}
