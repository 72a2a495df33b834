//! Runs a statement over the store's rows, and streams the result in frames.

use std::collections::BTreeMap;
use std::time::Instant;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use raftduck_duckdb::{QueryError, QueryTable};
use raftduck_engine::{Damage, QuerySpec, QueryStream, Readiness, ResultInfo, Store, Tiers};
use raftduck_model::{LogIndex, PartitionId, Table, TableId};
use raftduck_replica::{QueryAnswer, QueryOutcome, Statement};
use raftduck_rows::batch::{self, Pieces};
use raftduck_wire::proto::store::query_error::{Code, Resource};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{self, Premise, QueryEnd, QueryFrame, QueryStart};

use super::answers::{AnswerCache, LockedSlot};
use super::{bounds, frame};

/// Runs the statement. Its rows are read from DuckDB as the caller takes them.
pub(crate) async fn query(
    engine: &Store,
    cache: &AnswerCache,
    mut statement: Statement,
) -> Result<QueryAnswer, store::QueryError> {
    if !statement.premises.iter().all(|premise| holds(premise, engine, &statement)) {
        let detail = "a table has changed since the rows that come with the query were read".to_owned();
        return Err(store::QueryError { code: Code::PremiseFailed.into(), detail, ..Default::default() });
    }
    // Caches know only the applied rows. This is asked after they are found unchanged.
    let is_applied = |it: &Statement| {
        it.table_snapshots.is_empty() && engine.is_applied_state(&it.visibility, &it.tables, &it.partitions)
    };
    if !statement.unless_changed_since.is_empty()
        && statement.unapplied.is_empty()
        && let Some(applied) = engine.unchanged(&statement.watched, &statement.unless_changed_since)
        && is_applied(&statement)
    {
        let changed = bounds(&statement.unless_changed_since);
        let start = QueryStart { answered: bounds(&applied), changed, unchanged: true, ..start() };
        return Ok(QueryAnswer::complete(applied, false, vec![Frame::Start(start), Frame::End(QueryEnd::default())]));
    }
    if statement.least.is_empty() {
        // The statement would see what is applied now, and so does the answer of an equal one that begins later.
        // Without this, equal statements would wait for each other while rows are written, and find no valid answer.
        let applied = |partition: &PartitionId| (*partition, engine.partition(*partition).applied().index());
        statement.least = statement.partitions.iter().map(applied).collect();
    }
    let started = Instant::now();
    let mut slot = if is_applied(&statement) { cache.lock(&statement).await } else { None };
    if let Some(answer) = slot.as_mut().and_then(|slot| slot.valid_answer(engine, &statement))
        && (statement.accepts_later || is_applied(&statement))
    {
        return Ok(answer);
    }
    let held = statement.partitions.len();
    let encode: Encode = if statement.is_read_here { Pieces::uncompressed } else { Pieces::of };
    let mut spec = QuerySpec {
        expressions: Default::default(),
        sql: statement.sql,
        is_one_select: statement.checked_by == raftduck_duckdb::build(),
        tables: statement.tables,
        partitions: Some(statement.partitions),
        query_tables: statement.temporary_tables.into_iter().map(|(table, rows)| QueryTable { table, rows }).collect(),
        tiers: Tiers::Both,
        unapplied: statement.unapplied,
        visibility: statement.visibility,
        table_snapshots: statement.table_snapshots,
        watched: statement.watched,
        in_any_order: statement.in_any_order,
        is_profiled: statement.is_profiled,
        max_rows: statement.max_rows,
        memory_bytes: statement.memory_bytes,
        caller: statement.caller,
        statement: statement.number,
        timeout: statement.timeout.saturating_sub(started.elapsed()),
    };
    let mut changed_before = None;
    if slot.is_some() {
        let tables: Vec<_> = spec.tables.iter().map(|table| table.id).collect();
        if statement.accepts_cached && !spec.watched.is_empty() {
            // The caller compares the states of its tables in several answers, so writes to others must not count.
            changed_before = Some(engine.last_changes(&tables, spec.partitions.as_deref().unwrap_or_default()));
        } else {
            spec.watched = tables;
        }
    }
    let answer = engine.query(spec).await.map_err(|error| failure(&error, engine.damage()))?;
    Ok(Running { answer, slot, held, changed_before, damage: engine.damage().clone(), encode }.begun())
}

/// A statement whose first rows are not there yet.
struct Running {
    answer: QueryStream,
    /// Where to cache the answer.
    slot: Option<LockedSlot>,
    /// The number of partitions that it reads.
    held: usize,
    changed_before: Option<BTreeMap<PartitionId, LogIndex>>,
    damage: Damage,
    encode: Encode,
}

impl Running {
    fn begun(mut self) -> QueryAnswer {
        let (applied, without_rows) = (self.answer.info.applied.clone(), self.answer.info.without_rows);
        let outcome = async move {
            match self.answer.ready().await {
                Readiness::Ready => QueryOutcome::Frames(self.frames()),
                Readiness::BegunAgain => QueryOutcome::BegunAgain(self.begun()),
            }
        };
        QueryAnswer { applied, without_rows, outcome: Box::pin(outcome) }
    }

