//! Changes more rows than fit into one log entry for each partition, or into memory.
//!
//! The statement locks the table against other changes, and marks each partition's log. It spools the changes for all
//! rows before the marks, and then writes them in steps of one entry. New rows come after the marks, so a retry finds
//! only the rows that are left, and none is changed twice.
//!
//! If the lock expires before the retry, another statement may move a row behind the mark. To detect that, each step's
//! key names the number of rows that are left after it. A retry that finds a number without such a key has lost rows.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::future::try_join_all;
use raftduck_cluster::route::{AppendError, Failure, Order, Part, PermanentFailure, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::{body_digest, key_digest};
use raftduck_model::ident::quote;
use raftduck_model::{BodyDigest, KeyDigest, PartitionId};
use raftduck_query::gather::{next_rows, open};
use raftduck_query::{Execution, StatementError};
use raftduck_rows::arrow_schema;
use raftduck_write::dml::change::merge::FIRST_MATCHES;
use raftduck_write::dml::replace::replacement;
use raftduck_write::dml::spool::{PIECE_BYTES, Spool};

use super::RowChange;
use super::lease::Lease;
use super::queue::Queue;
use crate::idempotency::IdempotencyRecord;
use crate::replace::{PlannedPart, update_key};

/// The note in the statement's record that steps may follow. Its random number names the marks and the steps. Until it
/// exists, each attempt sets marks of its own.
pub(super) const PLAN: &str = "plan";
/// The most steps that are in flight, each for another partition. As many more are prepared meanwhile.
const CONCURRENT_STEPS: usize = 16;

type Queues = BTreeMap<PartitionId, Queue>;

impl RowChange<'_> {
    /// Changes all matching rows, and returns their number. The statement has begun under its key, if it has one.
    pub(super) async fn run_in_steps(&mut self) -> Result<u64, StatementError> {
        let (work, meta) = (self.search.work, self.search.view.meta.clone());
        // The statement's own name becomes its key, so that an error can offer a retry.
        let mut keyed = work.asked.clone();
        keyed.call.key = Some(keyed.name.clone());
        let record = self.record.with(Execution { asked: &keyed, ..work });
        if work.asked.call.key.is_none() {
            record.begin_or_resume().await?;
        }
        // The partitions' lock takes its place.
        self.lock = None;
        let partitions = meta.all_partitions().map(|partition| partition.id);
        let partitions =
            partitions.filter(|id| meta.is_everywhere(id.group()) == self.search.table.is_replicated()).collect();
        let lease =
            Lease { work, table: self.search.table.id, partitions, owner: body_digest(keyed.name.as_bytes()).0 | 1 };
        let done = lease.during(Box::pin(self.run_locked(&lease, &record))).await;
        if !matches!(done, Err(StatementError::Write(WriteError::Interrupted { key: Some(_), .. }))) {
            lease.release().await;
        }
        done
    }

    async fn run_locked(&mut self, lease: &Lease<'_>, record: &IdempotencyRecord<'_>) -> Result<u64, StatementError> {
        let key = self.is_resumable.then(|| self.search.work.asked.name.clone());
        let interrupted = |error: StatementError| error.interrupting(key.clone());
        let (resumed, mut spool) = (record.noted(PLAN).await?, Spool::new(self.search.work));
        let plan = resumed.unwrap_or_else(|| rand::random::<u32>().into());
        let (mut queues, total) = match self.plan_steps(plan, lease, record, &mut spool).await {
            Err(error) if resumed.is_some() => return Err(interrupted(error)),
            planned => planned?,
        };
        let counts = queues.iter().map(|(partition, queue)| self.marker(*partition, self.step_key(plan, queue.rows)));
        let counts = counts.collect::<Result<Vec<_>, _>>()?;
        let is_exact = if resumed.is_some() {
            self.are_remembered(counts).await.map_err(interrupted)?
        } else {
            let Execution { control, asked, .. } = self.search.work;
            control
                .router
                .append(&self.search.table, counts, Order::AtOnce, asked.deadline)
                .await
                .map_err(unwritten)?;
            if record.note(PLAN, plan).await.map_err(interrupted)? != plan {
                return Err(WriteError::Interrupted { cause: "another attempt was faster".to_owned(), key }.into());
            }
            true
        };
        // Further retries must not take the steps for proof that no row was lost.
        let plan = if is_exact { plan } else { rand::random() };
        let mode = WriteMode { lock_owner: lease.owner, ..self.mode() };
        self.write_steps(plan, &mut queues, mode).await.map_err(interrupted)?;
        if is_exact {
            return Ok(total);
        }
        let cause = "it was completed for all rows except those that other statements changed between its attempts";
        Err(WriteError::Interrupted { cause: cause.to_owned(), key: None }.into())
    }

    /// Locks the table, and spools the changes of all rows that are left. Also returns how many there were at first.
    async fn plan_steps(
        &mut self,
        plan: u64,
        lease: &Lease<'_>,
        record: &IdempotencyRecord<'_>,
        spool: &mut Spool,
    ) -> Result<(Queues, u64), StatementError> {
        lease.acquire().await?;
        let marks = try_join_all(lease.partitions.iter().map(|partition| self.mark(plan, *partition))).await?;
        let marks: Vec<_> =
            lease.partitions.iter().zip(marks).map(|(id, mark)| format!("WHEN {id} THEN {mark}")).collect();
        let (marks, alias) = (marks.join(" "), quote(&self.search.head.alias));
        let digest = body_digest(marks.as_bytes()).0 >> 32;
        if record.note(&format!("marks {plan} "), digest).await? != digest {
            // A partition has forgotten its mark, so changed rows cannot be told from others.
            return Err(WriteError::Unfinished.into());
        }
        let mut sql = self.search.query(Some(format!("{alias}._idx < CASE {alias}._part {marks} END")), false).await?;
        if self.search.head.merge.is_some() {
            sql.push(FIRST_MATCHES);
        }
        let asked = self.search.request_for(&sql, None);
        let mut answer =
            open(Execution { asked: &asked, ..self.search.work }, self.search.view_now(), &sql.text).await?;
        let mut queues: Queues = lease.partitions.iter().map(|id| (*id, Queue::default())).collect();
        loop {
            let (found, end) = asked.unless_cancelled(next_rows(&asked, &mut answer, PIECE_BYTES)).await??;
            for PlannedPart { part, rows, returned } in self.parts(found, true).await? {
                queues.entry(part.partition).or_default().push(spool, part, rows).await?;
                if let Some(returned) = returned {
                    self.returning.add(&returned).await;
                }
            }
            if end.is_some() {
                let total =
                    record.note(&format!("total {plan} "), queues.values().map(|queue| queue.rows).sum()).await?;
                return Ok((queues, total));
            }
        }
    }

    /// The log index before which the partition has the rows to change.
    async fn mark(&self, plan: u64, partition: PartitionId) -> Result<u64, StatementError> {
        let Execution { control, asked, .. } = self.search.work;
        let marker = self.marker(partition, update_key(&self.search.table, &asked.name))?;
        match control.router.append_one(&self.search.table, marker, asked.deadline).await {
            Ok(_) => {}
            // An attempt that found fewer rows has updated this partition by one entry.
            Err(error) if error.remembered() == Some(asked.digest()) => return Ok(0),
            Err(error) => return Err(unwritten(error)),
        }
        let marker =
            self.marker(partition, key_digest(self.search.table.id, &format!("{}\0{plan} mark", asked.name)))?;
        Ok(control.router.append_one(&self.search.table, marker, asked.deadline).await.map_err(unwritten)?.index.0)
    }

    fn marker(&self, partition: PartitionId, key: KeyDigest) -> Result<Part, StatementError> {
        let nothing = replacement(
            partition,
            &RecordBatch::new_empty(arrow_schema::of_table(&self.search.table)),
            [].into_iter(),
        )?;
        Ok(Part { key, digest: BodyDigest(!self.search.work.asked.digest().0), ..nothing })
    }

    fn step_key(&self, plan: u64, rows_left: u64) -> KeyDigest {
        key_digest(self.search.table.id, &format!("{}\0{plan} left {rows_left}", self.search.work.asked.name))
    }

    async fn are_remembered(&self, markers: Vec<Part>) -> Result<bool, StatementError> {
        let Execution { control, asked, .. } = self.search.work;
        let is_unknown = |why: &Failure| *why == Failure::Final(PermanentFailure::KeyUnknown);
        for marker in markers {
            match control
                .router
                .append_one(&self.search.table, Part { data: Bytes::new(), ..marker }, asked.deadline)
                .await
            {
                Err(error) if error.failed.values().all(is_unknown) => return Ok(false),
                Err(error) if error.remembered().is_none() => return Err(unwritten(error)),
                _ => {}
            }
        }
        Ok(true)
    }

    async fn write_steps(&self, plan: u64, queues: &mut Queues, mode: WriteMode) -> Result<(), StatementError> {
        let Execution { control, asked, .. } = self.search.work;
        let router = control.router.with(mode);
        let mut parts = self.next_steps(plan, queues).await?;
        while !parts.is_empty() {
            if asked.call.cancelled.is_cancelled() {
                return Err(StatementError::Cancelled);
            }
            let write = router.append_unprobed(&self.search.table, parts, Order::AtOnce, asked.deadline);
            let (written, next) = tokio::join!(write, self.next_steps(plan, queues));
            written.map_err(|error| WriteError::Append { error, key: None, created: false })?;
            parts = next?;
        }
        Ok(())
    }

    async fn next_steps(&self, plan: u64, queues: &mut Queues) -> Result<Vec<Part>, StatementError> {
        let mut parts = Vec::new();
        for (partition, queue) in queues.iter_mut().filter(|(_, queue)| queue.rows > 0).take(CONCURRENT_STEPS) {
            let part = queue.next_step(&self.search.table, *partition).await?;
            parts.push(Part { key: self.step_key(plan, queue.rows), digest: body_digest(&part.gone), ..part });
        }
        Ok(parts)
    }
}

fn unwritten(error: AppendError) -> StatementError {
    WriteError::Unwritten(error.nothing_written()).into()
}
