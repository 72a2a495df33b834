//! The columns of a table that holds the rows of all files of a load.

use std::collections::HashMap;

use raftduck_model::{Column, ColumnType, SchemaVersion, Table, TableId, limits};

use crate::detect::infer::{InferredType, storable};
use crate::detect::{Detected, Guess};
use crate::error::IngestError;
use crate::options::ReadOptions;

const DECIMAL_DIGITS: u8 = 38;

/// The columns in order of appearance.
#[derive(Default)]
pub struct NewTable {
    columns: Vec<(String, Guess)>,
    /// Positions by lower-case name.
    places: HashMap<String, usize>,
}

impl NewTable {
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
                    known.stated = joined(&name, known.stated.take(), guess.stated, known.is_long)?;
                    known.if_empty = known.if_empty.take().or(guess.if_empty);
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
                Some((_, kind)) => Some(kind.clone()),
                None => {
                    joined(&name, inferred(&guess), guess.stated, guess.is_long || guess.whole > 15)?.or(guess.if_empty)
                }
            };
            empty.extend(kind.is_none().then(|| name.clone()));
            columns.push(Column::new(name, kind.unwrap_or(ColumnType::Varchar)));
        }
        if !empty.is_empty() {
            notes.push(format!("columns without values become text, unless `types=COLUMN=TYPE` is set: {empty:?}"));
        }
        Ok(Table { id: TableId(0), name: name.to_owned(), version: SchemaVersion(1), columns, ..Table::default() })
    }
}

fn inferred(guess: &Guess) -> Option<ColumnType> {
    Some(match &guess.kind {
        InferredType::Nothing => return None,
        InferredType::Double if guess.is_long && guess.whole + guess.scale <= DECIMAL_DIGITS.into() => {
            ColumnType::Decimal { precision: DECIMAL_DIGITS, scale: guess.scale as u8 }
        }
        InferredType::Double if guess.is_long => ColumnType::Varchar,
        kind => storable(kind.clone().kind()),
    })
}

/// If a value `is_long`, a DOUBLE would round it.
fn joined(
    name: &str,
    one: Option<ColumnType>,
    other: Option<ColumnType>,
    is_long: bool,
) -> Result<Option<ColumnType>, IngestError> {
    let (Some(one), Some(other)) = (&one, &other) else { return Ok(one.or(other)) };
    let is_exact = |kind: &ColumnType| !is_long || one == other || *kind != ColumnType::Double;
    common(one, other).filter(is_exact).map(Some).ok_or_else(|| {
        let reason = format!("it is {one} in one file and {other} in another: set `types={name}=TYPE`");
        IngestError::Unsupported { column: name.to_owned(), reason }
    })
}

/// A type that holds the values of both.
fn common(one: &ColumnType, other: &ColumnType) -> Option<ColumnType> {
    use ColumnType::{BigInt, Date, Decimal, Double, Float, HugeInt, List, Struct, Timestamp, UBigInt, Varchar};
    // The digits before and after the point.
    let digits = |kind: &ColumnType| match kind {
        Decimal { precision, scale } => Some((precision - scale, *scale)),
        kind => kind.is_integer().then_some((20, 0)),
    };
    Some(match (one, other) {
        _ if one == other => one.clone(),
        (Date | Timestamp, Date | Timestamp) => Timestamp,
        (Float | Double, Float | Double) => Double,
        (Float | Double, whole) | (whole, Float | Double) if whole.is_integer() => Double,
        (Varchar, whole) | (whole, Varchar) if whole.is_integer() => Varchar,
        (HugeInt | UBigInt, whole) | (whole, HugeInt | UBigInt) if whole.is_integer() => HugeInt,
        _ if one.is_integer() && other.is_integer() => BigInt,
        (List(one), List(other)) => List(Box::new(common(one, other)?)),
        (Struct(fields), Struct(more)) => {
            let mut fields = fields.clone();
            for (name, kind) in more {
                match fields.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
                    Some((_, known)) => *known = common(known, kind)?,
                    None => fields.push((name.clone(), kind.clone())),
                }
            }
            Struct(fields)
        }
        _ => {
            let (one, other) = (digits(one)?, digits(other)?);
            let scale = one.1.max(other.1);
            Decimal { precision: (one.0.max(other.0) + scale).min(DECIMAL_DIGITS), scale }
        }
    })
}
