//! Changes of a table's columns.

use serde::{Deserialize, Serialize};

use super::validate::{check_column_name, check_columns};
use crate::reply::MetaError;
use crate::table::{Column, Table};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableChange {
    /// The new column becomes the last one.
    AddColumn { column: Column, if_not_exists: bool },
}

impl Table {
    /// The table after the change, which is the same if there is nothing to do.
    pub fn altered(mut self, change: TableChange) -> Result<Self, MetaError> {
        let TableChange::AddColumn { column, if_not_exists } = change;
        if self.column(&column.name).is_some() {
            return if if_not_exists {
                Ok(self)
            } else {
                Err(MetaError::ColumnExists { table: self.name, column: column.name })
            };
        }
        check_columns(self.columns.len() + 1)?;
        check_column_name(&column.name).map_err(MetaError::invalid)?;
        if !column.nullable && column.default.is_none() {
            let reason =
                format!("column {:?} is NOT NULL, so it needs a DEFAULT for the rows that are there", column.name);
            return Err(MetaError::Invalid { reason });
        }
        self.columns.push(column);
        self.version.0 += 1;
        Ok(self)
    }
}
