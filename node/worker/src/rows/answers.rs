//! A cache of small query results, each valid until a row of its tables changes.
//!
//! Dashboards repeat the same queries. Before a statement arrives here, this store has applied everything that the
//! answer has to include, and it knows in memory which log entry changed each table last. A cached answer is still
//! valid if that entry is the same, or if the answer includes everything that this statement has to see.
//!
//! Equal statements that arrive at the same time run one after another, so that the later ones find the first one's
//! answer.

mod key;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use raftduck_engine::Store;
use raftduck_model::{LogIndex, PartitionId, TableId};
use raftduck_replica::{QueryAnswer, Statement};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{QueryEnd, QueryFrame};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use self::key::CacheKey;
use super::bounds;

/// The most bytes that one cached answer may take.
const ANSWER_BYTES: usize = 64 << 10;
/// Memory that a cached answer needs for each partition, in bytes.
const PARTITION_BYTES: usize = 96;
/// How long a statement waits for an equal one that has never been answered. After that it runs by itself.
const DEFAULT_WAIT: Duration = Duration::from_millis(100);
/// The longest that a statement waits for an equal one, if the last answer took long.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

struct CachedAnswer {
    /// The applied index of each partition when it was read.
    applied: BTreeMap<PartitionId, LogIndex>,
    /// For each partition, the last entry that had changed the tables by then.
    changed: BTreeMap<PartitionId, LogIndex>,
    frames: Vec<Frame>,
    /// The size of the frames.
    bytes: usize,
    /// The memory reserved from [`AnswerCache::free_bytes`], once the answer is complete.
    _permit: Option<OwnedSemaphorePermit>,
}

/// One statement's place in the cache.
struct Slot {
    /// Locked while the statement runs.
    cached: Arc<tokio::sync::Mutex<Option<CachedAnswer>>>,
    /// How long an equal statement waits for this one. Zero if the last answer was too large, or took so long that a
    /// waiting statement gave up.
    max_wait: Mutex<Duration>,
    /// Whether the statement was repeated since the cache was last full.
    was_reused: AtomicBool,
    _permit: OwnedSemaphorePermit,
}

type Slots = HashMap<CacheKey, Arc<Slot>>;

#[derive(Clone)]
pub(crate) struct AnswerCache {
    slots: Arc<Mutex<Slots>>,
    /// Free memory, in bytes. The memory of a removed answer is released once no reader uses it any more.
    free_bytes: Arc<Semaphore>,
}

impl AnswerCache {
    /// A cache with a limit of `bytes`, keys included. When it is full, statements that were not repeated are removed.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { slots: Arc::default(), free_bytes: Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS))) }
    }

    /// Locks the statement's slot once no equal statement holds it. None if the answer cannot be cached, or if locking
    /// takes too long.
    pub(crate) async fn lock(&self, statement: &Statement) -> Option<LockedSlot> {
        let slot = self.slot(CacheKey::of(statement)?)?;
        let max_wait = *slot.max_wait.lock();
        // A statement that waits in vain needs the rest of its time to run.
        let may_wait = max_wait <= statement.timeout / 2;
        let wait = if may_wait { max_wait } else { Duration::ZERO };
        let cached = timeout(wait, Arc::clone(&slot.cached).lock_owned()).await;
        if cached.is_err() && may_wait {
            *slot.max_wait.lock() = Duration::ZERO;
        }
        Some(LockedSlot { cached: cached.ok()?, slot, began: Instant::now(), answers: self.clone() })
    }

    fn slot(&self, cache_key: CacheKey) -> Option<Arc<Slot>> {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(&cache_key) {
            slot.was_reused.store(true, Relaxed);
            return Some(Arc::clone(slot));
        }
        let permit = self.reserve(&mut slots, cache_key.bytes())?;
        let (max_wait, was_reused) = (Mutex::new(DEFAULT_WAIT), AtomicBool::new(false));
        let slot = Arc::new(Slot { cached: Arc::default(), max_wait, was_reused, _permit: permit });
        slots.insert(cache_key, Arc::clone(&slot));
        Some(slot)
    }

    /// Reserves `bytes` of the cache. If they are not free, statements that were not repeated are removed, and then all
    /// others if necessary. Statements with `now()` never repeat, and would take the others' memory.
    fn reserve(&self, slots: &mut Slots, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let take = || Arc::clone(&self.free_bytes).try_acquire_many_owned(bytes as u32).ok();
        if let Some(permit) = take() {
            return Some(permit);
        }
        slots.retain(|_, slot| slot.was_reused.swap(false, Relaxed));
        take().or_else(|| {
            slots.clear();
            take()
        })
    }
}

