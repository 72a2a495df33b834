//! PostgreSQL's binary format.

use bytes::{Buf, BufMut, BytesMut};
use jiff::tz::TimeZone;
use pgwire::api::Type;
use uuid::Uuid;

use super::{ARRAY_DIMENSIONS, ARRAY_ELEMENTS, Format, Value, array_too_large, native, numeric, text, utf8};
use crate::error::{Error, Result, sqlstate};
use crate::types;

/// PostgreSQL counts from 2000-01-01.
const EPOCH_DAYS: i32 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;
const JSONB_VERSION: u8 = 1;

pub(super) fn encode(value: &Value<'_>, ty: &Type, zone: &TimeZone, out: &mut BytesMut) -> Result<()> {
    if let Value::List(items) = value
        && let Some(element) = types::element(ty)
    {
        out.put_i32((!items.is_empty()).into());
        out.put_i32(items.contains(&Value::Null).into());
        out.put_u32(element.oid());
        if !items.is_empty() {
            out.put_i32(items.len() as i32);
            out.put_i32(1);
        }
        return items.iter().try_for_each(|item| Format::Binary.encode(item, element, zone, out));
    }
    encode_scalar(value, ty, zone, out).ok_or_else(|| {
        Error::new(sqlstate::DATATYPE_MISMATCH, format!("a value of the result does not fit its column's type {ty}"))
            .hint("cast the column, or the parameters that it depends on")
    })
}

/// The type was described before the parameters had values, so a number may be of another width.
fn encode_scalar(value: &Value<'_>, ty: &Type, zone: &TimeZone, out: &mut BytesMut) -> Option<()> {
    let as_text = || {
        let mut text = BytesMut::new();
        native::cell(value, &mut text);
        String::from_utf8(text.into()).ok()
    };
    match (ty, value) {
        (&Type::BOOL, &Value::Bool(value)) => out.put_u8(value.into()),
        (&Type::INT2, &Value::Int(value)) => out.put_i16(value.try_into().ok()?),
        (&Type::INT4, &Value::Int(value)) => out.put_i32(value.try_into().ok()?),
        (&Type::INT8, &Value::Int(value)) => out.put_i64(value),
        (&Type::OID, &Value::Int(value)) => out.put_u32(value.try_into().ok()?),
        (&Type::FLOAT4, &Value::Float4(value)) => out.put_f32(value),
        (&Type::FLOAT8, &Value::Float8(value)) => out.put_f64(value),
        (&Type::FLOAT8, _) => out.put_f64(as_text()?.parse().ok()?),
        (&Type::NUMERIC, _) => numeric::encode(&as_text()?, out)?,
        (&Type::BYTEA, Value::Bytes(bytes)) => out.put_slice(bytes),
        (&Type::UUID, Value::Text(text)) => out.put_slice(Uuid::try_parse(text).ok()?.as_bytes()),
        (&Type::DATE, &Value::Date { days }) => out.put_i32(match days {
            i32::MAX => days,
            _ if days == -i32::MAX => i32::MIN,
            _ => days.checked_sub(EPOCH_DAYS)?,
        }),
        (&Type::TIME, &Value::Time { micros }) => out.put_i64(micros),
        (&Type::TIMESTAMP, &Value::Timestamp { micros }) | (&Type::TIMESTAMPTZ, &Value::TimestampTz { micros }) => {
            out.put_i64(match micros {
                i64::MAX => micros,
                _ if micros == -i64::MAX => i64::MIN,
                _ => micros.checked_sub(EPOCH_MICROS)?,
            });
        }
        (&Type::INTERVAL, &Value::Interval { months, days, micros }) => {
            out.put_i64(micros);
            out.put_i32(days);
            out.put_i32(months);
        }
        (&Type::JSONB, _) => {
            out.put_u8(JSONB_VERSION);
            text::encode(value, ty, zone, out);
        }
        _ if is_text(ty) => text::encode(value, ty, zone, out),
        _ => return None,
    }
    Some(())
}

pub(super) fn decode<'a>(bytes: &'a [u8], ty: &Type) -> Result<Value<'a>> {
    if is_text(ty) || *ty == Type::JSONB {
        // No JSON begins with this byte, so a `json` column can take `jsonb` from a COPY.
        let json = bytes.strip_prefix(&[JSONB_VERSION]).filter(|_| matches!(*ty, Type::JSON | Type::JSONB));
        return Ok(Value::Text(utf8(json.unwrap_or(bytes))?.into()));
    }
    match decode_scalar(bytes, ty) {
        Some(value) => Ok(value),
        None if types::element(ty).is_some() => decode_array(bytes, ty),
        None => Err(invalid(ty)),
    }
}

