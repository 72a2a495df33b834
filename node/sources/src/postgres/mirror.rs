//! The copies of a publication's tables. They follow its catalog: by ALTER TABLE, or else by being copied again.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::time::Duration;

use raftduck_model::Table;
use raftduck_model::catalog::QualifiedName;
use raftduck_model::ident::literal;
use serde_json::json;
use tokio::time::timeout;

use super::catalog::{self, PublishedTable, identifier};
use super::pgoutput::{Lsn, Relation, RowChange};
use super::slot::Snapshot;
use super::target::Target;
use super::wire::Server;
use crate::definition::Publication;
use crate::error::{Error, Result};
use crate::sink::{BATCH_BYTES, Change};
use crate::task::Task;

const CATALOG_PATIENCE: Duration = Duration::from_secs(3);

pub(super) struct Mirror {
    pub server: Server,
    publication: Publication,
    schema: String,
    /// By their oids.
    targets: BTreeMap<u32, Target>,
    relations: HashMap<u32, Relation>,
    pending_bytes: usize,
    /// Nothing may be committed until the stream is here.
    pub newest_snapshot: Lsn,
    /// Whether the catalog has to be compared before the next commit.
    pub may_be_outdated: bool,
}

impl Mirror {
    pub(super) async fn load(task: &Task, server: Server, publication: &Publication) -> Result<Self> {
        let (schema, mut targets) = (task.row.definition.target.concat(), BTreeMap::new());
        let sql = "SELECT upstream FROM raftduck_sources.tables WHERE source = $1";
        let own = task.client.session.catalog().await?;
        for upstream in task.client.query::<PublishedTable>(sql, &[&task.row.source]).await? {
            // A table that was dropped here is copied again.
            let Some(table) = own.table_named(&QualifiedName::new(schema.as_str(), upstream.local_name())) else {
                continue;
            };
            match Target::new(upstream, table.clone().into(), Lsn(0)) {
                Ok(target) => _ = targets.insert(target.upstream.oid, target),
                Err(_) if task.row.needs_resync => {}
                Err(error) => return Err(error),
            }
        }
        let (publication, (relations, pending_bytes, newest_snapshot)) = (publication.clone(), Default::default());
        Ok(Self {
            server,
            publication,
            schema,
            targets,
            relations,
            pending_bytes,
            newest_snapshot,
            may_be_outdated: true,
        })
    }

    pub(super) fn describe(&mut self, relation: Relation) {
        self.targets.entry(relation.oid).and_modify(|target| target.places = None);
        self.relations.insert(relation.oid, relation);
        self.may_be_outdated = true;
    }

    pub(super) async fn change(&mut self, task: &mut Task, commit: Lsn, change: &RowChange) -> Result<()> {
        if self.add(commit, change).is_none() {
            Box::pin(self.synchronize(task, |_| false)).await?;
            if self.add(commit, change).is_none() {
                // The table was altered several times since, or values are missing. The new copy has this change.
                Box::pin(self.synchronize(task, |oid| oid == change.table)).await?;
            }
        }
        if self.pending_bytes >= BATCH_BYTES { Box::pin(self.flush(task)).await } else { Ok(()) }
    }

    /// An unknown table has left the publication, or will be copied before the next commit.
    fn add(&mut self, commit: Lsn, change: &RowChange) -> Option<()> {
        if let Some(target) = self.targets.get_mut(&change.table) {
            self.pending_bytes += target.add(self.relations.get(&change.table)?, change, commit)?;
        }
        Some(())
    }