/// A locked slot, for the caller that runs its statement.
pub(crate) struct LockedSlot {
    cached: OwnedMutexGuard<Option<CachedAnswer>>,
    slot: Arc<Slot>,
    began: Instant,
    answers: AnswerCache,
}

impl Drop for LockedSlot {
    fn drop(&mut self) {
        if self.cached.is_none() {
            *self.slot.max_wait.lock() = Duration::ZERO;
        }
    }
}

impl LockedSlot {
    /// The cached answer, if it is still valid. Otherwise it is removed.
    pub(crate) fn valid_answer(&mut self, engine: &Store, statement: &Statement) -> Option<QueryAnswer> {
        let cached = self.cached.take()?;
        let sees = |(partition, least): (&PartitionId, &LogIndex)| {
            cached.applied.get(partition).is_some_and(|applied| applied >= least)
        };
        let tables: Vec<TableId> = statement.tables.iter().map(|table| table.id).collect();
        // Checked first, since it returns the newest positions. By these, the gateway finds out whether answers of
        // several stores have the same state.
        let applied = engine.unchanged(&tables, &cached.changed).or_else(|| {
            let sees_all = !statement.least.is_empty() && statement.least.iter().all(sees);
            sees_all.then(|| cached.applied.clone())
        })?;
        let mut frames = cached.frames.clone();
        if let Some(Frame::Start(start)) = frames.first_mut() {
            (start.answered, start.queued_micros) = (bounds(&applied), 0);
        }
        *self.cached = Some(cached);
        Some(QueryAnswer::complete(applied, false, frames))
    }

    /// Passes an answer's frames on, and caches the answer if it is small and complete.
    pub(crate) fn record(
        self,
        applied: BTreeMap<PartitionId, LogIndex>,
        changed: BTreeMap<PartitionId, LogIndex>,
        frames: impl Stream<Item = QueryFrame>,
    ) -> impl Stream<Item = QueryFrame> {
        let cached = CachedAnswer { applied, changed, frames: Vec::new(), bytes: 0, _permit: None };
        // None once the answer is cached or cannot be. The slot is then unlocked for the next caller.
        let mut recording = Some((self, cached));
        frames.inspect(move |frame| {
            let Some((slot, mut cached)) = recording.take() else { return };
            if !cached.add(frame) {
                return;
            }
            if cached.is_complete() {
                slot.insert(cached);
            } else {
                recording = Some((slot, cached));
            }
        })
    }

    /// Caches a complete answer if there is memory for it.
    fn insert(mut self, mut cached: CachedAnswer) {
        let bytes = cached.bytes + PARTITION_BYTES * cached.applied.len();
        let permit = self.answers.reserve(&mut self.answers.slots.lock(), bytes);
        if permit.is_some() {
            // Equal statements should wait for as long as they would take themselves, and for one that began before. If
            // that is longer than the longest wait, most would wait in vain.
            let took = self.began.elapsed();
            let max_wait = if took < LONGEST_WAIT { DEFAULT_WAIT + 2 * took } else { Duration::ZERO };
            *self.slot.max_wait.lock() = LONGEST_WAIT.min(max_wait);
            cached._permit = permit;
            *self.cached = Some(cached);
        }
    }
}

