//! The content of one frame, and its encoding.

use std::io::IoSlice;

use crate::entry::Entry;
use crate::format::frame::{self, Header};
use crate::format::record::{Change, EntryMetadata, Record};
use crate::format::sectors::ZeroSectors;
use crate::queue::{EntryRef, Request};
use crate::segments::Location;

/// Smaller payloads are copied into the frame's buffer. Larger ones are written from where they are.
const COPY_BELOW: usize = 4096;

/// An entry to write again in the current segment, and its CRC.
pub(crate) type Relocation = (EntryRef, Entry, u32);

/// What one frame contains: requests, and entries that are relocated from an old segment.
#[derive(Default)]
pub(crate) struct Batch {
    pub requests: Vec<Request>,
    pub relocated: Vec<Relocation>,
}

/// A frame, ready to be written.
pub(crate) struct Encoded<'a> {
    buffer: &'a [u8],
    /// Payloads that are not copied, and their positions in the buffer.
    large: Vec<(usize, &'a [u8])>,
    pub bytes: u64,
}

impl Batch {
    /// The entries in the order of their records, and their payloads.
    fn entries(&self) -> impl Iterator<Item = (EntryRef, &[u8])> {
        let queued = self.requests.iter().filter_map(|request| match &request.record {
            Some(Record { group, change: Change::Entry(stored) }) => {
                let entry = EntryRef { group: *group, index: stored.id.index, request_id: request.id };
                Some((entry, request.payload.as_ref()))
            }
            _ => None,
        });
        queued.chain(self.relocated.iter().map(|(entry_ref, entry, _)| (*entry_ref, entry.payload.as_ref())))
    }

    fn record_bytes(&self) -> usize {
        let queued = self.requests.iter().filter_map(|request| request.record.as_ref()).map(Record::encoded_bytes);
        queued.sum::<usize>() + self.relocated.len() * crate::format::record::ENTRY_RECORD_BYTES
    }

    /// Each entry's length, and its location if the frame is written at `offset`.
    pub(crate) fn locations(&self, offset: u64, segment: u32) -> Vec<(EntryRef, u32, Location)> {
        let mut at = offset + (frame::HEADER_BYTES + self.record_bytes()) as u64;
        let location = |(entry, payload): (EntryRef, &[u8])| {
            let location = Location { segment, offset: at };
            at += payload.len() as u64;
            (entry, payload.len() as u32, location)
        };
        self.entries().map(location).collect()
    }

    /// Encodes the frame for this offset in a segment. `buffer` is passed in only to reuse its memory.
    pub(crate) fn encode<'a>(&'a self, offset: u64, sequence: u64, salt: u64, buffer: &'a mut Vec<u8>) -> Encoded<'a> {
        buffer.clear();
        buffer.resize(frame::HEADER_BYTES, 0);
        self.requests.iter().filter_map(|request| request.record.as_ref()).for_each(|record| record.encode(buffer));
        for (entry_ref, entry, crc) in &self.relocated {
            let stored = EntryMetadata { id: entry.id, length: entry.payload.len() as u32, crc: *crc };
            Record { group: entry_ref.group, change: Change::Relocated(stored) }.encode(buffer);
        }
        let records_end = buffer.len();
        let (mut large, mut payloads) = (Vec::new(), 0);
        for (_, payload) in self.entries() {
            payloads += payload.len();
            if payload.len() < COPY_BELOW {
                buffer.extend_from_slice(payload)
            } else {
                large.push((buffer.len(), payload))
            }
        }
        let records = records_end - frame::HEADER_BYTES;
        let bytes = frame::total_bytes(records as u64, payloads as u64);
        let padding = bytes as usize - records_end - payloads - frame::TRAILER_BYTES;
        buffer.resize(buffer.len() + padding, 0);

        // The header and the trailer are never all zeros. For this count, ones stand in for them.
        let mut zeros = ZeroSectors::new(offset);
        zeros.feed(&[1; frame::HEADER_BYTES]);
        slices(buffer, &large, frame::HEADER_BYTES).iter().for_each(|part| zeros.feed(part));
        zeros.feed(&[1; frame::TRAILER_BYTES]);

        let header =
            Header { records: records as u32, payloads: payloads as u32, zero_sectors: zeros.finish(), sequence };
        let (head, crc) = frame::encode_header(&header, salt);
        let section = buffer.get(frame::HEADER_BYTES..records_end).unwrap_or_default();
        let trailer = frame::encode_trailer(crc, section);
        buffer.extend_from_slice(&trailer);
        if let Some(front) = buffer.first_chunk_mut() {
            *front = head;
        }
        Encoded { buffer, large, bytes }
    }
}

impl Encoded<'_> {
    /// The frame's parts, in order.
    pub(crate) fn slices(&self) -> Vec<IoSlice<'_>> {
        slices(self.buffer, &self.large, 0)
    }
}

/// The parts of `buffer` from `from` on, with the large payloads between them.
fn slices<'a>(buffer: &'a [u8], large: &[(usize, &'a [u8])], from: usize) -> Vec<IoSlice<'a>> {
    let mut out = Vec::with_capacity(2 * large.len() + 1);
    let mut done = from;
    for (until, payload) in large {
        out.push(IoSlice::new(buffer.get(done..*until).unwrap_or_default()));
        out.push(IoSlice::new(payload));
        done = *until;
    }
    out.push(IoSlice::new(buffer.get(done..).unwrap_or_default()));
    out.retain(|slice| !slice.is_empty());
    out
}
