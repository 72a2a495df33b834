//! The primary keys of rows, as bytes that are equal exactly if DuckDB finds the keys equal.

use std::collections::HashSet;

use arrow::array::{Array, ArrayData, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Float32Type, Float64Type, IntervalMonthDayNanoType, IntervalUnit};
use arrow::error::ArrowError;
use arrow::temporal_conversions::NANOSECONDS_IN_DAY;
use arrow::util::display::array_value_to_string;
use raftduck_model::Table;

use crate::answer;

pub struct PrimaryKeys {
    bytes: Vec<u8>,
    /// Where each key begins, and where the last one ends.
    offsets: Vec<usize>,
}

impl PrimaryKeys {
    /// The keys of rows that have the table's columns.
    pub fn of(rows: &RecordBatch, table: &Table) -> Result<Self, ArrowError> {
        Self::new(&rows.project(&table.primary_key_positions())?)
    }

    /// The keys of rows that have only the key's columns.
    pub fn new(keys: &RecordBatch) -> Result<Self, ArrowError> {
        Self::encode(keys, false)
    }

    /// The same for keys that may have NULLs, which equal each other.
    pub fn with_nulls(keys: &RecordBatch) -> Result<Self, ArrowError> {
        Self::encode(keys, true)
    }

    fn encode(keys: &RecordBatch, is_nullable: bool) -> Result<Self, ArrowError> {
        let columns: Vec<_> = keys.columns().iter().map(|column| (column, column.to_data())).collect();
        let (mut bytes, mut offsets) = (Vec::new(), vec![0]);
        for row in 0..keys.num_rows() {
            for (column, data) in &columns {
                if is_nullable {
                    bytes.push(column.is_valid(row).into());
                    if column.is_null(row) {
                        continue;
                    }
                }
                let unfit = || ArrowError::InvalidArgumentError(format!("a key of type {}", column.data_type()));
                write_value(column, data, row, &mut bytes).ok_or_else(unfit)?;
            }
            offsets.push(bytes.len());
        }
        Ok(Self { bytes, offsets })
    }

    pub fn get(&self, row: usize) -> Option<&[u8]> {
        self.bytes.get(*self.offsets.get(row)?..*self.offsets.get(row + 1)?)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        (0..self.offsets.len() - 1).map(|row| self.get(row).unwrap_or_default())
    }

    /// The first row that has the key of an earlier one.
    pub fn first_repeated(&self) -> Option<usize> {
        let mut seen = HashSet::with_capacity(self.offsets.len());
        self.iter().position(|key| !seen.insert(key))
    }

    /// For each row, whether it is the first with its key.
    pub fn firsts(&self) -> Vec<bool> {
        let mut seen = HashSet::with_capacity(self.offsets.len());
        self.iter().map(|key| seen.insert(key)).collect()
    }

    /// For each row, whether it is the last with its key.
    pub fn lasts(&self) -> Vec<bool> {
        let mut seen = HashSet::with_capacity(self.offsets.len());
        let mut lasts: Vec<bool> = self.iter().rev().map(|key| seen.insert(key)).collect();
        lasts.reverse();
        lasts
    }
}

fn write_value(column: &ArrayRef, data: &ArrayData, row: usize, out: &mut Vec<u8>) -> Option<()> {
    // All NaNs are equal, and so are both zeros.
    let float = |value: f64| if value.is_nan() { f64::NAN } else { value + 0.0 }.to_le_bytes();
    let mut with_length = |value: &[u8]| {
        out.extend((value.len() as u32).to_le_bytes());
        out.extend(value);
    };
    match column.data_type() {
        DataType::Utf8 => with_length(column.as_string::<i32>().value(row).as_bytes()),
        DataType::Binary => with_length(column.as_binary::<i32>().value(row)),
        DataType::FixedSizeBinary(_) => out.extend(column.as_fixed_size_binary().value(row)),
        DataType::Boolean => out.push(column.as_boolean().value(row).into()),
        DataType::Float32 => out.extend(float(column.as_primitive::<Float32Type>().value(row).into())),
        DataType::Float64 => out.extend(float(column.as_primitive::<Float64Type>().value(row))),
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            // A month equals 30 days, and a day 24 hours.
            let value = column.as_primitive::<IntervalMonthDayNanoType>().value(row);
            let days = i128::from(value.months) * 30 + i128::from(value.days);
            out.extend((days * i128::from(NANOSECONDS_IN_DAY) + i128::from(value.nanoseconds)).to_le_bytes());
        }
        kind => {
            let width = kind.primitive_width()?;
            let start = (data.offset() + row) * width;
            out.extend(data.buffers().first()?.get(start..start + width)?);
        }
    }
    Some(())
}

/// A row's key as DuckDB writes it in errors: `a: 1, b: x`. Long values are cut off.
pub fn describe(rows: &RecordBatch, table: &Table, row: usize) -> String {
    const CHARACTERS: usize = 200;
    let value = |position: usize| {
        let values = rows.columns().get(position).filter(|values| row < values.len())?;
        let text: String = array_value_to_string(&answer::uuids_as_text(&values.slice(row, 1)), 0)
            .ok()?
            .chars()
            .take(CHARACTERS)
            .collect();
        Some(format!("{}: {text}", table.columns.get(position)?.name))
    };
    table.primary_key_positions().into_iter().filter_map(value).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Float64Array, Int32Array, StringArray};

    use super::*;

    fn keys(columns: Vec<ArrayRef>) -> PrimaryKeys {
        PrimaryKeys::new(&RecordBatch::try_from_iter(columns.into_iter().map(|column| ("c", column))).unwrap()).unwrap()
    }

    #[test]
    fn keys_are_equal_as_in_sql() {
        let floats = keys(vec![Arc::new(Float64Array::from(vec![0.0, -0.0, f64::NAN, -f64::NAN]))]);
        assert_eq!(floats.firsts(), [true, false, true, false]);
        assert_eq!(floats.lasts(), [false, true, false, true]);
        let texts = |values: [&str; 3]| Arc::new(StringArray::from(values.to_vec())) as ArrayRef;
        assert_eq!(keys(vec![texts(["a", "ab", "a"]), texts(["bc", "c", "bc"])]).first_repeated(), Some(2));
        assert_eq!(keys(vec![Arc::new(Int32Array::from(vec![1, 1, 2]).slice(1, 2))]).first_repeated(), None);
    }
}
