//! OTLP's JSON: numbers may be in quotes, ids are in hex, other bytes in base64, and null is a field's default.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use raftduck_control::{Code, Problem};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::batch::Budget;

pub(super) fn decode<T: DeserializeOwned>(body: &[u8], budget: &mut Budget) -> Result<T, Problem> {
    // A bracket may begin the largest of the messages, and a comma a number in a growing vector.
    let footprint = |byte: &u8| match byte {
        b'{' | b'[' => 320,
        b',' => 16,
        _ => 1,
    };
    budget.take(body.iter().map(footprint).sum())?;
    serde_json::from_slice(body).map_err(|error| Problem::new(Code::BadBody, format!("the body is not OTLP: {error}")))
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

impl FromJson for Bytes {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let text = String::deserialize(input)?.replace('-', "+").replace('_', "/");
        BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('=')).map(Self::from).map_err(Error::custom)
    }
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
