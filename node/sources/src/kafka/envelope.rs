//! Turns records into changes of a table's rows, as lines of JSON.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use memchr::memchr2;
use raftduck_model::{Column, Table};
use serde_json::value::{RawValue, to_raw_value};

use super::batch::Record;
use super::connect::{self, Object, object};
use super::frame::{self, SchemaId};
use super::key::KeyFormat;
use super::placeholder::{is_placeholder, stand_in};
use super::registry::Schemas;
use crate::definition::{Envelope, Format, Metadata, Options, Topic};
use crate::error::Error;
use crate::sink::{BATCH_BYTES, Change};

pub(super) struct Decoder {
    topic: Topic,
    options: Options,
    key_format: KeyFormat,
    table: Arc<Table>,
    /// Has to have those of [`Self::schema_ids`].
    pub schemas: Schemas,
}

#[derive(Default)]
pub(super) struct Decoded {
    pub changes: Vec<Change>,
    pub refused: Vec<(Record, Error)>,
}

impl Decoder {
    pub(super) fn new(topic: &Topic, options: &Options, table: Arc<Table>) -> Self {
        let (key_format, options) = (KeyFormat::of(options), options.clone());
        Self { topic: topic.clone(), options, key_format, table, schemas: Schemas::new() }
    }

    /// The schemas of the records' values, and of their keys if those are read.
    pub(super) fn schema_ids(&self, records: &[Record]) -> BTreeSet<SchemaId> {
        let Topic { envelope, select, included, .. } = &self.topic;
        let reads_keys =
            *envelope != Envelope::None || select.is_some() || included.iter().any(|it| it.0 == Metadata::Key);
        let keys = records.iter().filter(|_| reads_keys).filter_map(|record| self.key_format.frame(record));
        let values = records.iter().filter_map(|record| frame::split(record.value.as_ref()?));
        keys.chain(values).map(|(id, _)| id).collect()
    }

    /// Takes records until their changes fill a batch.
    pub(super) fn decode(&self, records: &mut impl Iterator<Item = Record>) -> Decoded {
        let (Decoded { mut changes, mut refused }, mut bytes) = (Decoded::default(), 0);
        while bytes < BATCH_BYTES
            && let Some(record) = records.next()
        {
            match self.change(&record) {
                Ok(change) => changes.extend(change.inspect(|change| bytes += change.memory_bytes())),
                Err(error) => refused.push((record, Error::invalid(error))),
            }
        }
        if self.topic.select.is_some() {
            // A query keeps no order, so it gets only the last record of each key.
            let mut seen = HashSet::new();
            changes.reverse();
            changes.retain(|change| change.old_key.clone().is_none_or(|key| seen.insert(key)));
            changes.reverse();
        }
        Decoded { changes, refused }
    }

    /// None for a record that changes nothing.
    fn change(&self, record: &Record) -> Result<Option<Change>> {
        // Many producers cannot send a record without a value, and send an empty one.
        let value =
            record.value.as_deref().filter(|value| !value.is_empty()).map(|value| self.json(value)).transpose()?;
        let mut change = Change { place: record.place(), ..Change::default() };
        let (old_key, new) = match (self.topic.envelope, value.filter(|value| value.get() != "null")) {
            (Envelope::None | Envelope::Debezium, None) => return Ok(None),
            (Envelope::None, new) => (None, new),
            (Envelope::Upsert, new) => (Some(self.primary_key_of(record)?), new),
            (Envelope::Debezium, Some(value)) => {
                let mut event = object(value.get())?;
                let [op, before, after] =
                    ["op", "before", "after"].map(|name| event.remove(name).filter(|it| it.get() != "null"));
                let row = match op.as_deref().map(|op| op.get().trim_matches('"')) {
                    Some("c" | "r" | "u") if after.is_some() => before.as_ref().or(after.as_ref()),
                    Some("d") => before.as_ref(),
                    Some("t") => bail!("a TRUNCATE cannot be applied, since it has no order among the partitions"),
                    _ => bail!("it is no change event of Debezium"),
                };
                let key = if let Some(row) = row { self.primary_key(row) } else { self.primary_key_of(record) };
                (Some(key?), after.map(Cow::Owned))
            }
        };
        change.old_key = old_key.as_ref().map(line).transpose()?;
        change.row = new.map(|new| self.row(record, &new, old_key, &mut change.unchanged)).transpose()?;
        Ok(Some(change))
    }

