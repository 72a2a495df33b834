//! Loads the rows of a backup into the staged tables.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::Int64Type;
use futures::TryStreamExt;
use futures::stream::FuturesOrdered;
use raftduck_backup::{File, LiveRows, Manifest, Segment};
use raftduck_cluster::catalog;
use raftduck_cluster::route::{Order, Part, Spread, split};
use raftduck_model::access::{AccessOp, Securable};
use raftduck_model::catalog::{CatalogOp, ObjectKind};
use raftduck_model::{BodyDigest, OnConflict, Table, limits};
use raftduck_query::{Options, Params, RequestContext, Statement, StatementOutcome, StatementRequest};
use raftduck_request::answer::ResultItem;
use raftduck_request::caller::{Bearer, Caller, Role};
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_rows::arrow_schema;

use super::plan::PlannedTable;
use super::{Restore, change};
use crate::backup::retry::retry;
use crate::statement;

/// How many files are in memory, so that downloading, decoding and writing overlap.
const FILES_AT_ONCE: usize = 3;
/// How many parts of a file are sent together. Each is a log entry.
const PARTS_AT_ONCE: usize = 12;

/// The number of rows that the table has in the backup.
pub(super) fn expected(manifest: &Manifest, table: &PlannedTable) -> u64 {
    manifest.segments(table.source.id).iter().map(|segment| segment.rows).sum()
}

