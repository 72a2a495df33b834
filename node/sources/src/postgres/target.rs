//! What is known about the copy of one table.

use std::time::Duration;

use jiff::Timestamp;
use raftduck_model::{SchemaVersion, Table};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::apply::Applier;
use super::catalog::PublishedTable;
use super::column::Column;
use super::pgoutput::Lsn;
use crate::error::{Error, Result};
use crate::task::Task;

const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// After a failed repair, the upstream is left alone for at least so many times as long.
const REST_FACTOR: u32 = 10;

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// There is no copy yet.
    Copying,
    #[default]
    Current,
    /// It gets all changes that the upstream sends, but those are not all.
    Partial,
    /// It gets all changes, but a verification has found other rows.
    Differs,
    /// It gets no changes until it is repaired.
    Stale,
    Unpublished,
}

/// It is stored as JSON: add fields, and never rename one.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub state: State,
    pub cause: Option<String>,
    /// Since when it lacks changes.
    pub stale_since: Option<Timestamp>,
    pub warnings: Vec<String>,
    /// The upstream's columns to which those of the copy were last fitted.
    pub columns: Option<Vec<Column>>,
    /// Its columns before they were last altered. Changes that were committed before `altered_at` may have them so.
    pub earlier: Vec<Column>,
    pub altered_at: Lsn,
    /// The copy's [`Table::version`] and [`Table::relaxations`] when it last had all rows. They also tell of a change that
    /// was undone before the source looked, or while it did not run.
    pub definition: Option<(SchemaVersion, u64)>,
}

pub(super) struct Target {
    /// That of the copy.
    pub name: String,
    /// As it was last read.
    pub upstream: PublishedTable,
    pub status: Status,
    /// None unless it gets changes.
    pub applier: Option<Applier>,
    /// The repairs that have failed in a row.
    pub failures: u32,
    pub repair_at: Instant,
}

impl Target {
    pub(super) fn new(upstream: PublishedTable) -> Self {
        let status = Status { state: State::Copying, stale_since: Some(Timestamp::now()), ..Status::default() };
        Self { name: String::new(), upstream, status, applier: None, failures: 0, repair_at: Instant::now() }
    }

    /// Earlier releases store no status, and NULL for a table that has left the publication.
    pub(super) fn from_json(name: String, json: &Value) -> Result<Self> {
        let damaged = |error| Error::fatal(error).at(format!("the record of table {name} is damaged"));
        let upstream = Option::<PublishedTable>::deserialize(json).map_err(damaged)?;
        let status = match (Option::deserialize(&json["copy"]).map_err(damaged)?, &upstream) {
            (Some(status), _) => status,
            (None, Some(upstream)) => Status { columns: Some(upstream.columns.clone()), ..Status::default() },
            (None, None) => Status { state: State::Unpublished, ..Status::default() },
        };
        let mut target = Self { name, status, ..Self::new(upstream.unwrap_or_default()) };
        if let Some(version) = json["own_publication_version"].as_str() {
            version.clone_into(&mut target.upstream.publication_version);
        }
        Ok(target)
    }

    pub(super) fn to_json(&self) -> Value {
        let mut json = json!(self.upstream);
        json["copy"] = json!(self.status);
        if self.needs_repair() {
            // An earlier release knows no states, but copies a table again whose publication has changed.
            json["own_publication_version"] = std::mem::replace(&mut json["publication_version"], json!(""));
        }
        json
    }

    pub(super) fn has_copy(&self) -> bool {
        self.status.state != State::Copying
    }

    pub(super) fn is_published(&self) -> bool {
        self.status.state != State::Unpublished
    }

    pub(super) fn needs_repair(&self) -> bool {
        matches!(self.status.state, State::Copying | State::Stale)
    }

    /// Stops applying changes, until a repair has made the copy equal to its upstream.
    pub(super) fn doubt(&mut self, cause: String) {
        if !self.needs_repair() {
            let Status { warnings, columns, .. } = std::mem::take(&mut self.status);
            let (cause, stale_since) = (Some(cause), Some(Timestamp::now()));
            self.status = Status { state: State::Stale, cause, stale_since, warnings, columns, ..Status::default() };
            self.applier = None;
        }
    }

    /// Notes that a repair has failed after this time.
    pub(super) fn fail(&mut self, error: &Error, took: Duration) {
        let backoff = MAX_BACKOFF.min(FIRST_BACKOFF * (1 << self.failures.min(16)));
        (self.failures, self.repair_at) = (self.failures + 1, Instant::now() + backoff.max(took * REST_FACTOR));
        self.status.cause = Some(error.to_string());
    }

    /// Notes that the copy has the rows and the columns of its upstream.
    pub(super) fn resume(&mut self, applier: Applier) {
        let (columns, definition) = (Some(self.upstream.columns.clone()), Some(definition_of(&applier.sink.table)));
        self.status = Status { columns, definition, ..Status::default() };
        (self.applier, self.failures) = (Some(applier), 0);
    }

    pub(super) fn is_comparable(&self) -> bool {
        matches!(self.status.state, State::Current | State::Differs)
    }

