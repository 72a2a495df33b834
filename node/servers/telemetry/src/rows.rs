//! Builds Arrow columns row by row.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{
    ArrayBuilder, ArrayRef, BooleanBuilder, Float64Builder, Int32Builder, Int64Builder, ListBuilder, RecordBatch,
    StringBuilder, TimestampMicrosecondArray, TimestampNanosecondArray, UInt64Builder, make_builder,
};
use arrow::compute::{filter_record_batch, is_not_null};
use arrow::error::ArrowError;
use raftduck_model::{ColumnType, Table};
use raftduck_rows::arrow_schema;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Bool(bool),
    /// Nanoseconds since 1970, for a row's one TIMESTAMP.
    Time(i128),
    Int(i64),
    UInt(u64),
    Float(f64),
    Text(Cow<'a, str>),
    Ints(&'a [i32]),
    Floats(&'a [f64]),
}

impl<'a> Value<'a> {
    pub(crate) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Text(text.into())
    }

    /// Protobuf does not tell empty text from none.
    pub(crate) fn text_or_null(text: impl Into<Cow<'a, str>>) -> Self {
        Some(text.into()).filter(|text| !text.is_empty()).map_or(Self::Null, Self::Text)
    }

    pub(crate) fn size(&self) -> usize {
        8 + match self {
            Self::Text(text) => text.len(),
            Self::Ints(items) => size_of_val(*items),
            Self::Floats(items) => size_of_val(*items),
            _ => 0,
        }
    }
}

pub(crate) struct Rows {
    /// The columns of these rows, and the definition if the table has to be created.
    pub table: Table,
    /// Some have the time of their arrival, so that an equal request is not a retry.
    pub uses_clock: bool,
    /// They are points of line protocol, which are merged with stored ones of the same time and tags.
    pub merges: bool,
    columns: Vec<Box<dyn ArrayBuilder>>,
    /// They are not cut until the stored column's type is known.
    times: Vec<i128>,
}

impl Rows {
    pub(crate) fn new(table: Table) -> Self {
        let schema = arrow_schema::of_table(&table);
        let columns = schema.fields().iter().map(|field| make_builder(field.data_type(), 0)).collect();
        Self { table, uses_clock: false, merges: false, columns, times: Vec::new() }
    }

    pub(crate) fn push(&mut self, row: &[Value<'_>]) -> Result<(), ArrowError> {
        for ((builder, column), value) in self.columns.iter_mut().zip(&self.table.columns).zip(row) {
            if let Value::Time(nanos) = value {
                self.times.push(*nanos);
                continue;
            }
            append(builder.as_mut(), &column.kind, value)
                .ok_or_else(|| ArrowError::CastError(format!("{value:?} is no {}", column.kind)))?;
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> usize {
        self.times.len()
    }

    /// The rows, with their times in the precision of the `stored` table. Leaves out those that its TIMESTAMP_NS cannot
    /// hold.
    pub(crate) fn finish(&mut self, stored: &Table) -> Result<RecordBatch, ArrowError> {
        let (nanos, mut columns, mut fits) = (std::mem::take(&mut self.times), Vec::new(), None);
        for (builder, column) in self.columns.iter_mut().zip(&self.table.columns) {
            let values = if column.kind == ColumnType::Timestamp {
                let times = times(&nanos, stored.column(&column.name).map(|(_, stored)| &stored.kind));
                fits = (times.null_count() > 0).then(|| is_not_null(&times)).transpose()?;
                times
            } else {
                builder.finish()
            };
            columns.push((&column.name, values, true));
        }
        let rows = RecordBatch::try_from_iter_with_nullable(columns)?;
        match fits {
            Some(fits) => filter_record_batch(&rows, &fits),
            None => Ok(rows),
        }
    }
}

/// NULL for a time that is out of range.
fn times(nanos: &[i128], stored: Option<&ColumnType>) -> ArrayRef {
    let in_unit = |unit: i128| nanos.iter().map(move |nanos| i64::try_from(nanos.div_euclid(unit)).ok());
    match stored {
        Some(ColumnType::TimestampNs) => Arc::new(in_unit(1).collect::<TimestampNanosecondArray>()),
        _ => Arc::new(in_unit(1_000).collect::<TimestampMicrosecondArray>()),
    }
}

/// `None` if the value has another type.
fn append(builder: &mut dyn ArrayBuilder, kind: &ColumnType, value: &Value<'_>) -> Option<()> {
    let builder = builder.as_any_mut();
    macro_rules! scalar {
        ($builder:ty, $variant:pat => $native:expr) => {
            builder.downcast_mut::<$builder>()?.append_option(match value {
                $variant => Some($native),
                Value::Null => None,
                _ => return None,
            })
        };
    }
    match kind {
        ColumnType::Boolean => scalar!(BooleanBuilder, Value::Bool(value) => *value),
        ColumnType::Integer => scalar!(Int32Builder, Value::Int(value) => i32::try_from(*value).ok()?),
        ColumnType::BigInt => scalar!(Int64Builder, Value::Int(value) => *value),
        ColumnType::UBigInt => scalar!(UInt64Builder, Value::UInt(value) => *value),
        ColumnType::Double => scalar!(Float64Builder, Value::Float(value) => *value),
        ColumnType::Varchar => scalar!(StringBuilder, Value::Text(value) => value),
        _ => {
            let list = builder.downcast_mut::<ListBuilder<Box<dyn ArrayBuilder>>>()?;
            let items = list.values().as_any_mut();
            match value {
                Value::Ints(values) => items.downcast_mut::<Int32Builder>()?.append_slice(values),
                Value::Floats(values) => items.downcast_mut::<Float64Builder>()?.append_slice(values),
                _ => return None,
            }
            list.append(true);
        }
    }
    Some(())
}
