//! The description of one method of one path.

use std::collections::BTreeMap;

use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_formats::Format;
use raftduck_formats::render::ResultFormat;
use raftduck_wire::http::header::{IDEMPOTENCY_KEY, REQUEST_ID, STATISTICS};
use raftduck_wire::http::plain::Failure;
use raftduck_wire::http::{Problem, media};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Errors of every request with a body.
const OF_BODIES: &[Code] =
    &[Code::BadBody, Code::RequestTimeout, Code::TooLarge, Code::UnsupportedMediaType, Code::Busy];
/// Errors of writes to tables and changes of tables.
const OF_WRITES: &[Code] = &[
    Code::NoSuchTable,
    Code::TableExists,
    Code::ColumnExists,
    Code::TableDropped,
    Code::BadValue,
    Code::NoSuchColumn,
    Code::BadTable,
    Code::KeyReused,
    Code::Busy,
    Code::NotReady,
    Code::NoLeader,
    Code::Conflict,
    Code::Deadlock,
    Code::PartlyWritten,
    Code::OutcomeUnknown,
    Code::DiskFull,
];
/// Errors of changes to keys and queues.
const OF_VALUES: &[Code] =
    &[Code::Busy, Code::NotReady, Code::NoLeader, Code::OutcomeUnknown, Code::DiskFull, Code::MemoryFull];
const OF_QUERIES: &[Code] = &[
    Code::BadStatement,
    Code::NotSupported,
    Code::NoSuchTable,
    Code::TableDropped,
    Code::TooLarge,
    Code::Busy,
    Code::NotReady,
    Code::NoLeader,
    Code::StoreEnded,
    Code::PartitionsMissing,
    Code::StatementTimeout,
    Code::OutOfMemory,
    Code::SnapshotTooOld,
];

