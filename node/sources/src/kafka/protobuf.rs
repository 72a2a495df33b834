//! Reads Protobuf messages into JSON, by a schema from the registry.

use std::collections::HashMap;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor, ReflectMessage, Value as Field};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde_json::Value;

use super::avro::long;
use super::logical::{float, timestamp};

const ROOT: &str = "registered schema.proto";

/// Files by their names. Each is a text, or a descriptor in base64.
struct Files(HashMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let Some(text) = self.0.get(name) else { return GoogleFileResolver::new().open_file(name) };
        match BASE64_STANDARD.decode(text).ok().and_then(|bytes| FileDescriptorProto::decode(&bytes[..]).ok()) {
            Some(file) => {
                Ok(File::from_file_descriptor_proto(FileDescriptorProto { name: Some(name.to_owned()), ..file }))
            }
            None => File::from_source(name, text),
        }
    }
}

pub(super) fn compile(schema: String, mut imports: HashMap<String, String>) -> Result<FileDescriptor> {
    imports.insert(ROOT.to_owned(), schema);
    let mut compiler = Compiler::with_file_resolver(Files(imports));
    compiler.open_file(ROOT)?.descriptor_pool().get_file_by_name(ROOT).context("it is empty")
}

pub(super) fn decode(file: &FileDescriptor, mut data: &[u8]) -> Result<Value> {
    let kind = message_type(file, &mut data).context("the record names no message of its schema")?;
    message(&DynamicMessage::decode(kind, data)?)
}

/// A record begins with the path of indexes to its message. An empty one means the file's first.
fn message_type(file: &FileDescriptor, data: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || usize::try_from(long(data).ok()?).ok();
    let length = next()?;
    let outermost = file.messages().nth(if length == 0 { 0 } else { next()? })?;
    (1..length).try_fold(outermost, |outer, _| outer.child_messages().nth(next()?))
}

fn message(from: &DynamicMessage) -> Result<Value> {
    let kind = from.descriptor();
    let fields = kind.fields().map(|field| {
        let is_absent = field.supports_presence() && !from.has_field(&field);
        let is_null = is_absent && field.field_descriptor_proto().default_value.is_none();
        Ok((
            field.name().to_owned(),
            if is_null { Value::Null } else { value(&from.get_field(&field), &field.kind())? },
        ))
    });
    let mut object: Value = fields.collect::<Result<_>>()?;
    let number = |name: &str| object[name].as_i64().unwrap_or(0);
    Ok(match kind.full_name() {
        "google.protobuf.Timestamp" => timestamp((number("seconds"), number("nanos")))?.into(),
        "google.protobuf.Duration" => {
            format!("{} seconds {} microseconds", number("seconds"), number("nanos") / 1_000).into()
        }
        _ if kind.parent_file().name() == "google/protobuf/wrappers.proto" => object["value"].take(),
        _ => object,
    })
}

fn value(field: &Field, kind: &Kind) -> Result<Value> {
    Ok(match field {
        Field::Bool(value) => (*value).into(),
        Field::I32(number) => (*number).into(),
        Field::I64(number) => (*number).into(),
        Field::U32(number) => (*number).into(),
        Field::U64(number) => (*number).into(),
        Field::F32(number) => float((*number).into()),
        Field::F64(number) => float(*number),
        Field::String(text) => text.as_str().into(),
        Field::Bytes(bytes) => BASE64_STANDARD.encode(bytes).into(),
        Field::EnumNumber(number) => {
            kind.as_enum().and_then(|names| names.get_value(*number)).map_or((*number).into(), |it| it.name().into())
        }
        Field::Message(inner) => message(inner)?,
        Field::List(items) => items.iter().map(|item| value(item, kind)).collect::<Result<_>>()?,
        Field::Map(entries) => {
            let kind = &kind.as_message().context("a map has no type")?.map_entry_value_field().kind();
            let text = |key: Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            let entries =
                entries.iter().map(|(key, item)| Ok((text(value(&key.clone().into(), kind)?), value(item, kind)?)));
            entries.collect::<Result<_>>()?
        }
    })
}
