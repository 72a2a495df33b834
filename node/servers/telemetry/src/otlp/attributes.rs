//! Attributes and their values, as JSON and as text.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Serialize, Serializer};

use super::proto::{AnyValue, KeyValue, Resource};

/// Serialises as an object with sorted keys.
pub(super) struct Attributes<'a>(pub &'a [KeyValue]);

impl Serialize for Attributes<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.0.iter().map(|pair| (&pair.key, &pair.value)).collect::<BTreeMap<_, _>>().serialize(out)
    }
}

impl Serialize for AnyValue {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Self { bool_value: Some(value), .. } => value.serialize(out),
            Self { int_value: Some(value), .. } => value.serialize(out),
            Self { double_value: Some(value), .. } if value.is_finite() => value.serialize(out),
            Self { array_value: Some(array), .. } => array.values.serialize(out),
            Self { kvlist_value: Some(list), .. } => Attributes(&list.values).serialize(out),
            _ => self.as_string().serialize(out),
        }
    }
}

impl AnyValue {
    /// The values that are strings in JSON.
    fn as_string(&self) -> Option<Cow<'_, str>> {
        match self {
            Self { string_value: Some(text), .. } => Some(text.into()),
            Self { bytes_value: Some(bytes), .. } => Some(BASE64_STANDARD.encode(bytes).into()),
            Self { double_value: Some(value), .. } if !value.is_finite() => Some(value.to_string().into()),
            _ => None,
        }
    }

    /// A string as it is, and other values as JSON.
    pub(super) fn text(&self) -> Option<Cow<'_, str>> {
        self.as_string().or_else(|| (*self != Self::default()).then(|| to_json(self).into()))
    }
}

impl Resource {
    /// Empty if there is no such attribute.
    pub(super) fn attribute(&self, key: &str) -> Cow<'_, str> {
        self.attributes.iter().rfind(|pair| pair.key == key).and_then(|pair| pair.value.text()).unwrap_or_default()
    }
}

/// All keys are strings, so this cannot fail.
pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
