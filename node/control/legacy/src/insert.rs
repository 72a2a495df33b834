//! INSERT INTO … VALUES: the gateway evaluates the rows once, and then writes them like any others.
//!
//! If a client repeats a statement under its `Idempotency-Key`, the partitions that have the rows recognise the key.
//! But if `now()` or `random()` is in the partition key, each attempt would send the rows to other partitions, and they
//! would be written twice. So with a client's key, such rows are written like those of a query
//! ([`super::insert_select`]). Without a key, only the gateway repeats the write, with the rows that it has evaluated.
//! It then gives the client no key for repeating the statement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::array::RecordBatch;
use raftduck_cluster::route::{Chunk, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::BodyHasher;
use raftduck_model::{BodyDigest, Table};
use raftduck_query::{Execution, StatementError};
use raftduck_sql::Insert;
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml::insert::with_rows;
use raftduck_write::rows::{Splitter, Target, Write};

use crate::idempotency::IdempotencyRecord;
use crate::insert_select::InsertInParts;

enum NotWritten {
    /// The partition keys change with each attempt, so the client's key cannot identify the rows.
    Volatile(Arc<Table>, RecordBatch),
    Failed(StatementError),
}

impl From<StatementError> for NotWritten {
    fn from(error: StatementError) -> Self {
        Self::Failed(error)
    }
}

impl From<WriteError> for NotWritten {
    fn from(error: WriteError) -> Self {
        Self::Failed(error.into())
    }
}

pub(crate) async fn insert(work: Execution<'_>, head: Insert) -> Result<RowsAnswer, StatementError> {
    let Execution { control, asked, .. } = work;
    let meta = control.view().meta.clone();
    let partitions = meta.bucket_count().ok_or(StatementError::NotReady)?;
    let table = work.target(&meta, &head.table)?.clone();
    if asked.call.cut_short {
        IdempotencyRecord::new(work, &table, partitions).check_not_forgotten().await?;
    }
    let write = Write {
        target: Target::Table(Arc::new(table)),
        key: asked.call.key.as_deref(),
        within: None,
        digest: digest(&asked.sql, &asked.params_text),
        meter: asked.call.meter.clone(),
        deadline: asked.deadline,
    };
    let (head, has_volatile_key) = (&head, &Arc::new(AtomicBool::new(false)));
    let read = |splitter: Splitter| {
        let (table, keyed, is_volatile) = (splitter.table.clone(), asked.call.key.is_some(), has_volatile_key.clone());
        let split = move |rows: RecordBatch| -> Result<Vec<Chunk>, NotWritten> {
            if keyed && is_volatile.load(Ordering::Relaxed) {
                return Err(NotWritten::Volatile(splitter.table, rows));
            }
            Ok(splitter.split(&rows).map_err(StatementError::from)?)
        };
        async move { with_rows(work, head, &table, has_volatile_key.clone(), split).await? }
    };
    let answer = match super::rows::write(control, write, WriteMode::default(), read).await {
        Ok((answer, _)) => answer,
        Err(NotWritten::Volatile(table, rows)) => {
            let insert = InsertInParts { work, query: &head.rows };
            insert.check_key()?;
            insert.write_in_parts(table, &[], Some(rows)).await?
        }
        Err(NotWritten::Failed(error)) if has_volatile_key.load(Ordering::Relaxed) => return Err(error.without_key()),
        Err(NotWritten::Failed(error)) => return Err(error),
    };
    asked.record_plan(control, "insert");
    Ok(answer)
}

/// A digest that distinguishes the requests under one key. Partitions remember the digests of older gateways, which put
/// no separator between a statement and its parameters. So there is still none, except after a statement without
/// parameters that ends like one with parameters. No others can be confused, because no JSON text ends with another
/// complete one.
fn digest(sql: &str, params: &str) -> BodyDigest {
    let mut digest = BodyHasher::new();
    digest.update(sql.as_bytes());
    digest.update(params.as_bytes());
    if params.is_empty() && sql.ends_with([']', '}']) {
        digest.update(&[0]);
    }
    digest.finish()
}
#[cfg(test)]
mod tests {
    use raftduck_cluster::route::testkit::cluster;
    use raftduck_cluster::testkit::{column, table};
    use raftduck_model::ColumnType;
    use raftduck_model::hash::body_digest;
    use raftduck_query::testkit::{call, request};
    use raftduck_query::{RequestContext, StatementOutcome, Statements};

    use super::*;
    use crate::WritePath;

    /// Many clients put a key on every statement that writes.
    #[tokio::test]
    async fn rows_with_a_volatile_partition_key_are_written_once_under_a_clients_key() {
        let cluster = cluster().await;
        cluster.tell(&table(vec![column("k", ColumnType::Varchar), column("v", ColumnType::BigInt)]));
        cluster.publish.send_modify(|view| Arc::make_mut(&mut Arc::make_mut(view).meta).level = 8);
        let (control, statements) = (cluster.control(), Statements::default());
        for values in ["(uuid(), 1), (uuid(), 2)", "(now(), 1), (now(), 2)"] {
            let sql = format!("INSERT INTO t (k, v) VALUES {values}");
            let before = cluster.truth.lock().rows();
            for repeated in [false, true] {
                let call = RequestContext { key: Some(values.to_owned()), ..call() };
                let asked = request(&sql, call);
                let written = WritePath::of(&control)
                    .run(Execution { statements: &statements, control: &control, asked: &asked })
                    .await
                    .unwrap();
                assert!(
                    matches!(written, StatementOutcome::Written(done) if done.rows == 2 && done.duplicate == repeated)
                );
            }
            assert_eq!(cluster.truth.lock().rows(), before + 2);
        }
    }

    #[test]
    fn parameters_are_not_confused_with_the_end_of_a_statement() {
        assert_ne!(digest("INSERT INTO t VALUES ($1) --", "[1]"), digest("INSERT INTO t VALUES ($1) --[1]", ""));
    }

    /// Partitions remember the digests, also across an upgrade.
    #[test]
    fn digests_are_the_same_as_in_older_releases() {
        let one = body_digest(b"INSERT INTO t VALUES ($1)[1]");
        assert_eq!(digest("INSERT INTO t VALUES ($1)", "[1]"), one);
        assert_eq!(digest("INSERT INTO t VALUES (1)", ""), body_digest(b"INSERT INTO t VALUES (1)"));
    }
}