    fn row(&self, record: &Record, value: &RawValue, key: Option<Object>, unchanged: &mut Vec<usize>) -> Result<Bytes> {
        // Debezium's events are upserts once ExtractNewRecordState has flattened them.
        let is_unavailable = |value: &RawValue| self.topic.envelope != Envelope::None && is_placeholder(value.get());
        if self.topic.select.is_some() {
            let is_partial =
                key.is_some() && object(value.get()).is_ok_and(|row| row.values().any(|it| is_unavailable(it)));
            ensure!(!is_partial, "a large value is missing: with a SELECT, the table needs REPLICA IDENTITY FULL");
            let mut row = Object::from([("value".to_owned(), to_raw_value(value.get())?)]);
            for (name, what) in Metadata::ALL {
                row.insert(name.to_owned(), self.metadata(record, what, None)?);
            }
            return line(&row);
        }
        if key.is_none() && self.topic.included.is_empty() && value.get().starts_with('{') {
            let json = value.get().as_bytes();
            let as_sent = record
                .value
                .clone()
                .filter(|sent| std::ptr::eq(&**sent, json) && memchr2(b'\n', b'\r', json).is_none());
            return Ok(as_sent.unwrap_or_else(|| one_line(json.into())));
        }
        let mut row = object(value.get())?;
        for (name, value) in row.iter_mut().filter(|(_, value)| is_unavailable(value)) {
            if let Some((position, column)) = self.column(name) {
                unchanged.push(position);
                *value = to_raw_value(&stand_in(&column.kind))?;
            }
        }
        for (what, name) in &self.topic.included {
            row.retain(|other, _| !other.eq_ignore_ascii_case(name));
            row.insert(name.clone(), self.metadata(record, *what, Some(name))?);
        }
        for (name, value) in key.into_iter().flatten() {
            // A later record finds the row by its key, whatever the value says.
            if self.topic.envelope == Envelope::Upsert || field(&row, &name).is_none() {
                row.retain(|other, _| !other.eq_ignore_ascii_case(&name));
                row.insert(name, value);
            }
        }
        line(&row)
    }

    /// The primary key's columns, from an object that has them, or from the value of the only one.
    fn primary_key(&self, key: &RawValue) -> Result<Object> {
        ensure!(key.get() != "null", "the record has no key");
        let (fields, positions) = (object(key.get()).ok(), self.table.primary_key_positions());
        let column = |position: &usize| {
            let name = &self.table.columns[*position].name;
            let value =
                fields.as_ref().map_or(Some(key).filter(|_| positions.len() == 1), |fields| field(fields, name));
            let value = value.filter(|value| value.get() != "null");
            Ok((name.clone(), value.with_context(|| format!("the record's key has no {name:?}"))?.to_owned()))
        };
        positions.iter().map(column).collect()
    }

    fn metadata(&self, record: &Record, what: Metadata, column: Option<&str>) -> Result<Box<RawValue>> {
        Ok(match what {
            Metadata::Key => self.key(record, column)?,
            Metadata::Timestamp => to_raw_value(&record.time)?,
            Metadata::Partition => to_raw_value(&record.partition)?,
            Metadata::Offset => to_raw_value(&record.offset)?,
        })
    }

    /// The record's key, for a column of this name if it has no fields.
    fn key(&self, record: &Record, column: Option<&str>) -> Result<Box<RawValue>> {
        let is_integer = column.and_then(|name| self.table.column(name)).is_some_and(|(_, it)| it.kind.is_integer());
        self.key_format.read(record, self.topic.format, is_integer, |key| self.json(key).map(Cow::into_owned))
    }

    fn primary_key_of(&self, record: &Record) -> Result<Object> {
        let first = self.table.primary_key_positions().first().map(|position| &self.table.columns[*position]);
        self.primary_key(&self.key(record, first.map(|column| column.name.as_str()))?)
    }

    /// The column that gets this field.
    fn column(&self, field: &str) -> Option<(usize, &Column)> {
        let mut renames = self.options.all("rename").filter_map(|pair| pair.split_once('='));
        self.table.column(renames.find(|(from, _)| from.eq_ignore_ascii_case(field)).map_or(field, |(_, to)| to))
    }

    fn json<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, RawValue>> {
        if self.topic.format == Format::Json {
            let text = frame::split(bytes).map_or(bytes, |(_, data)| data);
            let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
            let json: &RawValue = serde_json::from_slice(text).context("it is no JSON")?;
            return connect::payload(json.get()).map_or(Ok(Cow::Borrowed(json)), |payload| payload.map(Cow::Owned));
        }
        let found = frame::split(bytes).and_then(|(id, data)| Some((self.schemas.get(&id)?, data)));
        let (schema, data) =
            found.context("it has no id of a schema in Confluent's form, at its start or in a header")?;
        Ok(Cow::Owned(to_raw_value(&schema.clone()?.decode(data)?)?))
    }
}

fn field<'a>(object: &'a Object, wanted: &str) -> Option<&'a RawValue> {
    object.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| &**value)
}

fn line(object: &Object) -> Result<Bytes> {
    Ok(one_line(serde_json::to_vec(object)?))
}

/// Valid JSON has line breaks only between its tokens.
fn one_line(mut json: Vec<u8>) -> Bytes {
    json.iter_mut().for_each(|byte| *byte = if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte });
    json.into()
}
