//! Finds the columns of a set of files.

use std::collections::HashSet;

use raftduck_duckdb::RemoteFiles;
use raftduck_model::{Column, ColumnType, limits};

use crate::options::Format;
use crate::partitions::constants;
use crate::set::{FileSet, Schema};
use crate::{parquet, text};

/// Returns the [`Schema`] as JSON.
pub(crate) fn inspect(set: &[u8], remote: RemoteFiles) -> Result<Vec<u8>, String> {
    let set = FileSet::parse(set)?;
    let schema = schema(&set, &remote).map_err(|error| set.disclosed(error))?;
    serde_json::to_vec(&schema).map_err(|error| error.to_string())
}

fn schema(set: &FileSet, remote: &RemoteFiles) -> Result<Schema, String> {
    let constants = constants(set)?;
    let found = match set.options.format {
        Format::Parquet => parquet::inspect(set, remote)?,
        Format::Csv | Format::Json => text::inspect(set, remote)?,
    };
    let mut columns = found.stored.clone();
    for constant in constants {
        let is_filename = |column: &Column| set.options.filename.iter().any(|it| it.eq_ignore_ascii_case(&column.name));
        match columns.iter_mut().find(|column| column.name.eq_ignore_ascii_case(&constant.column.name)) {
            Some(taken) if is_filename(taken) => {
                return Err(format!("the files have a column {:?}: set filename = 'another name'", taken.name));
            }
            // As in DuckDB, the directory's value counts.
            Some(stored) => stored.kind = constant.column.kind,
            None => columns.push(constant.column),
        }
    }
    check(&columns)?;
    Ok(Schema { columns, notes: if set.is_guarded { Vec::new() } else { found.notes }, ..found })
}

/// Fails unless a table could have these columns.
fn check(columns: &[Column]) -> Result<(), String> {
    if !(1..=limits::COLUMNS).contains(&columns.len()) {
        return Err(format!("the files have {} columns, and a table has 1 to {}", columns.len(), limits::COLUMNS));
    }
    let mut names = HashSet::new();
    for Column { name, kind, .. } in columns {
        if !(1..=limits::NAME_BYTES).contains(&name.len()) || name.contains('\0') {
            return Err(format!("the name of a column has 1 to {} bytes, and no NUL: {name:.300}", limits::NAME_BYTES));
        }
        if !names.insert(name.to_ascii_lowercase()) {
            return Err(format!("the files have two columns of the name {name:?}"));
        }
        // A file's structs may have duplicate or empty names, or nest too deeply.
        kind.to_string().parse::<ColumnType>().map_err(|error| format!("column {name:?}: {error}"))?;
    }
    Ok(())
}
