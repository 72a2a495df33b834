//! Cuts a long Arrow stream or file into short streams, without decoding its rows.

use std::collections::BTreeMap;
use std::io::{BufRead, Read};

use arrow::ipc::{MessageHeader, root_as_message};
use bytes::Bytes;

use crate::error::{IngestError, MemoryReserver};

pub struct ArrowChunks<R> {
    input: R,
    room: MemoryReserver,
    /// An index follows the stream.
    is_file: bool,
    schema: Vec<u8>,
    /// The messages that make up each dictionary, by its id.
    dictionaries: BTreeMap<i64, Vec<u8>>,
}

impl<R: BufRead> ArrowChunks<R> {
    pub fn open(mut input: R, room: MemoryReserver) -> Result<Self, IngestError> {
        let is_file = input.fill_buf()?.starts_with(b"ARROW1");
        while is_file && input.fill_buf()?.first().is_some_and(|byte| *byte != 0xff) {
            input.consume(1);
        }
        Ok(Self { input, room, is_file, schema: Vec::new(), dictionaries: BTreeMap::new() })
    }

    /// A stream with the next record batch. `None` at the end.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, IngestError> {
        while !self.input.fill_buf()?.is_empty() {
            let head = self.read(8)?;
            let [0xff, 0xff, 0xff, 0xff, a, b, c, d] = *head else { return Err(damaged("a message is missing")) };
            let metadata = match u32::from_le_bytes([a, b, c, d]) {
                0 if self.is_file || self.input.fill_buf()?.is_empty() => return Ok(None),
                0 => return Err(damaged("more follows its end")),
                length => self.read(length as usize)?,
            };
            let parsed = root_as_message(&metadata).map_err(|error| damaged(&error.to_string()))?;
            let body = self.read(parsed.bodyLength().try_into().map_err(|_| damaged("a length is negative"))?)?;
            let message = [head.as_slice(), &metadata, &body];
            if let Some(dictionary) = parsed.header_as_dictionary_batch() {
                let messages = self.dictionaries.entry(dictionary.id()).or_default();
                if !dictionary.isDelta() {
                    messages.clear();
                }
                messages.extend(message.concat());
            } else if parsed.header_type() == MessageHeader::Schema && self.schema.is_empty() {
                self.schema = message.concat();
            } else {
                return Ok(Some(self.preamble().chain(message).collect::<Vec<_>>().concat().into()));
            }
        }
        if self.is_file { Err(damaged("it has no end")) } else { Ok(None) }
    }

    fn preamble(&self) -> impl Iterator<Item = &[u8]> {
        [&self.schema].into_iter().chain(self.dictionaries.values()).map(Vec::as_slice)
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, IngestError> {
        let held = self.preamble().map(<[u8]>::len).fold(length, usize::saturating_add);
        (self.room)(held.saturating_mul(2)).map_err(|none| none.at(1))?;
        let mut bytes = Vec::new();
        if self.input.by_ref().take(length as u64).read_to_end(&mut bytes)? < length {
            return Err(damaged("it ends within a message"));
        }
        Ok(bytes)
    }
}

fn damaged(reason: &str) -> IngestError {
    IngestError::File(format!("the Arrow stream is damaged: {reason}"))
}
