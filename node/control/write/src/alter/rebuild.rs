//! Replaces a locked table by a copy with another definition, where stores could not convert their rows in place.

use std::sync::Arc;

use raftduck_model::catalog::{CatalogOp, ObjectKind};
use raftduck_model::ident::quote;
use raftduck_model::table::{ColumnChange, ConstraintKind, Conversion};
use raftduck_model::{Distribution, Table};
use raftduck_query::{Execution, Snapshot, StatementError, StatementRequest};
use raftduck_sql::constraints::without_history;
use raftduck_wire::http::Consistency;

use super::DONE;
use crate::dml::create_table_as::temporary_name;
use crate::dml::insert_select::InsertSelect;
use crate::{ddl, definition};

pub(super) struct Rebuild<'a> {
    pub old: &'a Table,
    /// Columns that the old table lacks get their defaults.
    pub new: Table,
    /// The position of a column whose values are those of an expression.
    pub converted: Option<(usize, String)>,
    /// They create the sequences that only the new table uses.
    pub sequences: Vec<CatalogOp>,
}

impl<'a> Rebuild<'a> {
    pub(super) fn of(old: &'a Table) -> Self {
        Self { old, new: without_history(old), converted: None, sequences: Vec::new() }
    }

    pub(super) fn without_key(mut self) -> Self {
        self.new.primary_key.clear();
        self.new.constraints.retain(|constraint| constraint.kind != ConstraintKind::PrimaryKey);
        self
    }

    /// Drops a column of a key, or changes its type.
    pub(super) fn with_change(mut self, position: usize, change: ColumnChange) -> Result<Self, StatementError> {
        let name = &self.old.columns[position].name;
        definition::check_change(self.old, name, &change)?;
        if let ColumnChange::SetType { kind, conversion } = change {
            self.new.columns[position].kind = kind;
            self.converted = if let Conversion::Using(sql) = conversion { Some((position, sql)) } else { None };
            return Ok(self);
        }
        self = self.without_key();
        if self.new.key() == Some(position) {
            self.new.distribution = Distribution::Random;
        }
        self.new.version = raftduck_model::SchemaVersion(1);
        Ok(Self { new: without_history(&self.new.with_change(name, change)?), ..self })
    }

    pub(super) async fn run(self, work: Execution<'_>) -> Result<(), StatementError> {
        let Self { old, new, converted, sequences } = self;
        // The staged table's error would have its name.
        new.check_tiering().map_err(StatementError::Request)?;
        let mut table = ddl::create_table(work, sequences, Table { name: temporary_name(&old.name), ..new }).await?;
        let staged = table.qualified_name();
        // The rows have met these rules when they were written.
        table.constraints.clear();
        table.checks.clear();
        table.columns.iter_mut().for_each(|column| column.is_always_default = false);
        let (mut positions, mut items) = (Vec::new(), Vec::new());
        for (position, column) in table.columns.iter().enumerate() {
            if column.generated.is_none() && old.column(&column.name).is_some() {
                let converted = converted.as_ref().filter(|(at, _)| *at == position);
                items.push(converted.map_or_else(|| quote(&column.name).into_owned(), |(_, sql)| sql.clone()));
                positions.push(position);
            }
        }
        let query = &format!("SELECT {} FROM {}", items.join(", "), old.qualified_name().sql());
        // An older snapshot would lose rows.
        let (snapshot, consistency) = (Snapshot::Newest, Consistency::Linearizable);
        let asked = &StatementRequest { snapshot, consistency, ..work.asked.for_part(query) };
        let copy = InsertSelect { work: Execution { asked, ..work }, query };
        copy.write(Arc::new(table), &positions, None).await.map_err(|error| error.map_offset(|_| None))?;
        let kind = ObjectKind::Table;
        let swap = vec![
            CatalogOp::Drop { kind, name: old.qualified_name(), if_exists: false, keep_until: None },
            CatalogOp::Rename { kind, name: staged, to: old.name.clone() },
        ];
        ddl::apply(work, swap, DONE).await.map(drop)
    }
}
