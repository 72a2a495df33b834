//! Writes the rows of a query, also those that do not fit into memory.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::future::try_join;
use raftduck_cluster::route::{Order, Part};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::key_digest;
use raftduck_model::meta::Partition;
use raftduck_model::{OnConflict, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::{next_rows, open};
use raftduck_query::{Execution, StatementError};
use raftduck_rows::{arrow_schema, batch};
use tokio::task::spawn_blocking;

use super::delegation::Found;
use super::{InsertSelect, conformed};
use crate::atomic::Extent;
use crate::dml::columns::casts_around;
use crate::dml::load::{Conflicts, Load, Sink};
use crate::dml::spool::{PIECE_BYTES, Spool, Spooled};

/// Rows that wait for the end of their query.
struct SpooledRows {
    spool: Spool,
    pieces: Vec<Spooled>,
}

impl Sink for SpooledRows {
    async fn push(&mut self, rows: RecordBatch) -> Result<(), StatementError> {
        let data = spawn_blocking(move || batch::encode(&rows)).await.map_err(internal)?.map_err(internal)?;
        self.pieces.push(self.spool.push(data).await?);
        Ok(())
    }
}

impl InsertSelect<'_> {
    /// Runs the query, whose columns are those at `positions`, and writes its rows.
    pub(in crate::dml) async fn load(&self, load: &mut Load<'_>, positions: &[usize]) -> Result<(), StatementError> {
        let (table, earlier) = (load.table, self.work.view_for(self.query));
        let needs_gateway = load.returning.is_wanted() || load.permit.is_restricted();
        let rows = if needs_gateway {
            self.typed_rows(table, positions).await
        } else {
            match self.find(table, positions).await {
                Ok(Found::Delegable(query)) => {
                    self.check_columns(&earlier).await?;
                    if self.delegate(load, &query).await? {
                        return Ok(());
                    }
                    self.check_columns(&earlier).await?;
                    self.typed_rows(table, positions).await
                }
                Ok(Found::Rows(rows)) => Ok(rows),
                Err(error) => Err(error),
            }
        };
        if let Err(StatementError::TooLarge { .. }) = rows {
            self.check_columns(&earlier).await?;
            return self.load_large(load, positions).await;
        }
        // The write may wait for long, and a catalog can be large.
        drop(earlier);
        load.write(rows?, Extent::Whole).await
    }

    /// Rows are written as they come, unless they replace others, or the query could find them.
    async fn load_large(&self, load: &mut Load<'_>, positions: &[usize]) -> Result<(), StatementError> {
        let (work, table) = (self.work, load.table);
        let reads_table = work.prepare(self.query, &work.view_for(self.query).meta).await?.reads(table.id);
        if !reads_table && matches!(load.conflicts, Conflicts::AtApply(OnConflict::Fail | OnConflict::Ignore)) {
            load.atomic.advance();
            self.announce(table, &work.asked.name).await?;
            return self.read_into(load, table, positions).await;
        }
        let mut spooled = SpooledRows { spool: Spool::new(work), pieces: Vec::new() };
        self.read_into(&mut spooled, table, positions).await?;
        for piece in spooled.pieces {
            let (data, schema) = (piece.read().await?, arrow_schema::of_table(table));
            load.push(spawn_blocking(move || batch::decode(data, &schema)).await.map_err(internal)?.map_err(internal)?)
                .await?;
        }
        Ok(())
    }

    async fn read_into(
        &self,
        sink: &mut impl Sink,
        table: &Arc<Table>,
        positions: &[usize],
    ) -> Result<(), StatementError> {
        let work = self.work;
        let (before, after) = casts_around(table, positions, work.asked.column_cast());
        let sql = format!("{before}{}{after}", self.query);
        let mut answer = open(work, work.view_for(&sql), &sql).await?;
        let (mut found, mut end) = next_rows(work.asked, &mut answer, PIECE_BYTES).await?;
        loop {
            let write = async { sink.push(conformed(work, found, table, positions).await?).await };
            if end.is_some() {
                return write.await;
            }
            ((), (found, end)) = try_join(write, next_rows(work.asked, &mut answer, PIECE_BYTES)).await?;
        }
    }

    /// Has each partition record a write of this name. This also has the stores create the table before the query
    /// begins. If they created it later, they could write no checkpoint until the query has ended, and would soon have
    /// no memory for more rows.
    pub async fn announce(&self, table: &Table, name: &str) -> Result<(), StatementError> {
        let Execution { control, asked, .. } = self.work;
        let data = batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(table))).map_err(internal)?;
        let parts = self.announcement(table, name, &data);
        let told = control.router.if_current(true).append(table, parts, Order::AtOnce, asked.deadline).await;
        told.map_err(|error| WriteError::Unwritten(error.nothing_written()))?;
        Ok(())
    }

    /// The parts that announce a write to the partitions. Without data, they ask whether the partitions remember it.
    pub fn announcement(&self, table: &Table, name: &str, data: &Bytes) -> Vec<Part> {
        let Execution { control, asked, .. } = self.work;
        let key = key_digest(table.id, &format!("{name}\0table"));
        let meta = control.view().meta.clone();
        let holds = |held: &&Partition| meta.is_everywhere(held.id.group()) == table.is_replicated();
        let part = |held: &Partition| Part {
            partition: held.id,
            key,
            digest: asked.digest(),
            rows: 0,
            data: data.clone(),
            gone: Bytes::new(),
        };
        meta.all_partitions().filter(holds).map(part).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftduck_cluster::route::testkit::{Fault, cluster};
    use raftduck_cluster::testkit::{column, table};
    use raftduck_model::ColumnType;
    use raftduck_query::testkit::{call, request_with};
    use raftduck_query::{Options, Statements};
    use raftduck_request::answer::{record_batch, string_array};
    use raftduck_wire::proto::store::refused::Code;

    use super::*;
    use crate::dml::statement::WriteStatement;

    /// Whether a load's first step counts as a timeout, if stores have no room until a deadline before `--busy-wait`.
    async fn times_out(step: impl AsyncFnOnce(InsertSelect<'_>, &mut Load<'_>) -> Result<(), StatementError>) -> bool {
        let (cluster, table) = (cluster().await, Arc::new(table(vec![column("k", ColumnType::Varchar)])));
        cluster.tell(&table);
        (0..3).for_each(|store| cluster.always(store, Fault::Refuse(Code::Busy)));
        let (control, statements) = (cluster.control(), Statements::default());
        let options = Options { timeout: Some(Duration::from_secs(2)), ..Options::default() };
        let asked = request_with("INSERT INTO t SELECT 'a'", options, call());
        let work = Execution { statements: &statements, control: &control, asked: &asked };
        let atomic = WriteStatement::new(work, &table).begin().await.unwrap();
        match step(InsertSelect { work, query: "SELECT 'a'" }, &mut Load::new(work, &atomic, &table)).await {
            Err(StatementError::Write(error)) => atomic.ran_out_of_time(&error),
            Err(StatementError::Timeout { .. }) => true,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_short_wait_at_the_deadline_is_a_timeout_only_for_a_large_load() {
        let row = |bytes| record_batch(vec![("k", string_array(["a".repeat(bytes)]))]).unwrap();
        let outcomes = tokio::join!(
            times_out(async |select, load| select.load_large(load, &[0]).await),
            times_out(async |_, load| load.push(row(100_000)).await),
            times_out(async |_, load| load.push(row(1)).await),
        );
        assert_eq!(outcomes, (true, true, false));
    }
}