    fn frames(self) -> BoxStream<'static, QueryFrame> {
        let Self { answer, slot, held, changed_before, damage, encode } = self;
        let ResultInfo { applied, changed, without_rows, is_filtered } = answer.info.clone();
        let has_seen_changes = changed_before.as_ref().is_none_or(|changed| {
            applied.iter().all(|(partition, applied)| changed.get(partition).is_some_and(|changed| changed <= applied))
        });
        let frames = frames(answer, damage, encode);
        match slot.filter(|_| applied.len() == held && !without_rows && !is_filtered && has_seen_changes) {
            Some(slot) => slot.record(applied, changed_before.unwrap_or(changed), frames).boxed(),
            None => frames.boxed(),
        }
    }
}

/// Whether this replica has applied the last change that the earlier answer had, and no later one, and whether the
/// statement sees just that. Replicas that have restarted name different entries as the last change of the same rows.
fn holds(premise: &Premise, engine: &Store, statement: &Statement) -> bool {
    let (partition, ids) =
        (PartitionId(premise.partition), Vec::from_iter(premise.tables.iter().copied().map(TableId)));
    let tables: Option<Vec<Table>> =
        ids.iter().map(|id| statement.tables.iter().find(|table| table.id == *id).cloned()).collect();
    engine.partition(partition).applied().index().0 >= premise.changed
        && engine.last_changes(&ids, &[partition]).get(&partition).is_some_and(|last| last.0 <= premise.applied)
        && !statement.unapplied.iter().any(|append| append.partition == partition && ids.contains(&append.table))
        && tables.is_some_and(|tables| engine.is_applied_state(&statement.visibility, &tables, &[partition]))
}

type Encode = fn(&RecordBatch) -> Pieces;

fn frames(mut answer: QueryStream, damage: Damage, encode: Encode) -> impl Stream<Item = QueryFrame> + Send {
    let frames = async move {
        match answer.schema().await {
            Ok(schema) => result_frames(answer, batch::encode_schema(&schema), damage, encode).left_stream(),
            Err(error) => stream::iter([frame(Frame::Error(failure(&error, &damage)))]).right_stream(),
        }
    };
    stream::once(frames).flatten()
}

fn result_frames(
    answer: QueryStream,
    schema: Bytes,
    damage: Damage,
    encode: Encode,
) -> impl Stream<Item = QueryFrame> + Send {
    let start = QueryStart {
        schema,
        answered: bounds(&answer.info.applied),
        changed: if answer.info.is_filtered { Vec::new() } else { bounds(&answer.info.changed) },
        queued_micros: u64::try_from(answer.queued.as_micros()).unwrap_or(u64::MAX),
        ..start()
    };
    let rest = stream::unfold(Some((answer, damage, Pieces::default(), 0)), move |state| async move {
        let (mut answer, damage, mut pieces, mut rows) = state?;
        let last = loop {
            match pieces.next() {
                Some(Ok(bytes)) => return Some((frame(Frame::Batch(bytes)), Some((answer, damage, pieces, rows)))),
                Some(Err(error)) => break Frame::Error(failure(&QueryError::from(error), &damage)),
                None => {}
            }
            match answer.next().await {
                Ok(Some(batch)) => {
                    rows += batch.num_rows() as u64;
                    pieces = encode(&batch);
                }
                Ok(None) => {
                    let (truncated, scanned) = (answer.truncated(), answer.scanned());
                    let (rows_read, bytes_read, profile) = (scanned.rows, scanned.bytes, answer.profile().0.into());
                    break Frame::End(QueryEnd { rows, truncated, rows_read, bytes_read, profile, bytes_delivered: 0 });
                }
                Err(error) => break Frame::Error(failure(&error, &damage)),
            }
        };
        Some((frame(last), None))
    });
    stream::iter([frame(Frame::Start(start))]).chain(rest)
}

fn start() -> QueryStart {
    QueryStart { build: raftduck_duckdb::build().into(), keeps_given: true, ..QueryStart::default() }
}

fn failure(error: &QueryError, damage: &Damage) -> store::QueryError {
    let (code, lacking) = match error {
        QueryError::Statement(_) | QueryError::NotOneSelect(_) => (Code::Statement, Resource::Unknown),
        QueryError::Busy | QueryError::Unread => (Code::Resources, Resource::Turn),
        QueryError::Timeout => (Code::Resources, Resource::Time),
        QueryError::Memory(_) => (Code::Resources, Resource::Memory),
        QueryError::Altered(_) => (Code::CatalogChanged, Resource::Unknown),
        QueryError::Location(_) => (Code::Location, Resource::Unknown),
        QueryError::Closing => (Code::NotReady, Resource::Unknown),
        // Another store has the rows, and the statement did not cause the damage.
        QueryError::Store(why) if damage.note(why) => (Code::NotReady, Resource::Unknown),
        QueryError::Store(_) => (Code::Internal, Resource::Unknown),
    };
    let (code, lacking) = (code.into(), lacking.into());
    store::QueryError { code, lacking, detail: error.to_string(), partitions: Vec::new() }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn of_a_damaged_file_another_store_is_asked_and_the_statement_is_not_blamed() {
        let damage = Damage::new(Path::new("store.duckdb"));
        let code = |why: &str| failure(&QueryError::Store(why.to_owned()), &damage).code();
        assert_eq!(code("IO Error: Corrupt database file: computed checksum 1 does not match 2"), Code::NotReady);
        assert_eq!(code("INTERNAL Error: an assertion failed"), Code::Internal);
    }
}
