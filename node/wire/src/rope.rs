//! Byte strings that share their long parts with the values that they were made from.
//!
//! Rows and log entries are most of what processes send each other, and an entry goes to every follower. In a rope they
//! reach the socket from where they are.

pub mod grpc;

use bytes::{BufMut, Bytes, BytesMut};

/// Shorter values are copied: each piece costs an HTTP/2 frame and a write. This is the size of such a frame.
const SHARED_BYTES: usize = 16 << 10;

/// A byte string that is only appended to.
#[derive(Default, Debug)]
pub struct Rope {
    copied: BytesMut,
    /// The shared values in order, each with the position in `copied` at which it belongs.
    shared: Vec<(usize, Bytes)>,
}

impl Rope {
    /// The length in bytes.
    pub fn len(&self) -> usize {
        self.copied.len() + self.shared.iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.copied.is_empty() && self.shared.is_empty()
    }

    /// The end of the rope, to append short values.
    pub fn end(&mut self) -> &mut BytesMut {
        &mut self.copied
    }

    /// Appends a value, and shares its memory if it is long.
    pub fn push(&mut self, value: Bytes) {
        if value.len() < SHARED_BYTES {
            self.copied.put_slice(&value);
        } else {
            self.shared.push((self.copied.len(), value));
        }
    }

    fn append(&mut self, other: Self) {
        let start = self.copied.len();
        self.copied.put_slice(&other.copied);
        self.shared.extend(other.shared.into_iter().map(|(position, value)| (start + position, value)));
    }

    /// The pieces in order. None is empty.
    fn into_pieces(self) -> Vec<Bytes> {
        let (mut copied, mut done) = (self.copied.freeze(), 0);
        let mut pieces = Vec::with_capacity(2 * self.shared.len() + 1);
        for (position, value) in self.shared {
            pieces.extend([copied.split_to(position - done), value]);
            done = position;
        }
        pieces.push(copied);
        pieces.retain(|piece| !piece.is_empty());
        pieces
    }

    /// All bytes in one piece. This copies them if any are shared.
    pub fn into_bytes(self) -> Bytes {
        if self.shared.is_empty() { self.copied.freeze() } else { self.into_pieces().concat().into() }
    }
}

impl From<BytesMut> for Rope {
    fn from(copied: BytesMut) -> Self {
        Self { copied, shared: Vec::new() }
    }
}

impl From<Bytes> for Rope {
    fn from(value: Bytes) -> Self {
        let mut rope = Self::default();
        rope.push(value);
        rope
    }
}

#[cfg(test)]
mod tests;
