//! OTLP's JSON: numbers may be in quotes, ids are in hex, other bytes in base64, and null is a field's default.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use raftduck_control::{Code, Problem};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::batch::Budget;

/// Takes the place of bytes that are not UTF-8. Half a surrogate pair is valid JSON but no text, so it fails only the
/// record that has it.
const NOT_TEXT: &str = r"\udce9";

/// Also reserves the memory for the request's records.
pub(super) fn decode<T: FromJson>(body: &[u8], budget: &mut Budget) -> Result<T, Problem> {
    // A comma may begin a record in a growing vector, and with a bracket the largest of the other messages.
    let footprint = |byte: &u8| match byte {
        b'{' | b'[' => 240,
        b',' => 96,
        _ => 1,
    };
    budget.take(body.iter().map(footprint).sum())?;
    let request = serde_json::from_str::<Parsed<T>>(&as_text(body, budget)?);
    Ok(request.map_err(|error| Problem::new(Code::BadBody, format!("the body is not OTLP: {error}")))?.0)
}

fn as_text<'a>(body: &'a [u8], budget: &mut Budget) -> Result<Cow<'a, str>, Problem> {
    if let Ok(text) = str::from_utf8(body) {
        return Ok(text.into());
    }
    let pieces =
        || body.utf8_chunks().flat_map(|chunk| [chunk.valid(), if chunk.invalid().is_empty() { "" } else { NOT_TEXT }]);
    // The records are copied from it.
    budget.take(2 * pieces().map(str::len).sum::<usize>())?;
    Ok(pieces().collect::<String>().into())
}

/// Decodes a field that was kept as its JSON, which is empty if the field is missing.
pub(super) fn decode_record<T: FromJson>(json: &[u8]) -> Result<T, String> {
    if json.is_empty() {
        return Ok(T::default());
    }
    field(&mut serde_json::Deserializer::from_slice(json)).map_err(|error| {
        let is_text = !json.windows(NOT_TEXT.len()).any(|piece| piece == NOT_TEXT.as_bytes());
        if is_text { error.to_string() } else { "a string is not UTF-8".to_owned() }
    })
}

pub(super) trait FromJson: Default {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error>;
}

pub(super) fn field<'de, D: Deserializer<'de>, T: FromJson>(input: D) -> Result<T, D::Error> {
    Ok(Option::<T>::from_json(input)?.unwrap_or_default())
}

struct Parsed<T>(T);

impl<'de, T: FromJson> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        T::from_json(input).map(Self)
    }
}

impl<T: FromJson> FromJson for Option<T> {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Option::<Parsed<T>>::deserialize(input)?.map(|parsed| parsed.0))
    }
}

impl<T: FromJson> FromJson for Vec<T> {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Vec::<Parsed<T>>::deserialize(input)?.into_iter().map(|parsed| parsed.0).collect())
    }
}

impl FromJson for String {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Self::deserialize(input)
    }
}

/// An id.
impl FromJson for Vec<u8> {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let text = String::deserialize(input)?;
        let digit = |digit: Option<&u8>| char::from(*digit?).to_digit(16);
        let bytes = text.as_bytes().chunks(2).map(|pair| Some((digit(pair.first())? * 16 + digit(pair.get(1))?) as u8));
        bytes.collect::<Option<_>>().ok_or_else(|| Error::custom(format!("the id {text:.100} is not in hex")))
    }
}

/// A field that is decoded later.
impl FromJson for Bytes {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Self::copy_from_slice(<&RawValue>::deserialize(input)?.get().as_bytes()))
    }
}

pub(super) fn base64_field<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Bytes>, D::Error> {
    let Some(text) = Option::<String>::deserialize(input)? else { return Ok(None) };
    let text = text.replace('-', "+").replace('_', "/");
    BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('=')).map(|bytes| Some(bytes.into())).map_err(Error::custom)
}

macro_rules! scalars {
    ($($kind:ty),*) => {
        $(impl FromJson for $kind {
            fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                let text = <&RawValue>::deserialize(input)?.get();
                text.trim_matches('"').parse().map_err(|error| Error::custom(format!("{text:.100}: {error}")))
            }
        })*
    };
}

scalars!(bool, i32, u32, i64, u64, f64);