    pub(super) async fn truncate(&mut self, task: &Task, commit: Lsn, tables: &[u32]) -> Result<()> {
        for oid in tables {
            if let Some(target) = self.targets.get_mut(oid).filter(|target| commit >= target.copied_at) {
                target.pending.clear();
                let sql = format!("DELETE FROM {}", target.sink.table.qualified_name().sql());
                task.transaction().await?.execute(&sql, &[]).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, task: &mut Task) -> Result<()> {
        for target in self.targets.values_mut() {
            target.flush(task).await?;
        }
        self.pending_bytes = 0;
        Ok(())
    }

    /// Follows the changes of the catalog, if there are any.
    pub(super) async fn compare(&mut self, task: &mut Task) -> Result<()> {
        let tables = {
            let mut read = pin!(catalog::read(&mut self.server, &self.publication, &task.row.definition.options));
            match timeout(CATALOG_PATIENCE, &mut read).await {
                Ok(tables) => tables?,
                Err(_) => {
                    task.report_wait("PostgreSQL's catalog: a published table may be locked");
                    read.await?
                }
            }
        };
        self.may_be_outdated = false;
        let fits =
            |(table, target): (&PublishedTable, &Target)| table.alterations(&target.upstream) == Some(Vec::new());
        if tables.len() != self.targets.len() || !tables.iter().zip(self.targets.values()).all(fits) {
            return self.synchronize(task, |_| false).await.map(drop);
        }
        for (table, target) in tables.into_iter().zip(self.targets.values_mut()) {
            if table != target.upstream {
                save(task, &table).await?;
                target.earlier = std::mem::replace(&mut target.upstream, table).columns;
            }
        }
        Ok(())
    }

    /// Gives all tables the definitions of a new snapshot. Copies those that need it, and those that are `wanted`.
    pub(super) async fn synchronize(&mut self, task: &mut Task, wanted: impl Fn(u32) -> bool) -> Result<Snapshot> {
        task.report_copy("waiting for the upstream's open transactions".to_owned());
        let (mut snapshot, tables) = self.snapshot(task).await?;
        let (mut old, count) = (std::mem::take(&mut self.targets), tables.len());
        task.client.execute(&format!("CREATE SCHEMA IF NOT EXISTS {}", identifier(&self.schema)), &[]).await?;
        // A table that has left the publication stays as it is, and remains this source's.
        for (_, mut gone) in old.extract_if(.., |oid, _| tables.iter().all(|table| table.oid != *oid)) {
            gone.flush(task).await?;
        }
        let forget = "UPDATE raftduck_sources.tables SET upstream = NULL WHERE source = $1";
        task.transaction().await?.execute(forget, &[&task.row.source]).await?;
        for (number, table) in (1..).zip(tables) {
            let (oid, before) = (table.oid, old.remove(&table.oid));
            let actions =
                before.as_ref().filter(|_| !wanted(oid)).and_then(|before| table.alterations(&before.upstream));
            let target = match (before, actions) {
                (Some(before), Some(actions)) => self.alter(task, before, table, &actions).await?,
                (before, _) => {
                    let mut target = self.clear(task, before, table, snapshot.lsn).await?;
                    copy(task, &mut snapshot.server, &mut target, &format!("{number} of {count}")).await?;
                    target
                }
            };
            save(task, &target.upstream).await?;
            self.targets.insert(oid, target);
        }
        // A table that was rewritten after the snapshot looks empty in it.
        (self.newest_snapshot, self.may_be_outdated, self.pending_bytes) = (snapshot.lsn, true, 0);
        Ok(snapshot)
    }

    /// The members of a publication are always read as they are now, so they must not change around the snapshot.
    async fn snapshot(&mut self, task: &Task) -> Result<(Snapshot, Vec<PublishedTable>)> {
        let options = &task.row.definition.options;
        loop {
            let before = catalog::read(&mut self.server, &self.publication, options).await?;
            let mut snapshot = Snapshot::take(&self.server, &task.row.id).await?;
            if catalog::read(&mut snapshot.server, &self.publication, options).await? == before {
                return Ok((snapshot, before));
            }
        }
    }

    async fn alter(
        &self,
        task: &mut Task,
        mut old: Target,
        table: PublishedTable,
        actions: &[String],
    ) -> Result<Target> {
        old.flush(task).await?;
        for action in actions {
            task.client.execute(&format!("ALTER TABLE {} {action}", self.name_of(&table).sql()), &[]).await?;
        }
        Ok(Target { earlier: old.upstream.columns, ..self.target(task, table, old.copied_at).await? })
    }

    /// An empty table for a copy. It keeps the options that an admin has given it, as far as their columns are left.
    async fn clear(&self, task: &Task, old: Option<Target>, table: PublishedTable, snapshot: Lsn) -> Result<Target> {
        let (name, definition) = (self.name_of(&table), table.definition());
        let options = task.client.session.catalog().await?.table_named(&name).map(|own| own.options.clone());
        let owned = "SELECT 'null' FROM raftduck_sources.tables WHERE source = $1 AND name = $2";
        let sql = if old.is_some_and(|it| self.name_of(&it.upstream) == name && it.upstream.definition() == definition)
        {
            format!("DELETE FROM {}", name.sql())
        } else if task.client.query::<()>(owned, &[&task.row.source, &name.name]).await?.is_empty() {
            format!("CREATE TABLE {} {definition}", name.sql())
        } else {
            format!("CREATE OR REPLACE TABLE {} {definition}", name.sql())
        };
        task.client.execute(&sql, &[]).await.map_err(|problem| Error::from(problem).at(table.origin()))?;
        let new = task.client.session.table(&[self.schema.clone(), table.local_name()]).await?;
        for group in [&["sort_key"][..], &["history"], &["retention", "retention_column"]] {
            let lost =
                options.iter().flatten().filter(|(name, _)| group.contains(&name.as_str()) && new.options.is_empty());
            let changes = BTreeMap::from_iter(lost.clone().map(|(name, value)| (name.clone(), Some(value.clone()))));
            if !changes.is_empty() && Table::clone(&new).with_options(&changes).is_ok() {
                let list = Vec::from_iter(lost.map(|(name, value)| format!("{name} = {}", literal(value)))).join(", ");
                task.client.execute(&format!("ALTER TABLE {} SET ({list})", name.sql()), &[]).await?;
            }
        }
        self.target(task, table, snapshot).await
    }

    async fn target(&self, task: &Task, table: PublishedTable, copied_at: Lsn) -> Result<Target> {
        let own = task.client.session.table(&[self.schema.clone(), table.local_name()]).await?;
        Target::new(table, own, copied_at)
    }

    fn name_of(&self, table: &PublishedTable) -> QualifiedName {
        QualifiedName::new(self.schema.as_str(), table.local_name())
    }
}

async fn save(task: &Task, table: &PublishedTable) -> Result<()> {
    let sql = "INSERT OR REPLACE INTO raftduck_sources.tables VALUES ($1, $2, $3)";
    task.transaction().await?.execute(sql, &[&task.row.source, &table.local_name(), &json!(table)]).await?;
    Ok(())
}

async fn copy(task: &mut Task, server: &mut Server, target: &mut Target, turn: &str) -> Result<()> {
    let sql = format!(
        "SELECT ' of about ' || nullif(reltuples, -1)::bigint FROM pg_class WHERE oid = {}",
        target.upstream.oid
    );
    let ([estimate], origin) = (server.row(&sql).await?, target.upstream.origin());
    let progress = |rows: u64| format!("{origin} ({turn}): {rows}{estimate} rows");
    task.report_copy(progress(0));
    server.query(&format!("COPY ({}) TO STDOUT", target.upstream.select())).await?;
    let (mut rows, mut bytes) = (0, 0);
    // Each message has one line.
    while let Some(mut line) = server.reader.copy_data().await.map_err(|error| error.at(&origin))? {
        line.truncate(line.len().saturating_sub(1));
        let change = Change { row: Some(line), ..Change::default() };
        (rows, bytes) = (rows + 1, bytes + change.memory_bytes());
        target.pending.push(change);
        if bytes >= BATCH_BYTES {
            target.flush(task).await?;
            task.report_copy(progress(rows));
            bytes = 0;
        }
    }
    server.finish().await?;
    target.flush(task).await
}
