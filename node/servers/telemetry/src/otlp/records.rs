//! Log records and spans as rows.

use jiff::Timestamp;
use raftduck_control::Problem;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::attributes::{Attributes, to_json};
use super::proto::{Event, Link, LogsRequest, Scope, TracesRequest};
use crate::batch::Batch;
use crate::rows::Value;
use crate::tables::{LOGS, SPANS};

const KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

pub(super) fn push_logs(request: LogsRequest, batch: &mut Batch) -> Result<(), Problem> {
    let now = Timestamp::now().as_microsecond();
    for group in request.resource_logs {
        let service = group.resource.attribute("service.name");
        let resource = to_json(&Attributes(&group.resource.attributes));
        for scoped in group.scope_logs {
            let scope = to_json(&scoped.scope);
            for record in scoped.log_records {
                let time = [record.time_unix_nano, record.observed_time_unix_nano].into_iter().find(|time| *time > 0);
                let row = [
                    Value::Int(time.map_or(now, micros)),
                    Value::text_or_null(&*service),
                    Value::text_or_null(record.severity_text),
                    Value::Int(record.severity_number.into()),
                    record.body.text().map_or(Value::Null, Value::Text),
                    trace_id(&record.trace_id).map_or(Value::Null, Value::text),
                    span_id(&record.span_id).map_or(Value::Null, Value::text),
                    Value::text(to_json(&Attributes(&record.attributes))),
                    Value::text(&resource),
                    Value::text(&scope),
                    Value::text_or_null(record.event_name),
                ];
                batch.push(&LOGS, &row)?;
                if time.is_none() {
                    batch.used_clock(&LOGS);
                }
            }
        }
    }
    Ok(())
}

pub(super) fn push_spans(request: TracesRequest, batch: &mut Batch) -> Result<(), Problem> {
    for group in request.resource_spans {
        let service = group.resource.attribute("service.name");
        let resource = to_json(&Attributes(&group.resource.attributes));
        for scoped in group.scope_spans {
            let scope = to_json(&scoped.scope);
            for span in scoped.spans {
                let Some((trace, id)) = trace_id(&span.trace_id).zip(span_id(&span.span_id)) else {
                    batch.rejected.add(1, format_args!("the span {:?} has no valid trace id or span id", span.name));
                    continue;
                };
                let duration = span.end_time_unix_nano.checked_sub(span.start_time_unix_nano);
                let row = [
                    Value::Int(micros(span.start_time_unix_nano)),
                    duration.and_then(|nanos| nanos.try_into().ok()).map_or(Value::Null, Value::Int),
                    Value::text(trace),
                    Value::text(id),
                    span_id(&span.parent_span_id).map_or(Value::Null, Value::text),
                    Value::text_or_null(&*service),
                    Value::text(span.name),
                    variant(&KINDS, span.kind),
                    variant(&STATUSES, span.status.code),
                    Value::text(to_json(&Attributes(&span.attributes))),
                    Value::text(&resource),
                    Value::text(&scope),
                    Value::text(to_json(&span.events)),
                    Value::text(to_json(&span.links)),
                    Value::text_or_null(span.status.message),
                    Value::text_or_null(span.trace_state),
                ];
                batch.push(&SPANS, &row)?;
            }
        }
    }
    Ok(())
}

pub(super) fn micros(nanos: u64) -> i64 {
    (nanos / 1_000) as i64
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
