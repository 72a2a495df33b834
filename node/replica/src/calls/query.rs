//! The call Query: waits for the writes to the statement's tables, runs it and streams its rows.

mod time_travel;
mod visible;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use raftduck_model::meta::{Meta, TableStatus};
use raftduck_model::{GroupId, LogIndex, PartitionId, Stamp, Table, TableId};
use raftduck_txn::Visibility;
use raftduck_wire::proto::store::query_error::Code;
use raftduck_wire::proto::store::{
    Consistency, PartitionBound, QueryError, QueryFrame, QueryRequest, QueryStart, query_frame,
};
use tokio::time::{Instant, timeout_at};

use self::visible::VisibleWrites;
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::read_index::{self, wait_for_each};
use crate::rows::{QueryOutcome, Statement};
use crate::transactions::snapshot::Reader;
use crate::{Indexes, splits};

/// How long partitions may take to catch up before the caller has to ask another store.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The frames of the answer: a start, batches and an end. An error may come at any point.
pub(crate) async fn query(member: &Member, request: QueryRequest) -> BoxStream<'static, QueryFrame> {
    match start(member, request).await {
        Ok(frames) => with_first_rows(frames).await,
        Err(error) => stream::iter([QueryFrame { frame: Some(query_frame::Frame::Error(error)) }]).boxed(),
    }
}

