//! Evaluates VALUES of plain constants and parameters without DuckDB, which takes milliseconds even for one row.
//!
//! Only values that need no rounding and have one reading are converted here. Anything else, and every error, is left to
//! DuckDB.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, PrimitiveArray, RecordBatch, StringArray, new_null_array};
use arrow::datatypes::{self as types, ArrowPrimitiveType};
use jiff::tz::Offset;
use raftduck_model::{ColumnType, Table};
use raftduck_rows::arrow_schema::data_type;
use raftduck_sql::Params;
use raftduck_sql::ast::LiteralKind;
use raftduck_sql::token::{Kind, Token, scan};

use crate::dml::columns::conform;

/// Larger rows would keep the caller's thread from other requests.
const MOST_BYTES: usize = 64 << 10;
const MOST_CELLS: usize = 8 << 10;
/// DuckDB reads a number as a DECIMAL first. Up to this length, its DOUBLE is the nearest one all the same.
const EXACT_DIGITS: usize = 15;

#[derive(Clone)]
struct Constant<'a> {
    kind: LiteralKind,
    text: Cow<'a, str>,
    /// The type that the client has given a parameter.
    cast: Option<ColumnType>,
}

/// The rows of `VALUES …` with all columns of the table. `positions` has the table column of each value in a row.
pub(crate) fn rows(sql: &str, params: &Params, table: &Table, positions: &[usize]) -> Option<RecordBatch> {
    if sql.len() > MOST_BYTES || table.has_expressions() {
        return None;
    }
    let rows = parse(sql, params)?;
    if rows.len() * table.columns.len() > MOST_CELLS || rows.iter().any(|row| row.len() != positions.len()) {
        return None;
    }
    let (mut arrays, mut bytes) = (Vec::new(), 0);
    for (position, column) in table.columns.iter().enumerate() {
        let default;
        let cells: Vec<_> = match positions.iter().position(|named| *named == position) {
            Some(index) => rows.iter().filter_map(|row| row.get(index)).collect(),
            None => {
                default = literal(&significant(column.default.as_deref().unwrap_or("NULL")))?;
                vec![&default; rows.len()]
            }
        };
        bytes += cells.iter().map(|cell| cell.text.len()).sum::<usize>();
        if bytes > MOST_BYTES {
            return None;
        }
        arrays.push((&column.name, array(&cells, &column.kind)?));
    }
    conform(&RecordBatch::try_from_iter(arrays).ok()?, table).ok()
}

fn parse<'a>(sql: &'a str, params: &'a Params) -> Option<Vec<Vec<Constant<'a>>>> {
    let (tokens, mut used, mut rows) = (significant(sql), BTreeSet::new(), Vec::new());
    let mut cell = |tokens: &[Token<'a>]| match *tokens {
        [Token { kind: Kind::Parameter, text, .. }] => {
            let number = text.strip_prefix('$').filter(|name| name.starts_with(|first| matches!(first, '1'..='9')))?;
            let (kind, text, cast) = params.get(number)?;
            used.insert(number);
            Some(Constant { kind: kind.clone(), text: text.into(), cast: cast.map(str::parse).transpose().ok()? })
        }
        _ => literal(tokens),
    };
    for row in tokens.split_inclusive(|token| token.is_symbol(')')) {
        let [before, open, cells @ .., close] = row else { return None };
        let follows = if rows.is_empty() { before.is_word("VALUES") } else { before.is_symbol(',') };
        if !follows || !open.is_symbol('(') || !close.is_symbol(')') {
            return None;
        }
        rows.push(cells.split(|token| token.is_symbol(',')).map(&mut cell).collect::<Option<_>>()?);
    }
    (!rows.is_empty() && used.len() == params.names().count()).then_some(rows)
}

fn significant(sql: &str) -> Vec<Token<'_>> {
    scan(sql).filter(|token| token.kind != Kind::Blank).collect()
}

fn literal<'a>(tokens: &[Token<'a>]) -> Option<Constant<'a>> {
    let (kind, text) = match *tokens {
        [word] if word.is_word("NULL") => (LiteralKind::Null, "".into()),
        [word] if word.is_word("true") || word.is_word("false") => {
            (LiteralKind::Boolean, word.text.to_lowercase().into())
        }
        [Token { kind: Kind::Number, text, .. }] => (LiteralKind::Numeric, text.into()),
        [sign, Token { kind: Kind::Number, text, .. }] if sign.is_symbol('-') => {
            (LiteralKind::Numeric, format!("-{text}").into())
        }
        [Token { kind: Kind::Text, text, .. }] => {
            (LiteralKind::String, text.strip_prefix('\'')?.strip_suffix('\'')?.replace("''", "'").into())
        }
        _ => return None,
    };
    Some(Constant { kind, text, cast: None })
}

