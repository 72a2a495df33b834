//! The format of stored records: a byte for its version, and JSON, to which fields may be added.

use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = b'1';

pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    // Serialising text and numbers cannot fail.
    bytes.extend(serde_json::to_vec(record).unwrap_or_default());
    bytes
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match bytes {
        [VERSION, json @ ..] => serde_json::from_slice(json).ok(),
        _ => None,
    }
}
