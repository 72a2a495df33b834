//! JSON objects whose values keep their text, and Kafka Connect's JSON, which has a schema beside each payload.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::logical::Logical;

/// Its values are not parsed, since numbers would lose digits.
pub(super) type Object = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described<'a> {
    schema: Schema,
    #[serde(borrow)]
    payload: &'a RawValue,
}

#[derive(Deserialize)]
struct Schema {
    /// Only tells such a schema from a field of the user's.
    #[serde(rename = "optional")]
    _is_optional: bool,
    /// The logical type.
    name: Option<String>,
    parameters: Option<BTreeMap<String, String>>,
    /// The name of the field that has this schema.
    field: Option<String>,
    fields: Option<Vec<Schema>>,
    items: Option<Box<Schema>>,
}

pub(super) fn object(json: &str) -> Result<Object> {
    serde_json::from_str(json).ok().context("it is no JSON object")
}

/// The payload, with texts for its dates, times and decimals. None if this JSON has no schema.
pub(super) fn payload(json: &str) -> Option<Result<Box<RawValue>>> {
    // Most records have none, and a failed parse makes an error's text.
    json.strip_prefix('{')?.trim_start().strip_prefix("\"schema\"")?;
    let Described { schema, payload } = serde_json::from_str(json).ok()?;
    Some(schema.convert(payload))
}

impl Schema {
    fn convert(&self, value: &RawValue) -> Result<Box<RawValue>> {
        let scale = self.parameters.as_ref().and_then(|parameters| parameters.get("scale")?.parse().ok());
        if let Some(logical) = self.name.as_ref().and_then(|name| Logical::named(name, scale.unwrap_or(0)))
            && let Some(text) = logical.text(&serde_json::from_str(value.get())?)?
        {
            return Ok(to_raw_value(&text)?);
        }
        Ok(match (&self.fields, &self.items) {
            (Some(fields), _) if value.get().starts_with('{') => {
                let mut object = object(value.get())?;
                for schema in fields {
                    if let Some(value) = schema.field.as_ref().and_then(|name| object.get_mut(name)) {
                        *value = schema.convert(value)?;
                    }
                }
                to_raw_value(&object)?
            }
            (_, Some(schema)) if value.get().starts_with('[') => {
                let items: Vec<&RawValue> = serde_json::from_str(value.get())?;
                to_raw_value(&items.into_iter().map(|item| schema.convert(item)).collect::<Result<Vec<_>>>()?)?
            }
            _ => value.to_owned(),
        })
    }
}