impl Restore<'_> {
    pub(super) async fn load_tables(&self, tables: &[PlannedTable]) -> Result<(), Problem> {
        for (done, planned) in tables.iter().enumerate().skip(self.claim.record().checkpoint.tables) {
            let is_resumed = self.claim.record().checkpoint.files > 0 || self.staged(planned).await?.is_some();
            let (mut found, wanted) = (self.load_table(planned).await?, expected(self.manifest, planned));
            if found != wanted && is_resumed {
                // After a long interruption, the partitions have forgotten which parts of the last files they have.
                let before = tables.iter().take(done).map(|table| expected(self.manifest, table)).sum();
                self.claim.update(|record| (record.checkpoint.files, record.info.rows) = (0, before));
                self.claim.save().await?;
                let name = planned.staged.qualified_name();
                let drop = CatalogOp::Drop { kind: ObjectKind::Table, name, if_exists: true, keep_until: None };
                retry(|| change(self.control, vec![drop.clone()])).await?;
                found = self.load_table(planned).await?;
            }
            if found != wanted {
                let detail = format!("table {} got {found} rows, but the backup lists {wanted}", planned.name);
                return Err(Problem::new(Code::BackupDamaged, detail));
            }
            self.claim.update(|record| (record.checkpoint.tables, record.checkpoint.files) = (done + 1, 0));
        }
        Ok(())
    }

    pub(super) async fn staged(&self, planned: &PlannedTable) -> Result<Option<Table>, Problem> {
        let view = retry(|| catalog::newest_view(self.control, self.control.deadline())).await?;
        Ok(view.meta.table_named(&planned.staged.qualified_name()).cloned())
    }

    /// Loads the files after the checkpoint. Returns the number of rows that the table has then.
    async fn load_table(&self, planned: &PlannedTable) -> Result<u64, Problem> {
        // After a cancellation, nobody would drop the schema again.
        self.claim.save().await?;
        let mut create = vec![
            CatalogOp::CreateSchema { name: planned.staged.schema.clone(), if_not_exists: true, expires: None },
            CatalogOp::CreateTable { table: Box::new(planned.staged.clone()), if_not_exists: true },
        ];
        // Its policies hold from its first row on, and move with it.
        let on = Securable::relation(&planned.staged.qualified_name());
        create.extend(planned.acl.clone().map(|acl| AccessOp::PutAcl { on, acl }.into()));
        retry(|| change(self.control, create.clone())).await?;
        let dropped = || Problem::new(Code::TableDropped, "the table that was being restored was dropped");
        let table = Arc::new(self.staged(planned).await?.ok_or_else(dropped)?);

        let (mut skipped, mut loading) = (self.claim.record().checkpoint.files, FuturesOrdered::new());
        let advance = |(rows, bytes): (u64, u64)| {
            self.claim.update(|record| {
                record.checkpoint.files += 1;
                record.info.rows += rows;
                record.info.bytes += bytes;
            });
        };
        for segment in self.manifest.segments(planned.source.id) {
            let live = Arc::new(tokio::sync::OnceCell::new());
            for file in segment.files.iter().skip(skipped) {
                if loading.len() == FILES_AT_ONCE
                    && let Some(loaded) = loading.try_next().await?
                {
                    advance(loaded);
                }
                let (live, table) = (live.clone(), table.clone());
                loading.push_back(async move {
                    let live = live.get_or_try_init(|| retry(|| self.backup.live_rows(segment))).await?;
                    Ok::<_, Problem>((self.load_file(&planned.source, table, segment, live, file).await?, file.bytes))
                });
            }
            skipped = skipped.saturating_sub(segment.files.len());
        }
        while let Some(loaded) = loading.try_next().await? {
            advance(loaded);
        }
        let count = format!("SELECT count(*) FROM {}", table.qualified_name().sql());
        Ok(retry(|| self.select_number(&count)).await?.unwrap_or_default().unsigned_abs())
    }

    /// Returns the number of the file's live rows. Its name is their idempotency key.
    async fn load_file(
        &self,
        source: &Table,
        table: Arc<Table>,
        segment: &Segment,
        live: &LiveRows,
        file: &File,
    ) -> Result<u64, Problem> {
        let batches = retry(|| self.backup.rows(source, segment, live, file)).await?;
        let partitions = self.control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
        let (key, target) = (file.name.clone(), table.clone());
        let split = tokio::task::spawn_blocking(move || parts(batches, &target, &key, Spread::of(&key, partitions)));
        let parts = split.await.map_err(|error| Problem::internal(&error))??;
        // No key is in a backup twice, so one that is taken was written by an earlier attempt.
        let on_conflict = if table.primary_key.is_empty() { OnConflict::Fail } else { OnConflict::Ignore };
        let table = raftduck_model::Table { constraints: Vec::new(), ..raftduck_model::Table::clone(&table) };
        let router = self.control.router.with(on_conflict.into());
        for parts in parts.chunks(PARTS_AT_ONCE) {
            let append = || async {
                let sent = router.append_unprobed(&table, parts.to_vec(), Order::AtOnce, self.control.deadline()).await;
                sent.map_err(|error| Problem::from(&error))
            };
            retry(append).await?;
        }
        Ok(parts.iter().map(|part| u64::from(part.rows)).sum())
    }

    /// Runs a query whose result is one BIGINT.
    pub(super) async fn select_number(&self, sql: &str) -> Result<Option<i64>, Problem> {
        let statement = Statement::parse(sql)?;
        let options = Options { timeout: Some(limits::INTERNAL_TIME), ..Options::default() };
        let context = RequestContext::of(Bearer::new(Caller::Anonymous, Role::Admin), Meter::default());
        let request = StatementRequest::new(&statement, Params::default(), &options, context)?;
        if let StatementOutcome::Answer(mut answer) =
            statement::run(self.control, &self.gateway.statements, &request).await?
        {
            while let Some(ResultItem::Rows(rows)) = answer.pieces.try_next().await? {
                if let Some(number) = rows.column(0).as_primitive_opt::<Int64Type>().and_then(|all| all.iter().next()) {
                    return Ok(number);
                }
            }
        }
        Err(Problem::new(Code::PartitionsMissing, "the restored rows could not be read"))
    }
}

/// Splits a file's rows into log entries, ordered so that neighbours go to different partitions.
fn parts(batches: Vec<RecordBatch>, table: &Table, key: &str, spread: Spread) -> Result<Vec<Part>, Problem> {
    let rows = concat_batches(&arrow_schema::of_table(table), &batches).map_err(|error| Problem::internal(&error))?;
    drop(batches);
    let mut chunks = split(&rows, table, spread)?;
    chunks.sort_by_key(|chunk| chunk.ordinal);
    Ok(chunks.into_iter().map(|chunk| chunk.part_of(key, BodyDigest(0), table.id)).collect())
}
