//! The copies of a publication's tables. They follow its changes and its catalog, or become stale.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use raftduck_model::catalog::QualifiedName;
use raftduck_model::ident::literal;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::apply::Applier;
use super::catalog::{Catalog, PublishedTable};
use super::pgoutput::{Lsn, Relation, RowChange};
use super::target::Target;
use super::wire::Server;
use super::{drift, schema, slot};
use crate::client::Client;
use crate::definition::Publication;
use crate::error::Result;
use crate::sink::BATCH_BYTES;
use crate::task::Task;

pub(super) struct Mirror {
    pub server: Server,
    pub catalog: Catalog,
    pub schema: String,
    /// Those of the published tables, by their oids.
    pub targets: BTreeMap<u32, Target>,
    /// Those of tables that have left the publication. They stay as they are, and remain this source's.
    pub retired: Vec<Target>,
    /// The oids of those that a repair is working on.
    pub in_repair: BTreeSet<u32>,
    /// The rows of `raftduck_sources.tables`.
    saved: BTreeMap<String, Value>,
    /// Whether those may be outdated.
    pub is_changed: bool,
    relations: HashMap<u32, Relation>,
    /// The descriptions since the last change.
    described: Vec<Relation>,
    /// The id of the upstream's transaction that is being read.
    pub transaction: u32,
    pending_bytes: usize,
    /// What was committed upstream before this is in the catalog as it was last read. 0 until this connection has read it.
    pub checked_to: Lsn,
    /// Whether the catalog has to be compared before the next commit.
    pub may_be_outdated: bool,
}

/// A source's rows of `raftduck_sources.tables`, by the names of the copies.
pub(super) async fn read_saved(client: &Client, source: &str) -> Result<BTreeMap<String, Value>> {
    let sql = "SELECT json_array(name, upstream) FROM raftduck_sources.tables WHERE source = $1";
    Ok(BTreeMap::from_iter(client.query::<(String, Value)>(sql, &[&source]).await?))
}

impl Mirror {
    pub(super) async fn load(task: &Task, server: Server, publication: &Publication) -> Result<Self> {
        let saved = read_saved(&task.client, &task.row.source).await?;
        let all = saved.iter().map(|(name, json)| Target::from_json(name.clone(), json)).collect::<Result<Vec<_>>>()?;
        let (targets, retired): (Vec<_>, _) = all.into_iter().partition(Target::is_published);
        Ok(Self {
            server,
            catalog: Catalog { publication: publication.clone(), options: task.row.definition.options.clone() },
            schema: task.row.definition.target.concat(),
            targets: targets.into_iter().map(|target| (target.upstream.oid, target)).collect(),
            retired,
            in_repair: BTreeSet::new(),
            saved,
            is_changed: true,
            relations: HashMap::new(),
            described: Vec::new(),
            transaction: 0,
            pending_bytes: 0,
            checked_to: Lsn(0),
            may_be_outdated: true,
        })
    }

    /// Makes all copies stale. Oids of `another_system` mean other tables, so its copies are matched by their names.
    pub(super) fn doubt_all(&mut self, another_system: bool) {
        self.targets.values_mut().for_each(|target| target.doubt("the source is being synchronized".to_owned()));
        if another_system {
            let all = std::mem::take(&mut self.targets).into_values();
            self.retired.extend(all.filter(Target::has_copy).map(Target::retire));
            self.retired.iter_mut().for_each(|target| target.upstream.oid = 0);
        }
    }

    /// Writes what has changed about the copies into the task's transaction.
    pub(super) async fn save(&mut self, task: &Task) -> Result<()> {
        if !std::mem::take(&mut self.is_changed) {
            return Ok(());
        }
        let all = self.targets.values().chain(&self.retired);
        let new = BTreeMap::from_iter(all.map(|target| (target.name.clone(), target.to_json())));
        let outdated = self.saved.iter().filter(|(name, json)| new.get(*name) != Some(json));
        let names = Vec::from_iter(outdated.map(|(name, _)| literal(name))).join(", ");
        if !names.is_empty() {
            let sql = format!("DELETE FROM raftduck_sources.tables WHERE source = $1 AND name IN ({names})");
            task.transaction().await?.execute(&sql, &[&task.row.source]).await?;
        }
        let rows = new.iter().filter(|(name, json)| self.saved.get(*name) != Some(json));
        let line = |(name, json)| json!({"source": task.row.source, "name": name, "upstream": json}).to_string() + "\n";
        task.append("tables", String::from_iter(rows.map(line)).into_bytes()).await?;
        self.saved = new;
        Ok(())
    }