fn array(cells: &[&Constant<'_>], kind: &ColumnType) -> Option<ArrayRef> {
    let text = |index: usize| match cells[index] {
        Constant { kind: LiteralKind::Null, .. } => Some(None),
        cell => reads_as_text(cell, kind).then_some(Some(&*cell.text)),
    };
    let texts = (0..cells.len()).map(text).collect::<Option<Vec<_>>>()?;
    match kind {
        _ if texts.iter().all(Option::is_none) => Some(new_null_array(&data_type(kind), texts.len())),
        ColumnType::Varchar => Some(Arc::new(StringArray::from(texts))),
        ColumnType::Uuid if texts.iter().flatten().all(|text| text.parse::<uuid::fmt::Hyphenated>().is_ok()) => {
            Some(Arc::new(StringArray::from(texts)))
        }
        ColumnType::Boolean => Some(Arc::new(BooleanArray::from(each(&texts, parsed::<bool>)?))),
        ColumnType::TinyInt => primitives::<types::Int8Type>(&texts, kind, parsed),
        ColumnType::SmallInt => primitives::<types::Int16Type>(&texts, kind, parsed),
        ColumnType::Integer => primitives::<types::Int32Type>(&texts, kind, parsed),
        ColumnType::BigInt => primitives::<types::Int64Type>(&texts, kind, parsed),
        ColumnType::Float => {
            primitives::<types::Float32Type>(&texts, kind, |text| parsed(text).filter(|value: &f32| value.is_finite()))
        }
        ColumnType::Double => {
            primitives::<types::Float64Type>(&texts, kind, |text| parsed(text).filter(|value: &f64| value.is_finite()))
        }
        ColumnType::Decimal { precision, scale } => {
            primitives::<types::Decimal128Type>(&texts, kind, |text| decimal(text, *precision, *scale))
        }
        ColumnType::Date => primitives::<types::Date32Type>(&texts, kind, |text| {
            i32::try_from(micros(&format!("{text} 00:00:00"))? / 86_400_000_000).ok()
        }),
        ColumnType::Timestamp => primitives::<types::TimestampMicrosecondType>(&texts, kind, micros),
        ColumnType::TimestampTz => primitives::<types::TimestampMicrosecondType>(&texts, kind, |text| {
            micros(["+00", "+00:00", "Z"].iter().find_map(|utc| text.strip_suffix(utc))?)
        }),
        _ => None,
    }
}

/// Whether casting the constant to the column's type is the same as casting its text.
fn reads_as_text(cell: &Constant<'_>, column: &ColumnType) -> bool {
    let (text, is_exact) = (&*cell.text, column.is_integer() || matches!(column, ColumnType::Decimal { .. }));
    match (&cell.kind, &cell.cast) {
        _ if text.contains('\0') => false,
        (LiteralKind::String, None) => true,
        (LiteralKind::String, Some(cast)) if cast == column => true,
        (LiteralKind::String, Some(cast)) if is_exact => match cast {
            ColumnType::SmallInt => parsed::<i16>(text).is_some(),
            ColumnType::Integer => parsed::<i32>(text).is_some(),
            ColumnType::BigInt => parsed::<i64>(text).is_some(),
            ColumnType::Decimal { precision, scale } => decimal(text, *precision, *scale).is_some(),
            _ => false,
        },
        (LiteralKind::Boolean, None) => *column == ColumnType::Boolean,
        (LiteralKind::Integer | LiteralKind::Numeric, None) => {
            let is_negative_zero = text.starts_with('-') && parsed(text) == Some(0.0);
            is_exact || *column == ColumnType::Double && text.len() <= EXACT_DIGITS && !is_negative_zero
        }
        _ => false,
    }
}

fn primitives<T: ArrowPrimitiveType>(
    texts: &[Option<&str>],
    kind: &ColumnType,
    read: impl Fn(&str) -> Option<T::Native>,
) -> Option<ArrayRef> {
    Some(Arc::new(PrimitiveArray::<T>::from_iter(each(texts, read)?).with_data_type(data_type(kind))))
}

fn each<T>(texts: &[Option<&str>], read: impl Fn(&str) -> Option<T>) -> Option<Vec<Option<T>>> {
    texts.iter().map(|text| text.map_or(Some(None), |text| read(text).map(Some))).collect()
}

fn parsed<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

fn decimal(text: &str, precision: u8, scale: u8) -> Option<i128> {
    let ((whole, fraction), scale) = (text.split_once('.').unwrap_or((text, "")), usize::from(scale));
    let is_exact = whole.ends_with(|last: char| last.is_ascii_digit()) && fraction.len() <= scale;
    let value: i128 = parsed(&format!("{whole}{fraction:0<scale$}"))?;
    (is_exact && value.unsigned_abs() < 10_u128.checked_pow(precision.into())?).then_some(value)
}

/// Reads `2026-01-31 12:00:00`, with up to six more digits.
fn micros(text: &str) -> Option<i64> {
    // The largest digit at each place. There are no leap seconds.
    const SHAPE: &[u8] = b"9999-19-39 29:59:59.999999";
    let fits = |(byte, shape): (u8, &u8)| {
        byte == *shape || (b'0'..*shape).contains(&byte) && *shape != b':' || (byte, *shape) == (b'T', b' ')
    };
    if !(19..=SHAPE.len()).contains(&text.len()) || !text.bytes().zip(SHAPE).all(fits) {
        return None;
    }
    Some(Offset::UTC.to_timestamp(parsed(text)?).ok()?.as_microsecond())
}

#[cfg(test)]
mod tests;
