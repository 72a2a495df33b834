//! A frame: everything that one sync makes durable.
//!
//! ```text
//! offset 0   magic "RDF", version 1
//!        4   u32 bytes of the record section
//!        8   u32 bytes of the payload section
//!       12   u32 all-zero sectors among those the frame touches
//!       16   u64 sequence number, one more than the frame before
//!       24   u32 CRC-32 of (salt, bytes 0..24)
//!       28   mark
//!       32   records, payloads, zeros up to a multiple of 32, less 8
//!  end - 8   u32 CRC-32 of (header CRC, records); payloads have theirs in their records
//!  end - 4   mark
//! ```
//!
//! Frames start at multiples of 32, so a header never crosses a sector boundary. The salt is the folder's secret.
//! Without it, a user's row could contain bytes that look like a frame. After a power cut, these would seem to prove
//! that acknowledged data is missing.

use bytes::{Buf, Bytes};

use super::checksum;
use super::record::{self, Record};
use super::sectors::ZeroSectors;

pub const HEADER_BYTES: usize = 32;
/// The size of a frame's trailer: a CRC and a mark.
pub const TRAILER_BYTES: usize = 8;
/// Frames start at multiples of this.
pub(crate) const ALIGN: usize = 32;

const MAGIC: [u8; 3] = *b"RDF";
/// The version that this build writes and reads.
pub const VERSION: u8 = 1;
/// The end of a header and of a frame. It contains no zero byte, so zeros in its place mean missing bytes.
const MARK: [u8; 4] = [0xd1, 0xce, 0xa5, 0x5a];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// Bytes of the record section.
    pub records: u32,
    /// Bytes of the payload section.
    pub payloads: u32,
    /// How many of the sectors that the frame touches are all zero within the frame.
    pub zero_sectors: u32,
    /// The frame's sequence number in the log.
    pub sequence: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    /// Each record, and the offset of its payload in the segment if it has one.
    pub records: Vec<(Record, Option<u64>)>,
    /// The offset in the segment of the first byte after the frame.
    pub end: u64,
}

/// Why a frame could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// Bytes never reached the device: a power cut interrupted the frame, or none was written.
    #[error("bytes are missing: {0}")]
    Missing(&'static str),
    /// All bytes are there, but they are not what was written.
    #[error("{0}")]
    Damaged(&'static str),
}

/// The size of a frame with these sections.
pub fn total_bytes(records: u64, payloads: u64) -> u64 {
    (HEADER_BYTES as u64 + records + payloads + TRAILER_BYTES as u64).next_multiple_of(ALIGN as u64)
}

/// Encodes a header. Also returns its CRC, for [`encode_trailer`].
pub fn encode_header(header: &Header, salt: u64) -> ([u8; HEADER_BYTES], u32) {
    let mut out = [0; HEADER_BYTES];
    out[..3].copy_from_slice(&MAGIC);
    out[3] = VERSION;
    out[4..8].copy_from_slice(&header.records.to_le_bytes());
    out[8..12].copy_from_slice(&header.payloads.to_le_bytes());
    out[12..16].copy_from_slice(&header.zero_sectors.to_le_bytes());
    out[16..24].copy_from_slice(&header.sequence.to_le_bytes());
    let crc = checksum(&salt.to_le_bytes(), &out[..24]);
    out[24..28].copy_from_slice(&crc.to_le_bytes());
    out[28..].copy_from_slice(&MARK);
    (out, crc)
}

pub fn encode_trailer(header_crc: u32, records: &[u8]) -> [u8; TRAILER_BYTES] {
    let mut out = [0; TRAILER_BYTES];
    out[..4].copy_from_slice(&checksum(&header_crc.to_le_bytes(), records).to_le_bytes());
    out[4..].copy_from_slice(&MARK);
    out
}

/// Decodes the header at the start of `bytes`. Also returns its CRC.
fn decode_header(bytes: &[u8], salt: u64) -> Result<(Header, u32), FrameError> {
    let Some(bytes) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Err(FrameError::Missing("the segment ends here"));
    };
    let mut fields = &bytes[4..];
    let header = Header {
        records: fields.get_u32_le(),
        payloads: fields.get_u32_le(),
        zero_sectors: fields.get_u32_le(),
        sequence: fields.get_u64_le(),
    };
    let crc = fields.get_u32_le();
    if bytes[31] == 0 {
        return Err(FrameError::Missing("the header is zero"));
    }
    let is_sound = checksum(&salt.to_le_bytes(), &bytes[..24]) == crc;
    if bytes[..3] != MAGIC || bytes[28..] != MARK || !is_sound {
        return Err(FrameError::Damaged("the frame's header fails its checksum"));
    }
    if bytes[3] != VERSION {
        return Err(FrameError::Damaged("the frame was written by a newer version"));
    }
    Ok((header, crc))
}