    pub(super) fn describe(&mut self, relation: Relation) {
        self.described.push(relation);
        self.may_be_outdated = true;
    }

    /// The change of a partition that is published through its root follows the descriptions of both.
    fn take_descriptions(&mut self, commit: Lsn, changed: Option<u32>) {
        for relation in std::mem::take(&mut self.described) {
            let Some(root) = changed.filter(|root| *root != relation.oid) else {
                self.targets
                    .get_mut(&relation.oid)
                    .into_iter()
                    .flat_map(|it| &mut it.applier)
                    .for_each(|it| it.places = None);
                self.relations.insert(relation.oid, relation);
                continue;
            };
            let owners =
                self.targets.iter().filter(|(oid, it)| **oid != root && it.upstream.leaves.contains_key(&relation.oid));
            for oid in Vec::from_iter(owners.map(|(oid, _)| *oid)) {
                if self.applier(oid, commit).is_some() {
                    self.doubt(oid, "it has been a partition");
                }
            }
            if let Some(Target { applier: Some(applier), status, .. }) = self.targets.get_mut(&root) {
                applier.partitions.extend((commit >= applier.copied_at).then_some((relation.oid, self.transaction)));
                if commit >= applier.copied_at && !applier.has_identity(&relation, &status.earlier) {
                    self.doubt(root, "a partition has had another replica identity");
                }
            }
        }
    }

    /// None if the table is not known, or its copy does not need the changes of this commit.
    fn applier(&mut self, oid: u32, commit: Lsn) -> Option<&mut Applier> {
        self.targets.get_mut(&oid)?.applier.as_mut().filter(|applier| commit >= applier.copied_at)
    }

    pub(super) fn doubt(&mut self, oid: u32, cause: &str) {
        if let Some(target) = self.targets.get_mut(&oid) {
            target.doubt(cause.to_owned());
            self.is_changed = true;
        }
    }

    pub(super) async fn change(&mut self, task: &mut Task, commit: Lsn, change: &RowChange) -> Result<()> {
        self.take_descriptions(commit, Some(change.table));
        if self.applier(change.table, commit).is_some_and(|applier| applier.places.is_none())
            && self.find_places(change.table, commit).is_none()
        {
            Box::pin(self.compare(task, commit)).await?;
            self.find_places(change.table, commit);
        }
        match self.applier(change.table, commit).map(|applier| applier.add(change, commit)) {
            Some(Ok(bytes)) => self.pending_bytes += bytes,
            Some(Err(cause)) => self.doubt(change.table, cause),
            None => {}
        }
        if self.pending_bytes >= BATCH_BYTES { Box::pin(self.flush(task)).await } else { Ok(()) }
    }

    pub(super) fn lose_change(&mut self, commit: Lsn, table: u32) {
        self.take_descriptions(commit, Some(table));
        if self.applier(table, commit).is_some() {
            self.doubt(table, "a change was too large to be read");
        }
    }

    fn find_places(&mut self, oid: u32, commit: Lsn) -> Option<()> {
        let (Target { upstream, status, applier, .. }, relation) =
            (self.targets.get_mut(&oid)?, self.relations.get(&oid)?);
        let (applier, earlier) =
            (applier.as_mut()?, if commit < status.altered_at { &status.earlier[..] } else { &[] });
        (upstream.is_partitioned || applier.has_identity(relation, earlier)).then_some(())?;
        applier.describe(relation, &[&upstream.columns, earlier])
    }

