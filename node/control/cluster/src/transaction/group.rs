//! Group commit: small inserts that arrive together share a transaction, which takes the same entries for many rows as for
//! few.
//!
//! One round of a table's inserts runs at a time, and those that arrive meanwhile form the next. If a group does not
//! commit, each of its requests goes on alone, so none fails because of another.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::future::{BoxFuture, join_all};
use raftduck_model::{PartitionId, Table, TableId};
use raftduck_rows::{arrow_schema, batch};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use super::{Commit, CommitKey, Transaction};
use crate::control::Control;
use crate::insert_queue::{Group, GroupOutcome, Member, Place, Turn};
use crate::route::{Chunk, Part, WriteMode};

/// The most unpacked bytes of an insert that joins a group.
const INSERT_BYTES: usize = 64 << 10;
/// The next round begins after this time, even if one is stuck.
const ROUND_TIME: Duration = Duration::from_millis(50);
/// The longest wait for the clients of a round to send their next inserts. Without it, those of a connection pool
/// would alternate in two rounds.
const LINGER_TIME: Duration = Duration::from_millis(5);
/// A group whose rows are not written in this time breaks up. Some of its inserts may not need the slow partition.
const WRITE_TIME: Duration = Duration::from_secs(2);

/// All rows of a request.
pub struct Insert<'a> {
    pub table: &'a Table,
    pub mode: WriteMode,
    pub parts: &'a [Part],
    pub key: CommitKey,
    pub deadline: Instant,
}

impl<'a> Insert<'a> {
    /// It may still be committed after this future is dropped.
    pub fn commit_in_group(self, control: &'a Control) -> BoxFuture<'a, GroupOutcome> {
        Box::pin(async move {
            let Some(bytes) = self.bytes_in_group(control) else { return GroupOutcome::Alone(None) };
            let (Self { table, mode, parts, key, deadline }, (reply, outcome)) = (self, oneshot::channel());
            let request = key.for_rows(parts.iter().map(|part| u64::from(part.rows)).sum());
            let member = Member { parts: parts.to_vec(), bytes, request, deadline, reply };
            match control.insert_queues.add(table, mode, key.home, member) {
                Place::Alone(turn) => return GroupOutcome::Alone(turn),
                Place::First { lone, waiting } => {
                    _ = tokio::spawn(run_rounds(control.without_session(), table.id, lone, waiting))
                }
                Place::Behind => {}
            }
            outcome.await.unwrap_or(GroupOutcome::Unknown)
        })
    }

    /// None if it is large, or could hold up others: by a conflict, or by a partition without a leader.
    fn bytes_in_group(&self, control: &Control) -> Option<usize> {
        let view = control.view();
        let is_led = |part: &Part| view.leader(part.partition.group()).is_some_and(|leader| leader.ready);
        let only_adds = self.table.primary_key.is_empty() && self.parts.iter().all(|part| part.gone.is_empty());
        if self.parts.is_empty() || !only_adds || self.table.is_provisional() || !self.parts.iter().all(is_led) {
            return None;
        }
        let bytes: Option<usize> = self.parts.iter().map(|part| batch::unpacked_bytes(&part.data).ok()).sum();
        bytes.filter(|bytes| *bytes <= INSERT_BYTES)
    }
}

async fn run_rounds(
    control: Control,
    table: TableId,
    lone: oneshot::Receiver<()>,
    mut waiting: watch::Receiver<usize>,
) {
    let (mut turns, mut inserts) = (vec![lone], 1);
    loop {
        let began = Instant::now();
        let has_ended = timeout(ROUND_TIME, join_all(turns)).await.is_ok();
        let expected = inserts + *waiting.borrow();
        if has_ended && expected > 1 {
            let all_wait = waiting.wait_for(|inserts| *inserts >= expected);
            drop(timeout(LINGER_TIME.min(began.elapsed() / 4), all_wait).await);
        }
        let Some((groups, count)) = control.insert_queues.take(table) else { return };
        let run = |group: Group| {
            let (turn, ended) = oneshot::channel();
            tokio::spawn(group.run(control.clone(), Some(turn)));
            ended
        };
        (turns, inserts) = (groups.into_iter().map(run).collect(), count);
    }
}

impl Group {
    async fn run(mut self, control: Control, mut turn: Turn) {
        self.members.retain(|member| !member.reply.is_closed());
        let commit = if self.members.len() > 1 { Box::pin(self.commit(&control)).await } else { None };
        for Member { reply, .. } in self.members {
            // The request may be gone.
            let _ = reply.send(match commit {
                Some(Commit::Done) => GroupOutcome::Committed,
                Some(Commit::Unknown) => GroupOutcome::Unknown,
                Some(Commit::Duplicate) | None => GroupOutcome::Alone(turn.take()),
            });
        }
    }

    /// None after an error, which leaves nothing.
    async fn commit(&self, control: &Control) -> Option<Commit> {
        let deadline = self.members.iter().map(|member| member.deadline).min()?;
        let transaction = Transaction::new(control, None, Some(self.home));
        let written_by = deadline.min(Instant::now() + WRITE_TIME);
        let outcomes =
            transaction.append(control, &self.table, self.mode, self.merged_parts()?, written_by).await.ok()?;
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop)).ok()?;
        let own = CommitKey::of_transaction(transaction.id()?);
        let requests = self.members.iter().map(|member| member.request).chain([own.for_rows(0)]).collect();
        Some(match transaction.commit_requests(self.home, requests, deadline).await.ok()? {
            // A commit that was sent again may find the keys that it has used itself.
            Commit::Duplicate => match control.router.committed(own.home, own.key, deadline).await {
                Ok(found) => found.map_or(Commit::Duplicate, |_| Commit::Done),
                Err(_) => Commit::Unknown,
            },
            commit => commit,
        })
    }

    /// One part for each partition.
    fn merged_parts(&self) -> Option<Vec<Part>> {
        let schema = arrow_schema::of_table(&self.table);
        let mut by_partition = BTreeMap::<PartitionId, Vec<RecordBatch>>::new();
        for part in self.members.iter().flat_map(|member| &member.parts) {
            by_partition.entry(part.partition).or_default().push(batch::decode(part.data.clone(), &schema).ok()?);
        }
        let merge = |(partition, batches): (PartitionId, Vec<RecordBatch>)| {
            let rows = concat_batches(&schema, &batches).ok()?;
            let data = batch::encode(&rows).ok()?;
            Some(Chunk { partition, ordinal: 0, count: 1, rows: rows.num_rows() as u32, data }.into())
        };
        by_partition.into_iter().map(merge).collect()
    }
}
