//! Reads Avro's binary encoding into JSON. Avro's own crate drops the attribute in which Debezium names its types.

use std::collections::HashMap;

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Buf;
use serde_json::{Map, Value};

use super::logical::{Logical, float};

/// A type may contain itself.
const MAX_DEPTH: usize = 128;
/// For a decoded record. An array of NULLs takes no bytes of the input, and each field has its name.
const MAX_DECODED_BYTES: usize = 64 << 20;

pub(super) struct Schema {
    root: Type,
    /// By their full names.
    named: HashMap<String, Type>,
}

enum Type {
    Null,
    Boolean,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(Vec<Value>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<(String, Type)>),
    Named(String),
    Logical(Logical, Box<Type>),
}

impl Schema {
    pub(super) fn parse<'a>(text: &str, imports: impl Iterator<Item = &'a String>) -> Result<Self> {
        let mut schema = Self { root: Type::Null, named: HashMap::new() };
        for import in imports {
            schema.add(&serde_json::from_str(import)?, "")?;
        }
        schema.root = schema.add(&serde_json::from_str(text)?, "")?;
        Ok(schema)
    }

    fn add(&mut self, json: &Value, namespace: &str) -> Result<Type> {
        Ok(match json {
            Value::Array(choices) => {
                Type::Union(choices.iter().map(|it| self.add(it, namespace)).collect::<Result<_>>()?)
            }
            Value::Object(_) => self.add_complex(json, namespace)?,
            _ => match json.as_str().context("a type is missing")? {
                "null" => Type::Null,
                "boolean" => Type::Boolean,
                "int" | "long" => Type::Long,
                "float" => Type::Float,
                "double" => Type::Double,
                "bytes" => Type::Bytes,
                "string" => Type::String,
                name => Type::Named(full_name(name, namespace)),
            },
        })
    }

    fn add_complex(&mut self, json: &Value, namespace: &str) -> Result<Type> {
        let is_named = matches!(json["type"].as_str(), Some("record" | "error" | "enum" | "fixed"));
        let name = json["name"].as_str().filter(|_| is_named);
        let name = name.map(|name| full_name(name, json["namespace"].as_str().unwrap_or(namespace)));
        let namespace = name.as_ref().map_or(namespace, |name| name.rsplit_once('.').unwrap_or_default().0);
        let list = |key: &str| json[key].as_array().with_context(|| format!("a type has no {key}"));
        let mut found = match json["type"].as_str() {
            Some("record" | "error") => {
                let field = |it: &Value| {
                    Ok((it["name"].as_str().unwrap_or_default().into(), self.add(&it["type"], namespace)?))
                };
                Type::Record(list("fields")?.iter().map(field).collect::<Result<_>>()?)
            }
            Some("enum") => Type::Enum(list("symbols")?.clone()),
            Some("fixed") => Type::Fixed(json["size"].as_u64().context("a type has no size")?.try_into()?),
            Some("array") => Type::Array(self.add(&json["items"], namespace)?.into()),
            Some("map") => Type::Map(self.add(&json["values"], namespace)?.into()),
            _ => self.add(&json["type"], namespace)?,
        };
        let scale = json["scale"].as_i64().or_else(|| json["connect.parameters"]["scale"].as_str()?.parse().ok());
        let logical = |key: &str| Logical::named(json[key].as_str()?, scale.unwrap_or(0));
        if let Some(logical) = logical("logicalType").or_else(|| logical("connect.name")) {
            found = Type::Logical(logical, found.into());
        }
        let Some(name) = name else { return Ok(found) };
        self.named.insert(name.clone(), found);
        Ok(Type::Named(name))
    }

    pub(super) fn decode(&self, input: &[u8]) -> Result<Value> {
        let mut reader = Reader { named: &self.named, input, bytes: 0 };
        let value = reader.value(&self.root, 0)?;
        ensure!(reader.input.is_empty(), "the record is longer than its schema");
        Ok(value)
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

struct Reader<'a> {
    named: &'a HashMap<String, Type>,
    input: &'a [u8],
    /// What the values take so far, beyond what they have copied from the input.
    bytes: usize,
}

impl<'a> Reader<'a> {
    fn value(&mut self, kind: &Type, depth: usize) -> Result<Value> {
        self.bytes += 2 * size_of::<Value>();
        ensure!(depth < MAX_DEPTH && self.bytes < MAX_DECODED_BYTES, "the record has too many parts");
        let depth = depth + 1;
        Ok(match kind {
            Type::Null => Value::Null,
            Type::Boolean => (self.take(1)? != [0]).into(),
            Type::Long => long(&mut self.input)?.into(),
            Type::Float => float(self.take(4)?.get_f32_le().into()),
            Type::Double => float(self.take(8)?.get_f64_le()),
            Type::Bytes => BASE64_STANDARD.encode(self.counted()?).into(),
            Type::String => str::from_utf8(self.counted()?)?.into(),
            Type::Fixed(size) => BASE64_STANDARD.encode(self.take(*size)?).into(),
            Type::Enum(symbols) => {
                let symbol = self.one_of(symbols)?.as_str().unwrap_or_default();
                self.name(symbol).into()
            }
            Type::Array(item) => self.blocks(|reader| reader.value(item, depth))?.into(),
            Type::Map(item) => {
                let entry = |it: &mut Self| Ok((str::from_utf8(it.counted()?)?.to_owned(), it.value(item, depth)?));
                Map::from_iter(self.blocks(entry)?).into()
            }
            Type::Union(choices) => self.one_of(choices).and_then(|choice| self.value(choice, depth))?,
            Type::Record(fields) => fields
                .iter()
                .map(|(name, kind)| Ok((self.name(name), self.value(kind, depth)?)))
                .collect::<Result<_>>()?,
            Type::Named(name) => {
                self.value(self.named.get(name).with_context(|| format!("there is no type {name}"))?, depth)?
            }
            Type::Logical(logical, kind) => {
                let plain = self.value(kind, depth)?;
                logical.text(&plain)?.map_or(plain, Value::String)
            }
        })
    }

    fn name(&mut self, name: &str) -> String {
        self.bytes += name.len();
        name.to_owned()
    }

    fn blocks<T>(&mut self, item: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = long(&mut self.input)?;
            match count {
                0 => return Ok(items),
                // The block's size follows.
                ..0 => _ = long(&mut self.input)?,
                _ => {}
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }

    fn one_of<'c, T>(&mut self, choices: &'c [T]) -> Result<&'c T> {
        let index = usize::try_from(long(&mut self.input)?).unwrap_or(usize::MAX);
        choices.get(index).context("the record does not fit its schema")
    }

    fn counted(&mut self) -> Result<&'a [u8]> {
        let length = long(&mut self.input)?;
        self.take(length.try_into().unwrap_or(usize::MAX))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.input.split_off(..length).context("the record ends too early")
    }
}

/// A signed number of variable length, in zigzag encoding.
pub(super) fn long(input: &mut &[u8]) -> Result<i64> {
    let mut zigzag = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = input.split_off_first().context("the record ends too early")?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    bail!("a number is too long")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_bytes_cannot_become_an_endless_value() {
        let endless_list = (r#"{"type": "array", "items": "null"}"#, &[0xfe, 0xff, 0xff, 0xff, 0x7f][..]);
        let endless_nest = (r#"{"type": "record", "name": "a.r", "fields": [{"name": "f", "type": "r"}]}"#, &[][..]);
        for (schema, data) in [endless_list, endless_nest] {
            let error = Schema::parse(schema, [].iter()).unwrap().decode(data).unwrap_err();
            assert_eq!(error.to_string(), "the record has too many parts");
        }
    }
}
