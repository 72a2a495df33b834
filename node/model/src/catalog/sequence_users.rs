//! The sequences of a catalog, which it keeps for as long as defaults call them.

use std::sync::Arc;

use super::Catalog;
use super::object::{Definition, Object};
use super::sequence::{NextValues, Sequence};
use crate::reply::MetaError;
use crate::table::Table;

impl Catalog {
    pub fn sequences(&self) -> impl Iterator<Item = (&Object, &Sequence)> {
        self.objects.iter().filter_map(|object| match &object.definition {
            Definition::Sequence(sequence) => Some((&**object, sequence)),
            _ => None,
        })
    }

    pub fn set_next_values(&mut self, values: &NextValues) {
        for object in &mut self.objects {
            if let Some(next) = values.get(&object.id)
                && let Definition::Sequence(sequence) = &mut Arc::make_mut(object).definition
            {
                sequence.next = *next;
            }
        }
    }

    /// Fails if the object is a sequence that one of the tables for which `counts` holds has in a default.
    pub(super) fn check_unused(&self, object: &Object, counts: impl Fn(&Table) -> bool) -> Result<(), MetaError> {
        let Definition::Sequence(_) = object.definition else { return Ok(()) };
        let call = Sequence::call(&object.name);
        match self.tables.values().find(|table| counts(table) && defaults(table).any(|sql| sql.contains(&call))) {
            None => Ok(()),
            Some(table) => Err(MetaError::invalid(format!(
                "table {:?} depends on sequence {:?}: drop the table or its default first",
                table.name, object.name.name
            ))),
        }
    }

    /// Drops the sequences of SERIAL and IDENTITY columns that are gone, and that UNDROP cannot bring back.
    pub(super) fn drop_orphaned_sequences(&mut self) {
        let tables = self.tables.values().chain(self.dropped.iter().map(|dropped| &dropped.table));
        let all: String = tables.flat_map(defaults).collect();
        self.objects.retain(|object| {
            !matches!(object.definition, Definition::Sequence(Sequence { is_owned: true, .. }))
                || all.contains(&Sequence::call(&object.name))
        });
    }
}

fn defaults(table: &Table) -> impl Iterator<Item = &str> {
    table.columns.iter().filter_map(|column| column.default_expression.as_deref())
}
