//! The parameters of a prepared statement, from the bytes of a Bind message to the core's typed texts.

use bytes::BytesMut;
use jiff::tz::TimeZone;
use pgwire::api::Type;

use crate::error::{Error, Result, sqlstate};
use crate::types;
use crate::value::{Format, Value, check_size, native, utf8};

/// The most digits of a DECIMAL.
const PRECISION: i64 = 38;

/// The type that a client has declared, unless it leaves that to the server.
pub fn declared(oid: u32) -> Option<Type> {
    Type::from_oid(oid).filter(|ty| *ty != Type::UNKNOWN)
}

/// DuckDB's type for a parameter whose value is not known yet.
pub fn placeholder(ty: &Type) -> Option<String> {
    match *ty {
        Type::NUMERIC => Some("DECIMAL(18,3)".to_owned()),
        Type::NUMERIC_ARRAY => Some("DECIMAL(18,3)[]".to_owned()),
        _ => types::to_duckdb(ty),
    }
}

/// The value `CAST('text' AS kind)` in DuckDB.
#[derive(Debug)]
pub struct Literal {
    /// `None` for NULL.
    pub text: Option<String>,
    pub kind: Option<String>,
}

#[derive(Clone)]
pub struct Parameter {
    pub ty: Type,
    /// The type to cast the value to. Without one, it is a string literal, which takes the type of its context.
    kind: Option<String>,
}

impl Parameter {
    pub fn new(declared: Option<Type>, inferred: Option<String>) -> Self {
        let inferred = inferred.filter(|_| declared.is_none());
        let ty = declared.unwrap_or_else(|| inferred.as_deref().map_or(Type::TEXT, types::from_duckdb));
        // The inferred type can be more exact, as TIMESTAMP_NS is. Nested values have to be read as JSON.
        let kind = inferred.filter(|_| ty != Type::JSON).or_else(|| types::to_duckdb(&ty));
        Self { ty, kind: kind.filter(|kind| kind != "VARCHAR") }
    }

    pub fn bind(&self, bytes: Option<&[u8]>, format: Format, zone: &TimeZone) -> Result<Literal> {
        let Some(bytes) = bytes else {
            return Ok(Literal { text: None, kind: self.kind.clone().or_else(|| placeholder(&self.ty)) });
        };
        let value = format.decode(bytes, &self.ty, zone)?;
        let kind = match self.ty {
            Type::NUMERIC => Some(exact_type(&value)?),
            Type::NUMERIC_ARRAY => Some(exact_type(&value)? + "[]"),
            _ => self.kind.clone(),
        };
        let mut text = BytesMut::new();
        match self.ty {
            Type::JSON_ARRAY | Type::JSONB_ARRAY => native::json_list(&value, &mut text)?,
            _ => native::literal(&value, &mut text),
        }
        check_size(&text)?;
        let kind = kind.map(|kind| kind + &"[]".repeat(dimensions(&value).saturating_sub(1)));
        Ok(Literal { text: Some(utf8(&text)?.to_owned()), kind })
    }
}

/// PostgreSQL's array types leave the number of dimensions to the value.
fn dimensions(value: &Value<'_>) -> usize {
    if let Value::List(items) = value { 1 + items.iter().map(dimensions).max().unwrap_or(0) } else { 0 }
}

/// The type that holds a `numeric`, or all in an array, without rounding.
fn exact_type(value: &Value<'_>) -> Result<String> {
    match digits(value) {
        // NaN, infinity, or no number at all, which the cast reports.
        None => Ok("DOUBLE".to_owned()),
        Some((whole, scale)) if whole + scale <= PRECISION => {
            Ok(format!("DECIMAL({},{scale})", (whole + scale).max(1)))
        }
        Some(_) => {
            let error =
                Error::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("a numeric has at most {PRECISION} digits"));
            Err(error.hint("round it, or send it as double precision"))
        }
    }
}

/// The number of digits before and after the point.
fn digits(value: &Value<'_>) -> Option<(i64, i64)> {
    match value {
        Value::Null => Some((0, 0)),
        Value::List(items) => items.iter().try_fold((0, 0), |most: (i64, i64), item| {
            digits(item).map(|(whole, scale)| (most.0.max(whole), most.1.max(scale)))
        }),
        Value::Text(text) => {
            let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
            let (number, exponent) =
                (number.trim_start_matches(['+', '-', '0']), i64::from(exponent.parse::<i32>().ok()?));
            let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
            let is_number = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
            // DuckDB needs room for the digits before the point, even if the exponent moves them behind it.
            is_number.then(|| (whole.len() as i64 + exponent.max(0), (fraction.len() as i64 - exponent).max(0)))
        }
        _ => None,
    }
}
