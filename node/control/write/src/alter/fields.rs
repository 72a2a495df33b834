//! The type of a column after a struct in it gains or loses a field. DuckDB casts structs by their fields' names.

use raftduck_model::{Column, ColumnType};
use raftduck_query::StatementError;

type Fields = Vec<(String, ColumnType)>;

pub(super) fn add(
    column: &Column,
    path: &[String],
    kind: ColumnType,
    if_not_exists: bool,
) -> Result<ColumnType, StatementError> {
    edit(column, path, |fields, name| {
        match position(fields, name) {
            None => fields.push((name.to_owned(), kind)),
            Some(_) if if_not_exists => {}
            Some(_) => return Err("exists already"),
        }
        Ok(())
    })
}

pub(super) fn remove(column: &Column, path: &[String], if_exists: bool) -> Result<ColumnType, StatementError> {
    edit(column, path, |fields, name| {
        match position(fields, name) {
            Some(_) if fields.len() == 1 => return Err("is the only one of its struct"),
            Some(position) => drop(fields.remove(position)),
            None if if_exists => {}
            None => return Err("does not exist"),
        }
        Ok(())
    })
}

/// Calls `change` with the path's last name, and the struct that the others lead to.
fn edit(
    column: &Column,
    path: &[String],
    change: impl FnOnce(&mut Fields, &str) -> Result<(), &'static str>,
) -> Result<ColumnType, StatementError> {
    let mut kind = column.kind.clone();
    let changed = path.split_last().and_then(|(name, parents)| {
        match parents.iter().map(String::as_str).try_fold(&mut kind, child)? {
            ColumnType::Struct(fields) => Some(change(fields, name)),
            _ => None,
        }
    });
    let error =
        |why| StatementError::statement(format!("field {:?} of column {:?} {why}", path.join("."), column.name));
    changed.unwrap_or(Err("is not in a struct")).map(|()| kind).map_err(error)
}

fn child<'a>(kind: &'a mut ColumnType, name: &str) -> Option<&'a mut ColumnType> {
    match kind {
        ColumnType::Struct(fields) => position(fields, name).map(|position| &mut fields[position].1),
        ColumnType::List(item) | ColumnType::Array(item, _) if name.eq_ignore_ascii_case("element") => Some(item),
        ColumnType::Map(key, _) if name.eq_ignore_ascii_case("key") => Some(key),
        ColumnType::Map(_, value) if name.eq_ignore_ascii_case("value") => Some(value),
        _ => None,
    }
}

fn position(fields: &Fields, name: &str) -> Option<usize> {
    fields.iter().position(|(field, _)| field.eq_ignore_ascii_case(name))
}
