//! Queries over the rows in memory. Whatever the statement's text, the result is the rows of its first table.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use futures::StreamExt;
use raftduck_model::LogIndex;
use raftduck_replica::{QueryAnswer, Statement};
use raftduck_wire::proto::store::query_error::Code;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{PartitionBound, QueryEnd, QueryError, QueryFrame, QueryStart};

use super::MemoryRows;

/// Returns the partitions that were read, then the rows of each in the same order.
pub fn query(rows: &MemoryRows, statement: &Statement) -> Result<QueryAnswer, QueryError> {
    let Some(table) = statement.tables.first().map(|table| table.id) else {
        return Err(QueryError { code: Code::Statement.into(), ..QueryError::default() });
    };
    let (mut applied, mut batches, mut count) = (BTreeMap::new(), Vec::new(), 0);
    for partition in &statement.partitions {
        let (last, batch) = rows.read_partition(*partition, |state| {
            let mut batch = BytesMut::new();
            state.rows.get(&table).into_iter().flatten().for_each(|(row, _)| batch.put_u64_le(*row));
            for (_, index, append) in statement.unapplied.iter().filter(|(of, ..)| of == partition) {
                if state.last.is_some_and(|last| last.index < index.0) {
                    append.parts.iter().for_each(|part| batch.put_slice(&part.data));
                }
            }
            (state.last, batch.freeze())
        });
        if let Some(last) = last {
            applied.insert(*partition, LogIndex(last.index));
            count += batch.len() as u64 / 8;
            batches.push(Frame::Batch(batch));
        }
    }
    let bound = |(partition, index): (&raftduck_model::PartitionId, &LogIndex)| PartitionBound {
        partition: partition.0,
        least_index: index.0,
    };
    let start = Frame::Start(QueryStart { answered: applied.iter().map(bound).collect(), ..QueryStart::default() });
    let end = Frame::End(QueryEnd { rows: count, ..QueryEnd::default() });
    let frames = std::iter::once(start).chain(batches).chain([end]).map(|frame| QueryFrame { frame: Some(frame) });
    let frames = futures::stream::iter(frames.collect::<Vec<_>>()).boxed();
    Ok(QueryAnswer { applied, without_rows: count == 0, frames })
}