/// Generates the schema of a body, and those that it refers to.
type Describe = fn(&mut SchemaGenerator) -> Schema;
/// Bodies by media type.
type Bodies = Vec<(&'static str, Describe)>;

pub struct Operation {
    summary: &'static str,
    role: Option<Role>,
    parameters: Vec<Value>,
    takes: Bodies,
    needs_body: bool,
    answers: BTreeMap<u16, (&'static str, Bodies)>,
    codes: Vec<Code>,
}

fn schema<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Schema {
    schemas.subschema_for::<T>()
}

/// The schema of a text or binary body.
fn of_media(media_type: &str) -> Describe {
    let text: Describe = |_| schemars::json_schema!({"type": "string"});
    let bytes: Describe = |_| schemars::json_schema!({});
    // Tools expect a stream of events to be a series of objects, not a single text.
    let is_text = media_type == media::NDJSON || media_type.starts_with("text/") && media_type != "text/event-stream";
    if is_text { text } else { bytes }
}

impl Operation {
    /// An operation that requires no token.
    pub fn new(summary: &'static str) -> Self {
        Self {
            summary,
            role: None,
            parameters: Vec::new(),
            takes: Vec::new(),
            needs_body: true,
            answers: BTreeMap::new(),
            // For an invalid request id, and for internal errors.
            codes: vec![Code::BadRequest, Code::Internal],
        }
    }

    /// An operation that requires a token of this role, or a higher one.
    pub fn of(role: Role, summary: &'static str) -> Self {
        Self { role: Some(role), ..Self::new(summary) }.fails(&[Code::Unauthorized, Code::Forbidden, Code::Busy])
    }

    /// Adds a name in the path.
    pub fn name(self, name: &'static str, example: &'static str, description: &'static str) -> Self {
        self.required("path", name, example, description)
    }

    /// Adds an optional parameter in the query string, of a JSON type.
    pub fn query(self, name: &'static str, kind: &'static str, description: &'static str) -> Self {
        self.optional("query", name, json!({"type": kind}), description)
    }

    /// Adds a required text parameter.
    pub(crate) fn required(mut self, place: &str, name: &str, example: &str, description: &str) -> Self {
        let schema = json!({"type": "string", "minLength": 1});
        self.parameters.push(json!({
            "name": name, "in": place, "required": true, "schema": schema, "description": description, "example": example
        }));
        self
    }

    pub(crate) fn optional(mut self, place: &str, name: &str, schema: Value, description: &str) -> Self {
        let parameter =
            json!({"name": name, "in": place, "required": false, "schema": schema, "description": description});
        self.parameters.push(parameter);
        self
    }

    pub fn takes<T: JsonSchema>(mut self) -> Self {
        self.takes.push((media::JSON, schema::<T>));
        self.fails(OF_BODIES)
    }

    /// Adds a text or binary body.
    pub fn takes_as(mut self, media_type: &'static str) -> Self {
        self.takes.push((media_type, of_media(media_type)));
        self.fails(OF_BODIES)
    }

    pub(crate) fn takes_rows(mut self) -> Self {
        // A row is an object, and an array contains any number of them.
        let json: Describe = |_| schemars::json_schema!({"type": ["array", "object"], "items": {"type": "object"}});
        self.takes.extend(Format::ALL.map(|format| match format {
            Format::Json => (media::JSON, json),
            format => (format.media_type(), of_media(format.media_type())),
        }));
        self.fails(OF_BODIES).fails(&[Code::BadValue])
    }

    /// Makes the body optional.
    pub fn or_nothing(self) -> Self {
        Self { needs_body: false, ..self }
    }

    pub fn answers<T: JsonSchema>(self, description: &'static str) -> Self {
        self.answers_with::<T>(200, description)
    }

    pub(crate) fn answers_with<T: JsonSchema>(mut self, status: u16, description: &'static str) -> Self {
        self.answers.insert(status, (description, vec![(media::JSON, schema::<T>)]));
        self
    }

    /// Adds a text or binary response.
    pub fn answers_as(mut self, media_type: &'static str, description: &'static str) -> Self {
        let (_, content) = self.answers.entry(200).or_insert((description, Vec::new()));
        content.push((media_type, of_media(media_type)));
        self
    }

    /// Adds a response without a body.
    pub(crate) fn answers_nothing(mut self, status: u16, description: &'static str) -> Self {
        self.answers.insert(status, (description, Vec::new()));
        self
    }

    /// Adds responses with rows in all formats except JSON.
    pub(crate) fn answers_rows(mut self) -> Self {
        let others = ResultFormat::ALL.into_iter().filter(|format| *format != ResultFormat::Json);
        if let Some((_, content)) = self.answers.get_mut(&200) {
            content.extend(others.map(|format| (format.media_type(), of_media(format.media_type()))));
        }
        self.fails(&[Code::NotAcceptable])
    }

    pub fn fails(mut self, codes: &[Code]) -> Self {
        self.codes.extend(codes);
        self
    }

    /// For operations that change keys or a queue.
    pub fn changes_values(self) -> Self {
        self.fails(OF_VALUES)
    }

    /// For operations that read tables.
    pub fn reads(self) -> Self {
        self.fails(OF_QUERIES)
    }

    /// Adds the headers with conditions on the key.
    pub(crate) fn if_match(self) -> Self {
        let tags = json!({"type": "string", "pattern": "^(\\*|\"[0-9]{1,19}\"(, ?\"[0-9]{1,19}\")*)$"});
        self.optional("header", "if-match", tags.clone(), "The key has one of these `ETag`s, or with `*`, any value")
            .optional("header", "if-none-match", tags, "The key has none of these `ETag`s, or with `*`, no value")
    }

    /// For operations that write rows or change tables, and can be repeated under an idempotency key.
    pub fn writes(self) -> Self {
        self.repeatable().fails(OF_WRITES)
    }

    /// Adds the idempotency key.
    pub fn repeatable(self) -> Self {
        let key = json!({"type": "string", "minLength": 1, "maxLength": 255, "pattern": "^[!-~]([ -~]*[!-~])?$"});
        self.optional("header", IDEMPOTENCY_KEY, key, "Identifies the write, so that a retry writes nothing more")
    }

    /// The operation as JSON. `plain` selects the errors of the plain endpoints.
    pub(super) fn written(self, plain: bool, schemas: &mut SchemaGenerator) -> Value {
        let id = json!({"type": "string", "minLength": 1, "maxLength": 128, "pattern": "^[!-~]+$"});
        let description = "The request's id in its response, in the list of queries and in logs; generated if absent";
        let call = self.optional("header", REQUEST_ID, id, description);
        let problem: Describe = if plain { schema::<Failure> } else { schema::<Problem> };
        let mut content = |bodies: Bodies| {
            let bodies = bodies.into_iter().map(|(kind, of)| (kind.to_owned(), json!({"schema": of(schemas)})));
            Value::Object(bodies.collect())
        };
        let mut answers = Map::new();
        for (status, (description, bodies)) in call.answers {
            let id = json!({"description": "The request's id", "schema": {"type": "string"}});
            let headers = json!({REQUEST_ID: id, STATISTICS: {
                "description": "What the request took, as JSON",
                "schema": {"type": "string"},
            }});
            let answer = json!({"description": description, "headers": headers, "content": content(bodies)});
            answers.insert(status.to_string(), answer);
        }
        for (status, codes) in by_status(call.codes) {
            // A response with this status may already be described, as for the cluster's health.
            let problem = content(vec![(media::PROBLEM, problem)]);
            answers.entry(status.to_string()).or_insert(json!({"description": codes, "content": problem}));
        }
        let mut operation = json!({"summary": call.summary, "parameters": call.parameters, "responses": answers});
        if let Some(role) = call.role {
            operation["description"] = format!("Takes a token of the role `{}`.", role.name()).into();
            operation["security"] = json!([{"token": []}]);
        }
        if !call.takes.is_empty() {
            operation["requestBody"] = json!({"required": call.needs_body, "content": content(call.takes)});
        }
        operation
    }
}

/// The codes of each status, with their meanings.
fn by_status(mut codes: Vec<Code>) -> BTreeMap<u16, String> {
    codes.sort_unstable_by_key(|code| code.as_str());
    codes.dedup();
    let mut statuses: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for code in codes {
        let means = format!("`{}`: {}", code.as_str(), code.meaning());
        statuses.entry(code.status().as_u16()).or_default().push(means);
    }
    statuses.into_iter().map(|(status, means)| (status, means.join("\n\n"))).collect()
}
