//! Declares protobuf messages, and tells how much memory one takes before it is decoded. Its length does not: two bytes
//! can become a struct of hundreds.

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};
use raftduck_control::{Code, Problem};

use crate::batch::Budget;

/// prost's own limit.
const MAX_DEPTH: usize = 100;

/// The type of a field.
pub(crate) trait Footprint: Sized {
    /// The least length of a value, if a list of them is packed.
    const PACKED_BYTES: Option<usize> = None;

    /// The heap memory for one occurrence of the field. `None` if it is malformed.
    fn footprint(_encoded: &[u8], _depth: usize) -> Option<usize> {
        Some(0)
    }
}

macro_rules! scalars {
    ($($kind:ty = $bytes:literal),*) => {
        $(impl Footprint for $kind {
            const PACKED_BYTES: Option<usize> = Some($bytes);
        })*
    };
}

scalars!(bool = 1, u8 = 1, i32 = 1, u32 = 1, i64 = 1, u64 = 1, f64 = 8);

/// It shares the body's memory.
impl Footprint for Bytes {}

impl Footprint for String {
    fn footprint(encoded: &[u8], _: usize) -> Option<usize> {
        Some(encoded.len())
    }
}

impl<T: Footprint> Footprint for Option<T> {
    fn footprint(encoded: &[u8], depth: usize) -> Option<usize> {
        T::footprint(encoded, depth)
    }
}

impl<T: Footprint> Footprint for Vec<T> {
    fn footprint(encoded: &[u8], depth: usize) -> Option<usize> {
        let items = T::PACKED_BYTES.map_or(1, |bytes| encoded.len() / bytes);
        // A vector doubles as it grows.
        Some(2 * items * size_of::<T>() + T::footprint(encoded, depth)?)
    }
}

/// Sums `field` over the tags and contents of a message's fields.
pub(crate) fn sum_fields(
    mut encoded: &[u8],
    depth: usize,
    field: fn(u32, &[u8], usize) -> Option<usize>,
) -> Option<usize> {
    let mut sum = 0;
    while !encoded.is_empty() {
        let (tag, _, content) = take_field(&mut encoded).filter(|_| depth < MAX_DEPTH)?;
        sum += field(tag, content, depth + 1)?;
    }
    Some(sum)
}

/// Takes the first field off a message: its tag, type and content. `None` if it is malformed.
#[inline]
pub(crate) fn take_field<'a>(encoded: &mut &'a [u8]) -> Option<(u32, WireType, &'a [u8])> {
    let (tag, wire_type) = decode_key(&mut *encoded).ok()?;
    let length: usize = match wire_type {
        WireType::Varint => encoded.iter().position(|byte| *byte < 0x80)? + 1,
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::LengthDelimited => decode_varint(&mut *encoded).ok()?.try_into().ok()?,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    let (content, rest) = encoded.split_at_checked(length)?;
    *encoded = rest;
    Some((tag, wire_type, content))
}

/// Decodes one record of a request. The inner error is why only this record is rejected.
pub(crate) fn decode_record<T: prost::Message + Default + Footprint>(
    encoded: Bytes,
    budget: &mut Budget,
) -> Result<Result<T, String>, Problem> {
    let Some(bytes) = T::footprint(&encoded, 0) else {
        return Ok(Err("it is not the expected protobuf message, or nested too deeply".to_owned()));
    };
    budget.take(bytes)?;
    Ok(T::decode(encoded).map_err(|error| error.to_string()))
}

pub(crate) fn decode<T: prost::Message + Default + Footprint>(body: Bytes, budget: &mut Budget) -> Result<T, Problem> {
    decode_record(body, budget)?
        .map_err(|reason| Problem::new(Code::BadBody, format!("the body cannot be decoded: {reason}")))
}

/// A field is `name: Type = tag (prost's attributes)`. The members of a `oneof` are declared as optional fields, which
/// have the same encoding.
macro_rules! messages {
    ($($(#[$about:meta])* $name:ident {
        $($(#[$field_about:meta])* $field:ident: $kind:ty = $tag:tt ($($prost:tt)*),)*
    })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        $(#[$about])*
        pub(crate) struct $name {
            $($(#[$field_about])* #[prost($($prost)*, tag = $tag)] pub $field: $kind,)*
        }

        impl $crate::message::Footprint for $name {
            fn footprint(encoded: &[u8], depth: usize) -> Option<usize> {
                $crate::message::sum_fields(encoded, depth, |tag, content, depth| match tag {
                    $($tag => <$kind as $crate::message::Footprint>::footprint(content, depth),)*
                    _ => Some(0),
                })
            }
        }
    )*};
}

pub(crate) use messages;

#[cfg(test)]
mod tests {
    use super::*;

    messages! {
        Tree {
            children: Vec<Tree> = 1 (message, repeated),
        }
    }

    #[test]
    fn a_short_message_that_would_exceed_the_budget_is_not_decoded() {
        let decoded =
            |body: Vec<u8>| decode::<Tree>(body.into(), &mut Budget::of(1 << 20)).map_err(|error| error.code());
        assert_eq!(decoded([0x0a, 0].repeat(1_000)).unwrap().children.len(), 1_000);
        assert_eq!(decoded([0x0a, 0].repeat(100_000)), Err(Code::TooLarge));
        assert_eq!(decoded(vec![0x0a, 5, 0]), Err(Code::BadBody));
    }
}
