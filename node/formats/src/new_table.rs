//! The columns of a table that holds the rows of all files of a load.

use std::collections::HashMap;

use raftduck_model::{Column, ColumnType, SchemaVersion, Table, TableId, limits};

use crate::detect::infer::InferredType;
use crate::detect::{Detected, Guess};
use crate::error::IngestError;
use crate::options::ReadOptions;
use crate::partial_type::{DECIMAL_DIGITS, PartialType};

/// The columns in order of appearance.
#[derive(Default)]
pub struct NewTable {
    columns: Vec<(String, Guess)>,
    /// Positions by lower-case name.
    places: HashMap<String, usize>,
    keeps_zones: bool,
}

impl NewTable {
    /// One in which texts of times with an offset become `TIMESTAMPTZ`, and not the `TIMESTAMP` in UTC.
    pub fn with_zones() -> Self {
        Self { keeps_zones: true, ..Self::default() }
    }

    pub fn column_count(&self) -> usize {
        self.columns.len()
    }

    /// Takes the columns of a file.
    ///
    /// # Errors
    /// If the file states a type that has nothing in common with that of another.
    pub fn add(&mut self, file: &mut Detected) -> Result<(), IngestError> {
        for (name, guess) in std::mem::take(&mut file.columns) {
            let place = *self.places.entry(name.to_ascii_lowercase()).or_insert(self.columns.len());
            match self.columns.get_mut(place) {
                Some((_, known)) => {
                    known.merge(&guess);
                    known.stated = joined(&name, std::mem::take(&mut known.stated), guess.stated, known.is_long)?;
                }
                None if place < limits::COLUMNS => self.columns.push((name, guess)),
                None => {
                    let reason = format!("a table has at most {} columns", limits::COLUMNS);
                    return Err(IngestError::Unsupported { column: name, reason });
                }
            }
        }
        Ok(())
    }

    /// The table, without a partition key. Adds to `notes` what people should know about its types.
    pub fn finish(self, name: &str, options: &ReadOptions, notes: &mut Vec<String>) -> Result<Table, IngestError> {
        if let Some((name, _)) =
            options.given_types().find(|(name, _)| !self.places.contains_key(&name.to_ascii_lowercase()))
        {
            return Err(IngestError::Option(format!("`types` names the column {name:?}, which no file has")));
        }
        let (mut columns, mut empty) = (Vec::new(), Vec::new());
        for (name, guess) in self.columns {
            let kind = match options.given_types().find(|(given, _)| given.eq_ignore_ascii_case(&name)) {
                Some((_, kind)) => kind.clone().into(),
                None => {
                    joined(&name, inferred(&guess, self.keeps_zones), guess.stated, guess.is_long || guess.whole > 15)?
                }
            };
            empty.extend(kind.has_unknown_part().then(|| name.clone()));
            columns.push(Column::new(name, kind.kind()));
        }
        if !empty.is_empty() {
            notes.push(format!(
                "columns, items and fields without values become text, unless `types=COLUMN=TYPE` is set: {empty:?}"
            ));
        }
        Ok(Table { id: TableId(0), name: name.to_owned(), version: SchemaVersion(1), columns, ..Table::default() })
    }
}

fn inferred(guess: &Guess, keeps_zones: bool) -> PartialType {
    match &guess.kind {
        InferredType::Double if guess.is_long && guess.whole + guess.scale <= DECIMAL_DIGITS.into() => {
            ColumnType::Decimal { precision: DECIMAL_DIGITS, scale: guess.scale as u8 }.into()
        }
        InferredType::Double if guess.is_long => ColumnType::Varchar.into(),
        kind => PartialType::of_inferred(kind, keeps_zones),
    }
}

/// See [`PartialType::join`].
fn joined(name: &str, one: PartialType, other: PartialType, is_long: bool) -> Result<PartialType, IngestError> {
    let kinds = (one.kind(), other.kind());
    one.join(other, is_long).ok_or_else(|| {
        let reason = format!("it is {} in one file and {} in another: set `types={name}=TYPE`", kinds.0, kinds.1);
        IngestError::Unsupported { column: name.to_owned(), reason }
    })
}