    /// Writes its pending changes. If they are refused, a repair will find out whether that lasts.
    pub(super) async fn flush(&mut self, task: &mut Task) -> Result<()> {
        let Some(applier) = &mut self.applier else { return Ok(()) };
        match applier.flush(task).await {
            Err(Error::Invalid(cause) | Error::Fatal(cause) | Error::Locked(cause)) => self.doubt(cause),
            written => written?,
        }
        Ok(())
    }

    pub(super) fn retire(self) -> Self {
        let cause = Some("it was dropped, or has left the publication".to_owned());
        let status = Status { state: State::Unpublished, cause, columns: self.status.columns, ..Status::default() };
        Self { status, applier: None, failures: 0, ..self }
    }

    /// Makes the copy of another table its own. Columns of the same name and type stay as they are.
    pub(super) fn take_over(&mut self, retired: Self) {
        let number =
            |old: &Column| self.upstream.columns.iter().find(|it| it.name == old.name).map_or(0, |it| it.number);
        let renumbered =
            |columns: Vec<Column>| columns.into_iter().map(|old| Column { number: number(&old), ..old }).collect();
        self.status.columns = retired.status.columns.map(renumbered);
        (self.name, self.status.state) = (retired.name, State::Stale);
        self.status.cause = Some("it has taken the place of another table".to_owned());
    }

    /// Goes on with the copy as it is now, or without one.
    pub(super) fn attach(&mut self, copy: Option<&Table>) {
        let old = self.applier.take();
        match copy {
            None if self.has_copy() => *self = Self { name: self.name.clone(), ..Self::new(self.upstream.clone()) },
            Some(table) if !self.needs_repair() => {
                let is_same = *self.status.definition.get_or_insert(definition_of(table)) == definition_of(table)
                    && old.as_ref().is_none_or(|old| has_same_rows(&old.sink.table, table));
                let (copied_at, pending, partitions) =
                    old.map(|it| (it.copied_at, it.pending, it.partitions)).unwrap_or_default();
                self.applier = Applier::new(&self.upstream, table.clone().into(), copied_at).filter(|_| is_same);
                match (&mut self.applier, self.upstream.omission()) {
                    (None, _) => self.doubt("its copy was altered here".to_owned()),
                    (Some(applier), omission) => {
                        (applier.pending, applier.partitions) = (pending, partitions);
                        if omission.is_some() {
                            (self.status.state, self.status.cause) = (State::Partial, omission);
                        }
                    }
                }
            }
            _ => {}
        }
        let kind_of = |column: &Column| match copy.and_then(|table| table.column(&column.name)) {
            Some((_, own)) => own.kind.to_string(),
            None => column.local_type(),
        };
        self.status.warnings = self.upstream.warnings(&self.name, kind_of);
    }

    /// What an admin has to look at, if anything.
    pub(super) fn trouble(&self) -> Option<String> {
        let cause = self.status.cause.as_ref().filter(|_| self.failures > 0 || self.is_comparable())?;
        let origin = self.upstream.origin();
        Some(if cause.starts_with(&origin) { cause.clone() } else { format!("{origin}: {cause}") })
    }
}

fn definition_of(table: &Table) -> (SchemaVersion, u64) {
    (table.version, table.relaxations)
}

/// Whether a change of a copy's definition has left its rows as they have to be. Below level 10, no relaxation is counted.
fn has_same_rows(old: &Table, new: &Table) -> bool {
    old.id == new.id && !new.may_keep_more_than(old)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::drift;

    /// As 343a1d38 has stored it.
    const RELEASED: &str = r#"{"columns": [{"base": null, "declared": [23, -1], "is_prefilled": false, "is_text": false,
        "labels": {}, "name": "a", "number": 1, "version": "752"}], "filter": null, "has_full_identity": true,
        "is_partitioned": false, "key": [], "leaves": {"16401": {"file": 16401, "was_attached": false}}, "membership": 16404,
        "name": "k", "oid": 16401, "publication_version": "752", "schema": "public"}"#;

    fn released() -> Target {
        Target::from_json("k".to_owned(), &serde_json::from_str(RELEASED).unwrap()).unwrap()
    }

    #[test]
    fn the_records_of_the_last_release_are_read() {
        let Target { upstream, status, .. } = released();
        assert_eq!((status.state, upstream.identity()[0].name.as_str()), (State::Current, "a"));
        assert_eq!(status.columns, Some(upstream.columns));
        assert!(!Target::from_json("gone".to_owned(), &Value::Null).unwrap().is_published());
    }

    #[test]
    fn a_stale_copy_stays_so_and_looks_changed_to_the_last_release() {
        let mut target = released();
        target.doubt("why".to_owned());
        let json = target.to_json();
        let read = Target::from_json("k".to_owned(), &json).unwrap();
        assert_eq!((read.status.state, &read.upstream), (State::Stale, &target.upstream));
        assert!(drift::doubt(&PublishedTable::deserialize(&json).unwrap(), &target.upstream).is_some());
    }
}
