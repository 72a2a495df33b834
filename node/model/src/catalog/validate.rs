//! The rules and limits of names and definitions.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde::Serialize;

use super::Catalog;
use super::object::ObjectKind;
use crate::feature::Feature;
use crate::limits;
use crate::name::QualifiedName;
use crate::reply::MetaError;
use crate::table::{Constraint, Distribution, HIDDEN_COLUMNS, Table};

impl Catalog {
    /// Checks that a new object of this kind can have the name.
    pub fn check_vacant(&self, kind: ObjectKind, name: &QualifiedName) -> Result<(), MetaError> {
        if !self.has_schema(&name.schema) {
            return Err(MetaError::NoSuchSchema { name: name.schema.to_string() });
        }
        match self.occupant(kind, name) {
            None => check_name(&kind.to_string(), &name.name).map_err(MetaError::invalid),
            Some(ObjectKind::Table) => Err(MetaError::TableExists { name: name.to_string() }),
            Some(ObjectKind::View) => Err(MetaError::ViewExists { name: name.to_string() }),
            Some(kind) => Err(MetaError::invalid(format!("{kind} {:?} exists already", name.to_string()))),
        }
    }

    /// The error for a name that no object of this kind has.
    pub fn missing(&self, kind: ObjectKind, name: &QualifiedName) -> MetaError {
        if !self.has_schema(&name.schema) && !name.schema.is_temporary() {
            return MetaError::NoSuchSchema { name: name.schema.to_string() };
        }
        match (self.occupant(kind, name), name.to_string()) {
            (Some(other), name) => MetaError::invalid(format!("{name:?} is a {other}, not a {kind}")),
            (None, name) if kind == ObjectKind::Table => MetaError::NoSuchTable { name },
            (None, name) => MetaError::invalid(format!("there is no {kind} {name:?}")),
        }
    }

    /// The view of this name. Fails for a materialized one, which has other options.
    pub fn plain_view(&self, name: &QualifiedName) -> Result<&super::Object, MetaError> {
        let object = self.object(ObjectKind::View, name).ok_or_else(|| self.missing(ObjectKind::View, name))?;
        if self.materialized_views().any(|view| view.object.id == object.id) {
            return Err(MetaError::invalid(format!("{:?} is a materialized view, not a view", name.to_string())));
        }
        Ok(object)
    }

    pub(super) fn check_object_count(&self) -> Result<(), MetaError> {
        let most = limits::OBJECTS;
        if self.schemas.len() + self.objects.len() < most {
            return Ok(());
        }
        let reason =
            format!("a cluster has at most {most} schemas, views, macros, sequences and types: drop one first");
        Err(MetaError::Invalid { reason })
    }

    /// The size of all definitions, without those of dropped tables.
    pub(super) fn bytes(&self) -> usize {
        let objects = self.objects.iter().map(|object| json_bytes(&**object));
        self.tables
            .values()
            .map(Table::definition_bytes)
            .chain(objects)
            .chain(self.schemas.iter().map(json_bytes))
            .sum()
    }

    /// Checks the size of a definition, which has to fit into one log entry, and of all definitions, which have to fit
    /// into one message to stores and gateways. `replaced` is the size of the definition that it replaces.
    pub(super) fn check_bytes(
        &self,
        kind: impl Display,
        name: &str,
        bytes: usize,
        replaced: usize,
    ) -> Result<(), MetaError> {
        let most = limits::DEFINITION_BYTES;
        if bytes > most {
            return Err(MetaError::invalid(format!(
                "the definition of {kind} {name:?} would take {bytes} bytes, {most} at most: shorten defaults, types or \
                 names, or make two {kind}s"
            )));
        }
        let (all, most) = (self.bytes() + bytes - replaced, limits::CATALOG_BYTES);
        if all > most {
            return Err(MetaError::invalid(format!(
                "the definitions of all tables together would take {all} bytes, {most} at most: drop a table first"
            )));
        }
        Ok(())
    }
}

pub(super) fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

pub(super) fn check_new_table(table: &Table, level: u32) -> Result<(), MetaError> {
    check_columns(table.columns.len())?;
    check_table(table).map_err(MetaError::invalid)?;
    match table.distribution {
        Distribution::Random if !Feature::RandomDistribution.is_at(level) => {
            Err(MetaError::invalid("a table needs a partition key until the cluster's level is raised to 2"))
        }
        Distribution::Replicated if !Feature::ReplicatedTables.is_at(level) => {
            Err(MetaError::invalid("WITH (replicated) begins with level 7: `raftduck finalise` raises the cluster's"))
        }
        _ => Ok(()),
    }
}

/// Rows with the same primary key have to meet in one partition.
fn check_primary_key(table: &Table) -> Result<(), String> {
    let (name, positions) = (&table.name, BTreeSet::from_iter(table.primary_key_positions()));
    if positions.len() < table.primary_key.len() || positions.iter().any(|position| table.columns[*position].nullable) {
        return Err(format!("the primary key of table {name:?} takes different columns, which are NOT NULL"));
    }
    if positions.is_empty() || table.is_replicated() || table.key().is_some_and(|key| positions.contains(&key)) {
        Ok(())
    } else {
        Err(format!("the primary key of table {name:?} has to include its partition key"))
    }
}

pub(super) fn check_constraints(table: &Table) -> Result<(), String> {
    table.check_tiering()?;
    let mut names = BTreeSet::new();
    for constraint @ Constraint { name, columns, .. } in &table.constraints {
        check_name("constraint", name)?;
        if !names.insert(name.to_ascii_lowercase()) {
            return Err(format!("constraint {name:?} exists already"));
        }
        if constraint.positions(table).len() < columns.len() {
            return Err(format!("a column of constraint {name:?} was dropped"));
        }
    }
    Ok(())
}

pub(super) fn check_columns(columns: usize) -> Result<(), MetaError> {
    if columns <= limits::COLUMNS { Ok(()) } else { Err(MetaError::TooManyColumns { columns, limit: limits::COLUMNS }) }
}

pub(super) fn check_table(table: &Table) -> Result<(), String> {
    let Table { name, columns, .. } = table;
    let mut names = BTreeSet::new();
    for column in columns {
        check_column_name(&column.name)?;
        if !names.insert(column.name.to_ascii_lowercase()) {
            return Err(format!("table {name:?} has two columns {:?}", column.name));
        }
    }
    if columns.is_empty() {
        return Err(format!("table {name:?} has no columns"));
    }
    check_primary_key(table)?;
    check_constraints(table)?;
    let Some(key) = table.key() else { return Ok(()) };
    match columns.get(key) {
        None => Err(format!("table {name:?} has no column {key} to partition by")),
        Some(column) if !column.kind.is_key() => Err(format!(
            "table {name:?} cannot be partitioned by {:?}, which is {}: a key is an integer, VARCHAR, UUID, DATE, \
             TIMESTAMP or BOOLEAN",
            column.name, column.kind
        )),
        Some(_) => Ok(()),
    }
}

pub(super) fn check_column_name(name: &str) -> Result<(), String> {
    check_name("column", name)?;
    if HIDDEN_COLUMNS.iter().any(|hidden| hidden.eq_ignore_ascii_case(name)) {
        Err(format!("a column cannot be named {name:?}: the name is reserved"))
    } else {
        Ok(())
    }
}

pub(super) fn check_name(what: &str, name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > limits::NAME_BYTES || name.contains('\0') {
        return Err(format!(
            "a {what}'s name has 1 to {} bytes and no NUL, this one has {}",
            limits::NAME_BYTES,
            name.len()
        ));
    }
    Ok(())
}
