//! Results that are compared although numbers may differ in their last digits, and rows may have any order.

use std::fmt;

use arrow::array::RecordBatch;
use arrow::datatypes::DataType;
use arrow::util::display::{ArrayFormatter, FormatOptions};

/// How far two numbers may be apart, relative to the larger one. Below 1, it is the absolute difference.
const TOLERANCE: f64 = 1e-9;
/// How many rows a message contains.
const SHOWN: usize = 30;

pub(crate) struct Rows {
    columns: Vec<(String, DataType)>,
    /// For each row, its DOUBLE values, and the text of all others.
    rows: Vec<(String, Vec<f64>)>,
}

impl Rows {
    /// Reads a result, which has at least one batch. Without `is_ordered`, its rows are sorted.
    pub(crate) fn of(batches: &[RecordBatch], is_ordered: bool) -> Self {
        let schema = batches[0].schema();
        let columns = schema.fields().iter().map(|field| (field.name().clone(), field.data_type().clone())).collect();
        let options = FormatOptions::default().with_null("NULL");
        let mut rows = Vec::new();
        for batch in batches {
            let cells =
                batch.columns().iter().map(|column| ArrayFormatter::try_new(column.as_ref(), &options).unwrap());
            let cells: Vec<_> = cells.collect();
            for row in 0..batch.num_rows() {
                let (mut text, mut numbers) = (String::new(), Vec::new());
                for (column, cells) in batch.columns().iter().zip(&cells) {
                    let cell = cells.value(row).to_string();
                    match cell.parse::<f64>() {
                        Ok(number) if column.data_type().is_floating() => numbers.push(number),
                        _ => text += &cell,
                    }
                    text.push('|');
                }
                rows.push((text, numbers));
            }
        }
        if !is_ordered {
            // Numbers that are nearly equal have to be sorted in the same way. With this factor, hardly any result is
            // between two integers.
            let place = |number: &f64| (number * 1_000_003.0).round() as i64;
            rows.sort_by_cached_key(|(text, numbers)| (text.clone(), numbers.iter().map(place).collect::<Vec<_>>()));
        }
        Self { columns, rows }
    }
}

impl PartialEq for Rows {
    fn eq(&self, other: &Self) -> bool {
        let are_near = |(one, other): (&f64, &f64)| {
            let difference = (one - other).abs();
            one == other
                || one.is_nan() && other.is_nan()
                || difference <= TOLERANCE * one.abs().max(other.abs()).max(1.0)
        };
        self.columns == other.columns
            && self.rows.len() == other.rows.len()
            && self
                .rows
                .iter()
                .zip(&other.rows)
                .all(|((text, numbers), (other, others))| text == other && numbers.iter().zip(others).all(are_near))
    }
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} rows of {:?}", self.rows.len(), self.columns)?;
        self.rows.iter().take(SHOWN).try_for_each(|(text, numbers)| writeln!(f, "    {text} {numbers:?}"))
    }
}
