//! The columns that the names of files supply: Hive's partitions, and `filename`. Their order is DuckDB's, and so are the
//! types of values in a standard notation.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, StringArray, UInt32Array};
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Int64Type};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use raftduck_formats::{convert, hive_values};
use raftduck_model::bounds::{Bounds, Value};
use raftduck_model::{Column, ColumnType};

use crate::set::{Failure, FileSet};

/// A column with one value for all rows of a file.
pub(crate) struct Constant {
    pub column: Column,
    /// By the numbers of the files.
    values: ArrayRef,
    /// The same as numbers, if conditions compare them as such.
    numbers: Option<ArrayRef>,
}

impl Constant {
    fn new(name: &str, kind: ColumnType, texts: &[Option<String>]) -> Result<Self, String> {
        let is_kept = |text: &&str| kind == ColumnType::Varchar || !(text.is_empty() || is_null_word(text));
        let texts: ArrayRef = Arc::new(StringArray::from_iter(texts.iter().map(|it| it.as_deref().filter(is_kept))));
        let values = convert(&texts, &kind).map_err(|error| format!("the directories for {name:?}: {error}"))?;
        let is_number =
            kind.is_integer() || matches!(kind, ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz);
        let numbers = is_number.then(|| cast(&values, &DataType::Int64).ok()).flatten();
        // A number that is too large has become NULL.
        let numbers = numbers.filter(|numbers| numbers.null_count() == values.null_count());
        Ok(Self { column: Column::new(name, kind), values, numbers })
    }

    pub(crate) fn bounds(&self, file: usize) -> Option<Bounds> {
        let value = match (&self.numbers, &self.column.kind) {
            _ if self.values.is_null(file) => None,
            (Some(numbers), _) => Some(Value::Int(numbers.as_primitive_opt::<Int64Type>()?.value(file).into())),
            (None, ColumnType::Varchar) => Some(Value::Text(self.values.as_string_opt::<i32>()?.value(file).into())),
            (None, ColumnType::Boolean) => Some(Value::Int(self.values.as_boolean_opt()?.value(file).into())),
            (None, _) => return None,
        };
        Some(Bounds::of(value))
    }

    pub(crate) fn repeated(&self, file: usize, rows: usize) -> Result<ArrayRef, Failure> {
        Ok(take(&self.values, &UInt32Array::from_value(file.try_into()?, rows), None)?)
    }
}

pub(crate) fn constants(set: &FileSet) -> Result<Vec<Constant>, String> {
    let options = &set.options;
    let mut constants = Vec::new();
    if let Some(name) = &options.filename {
        let names = Vec::from_iter(set.files.iter().map(|file| Some(file.name.clone())));
        constants.push(Constant::new(name, ColumnType::Varchar, &names)?);
    }
    let partitions = partitions(set)?;
    let is_missing = |given: &&Column| !partitions.keys().any(|name| name.eq_ignore_ascii_case(&given.name));
    if let Some(Column { name, .. }) = options.hive_types.iter().find(is_missing) {
        return Err(format!("hive_types names {name:?}, which the directories do not"));
    }
    for (name, texts) in &partitions {
        let given = options.hive_types.iter().find(|given| given.name.eq_ignore_ascii_case(name));
        let of_kind = |kind| Constant::new(name, kind, texts);
        constants.push(match given {
            Some(given) => of_kind(given.kind.clone()),
            None if options.hive_as_text => of_kind(ColumnType::Varchar),
            // What only looks like a time, such as `2026-03-01T14-15`, stays text.
            None => of_kind(common_type(set, name, texts)).or_else(|_| of_kind(ColumnType::Varchar)),
        }?);
    }
    Ok(constants)
}

/// The value of each partition column for each file.
fn partitions(set: &FileSet) -> Result<BTreeMap<String, Vec<Option<String>>>, String> {
    let mut columns: BTreeMap<String, Vec<_>> = BTreeMap::new();
    if set.options.hive_partitioning == Some(false) {
        return Ok(columns);
    }
    for (number, file) in set.files.iter().enumerate() {
        for (name, value) in hive_values(file.name.get(file.path_start..).unwrap_or_default()) {
            columns.entry(name).or_default().push(value);
        }
        let Some((name, _)) = columns.iter().find(|(_, values)| values.len() != number + 1) else { continue };
        if set.options.hive_partitioning.is_none() && set.options.hive_types.is_empty() {
            return Ok(BTreeMap::new());
        }
        return Err(format!(
            "{}: only some of the files have a directory for the partition column {name:?}",
            file.name
        ));
    }
    Ok(columns)
}

fn common_type(set: &FileSet, name: &str, texts: &[Option<String>]) -> ColumnType {
    let mut kinds = texts.iter().zip(&set.files).filter_map(|(text, file)| {
        let text = text.as_ref().filter(|text| !is_null_word(text))?;
        // A value with escapes stays text.
        Some(if file.name.contains(&format!("/{name}={text}/")) { type_of(text) } else { ColumnType::Varchar })
    });
    kinds.next().filter(|first| kinds.all(|kind| kind == *first)).unwrap_or(ColumnType::Varchar)
}

/// It stands for NULL, except among texts.
fn is_null_word(text: &str) -> bool {
    text.eq_ignore_ascii_case("null")
}

/// A number with leading zeros stays text.
fn type_of(text: &str) -> ColumnType {
    let is_day = |day: &str| {
        let has_century = day.starts_with(|it: char| it.is_ascii_digit()) && day.find('-') == Some(4);
        has_century && !day.contains(' ') && Date::strptime("%Y-%m-%d", day).is_ok()
    };
    let has_time = text.len() >= 16 && text.get(..10).is_some_and(is_day) && !text.contains('[');
    match text {
        _ if is_day(text) => ColumnType::Date,
        _ if has_time && text.parse::<Timestamp>().is_ok() => ColumnType::TimestampTz,
        _ if has_time && text.parse::<DateTime>().is_ok() => ColumnType::Timestamp,
        _ if text.parse::<i64>().is_ok_and(|number| number.to_string() == text) => ColumnType::BigInt,
        _ => ColumnType::Varchar,
    }
}
