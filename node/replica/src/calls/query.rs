//! The call Query: brings the partitions up to date, runs the statement and streams its rows.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use raftduck_model::meta::TableStatus;
use raftduck_model::{GroupId, LogIndex, PartitionId, Table, TableId, limits};
use raftduck_wire::proto::store::query_error::Code;
use raftduck_wire::proto::store::{Consistency, PartitionBound, QueryError, QueryFrame, QueryRequest, query_frame};
use tokio::time::{Instant, timeout_at};

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::read_index;
use crate::rows::{QueryAnswer, Statement};
use crate::speculation::Indexes;

/// How long partitions may take to catch up before the caller has to ask another store.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The frames of the answer: a start, batches and an end. An error may come at any point.
pub(crate) async fn query(member: &Member, request: QueryRequest) -> BoxStream<'static, QueryFrame> {
    match start(member, request).await {
        Ok(answer) => answer.frames,
        Err(error) => stream::iter([QueryFrame { frame: Some(query_frame::Frame::Error(error)) }]).boxed(),
    }
}

async fn start(member: &Member, mut request: QueryRequest) -> Result<QueryAnswer, QueryError> {
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.into()).min(limits::STATEMENT_TIME);
    let tables = request.tables.iter().map(|text| table(text)).collect::<Result<Vec<_>, _>>()?;
    let given = std::mem::take(&mut request.given).into_iter().map(|given| Ok((table(&given.table)?, given.rows)));
    let given = given.collect::<Result<_, QueryError>>()?;
    let groups = held(member, &request.partitions)?;
    let consistency = request.consistency();
    let statement = Statement {
        sql: request.sql,
        checked_by: request.checked_by,
        tables: tables.clone(),
        partitions: request.partitions.iter().map(|bound| PartitionId(bound.partition)).collect(),
        temporary_tables: given,
        in_any_order: request.in_any_order,
        max_rows: (request.max_rows > 0).then_some(request.max_rows),
        memory_bytes: (request.memory_bytes > 0).then_some(request.memory_bytes),
        caller: request.caller,
        timeout: Duration::ZERO,
        watched: request.watched.into_iter().map(TableId).collect(),
        accepts_cached: request.accepts_cached,
        unless_changed_since: request
            .unless
            .iter()
            .map(|last| (PartitionId(last.partition), LogIndex(last.least_index)))
            .collect(),
        least: BTreeMap::new(),
    };
    let run = |least: &Indexes| {
        let least = least.iter().filter_map(|(group, least)| Some((group.partition()?, *least))).collect();
        let timeout = deadline.saturating_duration_since(Instant::now());
        member.rows.query(Statement { least, timeout, ..statement.clone() })
    };
    let (mut read_indexes, mut early) = (Indexes::new(), None);
    if consistency == Consistency::Linearizable {
        let applied = applied_completely(member, &groups, &request.partitions);
        (read_indexes, early) =
            member.speculation.run(applied, caught_up(member, &groups, &tables, deadline), run).await?;
    }
    let mut bounds = read_indexes.clone();
    for bound in &request.partitions {
        let least = bounds.entry(GroupId(bound.partition)).or_default();
        *least = LogIndex(bound.least_index).max(*least);
    }
    let answer = match early {
        Some(answer) => answer?,
        None => {
            wait_for_least(&groups, &bounds, deadline.min(Instant::now() + CATCH_UP)).await?;
            run(&read_indexes).await?
        }
    };
    // Applied entries may have disappeared before the rows were read. A partition that moved away has no rows and no
    // applied index in the answer, and one that came back starts again.
    let missing = bounds.iter().filter(|(group, least)| {
        let index = group.partition().and_then(|partition| answer.applied.get(&partition));
        index.is_none_or(|index| index < *least)
    });
    let missing: Vec<u32> = missing.map(|(group, _)| group.0).collect();
    if !missing.is_empty() {
        return Err(not_here(missing));
    }
    // A table without a row here is new, or it was dropped between the check of the catalog and the query.
    if consistency != Consistency::Stale && answer.without_rows {
        caught_up(member, &groups, &tables, deadline).await?;
    }
    Ok(answer)
}

/// The applied index of each group. None if one of their logs has later entries, or if the caller needs later ones.
fn applied_completely(member: &Member, groups: &[LocalReplica], bounds: &[PartitionBound]) -> Option<Indexes> {
    let applied = groups.iter().zip(bounds).map(|(local, bound)| {
        let (applied, last) = (local.group.applied()?, member.wal.group(local.id()).state().last?);
        (applied.0 >= last.index.max(bound.least_index)).then_some((local.id(), applied))
    });
    applied.collect()
}

/// Waits until this store has everything that was acknowledged before this call, both rows and catalog changes. Returns
/// the index up to which each group has to be read.
async fn caught_up(
    member: &Member,
    groups: &[LocalReplica],
    tables: &[Table],
    deadline: Instant,
) -> Result<Indexes, QueryError> {
    let bounds = read_index::catch_up(member, groups, deadline).await.map_err(|groups| not_ready(&groups))?;
    let deadline = deadline.min(Instant::now() + CATCH_UP);
    let mut meta = member.meta.clone();
    for table in tables {
        // The gateway may know a newer catalog than this store.
        let heard = meta.wait_for(|meta| meta.table_status(table.id, table.version) != TableStatus::Unknown);
        let standing = match timeout_at(deadline, heard).await {
            Ok(Ok(meta)) if meta.tables.get(&table.id).is_some_and(|now| now.renames > table.renames) => {
                TableStatus::Altered
            }
            Ok(Ok(meta)) => meta.table_status(table.id, table.version),
            _ => return Err(not_ready(&[GroupId::META])),
        };
        if standing != TableStatus::Current {
            let detail = format!("table {:?} was altered or dropped since the statement was read", table.name);
            return Err(failure(Code::CatalogChanged, detail));
        }
    }
    Ok(bounds)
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

/// Waits for the caller's own writes, which it has to see at any consistency level.
async fn wait_for_least(groups: &[LocalReplica], bounds: &Indexes, deadline: Instant) -> Result<(), QueryError> {
    for local in groups {
        // Nobody waits for the first entry, which has no rows, and a replica may be without any entry.
        let least = bounds.get(&local.id()).filter(|least| **least > LogIndex(0));
        if let Some(least) = least
            && !matches!(timeout_at(deadline, local.group.wait_applied(*least)).await, Ok(Ok(())))
        {
            return Err(not_ready(&[local.id()]));
        }
    }
    Ok(())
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