/// Waits for the frame that follows an answer's start, since the gateway can do nothing before. So a short answer is
/// sent as a whole. When the frames were sent one by one, they woke both processes while the query still needed a
/// processor.
async fn with_first_rows(frames: BoxStream<'static, QueryFrame>) -> BoxStream<'static, QueryFrame> {
    let mut frames = frames.fuse();
    let first: Vec<QueryFrame> = frames.by_ref().take(2).collect().await;
    stream::iter(first).chain(frames).boxed()
}

async fn start(member: &Member, mut request: QueryRequest) -> Result<BoxStream<'static, QueryFrame>, QueryError> {
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.into());
    let tables = request.tables.iter().map(|text| table(text)).collect::<Result<Vec<_>, _>>()?;
    let given = std::mem::take(&mut request.given).into_iter().map(|given| Ok((table(&given.table)?, given.rows)));
    let given = given.collect::<Result<_, QueryError>>()?;
    let partitions = request.partitions.iter().map(|bound| PartitionId(bound.partition));
    splits::catch_up(member, partitions, request.splits, deadline.min(Instant::now() + CATCH_UP))
        .await
        .map_err(|behind| not_ready(&behind))?;
    let groups = held(member, &request.partitions)?;
    check_map(member, &groups, request.splits)?;
    let consistency = request.consistency();
    let has_time_travel = tables.iter().any(|table| table.time_travel.is_some());
    let mut readable = tables.clone();
    readable.iter_mut().for_each(|table| member.meta.borrow().adapt_to_drafts(table));
    let statement = Statement {
        sql: request.sql,
        checked_by: request.checked_by,
        tables: readable,
        partitions: request.partitions.iter().map(|bound| PartitionId(bound.partition)).collect(),
        temporary_tables: given,
        in_any_order: request.in_any_order,
        max_rows: (request.max_rows > 0).then_some(request.max_rows),
        memory_bytes: (request.memory_bytes > 0).then_some(request.memory_bytes),
        caller: request.caller,
        number: request.statement,
        timeout: Duration::ZERO,
        watched: request.watched.into_iter().map(TableId).collect(),
        accepts_cached: request.accepts_cached,
        unless_changed_since: request
            .unless
            .iter()
            .map(|last| (PartitionId(last.partition), LogIndex(last.least_index)))
            .collect(),
        premises: request.premises,
        least: BTreeMap::new(),
        unapplied: Vec::new(),
        visibility: Visibility::ALL,
        table_snapshots: BTreeMap::new(),
        accepts_later: request.snapshot.is_none(),
        is_profiled: request.profile,
        is_read_here: request.uncompressed || request.deliver.is_some_and(|delivery| delivery.column.is_some()),
    };
    let ids: Vec<TableId> = tables.iter().map(|table| table.id).collect();
    let (stamp, own) =
        (request.snapshot.map(|stamp| Stamp(stamp).min(Stamp::MAX.previous())), request.txn.map(Into::into));
    let reader = Reader { member, groups: &groups, tables: &ids, stamp, own, deadline };
    if request.snapshot_only {
        let bounds = read_indexes(member, &groups, &tables, deadline).await?;
        let bound = |(group, index): (&GroupId, &LogIndex)| PartitionBound { partition: group.0, least_index: index.0 };
        let answered = bounds.iter().map(bound).collect();
        let stamp = Box::pin(reader.newest_commit(bounds)).await.map_err(|groups| not_ready(&groups))?;
        check_map(member, &groups, request.splits)?;
        let start = query_frame::Frame::Start(QueryStart { snapshot: stamp.0, answered, ..QueryStart::default() });
        return Ok(stream::iter([QueryFrame { frame: Some(start) }]).boxed());
    }
    let run = |writes: &VisibleWrites, table_snapshots| {
        let timeout = deadline.saturating_duration_since(Instant::now());
        member.rows.query(writes.add_to(Statement { timeout, table_snapshots, ..statement.clone() }))
    };
    let (mut bounds, mut early, mut wait_until) = (Indexes::new(), None, deadline.min(Instant::now() + CATCH_UP));
    let mut known = None;
    if request.has_read_indexes && has_newest_catalog(member) {
        check_tables(member, &tables, deadline).await?;
        wait_until = deadline;
    } else if consistency == Consistency::Linearizable {
        let applied = applied_completely(member, &groups, &request.partitions).filter(|_| !has_time_travel);
        // It is taken after the positions, and counts only if no entry follows these.
        known = applied.as_ref().and_then(|_| reader.known());
        let applied = applied.filter(|_| known.is_some());
        let visibility = known.clone().unwrap_or(Visibility::ALL);
        let run_early = |applied: &Indexes| run(&VisibleWrites::applied(applied.clone(), visibility), BTreeMap::new());
        (bounds, early) =
            member.speculation.run(applied, read_indexes(member, &groups, &tables, deadline), run_early).await?;
        wait_until = deadline;
    }
    // The caller has to see its own writes at any consistency level. The first entry has no rows, and a replica may be
    // without any entry.
    for bound in request.partitions.iter().filter(|bound| bound.least_index > 0) {
        let least = bounds.entry(GroupId(bound.partition)).or_default();
        *least = LogIndex(bound.least_index).max(*least);
    }
    let (writes, mut answer) = match early.zip(known) {
        Some((answer, visibility)) => (VisibleWrites::applied(bounds, visibility), answer?),
        None => {
            let reader = Reader { deadline: wait_until, ..reader };
            let is_stale =
                (consistency == Consistency::Stale || request.speculative || request.uncommitted) && !has_time_travel;
            let (visibility, mut bounds) = if is_stale {
                let reached = wait_for_each(member, &groups, &bounds, wait_until, LocalReplica::wait_previewed).await;
                reached.map_err(|groups| not_ready(&groups))?;
                let visibility = if request.uncommitted { Visibility::ALL } else { reader.stale() };
                (Visibility { is_speculative: request.speculative, ..visibility }, bounds)
            } else {
                Box::pin(reader.snapshot(bounds)).await.map_err(|groups| not_ready(&groups))?
            };
            let mut table_snapshots = BTreeMap::new();
            if has_time_travel {
                table_snapshots = Box::pin(time_travel::snapshots(reader, &tables, &visibility, &mut bounds)).await?;
            }
            let writes = VisibleWrites::wait(member, &groups, &statement, bounds, visibility, wait_until).await;
            let writes = writes.map_err(|groups| not_ready(&groups))?;
            let answer = run(&writes, table_snapshots).await?;
            (writes, answer)
        }
    };
    // Each view of the rows is checked as soon as the statement has it. The first rows may take hours more, in which a
    // split or an expiry of history does no harm.
    loop {
        check_map(member, &groups, request.splits)?;
        // Applied entries may have disappeared before the rows were read. A partition that moved away has no rows and no
        // applied index in the answer, and one that came back starts again.
        let missing = statement.partitions.iter().filter(|partition| {
            answer.applied.get(partition).is_none_or(|applied| *applied < writes.must_be_applied(**partition))
        });
        let missing: Vec<u32> = missing.map(|partition| partition.0).collect();
        if !missing.is_empty() {
            return Err(not_here(missing));
        }
        if writes.stamp().is_some_and(|stamp| !reader.has_history(stamp)) {
            return Err(failure(Code::SnapshotTooOld, "the history of a table does not reach back so far".to_owned()));
        }
        time_travel::check_histories(reader, &tables)?;
        // A table without a row here is new, or it was dropped between the check of the catalog and the query.
        if consistency != Consistency::Stale && answer.without_rows {
            read_indexes(member, &groups, &tables, deadline).await?;
        }
        match answer.outcome.await {
            QueryOutcome::Frames(frames) => return Ok(writes.describe(frames, &statement.watched)),
            QueryOutcome::BegunAgain(again) => answer = again,
        }
    }
}

