//! A set of files as a source of rows for DuckDB.

use std::sync::Arc;

use raftduck_duckdb::source_scan::{Scan, Source, SourceScan};
use raftduck_duckdb::sql::quoted;
use raftduck_duckdb::{OpenFiles, RemoteFiles};
use raftduck_model::bounds::Condition;
use raftduck_model::{Column, ColumnType, Table};
use raftduck_rows::arrow_schema;

use crate::options::Format;
use crate::parquet::ParquetScan;
use crate::selection::{Files, Selection};
use crate::set::FileSet;
use crate::text::TextScan;

/// `table` has some of the set's columns.
pub(crate) fn open(set: &[u8], table: &Table, remote: RemoteFiles) -> Result<OpenFiles, String> {
    // A query that only counts asks for the first column. So that is one which no file has to supply.
    let names = (0..).map(|number| format!("counted {number}"));
    let unused = names.into_iter().find(|name| table.column(name).is_none()).unwrap_or_default();
    let columns = [vec![Column::new(unused, ColumnType::Boolean)], table.columns.clone()].concat();
    let padded = Table { columns, ..table.clone() };
    let files = Arc::new(Files::new(FileSet::parse(set)?, &padded, remote)?);
    let scan = SourceScan::new(arrow_schema::of_table(&padded), Arc::new(FileSource(files)));
    let scan = scan.map_err(|error| error.to_string())?;
    let names = Vec::from_iter(table.columns.iter().map(|column| quoted(&column.name)));
    let select = format!("SELECT {} FROM ({})", names.join(", "), scan.select(&padded));
    Ok(OpenFiles { scan, select })
}

struct FileSource(Arc<Files>);

impl Source for FileSource {
    fn rows(&self) -> u64 {
        self.0.set.schema.rows
    }

    fn scan(&self, columns: &[usize], condition: &Condition) -> Result<Arc<dyn Scan>, String> {
        let selection = Arc::new(Selection::new(Arc::clone(&self.0), columns, condition)?);
        Ok(match self.0.set.options.format {
            Format::Parquet => Arc::new(ParquetScan::new(selection)),
            Format::Csv | Format::Json => Arc::new(TextScan::new(selection)),
        })
    }
}
