//! Basic little-endian encoding and decoding, for all of our formats on disk and between stores.
//!
//! The reader compares every length with the remaining input before it reads or allocates anything. So no input can
//! make it panic, or use more memory than the input itself.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::ids::{LogId, ReplicaId};

/// Why bytes could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the input ends {missing} bytes early, inside {what}")]
    Truncated { what: &'static str, missing: usize },
    /// A version, tag or value that this build does not know.
    #[error("unknown {what} {value}: written by a newer version, or damaged")]
    Unknown { what: &'static str, value: u64 },
    #[error("{what} is not UTF-8")]
    NotText { what: &'static str },
    /// Bytes left over after the last value.
    #[error("{0} bytes left over")]
    Trailing(usize),
    /// A value that decodes but contradicts the format's rules.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Reads values from the front of a buffer. Byte strings share its memory.
#[derive(Debug, Clone)]
pub struct Reader(Bytes);

impl Reader {
    /// Starts at the front of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    fn need(&self, what: &'static str, bytes: usize) -> Result<(), DecodeError> {
        match bytes.saturating_sub(self.0.remaining()) {
            0 => Ok(()),
            missing => Err(DecodeError::Truncated { what, missing }),
        }
    }

    pub fn u8(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        self.need(what, 1)?;
        Ok(self.0.get_u8())
    }

    /// The next four bytes as a number.
    pub fn u32(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        self.need(what, 4)?;
        Ok(self.0.get_u32_le())
    }

    /// The next eight bytes as a number.
    pub fn u64(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        self.need(what, 8)?;
        Ok(self.0.get_u64_le())
    }

    /// The next sixteen bytes as a number.
    pub fn u128(&mut self, what: &'static str) -> Result<u128, DecodeError> {
        self.need(what, 16)?;
        Ok(self.0.get_u128_le())
    }

    /// A number in LEB128: one byte for each seven bits, the lowest first.
    pub(crate) fn varint(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.u8(what)?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                break;
            }
            number |= bits << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(DecodeError::Invalid("a number beyond 64 bits"))
    }

    /// A byte string, preceded by its length.
    pub fn bytes(&mut self, what: &'static str) -> Result<Bytes, DecodeError> {
        let length = self.u32(what)? as usize;
        self.need(what, length)?;
        Ok(self.0.split_to(length))
    }

    /// UTF-8 text, preceded by its length.
    pub fn text(&mut self, what: &'static str) -> Result<String, DecodeError> {
        let bytes = self.bytes(what)?;
        std::str::from_utf8(&bytes).map(str::to_owned).map_err(|_| DecodeError::NotText { what })
    }

    /// The number of items that follow, each of at least `min_bytes` bytes. Fails if the input is too short for them.
    pub fn count(&mut self, what: &'static str, min_bytes: usize) -> Result<usize, DecodeError> {
        let count = self.u32(what)? as usize;
        self.need(what, count.saturating_mul(min_bytes))?;
        Ok(count)
    }

    pub fn log_id(&mut self) -> Result<LogId, DecodeError> {
        Ok(LogId { term: self.u64("term")?, leader: ReplicaId(self.u64("leader")?), index: self.u64("index")? })
    }

    /// A value that may be absent, behind a byte 0 or 1.
    pub fn option<T>(
        &mut self,
        what: &'static str,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        match self.u8(what)? {
            0 => Ok(None),
            1 => read(self).map(Some),
            other => Err(DecodeError::Unknown { what, value: other.into() }),
        }
    }

    pub fn rest(self) -> Bytes {
        self.0
    }

    pub fn remaining(&self) -> usize {
        self.0.remaining()
    }

    /// Ends decoding. Remaining input is an error.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.0.remaining() {
            0 => Ok(()),
            left => Err(DecodeError::Trailing(left)),
        }
    }
}

/// Writes the values that [`Reader`] reads.
pub trait Write: BufMut {
    /// A byte string, preceded by its length. Ours are far shorter than 4 GiB ([`crate::limits`]), so the length fits.
    fn put_bytes_with_length(&mut self, bytes: &[u8]) {
        self.put_u32_le(bytes.len() as u32);
        self.put_slice(bytes);
    }

    /// A number in LEB128: one byte for each seven bits, the lowest first.
    fn put_varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.put_u8(number as u8 | 0x80);
            number >>= 7;
        }
        self.put_u8(number as u8);
    }

    /// A log position, 24 bytes.
    fn put_log_id(&mut self, id: LogId) {
        self.put_u64_le(id.term);
        self.put_u64_le(id.leader.0);
        self.put_u64_le(id.index);
    }

    /// A value that may be absent, behind a byte 0 or 1.
    fn put_option<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T))
    where
        Self: Sized,
    {
        match value {
            None => self.put_u8(0),
            Some(value) => {
                self.put_u8(1);
                write(self, value);
            }
        }
    }
}

impl Write for BytesMut {}
impl Write for Vec<u8> {}
