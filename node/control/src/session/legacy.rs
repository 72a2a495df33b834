//! Held rows below level 9, where they take effect when they are written.

use arrow::array::RecordBatch;
use raftduck_cluster::route::SplitError;
use raftduck_model::{OnConflict, Table};
use raftduck_request::problem::{Code, Problem};
use raftduck_rows::primary_key::{PrimaryKeys, describe};

use super::transaction::HeldRows;
use super::{Session, TransactionStatus};

impl Session {
    /// Reports a duplicate primary key at its INSERT, where clients expect it. Storing the rows checks them again.
    pub(super) async fn check_keys(
        &self,
        table: &Table,
        rows: &RecordBatch,
        may_be_retry: bool,
    ) -> Result<(), Problem> {
        // An implicit transaction commits right away, and a retry would find its own rows.
        if table.primary_key.is_empty() || may_be_retry || self.transaction_status() == TransactionStatus::Idle {
            return Ok(());
        }
        let keys = PrimaryKeys::of(rows, table).map_err(|error| Problem::internal(&error))?;
        raftduck_legacy::probe(&self.gateway().control, table, rows).await?;
        match self.in_transaction(|open| open.writes.take_keys(table.id, &keys)).flatten() {
            Some(row) => Err(SplitError::DuplicateKey { row: row as u64 + 1, key: describe(rows, table, row) }.into()),
            None => Ok(()),
        }
    }

    /// Writes held rows at once, each table by itself.
    pub(super) async fn store_separately(&self, held: Vec<HeldRows>, key: Option<String>) -> Result<(), Problem> {
        // The rows were converted and checked by these definitions. An implicit transaction is as short as a single
        // write, and like one it leaves a concurrent change to the partitions' leaders.
        let catalog = match self.transaction_status() {
            TransactionStatus::Idle => self.gateway().control.view().meta.clone(),
            _ => self.gateway().catalog().await?,
        };
        let has_changed = |table: &&Table| catalog.tables.get(&table.id).is_none_or(|now| now.version != table.version);
        if let Some(table) = held.iter().map(|held| &*held.table).find(has_changed) {
            let detail =
                format!("table {:?} was altered or dropped while the transaction held rows for it", table.name);
            return Err(
                Problem::new(Code::TableDropped, detail).hint("the held rows were not written: send them again")
            );
        }
        for (number, held) in held.into_iter().enumerate() {
            let position = held.batches.last().map(|(position, _)| *position);
            let (table, rows) = held.concat()?;
            let what = format!(
                "{} inserted into {:?}",
                if rows.num_rows() == 1 { "1 row".to_owned() } else { format!("{} rows", rows.num_rows()) },
                table.name
            );
            let stored = self
                .store(
                    table,
                    rows,
                    OnConflict::Fail,
                    key.as_ref().map(|key| format!("{key}.{number}")).as_deref(),
                    None,
                )
                .await;
            self.record(position, what, stored.as_ref().err());
            stored?;
        }
        Ok(())
    }
}
