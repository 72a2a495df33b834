//! Parses a query that reads files. Their columns are not in the catalog, and may differ for each statement.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_model::{Column, TableId};
use raftduck_sql::FileCall;

use super::Parsed;
use crate::files::in_place::ListedFiles;
use crate::{Execution, StatementError};

pub(super) type FileColumns = Vec<(FileCall, Vec<Column>)>;

impl Parsed {
    pub fn reads_files(&self) -> bool {
        !self.resolution.file_tables.is_empty()
    }
}

impl Execution<'_> {
    pub(super) async fn file_columns(self, parsed: &Parsed) -> Result<FileColumns, StatementError> {
        let mut columns = Vec::new();
        for files in &parsed.resolution.file_tables {
            columns.push((files.call.clone(), self.listed_files(&files.call).await?.columns.clone()));
        }
        Ok(columns)
    }

    pub(super) async fn files_of(self, parsed: &Parsed) -> Result<BTreeMap<TableId, Arc<ListedFiles>>, StatementError> {
        let mut listed = BTreeMap::new();
        for files in &parsed.resolution.file_tables {
            listed.insert(files.table, self.listed_files(&files.call).await?);
        }
        Ok(listed)
    }
}
