//! Log records and spans as rows.

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use raftduck_control::Problem;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::attributes::{Attributes, to_json};
use super::encoding::Encoding;
use super::json::FromJson;
use super::proto::{Event, Link, LogRecord, LogsRequest, Scope, Span, TracesRequest};
use crate::batch::Batch;
use crate::message::Footprint;
use crate::rows::Value;
use crate::tables::{LOGS, SPANS};

const KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// The columns that a record has from its resource and its scope.
struct Origin {
    service: String,
    resource: String,
    scope: String,
}

/// Calls `push` with the valid records of one resource. `scopes` has each scope with its records.
fn push_records<T: Message + Footprint + FromJson>(
    encoding: Encoding,
    resource: Bytes,
    scopes: impl Iterator<Item = (Bytes, Vec<Bytes>)>,
    batch: &mut Batch,
    push: impl Fn(T, &Origin, &mut Batch) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let mut origin = encoding.resource(resource, batch)?.map(|resource| Origin {
        service: resource.attribute("service.name").into_owned(),
        resource: to_json(&Attributes(&resource.attributes)),
        scope: String::new(),
    });
    for (scope, records) in scopes {
        match (&mut origin, &mut encoding.scope(scope, batch)?) {
            (Err(reason), _) | (_, Err(reason)) => batch.rejected.add(records.len(), reason),
            (Ok(origin), Ok(scope)) => {
                origin.scope = to_json(scope);
                for encoded in records {
                    if let Some(record) = encoding.record("a record", encoded, batch)? {
                        push(record, origin, batch)?;
                    }
                }
            }
        }
    }
    Ok(())
}

pub(super) fn push_logs(encoding: Encoding, body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    let now = Timestamp::now().as_nanosecond();
    for group in encoding.request::<LogsRequest>(body, batch)?.resource_logs {
        let scopes = group.scope_logs.into_iter().map(|scoped| (scoped.scope, scoped.log_records));
        push_records(encoding, group.resource, scopes, batch, |record, origin, batch| {
            push_log(record, origin, now, batch)
        })?;
    }
    Ok(())
}

pub(super) fn push_spans(encoding: Encoding, body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    for group in encoding.request::<TracesRequest>(body, batch)?.resource_spans {
        let scopes = group.scope_spans.into_iter().map(|scoped| (scoped.scope, scoped.spans));
        push_records(encoding, group.resource, scopes, batch, push_span)?;
    }
    Ok(())
}

fn push_log(record: LogRecord, origin: &Origin, now: i128, batch: &mut Batch) -> Result<(), Problem> {
    let time = [record.time_unix_nano, record.observed_time_unix_nano].into_iter().find(|time| *time > 0);
    let row = [
        Value::Time(time.map_or(now, i128::from)),
        Value::text_or_null(&origin.service),
        Value::text_or_null(record.severity_text),
        Value::Int(record.severity_number.into()),
        record.body.text().map_or(Value::Null, Value::Text),
        trace_id(&record.trace_id).map_or(Value::Null, Value::text),
        span_id(&record.span_id).map_or(Value::Null, Value::text),
        Value::text(to_json(&Attributes(&record.attributes))),
        Value::text(&origin.resource),
        Value::text(&origin.scope),
        Value::text_or_null(record.event_name),
    ];
    batch.push(&LOGS, &row)?;
    if time.is_none() {
        batch.used_clock(&LOGS);
    }
    Ok(())
}

fn push_span(span: Span, origin: &Origin, batch: &mut Batch) -> Result<(), Problem> {
    let Some((trace, id)) = trace_id(&span.trace_id).zip(span_id(&span.span_id)) else {
        batch.rejected.add(1, format_args!("the span {:?} has no valid trace id or span id", span.name));
        return Ok(());
    };
    let duration = span.end_time_unix_nano.checked_sub(span.start_time_unix_nano);
    let row = [
        Value::Time(span.start_time_unix_nano.into()),
        duration.and_then(|nanos| nanos.try_into().ok()).map_or(Value::Null, Value::Int),
        Value::text(trace),
        Value::text(id),
        span_id(&span.parent_span_id).map_or(Value::Null, Value::text),
        Value::text_or_null(&origin.service),
        Value::text(span.name),
        variant(&KINDS, span.kind),
        variant(&STATUSES, span.status.code),
        Value::text(to_json(&Attributes(&span.attributes))),
        Value::text(&origin.resource),
        Value::text(&origin.scope),
        Value::text(to_json(&span.events)),
        Value::text(to_json(&span.links)),
        Value::text_or_null(span.status.message),
        Value::text_or_null(span.trace_state),
    ];
    batch.push(&SPANS, &row)
}

/// The name of an enum's value, or the number of one from a later version.
fn variant(names: &[&'static str], number: i32) -> Value<'static> {
    names.get(number as usize).map_or_else(|| Value::text(number.to_string()), |name| Value::text(*name))
}

fn trace_id(bytes: &[u8]) -> Option<String> {
    bytes.try_into().ok().map(u128::from_be_bytes).filter(|id| *id != 0).map(|id| format!("{id:032x}"))
}

fn span_id(bytes: &[u8]) -> Option<String> {
    bytes.try_into().ok().map(u64::from_be_bytes).filter(|id| *id != 0).map(|id| format!("{id:016x}"))
}

impl Serialize for Scope {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut object = out.serialize_map(None)?;
        object.serialize_entry("attributes", &Attributes(&self.attributes))?;
        object.serialize_entry("name", &self.name)?;
        object.serialize_entry("version", &self.version)?;
        object.end()
    }
}

impl Serialize for Event {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let time = Timestamp::from_nanosecond(self.time_unix_nano.into()).ok();
        let mut object = out.serialize_map(None)?;
        object.serialize_entry("attributes", &Attributes(&self.attributes))?;
        object.serialize_entry("name", &self.name)?;
        object.serialize_entry("ts", &time.map(|time| time.to_string()))?;
        object.end()
    }
}

impl Serialize for Link {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut object = out.serialize_map(None)?;
        object.serialize_entry("attributes", &Attributes(&self.attributes))?;
        object.serialize_entry("span_id", &span_id(&self.span_id))?;
        object.serialize_entry("trace_id", &trace_id(&self.trace_id))?;
        object.end()
    }
}