/// Decodes the frame at `offset` of a segment. It must have this sequence number.
pub fn decode(segment: &Bytes, offset: usize, sequence: u64, salt: u64) -> Result<Frame, FrameError> {
    let (header, crc) = decode_header(segment.get(offset..).unwrap_or_default(), salt)?;
    if header.sequence != sequence {
        return Err(FrameError::Damaged("the frame is not the one that follows"));
    }
    let total = total_bytes(header.records.into(), header.payloads.into());
    let end = (offset as u64).saturating_add(total);
    let Some(bytes) = usize::try_from(end).ok().and_then(|end| segment.get(offset..end)) else {
        return Err(FrameError::Damaged("the frame reaches beyond its segment"));
    };
    match decode_records(segment, offset, bytes, &header, crc) {
        Ok(records) => Ok(Frame { records, end }),
        Err(why) => {
            let mut zeros = ZeroSectors::new(offset as u64);
            zeros.feed(bytes);
            let missing = zeros.finish() > header.zero_sectors || bytes.last() == Some(&0);
            Err(if missing { FrameError::Missing("parts of the frame are zero") } else { FrameError::Damaged(why) })
        }
    }
}

fn decode_records(
    segment: &Bytes,
    offset: usize,
    frame: &[u8],
    header: &Header,
    header_crc: u32,
) -> Result<Vec<(Record, Option<u64>)>, &'static str> {
    let (records_at, payloads_at) = (HEADER_BYTES, HEADER_BYTES + header.records as usize);
    let padding_at = payloads_at + header.payloads as usize;
    let trailer_at = frame.len() - TRAILER_BYTES;
    let section = frame.get(records_at..payloads_at).ok_or("the record section is cut short")?;
    if frame.get(trailer_at..) != Some(encode_trailer(header_crc, section).as_slice()) {
        return Err("the frame's records fail their checksum");
    }
    if frame.get(padding_at..trailer_at).is_none_or(|padding| padding.iter().any(|byte| *byte != 0)) {
        return Err("the frame's padding is not zero");
    }
    let section = segment.slice(offset + records_at..offset + payloads_at);
    let records = record::decode(section).map_err(|_| "the frame holds a record that this version does not know")?;
    let mut at = payloads_at;
    let mut located = Vec::with_capacity(records.len());
    for record in records {
        let stored = record.change.stored();
        located.push((record, stored.map(|_| (offset + at) as u64)));
        if let Some(stored) = stored {
            let end = at + stored.length as usize;
            let payload = frame.get(at..end.min(padding_at)).filter(|payload| payload.len() == stored.length as usize);
            if payload.map(crc32fast::hash) != Some(stored.crc) {
                return Err("an entry's payload fails its checksum");
            }
            at = end;
        }
    }
    if at != padding_at {
        return Err("the frame holds bytes that belong to no entry");
    }
    Ok(located)
}

/// Finds a frame header after `from` whose sequence number is above `sequence`. It proves that everything up to
/// `sequence` was synced.
pub fn find_later(segment: &[u8], from: usize, sequence: u64, salt: u64) -> Option<usize> {
    let mut at = from.next_multiple_of(ALIGN);
    while let Some(bytes) = segment.get(at..) {
        if bytes.len() < HEADER_BYTES {
            return None;
        }
        if bytes.starts_with(&MAGIC) && decode_header(bytes, salt).is_ok_and(|(header, _)| header.sequence > sequence) {
            return Some(at);
        }
        at += ALIGN;
    }
    None
}