fn decode_scalar<'a>(mut bytes: &'a [u8], ty: &Type) -> Option<Value<'a>> {
    let timestamp = |micros: i64| match micros {
        i64::MAX => Some(micros),
        i64::MIN => Some(-i64::MAX),
        _ => micros.checked_add(EPOCH_MICROS),
    };
    Some(match (ty, bytes.len()) {
        (&Type::BOOL, 1) => Value::Bool(bytes.get_u8() != 0),
        (&Type::INT2, 2) => Value::Int(bytes.get_i16().into()),
        (&Type::INT4, 4) => Value::Int(bytes.get_i32().into()),
        (&Type::INT8, 8) => Value::Int(bytes.get_i64()),
        (&Type::OID, 4) => Value::Int(bytes.get_u32().into()),
        (&Type::FLOAT4, 4) => Value::Float4(bytes.get_f32()),
        (&Type::FLOAT8, 8) => Value::Float8(bytes.get_f64()),
        (&Type::NUMERIC, _) => Value::Text(numeric::decode(bytes)?.into()),
        (&Type::BYTEA, _) => Value::Bytes(bytes.into()),
        (&Type::UUID, _) => Value::Text(Uuid::from_slice(bytes).ok()?.to_string().into()),
        (&Type::DATE, 4) => Value::Date {
            days: match bytes.get_i32() {
                i32::MAX => i32::MAX,
                i32::MIN => -i32::MAX,
                days => days.checked_add(EPOCH_DAYS)?,
            },
        },
        (&Type::TIME, 8) => Value::Time { micros: bytes.get_i64() },
        (&Type::TIMESTAMP, 8) => Value::Timestamp { micros: timestamp(bytes.get_i64())? },
        (&Type::TIMESTAMPTZ, 8) => Value::TimestampTz { micros: timestamp(bytes.get_i64())? },
        (&Type::INTERVAL, 16) => {
            Value::Interval { micros: bytes.get_i64(), days: bytes.get_i32(), months: bytes.get_i32() }
        }
        _ => return None,
    })
}

fn decode_array<'a>(mut bytes: &'a [u8], ty: &Type) -> Result<Value<'a>> {
    let mut word = || bytes.try_get_u32().map_err(|_| invalid(ty));
    let (dimensions, _has_nulls, oid) = (word()? as usize, word()?, word()?);
    let element = Type::from_oid(oid).filter(|element| types::element(element).is_none()).ok_or_else(|| invalid(ty))?;
    if dimensions > ARRAY_DIMENSIONS {
        return Err(array_too_large());
    }
    let mut lengths = Vec::new();
    for _ in 0..dimensions {
        let (length, _lower_bound) = (word()?, word()?);
        lengths.push(length as usize);
    }
    let count = lengths.iter().copied().reduce(usize::saturating_mul).unwrap_or(0);
    if count > ARRAY_ELEMENTS {
        return Err(array_too_large());
    }
    let mut items = Vec::new();
    for _ in 0..count {
        let field = field(&mut bytes).ok_or_else(|| invalid(ty))?;
        items.push(field.map_or(Ok(Value::Null), |field| decode(field, &element))?);
    }
    for length in lengths.into_iter().skip(1).rev() {
        items = items.chunks(length.max(1)).map(|row| Value::List(row.to_vec())).collect();
    }
    if bytes.is_empty() { Ok(Value::List(items)) } else { Err(invalid(ty)) }
}

/// Takes a length and as many bytes, or `Some(None)` for NULL. Returns `None` if the input ends before.
pub(crate) fn field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match bytes.try_get_u32().ok()? {
        u32::MAX => Some(None),
        length => bytes.split_off(..length as usize).map(Some),
    }
}

fn is_text(ty: &Type) -> bool {
    matches!(*ty, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR | Type::JSON | Type::UNKNOWN)
}

fn invalid(ty: &Type) -> Error {
    Error::new(sqlstate::INVALID_BINARY_REPRESENTATION, format!("the bytes are not a binary value of type {ty}"))
}
