//! Caches stores' answers for the small tables of a join, which change rarely, and are needed by many queries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::hash::BodyHasher;
use raftduck_model::{PartitionId, ReplicaId, TableId};
use raftduck_sql::Shipment;
use raftduck_wire::proto::store::{GivenTable, PartitionBound, Premise, QueryStart};
use tokio::time::Instant;
use uuid::Uuid;

use crate::cache::{Cache, MemorySize};

/// How long a table counts as one that changes often, once it has changed.
const DOUBT_TIME: Duration = Duration::from_secs(60);

pub struct CachedAnswer {
    /// No other answer has the same.
    pub id: Uuid,
    /// For each partition, a log entry since which the tables have not changed.
    pub changed: Vec<PartitionBound>,
    /// The rows as Arrow IPC record batch messages, and their number.
    pub rows: Vec<Bytes>,
    pub count: u64,
    /// Up to which entries the tables were last found unchanged.
    applied: Mutex<Vec<PartitionBound>>,
    /// Until then, the answer is used only if its store confirms it.
    doubted_until: Mutex<Instant>,
}

impl CachedAnswer {
    pub(crate) fn new(start: &QueryStart, rows: Vec<Bytes>, count: u64) -> Self {
        let (applied, doubted_until) = (Mutex::new(start.applied.clone()), Mutex::new(Instant::now()));
        Self { id: Uuid::new_v4(), changed: start.changed.clone(), rows, count, applied, doubted_until }
    }

    /// Notes that a store has found the tables unchanged.
    pub(crate) fn confirm(&self, start: &QueryStart) {
        self.applied.lock().clone_from(&start.applied);
    }

    pub(crate) fn doubt(&self) {
        *self.doubted_until.lock() = Instant::now() + DOUBT_TIME;
    }

    /// What has to hold for this answer from `tables` to be current. None if its store is to be asked.
    pub(crate) fn premises(&self, tables: &[TableId]) -> Option<Vec<Premise>> {
        if Instant::now() < *self.doubted_until.lock() {
            return None;
        }
        let applied = self.applied.lock();
        let premise = |&PartitionBound { partition, least_index: changed }: &PartitionBound| {
            // The answer may have rows that were not applied yet.
            let applied = applied.iter().find(|it| it.partition == partition)?.least_index.max(changed);
            Some(Premise { tables: tables.iter().map(|table| table.0).collect(), partition, changed, applied })
        };
        self.changed.iter().map(premise).collect()
    }
}

impl MemorySize for CachedAnswer {
    fn bytes(&self) -> usize {
        self.rows.iter().map(Bytes::len).sum::<usize>() + 2 * size_of_val(self.changed.as_slice())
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
            let (key, version) = (question.key(), question.version());
            if self.get(&key, version).is_some_and(|earlier| earlier.changed != answer.changed) {
                answer.doubt();
            }
            self.put(&key, version, Arc::clone(&answer));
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

    #[test]
    fn an_answer_is_used_without_a_call_unless_its_table_has_changed_recently() {
        let table = testkit::table(Vec::new());
        let shipment = Shipment { destination: Destination::Stores, ..Shipment::of(table.clone(), vec![table]) };
        let question = Question { shipment: &shipment, sql: "", partitions: &[], given: &[], oldest: None };
        let start = |changed, applied| {
            let [changed, applied] =
                [changed, applied].map(|it| vec![PartitionBound { partition: 1, least_index: it }]);
            QueryStart { changed, applied, ..QueryStart::default() }
        };
        let cache = Cache::new(1 << 20);
        let keep = |start| cache.keep(question, CachedAnswer::new(&start, Vec::new(), 0));
        let range = |answer: &CachedAnswer| answer.premises(&[]).map(|all| (all[0].changed, all[0].applied));

        assert_eq!(range(&keep(start(3, 5))), Some((3, 5)));
        let changed = keep(start(7, 8));
        changed.confirm(&start(7, 9));
        assert_eq!(range(&changed), None);
        *changed.doubted_until.lock() = Instant::now();
        assert_eq!(range(&changed), Some((7, 9)));
    }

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
