//! Parquet's intervals have neither a sign nor microseconds. So files have a text, which DuckDB reads back exactly.

use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, IntervalMonthDayNanoArray, StringArray, make_array};
use arrow::datatypes::{DataType, FieldRef, IntervalMonthDayNano};
use arrow::error::ArrowError;

pub fn to_text(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let text = |IntervalMonthDayNano { months, days, nanoseconds }| {
        format!("{months} months {days} days {} microseconds", nanoseconds / 1_000)
    };
    let convert = |data: ArrayData| {
        let texts: StringArray = IntervalMonthDayNanoArray::from(data).iter().map(|value| value.map(text)).collect();
        Ok(texts.into_data())
    };
    replace(column.to_data(), column.data_type(), &convert).map(make_array)
}

/// Parses the texts at the places where `kind` has intervals.
pub fn from_text(column: &ArrayRef, kind: &DataType) -> Result<ArrayRef, ArrowError> {
    let invalid = || ArrowError::ParseError("an interval is invalid".to_owned());
    let convert = |data: ArrayData| {
        let texts = (*data.data_type() == DataType::Utf8).then(|| StringArray::from(data)).ok_or_else(invalid)?;
        let values = texts.iter().map(|text| text.map(|text| parse(text).ok_or_else(invalid)).transpose());
        Ok(values.collect::<Result<IntervalMonthDayNanoArray, _>>()?.into_data())
    };
    replace(column.to_data(), kind, &convert).map(make_array)
}

fn parse(text: &str) -> Option<IntervalMonthDayNano> {
    let mut numbers = text.split(' ').step_by(2);
    let (months, days) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    Some(IntervalMonthDayNano::new(months, days, numbers.next()?.parse::<i64>().ok()?.checked_mul(1_000)?))
}

fn replace(
    data: ArrayData,
    kind: &DataType,
    convert: &dyn Fn(ArrayData) -> Result<ArrayData, ArrowError>,
) -> Result<ArrayData, ArrowError> {
    if matches!(kind, DataType::Interval(_)) {
        return convert(data);
    }
    if !has_intervals(kind) {
        return Ok(data);
    }
    let children = data.child_data().iter().zip(fields(kind));
    let children = children.map(|(child, field)| replace(child.clone(), field.data_type(), convert));
    let children: Vec<ArrayData> = children.collect::<Result<_, _>>()?;
    let retyped = |(field, child): (&FieldRef, &ArrayData)| {
        Arc::new(field.as_ref().clone().with_data_type(child.data_type().clone()))
    };
    let retyped: Vec<FieldRef> = fields(data.data_type()).iter().zip(&children).map(retyped).collect();
    let kind = match (data.data_type(), retyped.as_slice()) {
        (DataType::List(_), [item]) => DataType::List(item.clone()),
        (DataType::FixedSizeList(_, length), [item]) => DataType::FixedSizeList(item.clone(), *length),
        (DataType::Map(_, is_sorted), [entry]) => DataType::Map(entry.clone(), *is_sorted),
        _ => DataType::Struct(retyped.into()),
    };
    data.into_builder().data_type(kind).child_data(children).build()
}

fn has_intervals(kind: &DataType) -> bool {
    matches!(kind, DataType::Interval(_)) || fields(kind).iter().any(|field| has_intervals(field.data_type()))
}

fn fields(kind: &DataType) -> &[FieldRef] {
    match kind {
        DataType::List(item) | DataType::FixedSizeList(item, _) | DataType::Map(item, _) => std::slice::from_ref(item),
        DataType::Struct(fields) => fields,
        _ => &[],
    }
}
