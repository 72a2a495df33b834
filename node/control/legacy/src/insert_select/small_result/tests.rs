use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, ListArray};
use arrow::buffer::{BooleanBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field};
use raftduck_cluster::control::Control;
use raftduck_cluster::route::testkit::{Cluster, Fault, cluster};
use raftduck_cluster::testkit;
use raftduck_model::{ColumnType, Feature};
use raftduck_query::testkit::{call, request};
use raftduck_query::{RequestContext, StatementRequest, Statements};

use super::*;

#[test]
fn a_log_entry_is_limited_in_values_even_if_they_are_narrow() {
    let flags = |count| -> ArrayRef { Arc::new(BooleanArray::new(BooleanBuffer::new_set(count), None)) };
    let list = |count| -> ArrayRef {
        let item = Arc::new(Field::new("item", DataType::Boolean, true));
        Arc::new(ListArray::new(item, OffsetBuffer::from_lengths([count]), flags(count), None))
    };
    for (column, fits) in [
        (flags(limits::REWRITTEN_ROWS), true),
        (flags(limits::REWRITTEN_ROWS + 1), false),
        (list(limits::PART_BYTES / 4), true),
        (list(limits::PART_BYTES / 3), false),
    ] {
        let rows = RecordBatch::try_from_iter([("c", column)]).unwrap();
        assert_eq!(in_one_entry(&rows).unwrap().is_some(), fits);
    }
}

/// A job that fills the table `t`, as one gateway runs it.
struct Job {
    control: Control,
    statements: Statements,
    asked: StatementRequest,
    table: Arc<Table>,
}

impl Job {
    fn of(cluster: &Cluster) -> Self {
        cluster
            .publish
            .send_modify(|view| Arc::make_mut(&mut Arc::make_mut(view).meta).level = Feature::KeyValues.level());
        let call = RequestContext { key: Some("job-1".to_owned()), caller: Caller::Jobs, ..call() };
        Self {
            control: cluster.control(),
            statements: Statements::default(),
            asked: request("INSERT INTO t FROM s", call),
            table: Arc::new(testkit::table(vec![testkit::column("k", ColumnType::BigInt)])),
        }
    }

    fn insert(&self) -> InsertInParts<'_> {
        let Self { control, statements, asked, .. } = self;
        InsertInParts { work: Execution { statements, control, asked }, query: "" }
    }

    fn record(&self) -> IdempotencyRecord<'_> {
        let partitions = self.control.view().meta.bucket_count().unwrap();
        IdempotencyRecord::new(self.insert().work, &self.table, partitions)
    }

    fn found(&self, count: i64) -> RecordBatch {
        let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(0..count));
        RecordBatch::try_new(arrow_schema::of_table(&self.table), vec![keys]).unwrap()
    }

    /// An attempt whose query finds this many rows. Returns how many are written, and whether some already were.
    async fn attempt(&self, count: i64) -> Result<(u64, bool), StatementError> {
        let written = self.insert().write_in_parts(self.table.clone(), &[], Some(self.found(count))).await?;
        Ok((written.rows, written.duplicate))
    }
}

fn is_unfinished<T>(attempt: &Result<T, StatementError>) -> bool {
    matches!(attempt, Err(StatementError::Write(WriteError::Unfinished)))
}

/// Regression: all further attempts failed, and the table kept a part of the rows.
#[tokio::test]
async fn the_next_attempt_of_a_job_writes_the_missing_rows_of_the_first_one() {
    let cluster = cluster().await;
    let job = Job::of(&cluster);
    cluster.always(2, Fault::Full);
    assert!(job.attempt(50).await.is_err());
    let partly = cluster.truth.lock().rows();
    assert!((1..50).contains(&partly), "{partly}");
    cluster.truth.lock().always.clear();
    for _ in 0..2 {
        assert_eq!(job.attempt(60).await.unwrap(), (50, true));
        let truth = cluster.truth.lock();
        assert!(truth.rows() == 50 && truth.keys.is_empty());
    }
}

#[tokio::test]
async fn a_jobs_rows_are_not_written_again_once_a_partition_may_have_forgotten_them() {
    let cluster = cluster().await;
    let job = Job::of(&cluster);
    cluster.always(2, Fault::Full);
    assert!(job.attempt(50).await.is_err());
    let partly = {
        let mut truth = cluster.truth.lock();
        truth.always.clear();
        truth.written.retain(|(partition, _), _| *partition != 1);
        truth.rows()
    };
    for _ in 0..2 {
        assert!(is_unfinished(&job.attempt(50).await));
        assert_eq!(cluster.truth.lock().rows(), partly);
    }
}

#[tokio::test]
async fn rows_that_were_stored_before_the_gateway_was_killed_are_those_that_are_written() {
    let cluster = cluster().await;
    let job = Job::of(&cluster);
    let data = batch::encode(&job.found(50)).unwrap();
    let stored = job.insert().store(&job.table, &data).await.unwrap().unwrap();
    // Other releases read these bytes: the table's version, and the rows as they are in the log.
    assert_eq!(stored, [b"\x01\0\0\0".as_slice(), &data[..]].concat());
    let other = batch::encode(&job.found(60)).unwrap();
    assert_eq!(job.insert().store(&job.table, &other).await.unwrap(), Some(stored));
    assert_eq!(job.attempt(60).await.unwrap(), (50, false));
    assert_eq!(cluster.truth.lock().rows(), 50);
}

/// Gateways of older releases store no rows.
#[tokio::test]
async fn only_one_of_an_older_and_a_newer_gateway_writes_a_jobs_rows() {
    for is_older_first in [false, true] {
        let cluster = cluster().await;
        let job = Job::of(&cluster);
        let data = batch::encode(&job.found(50)).unwrap();
        let stored = job.insert().store(&job.table, &data).await.unwrap().unwrap();
        let (mut older, newer) = (job.record(), job.record());
        if is_older_first {
            older.begin().await.unwrap();
            assert!(is_unfinished(&job.insert().write_stored(&job.table, &newer, stored).await));
            assert_eq!(cluster.truth.lock().rows(), 0);
        } else {
            job.insert().write_stored(&job.table, &newer, stored).await.unwrap();
            assert!(is_unfinished(&older.begin().await));
        }
    }
}

#[tokio::test]
async fn a_job_without_rows_is_done_with_one_entry() {
    let cluster = cluster().await;
    let job = Job::of(&cluster);
    assert_eq!(job.attempt(0).await.unwrap(), (0, false));
    assert_eq!(cluster.truth.lock().written.len(), 1);
    assert_eq!(job.attempt(50).await.unwrap(), (0, true));
}
