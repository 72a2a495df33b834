//! Sends gRPC messages as ropes.
//!
//! Tonic encodes every message into one buffer. So a request carries its own body as an extension, and [`Channel`] puts
//! that in the place of tonic's. The receiver gets ordinary protobuf, whose fields may come in any order.

use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;

use bytes::BufMut;
use futures::{Stream, StreamExt, stream};
use http_body_util::StreamBody;
use parking_lot::Mutex;
use prost::{Message, encode_length_delimiter, length_delimiter_len};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Request, transport};
use tower::util::MapRequest;

use super::{Rope, SHARED_BYTES};
use crate::proto::peer::Frame;
use crate::proto::store::AppendRequest;

/// The numbers of fields, as in `proto/`.
const FRAME_BODY: u8 = 6;
const FRAME_MORE: u8 = 7;
const APPEND_PARTS: u8 = 1;
const PART_DATA: u8 = 7;
/// Protobuf's wire type of byte strings and nested messages. Up to field 15, it and the number take one byte.
const LENGTH_DELIMITED: u8 = 2;
/// A gRPC message begins with a flag for compression, and its length as four bytes.
const PREFIX_BYTES: usize = 5;
/// More than the fields of a frame or a part take besides their bytes.
const FIELDS_BYTES: usize = 64;

/// A connection that can send the requests of this module, and any other.
pub type Channel = MapRequest<transport::Channel, fn(http::Request<Body>) -> http::Request<Body>>;

/// The body of a request. Extensions have to be `Clone` and `Sync`.
#[derive(Clone)]
struct OwnBody(Arc<Mutex<Body>>);

/// Lets a connection send ropes.
pub fn channel(channel: transport::Channel) -> Channel {
    MapRequest::new(channel, |mut request| {
        if let Some(OwnBody(body)) = request.extensions_mut().remove() {
            *request.body_mut() = take(&mut *body.lock());
        }
        request
    })
}

/// A frame and its body, which is empty in the frame itself.
pub type RopeFrame = (Frame, Rope);

/// The request of `Peer.Connect`, for a [`Channel`]. Each item becomes one message: its first frame, with the others as
/// `more`.
pub fn peer_request(messages: impl Stream<Item = Vec<RopeFrame>> + Send + 'static) -> Request<stream::Empty<Frame>> {
    request(stream::empty(), messages.map(peer_message))
}

/// The request of `Store.Append`, for a [`Channel`].
pub fn append_request(append: AppendRequest) -> Request<AppendRequest> {
    request(AppendRequest::default(), stream::iter([append_message(append)]))
}

fn request<T>(unsent: T, messages: impl Stream<Item = Rope> + Send + 'static) -> Request<T> {
    let pieces = messages.flat_map(|message| stream::iter(message.into_pieces()));
    let body = StreamBody::new(pieces.map(|piece| Ok::<_, Infallible>(http_body::Frame::data(piece))));
    let mut request = Request::new(unsent);
    request.extensions_mut().insert(OwnBody(Arc::new(Mutex::new(Body::new(body)))));
    request
}

pub(super) fn peer_message(frames: Vec<RopeFrame>) -> Rope {
    let capacity = frames.iter().map(|(_, body)| FIELDS_BYTES + body.copied.len()).sum();
    message(capacity, |out| {
        let mut frames = frames.into_iter();
        if let Some((first, body)) = frames.next() {
            put_fields(out, &first, FRAME_BODY, body.len());
            out.append(body);
        }
        for (frame, body) in frames {
            put_nested(out, FRAME_MORE, &frame, FRAME_BODY, body.len());
            out.append(body);
        }
    })
}

pub(super) fn append_message(mut append: AppendRequest) -> Rope {
    let parts = take(&mut append.parts);
    let copied: usize = parts.iter().map(|part| part.data.len()).filter(|bytes| *bytes < SHARED_BYTES).sum();
    message(FIELDS_BYTES * (1 + parts.len()) + copied, |out| {
        append.encode_raw(out.end());
        for mut part in parts {
            let data = take(&mut part.data);
            put_nested(out, APPEND_PARTS, &part, PART_DATA, data.len());
            out.push(data);
        }
    })
}

/// A message with the fields that `write` appends, of which about `capacity` bytes are copied.
fn message(capacity: usize, write: impl FnOnce(&mut Rope)) -> Rope {
    let mut out = Rope::default();
    out.copied.reserve(PREFIX_BYTES + capacity);
    out.copied.put_bytes(0, PREFIX_BYTES);
    write(&mut out);
    // The receiver refuses a message that is so long.
    let length = u32::try_from(out.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
    if let Some(prefix) = out.copied.get_mut(1..PREFIX_BYTES) {
        prefix.copy_from_slice(&length.to_be_bytes());
    }
    out
}

/// Like [`put_fields`], for a nested message that is the field `number`.
fn put_nested(out: &mut Rope, number: u8, fields: &impl Message, bytes_number: u8, length: usize) {
    put_key(out, number, fields.encoded_len() + 1 + length_delimiter_len(length) + length);
    put_fields(out, fields, bytes_number, length);
}

/// Appends `fields`, and the key of their field `bytes_number`. The caller appends that field's `length` bytes.
fn put_fields(out: &mut Rope, fields: &impl Message, bytes_number: u8, length: usize) {
    fields.encode_raw(out.end());
    put_key(out, bytes_number, length);
}

fn put_key(out: &mut Rope, number: u8, length: usize) {
    out.end().put_u8(number << 3 | LENGTH_DELIMITED);
    // This fails only for a buffer that cannot grow.
    let _ = encode_length_delimiter(length, out.end());
}