fn check_map(member: &Member, groups: &[LocalReplica], splits: u32) -> Result<(), QueryError> {
    let Some(split) = groups.iter().find(|local| member.has_split(local, Some(splits))) else { return Ok(()) };
    Err(failure(Code::CatalogChanged, format!("partition {} has split since the statement was planned", split.id())))
}

/// The applied index of each group. None if one of their logs has later entries, or if the caller needs later ones.
fn applied_completely(member: &Member, groups: &[LocalReplica], bounds: &[PartitionBound]) -> Option<Indexes> {
    let applied = groups.iter().zip(bounds).map(|(local, bound)| {
        let (applied, last) = (local.group.applied()?, member.wal.group(local.id()).state().last?);
        (applied.0 >= last.index.max(bound.least_index)).then_some((local.id(), applied))
    });
    applied.collect()
}

/// The index up to which each group has to be read, to see all that was acknowledged before this call. Checks the tables
/// against the catalog of that time.
async fn read_indexes(
    member: &Member,
    groups: &[LocalReplica],
    tables: &[Table],
    deadline: Instant,
) -> Result<Indexes, QueryError> {
    let bounds = read_index::read_indexes(member, groups, deadline).await.map_err(|groups| not_ready(&groups))?;
    check_tables(member, tables, deadline).await?;
    Ok(bounds)
}

/// The leader of any partition knows all acknowledged changes.
fn has_newest_catalog(member: &Member) -> bool {
    member.replicas().iter().any(LocalReplica::is_ready)
}

/// Makes sure that this store's catalog has the tables in these versions.
async fn check_tables(member: &Member, tables: &[Table], deadline: Instant) -> Result<(), QueryError> {
    let deadline = deadline.min(Instant::now() + CATCH_UP);
    let mut meta = member.meta.clone();
    for table in tables {
        // The gateway may know a newer catalog than this store.
        let status = |meta: &Meta| meta.table_status(table.id, table.stored_version());
        let standing = match timeout_at(deadline, meta.wait_for(|meta| status(meta) != TableStatus::Unknown)).await {
            Ok(Ok(meta)) if meta.committer(table.id).is_some() => TableStatus::Altered,
            Ok(Ok(meta)) if meta.tables.get(&table.id).is_some_and(|now| now.renames > table.renames) => {
                TableStatus::Altered
            }
            Ok(Ok(meta)) => status(&meta),
            _ => return Err(not_ready(&[GroupId::META])),
        };
        if standing != TableStatus::Current {
            let detail = format!("table {:?} was altered or dropped since the statement was read", table.name);
            return Err(failure(Code::CatalogChanged, detail));
        }
    }
    Ok(())
}

/// The replicas here of these partitions, in their order. Fails if one is missing.
fn held(member: &Member, partitions: &[PartitionBound]) -> Result<Vec<LocalReplica>, QueryError> {
    let (mut held, mut missing) = (Vec::new(), Vec::new());
    for bound in partitions {
        match member.group(GroupId(bound.partition)) {
            Some(local) => held.push(local),
            None => missing.push(bound.partition),
        }
    }
    if missing.is_empty() { Ok(held) } else { Err(not_here(missing)) }
}

fn table(text: &[u8]) -> Result<Table, QueryError> {
    serde_json::from_slice(text)
        .map_err(|error| failure(Code::Internal, format!("a table that cannot be read: {error}")))
}

fn failure(code: Code, detail: String) -> QueryError {
    QueryError { code: code.into(), detail, ..QueryError::default() }
}

fn not_here(partitions: Vec<u32>) -> QueryError {
    let detail = "this store does not hold every partition asked for".to_owned();
    QueryError { partitions, ..failure(Code::NotHere, detail) }
}

fn not_ready(groups: &[GroupId]) -> QueryError {
    let detail = "partitions have no leader, or are too far behind here".to_owned();
    QueryError { partitions: groups.iter().map(|group| group.0).collect(), ..failure(Code::NotReady, detail) }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftduck_wire::proto::store::QueryEnd;
    use raftduck_wire::proto::store::query_frame::Frame;

    use super::*;

    #[test]
    fn an_answer_does_not_leave_before_its_first_rows() {
        let all = [Frame::Start(QueryStart::default()), Frame::Batch(vec![1].into()), Frame::End(QueryEnd::default())];
        let all = all.map(|frame| QueryFrame { frame: Some(frame) });
        let [first, ..] = all.clone();
        let begun = stream::iter([first]).chain(stream::pending());
        assert!(with_first_rows(begun.boxed()).now_or_never().is_none());
        let frames = with_first_rows(stream::iter(all.clone()).boxed()).now_or_never().unwrap();
        assert_eq!(frames.collect::<Vec<_>>().now_or_never().unwrap(), all);
    }
}
