//! The two encodings of OTLP. A request is decoded in steps, so that an invalid record does not fail the others.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use prost::Message;
use raftduck_control::Problem;
use raftduck_http::body;
use raftduck_wire::http::media;

use super::json::{self, FromJson};
use super::proto::{Resource, Scope};
use crate::batch::Batch;
use crate::message::{self, Footprint};

#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Protobuf,
    Json,
}

/// The error is why this part of a request is rejected, with all that belongs to it.
pub(super) type Decoded<T> = Result<T, String>;

impl Encoding {
    pub(super) fn of(request: &HeaderMap) -> Option<Self> {
        match body::media_type(request)?.as_str() {
            media::PROTOBUF | "application/protobuf" => Some(Self::Protobuf),
            media::JSON => Some(Self::Json),
            _ => None,
        }
    }

    /// Decodes a request down to its resources, scopes and records, which stay encoded.
    pub(super) fn request<T>(self, body: Bytes, batch: &mut Batch) -> Result<T, Problem>
    where
        T: Message + Footprint + FromJson,
    {
        match self {
            Self::Protobuf => message::decode(body, &mut batch.budget),
            Self::Json => json::decode(&body, &mut batch.budget),
        }
    }

    fn part<T>(self, what: &str, encoded: Bytes, batch: &mut Batch) -> Result<Decoded<T>, Problem>
    where
        T: Message + Footprint + FromJson,
    {
        let decoded = match self {
            Self::Protobuf => message::decode_record(encoded, &mut batch.budget)?,
            Self::Json => json::decode_record(&encoded),
        };
        Ok(decoded.map_err(|reason| format!("{what}: {reason}")))
    }

    pub(super) fn resource(self, encoded: Bytes, batch: &mut Batch) -> Result<Decoded<Resource>, Problem> {
        self.part("a resource", encoded, batch)
    }

    pub(super) fn scope(self, encoded: Bytes, batch: &mut Batch) -> Result<Decoded<Scope>, Problem> {
        self.part("a scope", encoded, batch)
    }

    /// `None` if it is rejected.
    pub(super) fn record<T>(self, what: &str, encoded: Bytes, batch: &mut Batch) -> Result<Option<T>, Problem>
    where
        T: Message + Footprint + FromJson,
    {
        Ok(self.part(what, encoded, batch)?.inspect_err(|reason| batch.rejected.add(1, reason)).ok())
    }

    /// A field that is a string.
    pub(super) fn text(self, encoded: &[u8]) -> Decoded<String> {
        match self {
            Self::Protobuf => String::from_utf8(encoded.to_vec()).map_err(|error| error.to_string()),
            Self::Json => json::decode_record(encoded),
        }
    }

    pub(super) fn respond(self, message: &impl Message, json: &serde_json::Value) -> Response {
        match self {
            Self::Protobuf => ([(header::CONTENT_TYPE, media::PROTOBUF)], message.encode_to_vec()).into_response(),
            Self::Json => raftduck_http::json(json),
        }
    }
}
