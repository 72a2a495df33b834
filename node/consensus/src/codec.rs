//! The binary formats of everything that this crate writes to the log and sends to peers.
//!
//! The first byte of every value is its version. A number that was ever written never gets another meaning, and
//! `tests/suite/golden.rs` checks the bytes. Decoders accept any input: they never panic, and never allocate more than
//! a small multiple of the input's length.

pub(crate) mod header;
mod rpc;
mod snapshot;
mod state;

pub use header::VERSION;
pub(crate) use rpc::append_rope;
pub use rpc::{
    Refusal, RefusalCode, decode_append, decode_append_answer, decode_refusal, decode_transfer, decode_transfer_answer,
    decode_vote_answer, decode_vote_request, encode_append, encode_append_answer, encode_refusal, encode_transfer,
    encode_transfer_answer, encode_vote_answer, encode_vote_request,
};
pub use snapshot::{
    FileHead, SnapshotChunk, SnapshotHead, decode_snapshot_ack, decode_snapshot_answer, decode_snapshot_chunk,
    decode_snapshot_end, decode_snapshot_head, decode_snapshot_piece, encode_snapshot_ack, encode_snapshot_answer,
    encode_snapshot_chunk, encode_snapshot_end, encode_snapshot_head, encode_snapshot_piece,
};
pub use state::{
    decode_payload, decode_stored_membership, decode_vote, encode_payload, encode_stored_membership, encode_vote,
};
pub(crate) use state::{read_log_id, read_stored_membership, read_vote, write_stored_membership, write_vote};

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use raftduck_model::codec::{DecodeError, Reader};

/// A buffer that begins with the version.
fn start(capacity: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(capacity + 1);
    out.put_u8(VERSION);
    out
}

/// Checks the version, and returns a reader of the rest.
fn open(bytes: Bytes, what: &'static str) -> Result<Reader, DecodeError> {
    let mut input = Reader::new(bytes);
    expect(&mut input, VERSION, what)?;
    Ok(input)
}

/// Decodes a value that fills the whole input after the version.
fn decode<T>(
    bytes: Bytes,
    what: &'static str,
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut input = open(bytes, what)?;
    let value = read(&mut input)?;
    input.finish()?;
    Ok(value)
}

fn expect(input: &mut Reader, byte: u8, what: &'static str) -> Result<(), DecodeError> {
    match input.u8(what)? {
        found if found == byte => Ok(()),
        other => Err(DecodeError::Unknown { what, value: other.into() }),
    }
}

/// Reads a byte that must be 0 or 1.
fn read_flag(input: &mut Reader, what: &'static str) -> Result<bool, DecodeError> {
    match input.u8(what)? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(DecodeError::Unknown { what, value: other.into() }),
    }
}

/// The error for stored data that cannot be decoded.
pub(crate) fn corrupt(error: DecodeError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