    /// The new file of the table will make it stale. Until the catalog shows that, its copy has the right rows.
    pub(super) async fn truncate(&mut self, task: &Task, commit: Lsn, tables: &[u32]) -> Result<()> {
        self.take_descriptions(commit, None);
        for oid in tables {
            if let Some(applier) = self.applier(*oid, commit) {
                applier.pending.clear();
                let sql = format!("DELETE FROM {}", applier.sink.table.qualified_name().sql());
                let client = task.transaction().await?;
                let savepoint = client.savepoint().await?;
                if let Err(problem) = savepoint.end(client.execute(&sql, &[]).await).await? {
                    self.doubt(*oid, &problem.body().detail);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, task: &mut Task) -> Result<()> {
        for target in self.targets.values_mut().filter(|target| target.applier.is_some()) {
            target.flush(task).await?;
            self.is_changed |= target.applier.is_none();
        }
        self.pending_bytes = 0;
        Ok(())
    }

    /// Reads the catalog, and follows its changes. The stream is at `position`. Returns how long the reading took.
    pub(super) async fn compare(&mut self, task: &mut Task, position: Lsn) -> Result<Duration> {
        let (before, began) = (slot::end_of_wal(&mut self.server).await?, Instant::now());
        let tables = self.catalog.tables(&mut self.server).await?;
        let (took, after) = (began.elapsed(), slot::end_of_wal(&mut self.server).await?);
        self.retire_all_but(task, &tables).await?;
        let wanted = HashMap::<_, _>::from_iter(tables.iter().map(|it| (it.local_name().to_ascii_lowercase(), it.oid)));
        for mut table in tables {
            let oid = table.oid;
            let mut target = self.targets.remove(&oid).unwrap_or_else(|| self.admit(&table));
            self.catalog.keep_text_columns(&mut table, &target.upstream);
            let loses_name = wanted.get(&target.name.to_ascii_lowercase()).is_some_and(|heir| *heir != oid)
                && !target.name.eq_ignore_ascii_case(&table.local_name());
            if loses_name && table.columns != target.upstream.columns {
                // Its views stay with the name, so its columns are renamed only once it has another.
                target.doubt("it was altered, and another table has got its name".to_owned());
            }
            let followed = self.follow(task, &mut target, table, position..after).await;
            self.targets.insert(oid, target);
            followed?;
        }
        self.check_copies(task).await?;
        if self.is_changed {
            self.assign_names(task).await?;
            self.check_copies(task).await?;
        }
        (self.checked_to, self.may_be_outdated) = (before, false);
        Ok(took)
    }

    async fn retire_all_but(&mut self, task: &mut Task, tables: &[PublishedTable]) -> Result<()> {
        let is_gone =
            |oid: &u32| tables.binary_search_by_key(oid, |it| it.oid).is_err() && !self.in_repair.contains(oid);
        for (_, mut target) in Vec::from_iter(self.targets.extract_if(.., |oid, _| is_gone(oid))) {
            target.flush(task).await?;
            self.retired.extend(target.has_copy().then(|| target.retire()));
            self.is_changed = true;
        }
        Ok(())
    }

    /// A table that returns to the publication gets its copy back.
    fn admit(&mut self, table: &PublishedTable) -> Target {
        self.is_changed = true;
        let Some(place) = self.retired.iter().position(|it| it.upstream.oid == table.oid) else {
            return Target::new(table.clone());
        };
        let mut target = self.retired.swap_remove(place);
        target.doubt("it has been out of the publication".to_owned());
        target
    }

    /// `unread` is the part of the stream in which the table has changed, if it has.
    async fn follow(
        &mut self,
        task: &mut Task,
        target: &mut Target,
        table: PublishedTable,
        unread: Range<Lsn>,
    ) -> Result<()> {
        let seen = target.applier.as_mut().map(|applier| std::mem::take(&mut applier.partitions)).unwrap_or_default();
        let unwatched = || drift::of_absence(&target.upstream, &table).filter(|_| self.checked_to == Lsn(0));
        let passing = drift::of_changed_partitions(&table, &seen).or_else(unwatched).map(str::to_owned);
        if table == target.upstream && passing.is_none() {
            return Ok(());
        }
        self.is_changed = true;
        let is_altered = table.columns != target.upstream.columns;
        let is_altered_twice = is_altered && unread.start < target.status.altered_at;
        let twice = || is_altered_twice.then(|| "its columns were altered several times".to_owned());
        if let Some(cause) = drift::doubt(&target.upstream, &table).or(passing).or_else(twice) {
            target.doubt(cause);
        }
        target.flush(task).await?;
        let earlier = std::mem::replace(&mut target.upstream, table).columns;
        if target.failures > 0 {
            // The change may be the remedy.
            target.repair_at = Instant::now();
        }
        if target.needs_repair() {
            return Ok(());
        }
        if is_altered {
            let client = task.transaction().await?;
            let savepoint = client.savepoint().await?;
            let fitted = schema::fit(client, &self.qualified(&target.name), Some(&earlier), &target.upstream).await;
            match savepoint.end(fitted).await? {
                Ok(table) => {
                    target.applier.iter_mut().for_each(|applier| applier.sink.table = table.clone());
                    target.status.definition.iter_mut().for_each(|(version, _)| *version = table.version);
                }
                Err(error) => {
                    target.doubt(error.to_string());
                    return Ok(());
                }
            }
            let status = &mut target.status;
            (status.columns, status.earlier, status.altered_at) =
                (Some(target.upstream.columns.clone()), earlier, unread.end);
        }
        Ok(())
    }

    /// Notices copies that were dropped or altered here, and gives the others' changes their present tables.
    async fn check_copies(&mut self, task: &mut Task) -> Result<()> {
        let own = task.client.session.catalog().await?;
        let copy_of = |name: &str| own.table_named(&QualifiedName::new(self.schema.as_str(), name));
        let retired = self.retired.len();
        self.retired.retain(|target| copy_of(&target.name).is_some());
        self.is_changed |= self.retired.len() < retired;
        let unused = self.catalog.unused_text_columns(&Vec::from_iter(self.targets.values().map(|it| &it.upstream)));
        for target in self.targets.values_mut().filter(|it| !self.in_repair.contains(&it.upstream.oid)) {
            let table = copy_of(&target.name).filter(|_| target.has_copy());
            let is_same = |applier: &Applier| table == Some(&*applier.sink.table);
            if !self.is_changed
                && (target.applier.as_ref().is_some_and(is_same)
                    || target.needs_repair() && table.is_some() == target.has_copy())
            {
                continue;
            }
            self.is_changed = true;
            target.attach(table);
            let prefix = format!("{}.", target.upstream.local_name().to_ascii_lowercase());
            let of_table = unused.iter().filter(|(named, _)| named.to_ascii_lowercase().starts_with(&prefix));
            target.status.warnings.extend(of_table.map(|(_, warning)| warning.clone()));
            let expiring = table.filter(|table| table.retention().is_some());
            let histories =
                own.materialized_views().filter(|view| expiring.is_some_and(|it| view.keeps_history_of(it)));
            // A repair cannot tell which of the upstream's expired rows a history has counted.
            target.status.warnings.extend(histories.map(|view| {
                format!("view {} misses rows that are past the retention when a repair finds them", view.object.name)
            }));
        }
        Ok(())
    }

    /// The copies that are due for a repair. Those that have failed come last.
    pub(super) fn due(&self) -> Vec<&Target> {
        let due = self.targets.values().filter(|it| it.needs_repair() && it.repair_at <= Instant::now());
        let mut due = Vec::from_iter(due);
        due.sort_by_key(|target| target.failures);
        due
    }

    /// Takes over copies that were repaired at a position before or after `position`, which all others have.
    pub(super) fn resume(&mut self, repaired: Vec<(PublishedTable, Applier)>, position: Lsn) {
        for applier in self.targets.values_mut().filter_map(|target| target.applier.as_mut()) {
            (applier.copied_at, applier.places) = (applier.copied_at.max(position), None);
        }
        for (upstream, applier) in repaired {
            if let Some(target) = self.targets.get_mut(&upstream.oid) {
                target.upstream = upstream;
                target.resume(applier);
            }
        }
        self.relations.clear();
        self.described.clear();
    }
}