impl CachedAnswer {
    /// Adds the answer's next frame. False if the answer has failed or is too large.
    fn add(&mut self, frame: &QueryFrame) -> bool {
        let Some(frame) = &frame.frame else { return false };
        self.bytes += size_of::<Frame>();
        self.bytes += match frame {
            Frame::Start(start) => start.schema.len(),
            Frame::Batch(rows) => rows.len(),
            Frame::End(_) => 0,
            Frame::Error(_) => return false,
        };
        self.frames.push(match frame {
            // Reading a cached answer scans no rows.
            Frame::End(end) => Frame::End(QueryEnd { rows: end.rows, truncated: end.truncated, ..QueryEnd::default() }),
            frame => frame.clone(),
        });
        self.bytes <= ANSWER_BYTES
    }

    fn is_complete(&self) -> bool {
        matches!(self.frames.last(), Some(Frame::End(_)))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join;
    use raftduck_engine::{ApplyBatch, EngineEntry, StoreOptions};
    use raftduck_model::{LogId, Payload, ReplicaId, SchemaVersion, Table};
    use raftduck_wire::proto::store::QueryStart;

    use super::super::query::query;
    use futures::stream;
    use raftduck_replica::QueryOutcome;

    use super::*;
    use crate::rows::frame;

    const ALL_BYTES: usize = 4 << 20;

    pub(super) fn statement(sql: &str) -> Statement {
        let (id, version) = (TableId(1), SchemaVersion(1));
        Statement {
            sql: sql.to_owned(),
            checked_by: String::new(),
            tables: vec![Table { id, name: "t".to_owned(), version, columns: Vec::new(), ..Table::default() }],
            partitions: vec![PartitionId(1)],
            temporary_tables: Vec::new(),
            in_any_order: false,
            max_rows: None,
            memory_bytes: None,
            caller: 0,
            number: 0,
            timeout: Duration::from_secs(60),
            accepts_cached: false,
            watched: Vec::new(),
            unless_changed_since: BTreeMap::new(),
            premises: Vec::new(),
            least: BTreeMap::new(),
            unapplied: Vec::new(),
            visibility: raftduck_txn::Visibility::ALL,
            table_snapshots: BTreeMap::new(),
            accepts_later: true,
            is_profiled: false,
            is_read_here: false,
        }
    }

    /// Caches an answer with `bytes` bytes of rows.
    async fn cache_answer(slot: LockedSlot, bytes: usize) {
        let applied = BTreeMap::from([(PartitionId(1), LogIndex(1))]);
        let rows = Frame::Batch(vec![0; bytes].into());
        let frames = [Frame::Start(QueryStart::default()), rows, Frame::End(QueryEnd::default())].map(frame);
        slot.record(applied.clone(), applied, stream::iter(frames)).collect::<Vec<_>>().await;
    }

    /// The same slot, as if it had been locked for as long as `ago`.
    fn locked_since(mut slot: LockedSlot, ago: Duration) -> LockedSlot {
        slot.began = slot.began.checked_sub(ago).unwrap();
        slot
    }

    #[tokio::test]
    async fn equal_queries_wait_for_a_slow_answer() {
        let (answers, long, new) =
            (AnswerCache::new(ALL_BYTES), statement("SELECT * FROM t"), statement("SELECT 1 FROM t"));
        cache_answer(locked_since(answers.lock(&long).await.unwrap(), LONGEST_WAIT / 2), 1).await;

        let (first, _held) = (answers.lock(&long).await.unwrap(), answers.lock(&new).await.unwrap());
        let ends = async {
            assert!(answers.lock(&new).await.is_none());
            drop(first);
        };
        let (found, ()) = join(answers.lock(&long), ends).await;
        assert!(found.is_some_and(|found| found.cached.is_some()));

        // A statement with a short timeout does not wait, and others still do.
        let _first = answers.lock(&long).await.unwrap();
        let hurried = Statement { timeout: LONGEST_WAIT, ..long.clone() };
        assert!(answers.lock(&hurried).await.is_none());
        assert_eq!(*answers.slot(CacheKey::of(&long).unwrap()).unwrap().max_wait.lock(), LONGEST_WAIT);
    }

    /// Regression: two equal statements at the same time took five seconds longer than one.
    #[tokio::test]
    async fn no_query_waits_for_an_answer_that_takes_longer_than_the_longest_wait() {
        let (answers, statement) = (AnswerCache::new(ALL_BYTES), statement("SELECT * FROM t"));
        cache_answer(locked_since(answers.lock(&statement).await.unwrap(), LONGEST_WAIT), 1).await;
        assert_eq!(*answers.slot(CacheKey::of(&statement).unwrap()).unwrap().max_wait.lock(), Duration::ZERO);
    }

    /// Regression: while rows were written, equal statements ran one after the other, and none used another's answer.
    #[tokio::test]
    async fn a_stale_read_accepts_an_answer_that_began_after_it_arrived() {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions::new(128 << 20, 1, folder.path().join("spill"), Arc::new(|_| {}));
        let engine = Store::open(&folder.path().join("rows"), options).unwrap();
        let id = LogId { term: 1, leader: ReplicaId(1), index: 1 };
        let entries = vec![EngineEntry { id, payload: Payload::Blank, done: None }];
        engine.apply(ApplyBatch { partition: PartitionId(1), entries }).await.unwrap();

        let (answers, statement) = (AnswerCache::new(ALL_BYTES), statement("SELECT * FROM t"));
        // According to this answer, another entry has changed the table since.
        cache_answer(answers.lock(&statement).await.unwrap(), 1).await;
        let found = query(&engine, &answers, statement).await.unwrap();
        assert!(!found.without_rows, "the store was asked, which has no such table");
        let QueryOutcome::Frames(frames) = found.outcome.await else { panic!("it began again") };
        assert_eq!(frames.collect::<Vec<_>>().await.len(), 3);
    }

    #[tokio::test]
    async fn repeated_queries_stay_cached_longer_than_single_ones() {
        const BYTES: usize = 50 << 10;
        let (answers, again) = (AnswerCache::new(ALL_BYTES), statement("SELECT * FROM t"));
        cache_answer(answers.lock(&again).await.unwrap(), 1).await;
        for number in 0..3 * ALL_BYTES / BYTES {
            assert!(answers.lock(&again).await.unwrap().cached.is_some(), "gone after {number} others");
            cache_answer(answers.lock(&statement(&format!("SELECT {number} FROM t"))).await.unwrap(), BYTES).await;
        }
    }

    #[tokio::test]
    async fn a_slow_reader_delays_one_equal_query_at_most() {
        let (answers, statement) = (AnswerCache::new(ALL_BYTES), statement("SELECT * FROM t"));
        let slow = answers.lock(&statement).await.unwrap();
        let began = Instant::now();
        for _ in 0..100 {
            assert!(answers.lock(&statement).await.is_none());
        }
        assert!(began.elapsed() < 50 * DEFAULT_WAIT);
        drop(slow);
        assert!(answers.lock(&statement).await.is_some());
    }

    #[tokio::test]
    async fn all_answers_together_have_a_bound() {
        const BYTES: usize = 50 << 10;
        let (answers, mut most) = (AnswerCache::new(ALL_BYTES), 0);
        for number in 0..3 * ALL_BYTES / BYTES {
            cache_answer(answers.lock(&statement(&format!("SELECT {number} FROM t"))).await.unwrap(), BYTES).await;
            let slots = answers.slots.lock();
            most = most.max(slots.values().filter(|slot| slot.cached.try_lock().unwrap().is_some()).count() * BYTES);
        }
        assert!((ALL_BYTES / 2..=ALL_BYTES).contains(&most), "{most} bytes");
    }
}
