//! Decompresses all buffers of a message into one allocation.
//!
//! Arrow's reader makes an LZ4 decoder for each buffer, which fills at least 64 KiB with zeros and copies its output once
//! more. For a wide table, that took twice as long as decompressing.

use arrow::buffer::{Buffer, MutableBuffer};
use arrow::ipc::CompressionType;

use super::unpacked_length;

/// The magic number and the flags of the frames that Arrow's writer makes: independent blocks without checksums.
const FRAME_START: [u8; 5] = [0x04, 0x22, 0x4d, 0x18, 0x60];
/// The rest of a frame's header: the size of its blocks, and a checksum.
const HEADER_REST: usize = 2;
/// The bit in a block's length that marks it as not compressed.
const STORED_BLOCK: u32 = 1 << 31;
/// The length before a buffer that marks it as not compressed.
const STORED_BUFFER: [u8; 8] = (-1_i64).to_le_bytes();
/// Arrow copies values that are not aligned, and none needs more.
const ALIGNMENT: usize = 16;

/// The metadata and the body of the same message with all buffers stored. `batch` is the header in `metadata`, and its
/// size has been checked. None for other codecs and frames, and for damaged ones: Arrow's reader deals with those.
pub(super) fn decompress(
    metadata: &[u8],
    batch: &arrow::ipc::RecordBatch<'_>,
    body: &[u8],
) -> Option<(Vec<u8>, Buffer)> {
    batch.compression().filter(|compression| compression.codec() == CompressionType::LZ4_FRAME)?;
    let (buffers, mut end) = (batch.buffers()?, 0);
    let mut placed = Vec::with_capacity(buffers.len());
    for buffer in buffers {
        let packed =
            body.get(usize::try_from(buffer.offset()).ok()?..)?.get(..usize::try_from(buffer.length()).ok()?)?;
        let start = (end + STORED_BUFFER.len()).next_multiple_of(ALIGNMENT);
        end = start + unpacked_length(packed).ok()?;
        placed.push((packed, start..end));
    }

    let (mut unpacked, mut positions) = (MutableBuffer::from_len_zeroed(end), Vec::new());
    for (packed, range) in placed {
        let prefix = range.start - STORED_BUFFER.len();
        positions.extend(arrow::ipc::Buffer::new(prefix as i64, (range.end - prefix) as i64).0);
        unpacked[prefix..range.start].copy_from_slice(&STORED_BUFFER);
        match packed.split_first_chunk() {
            Some((&STORED_BUFFER, stored)) => unpacked[range].copy_from_slice(stored),
            Some((_, frame)) if !range.is_empty() => decompress_frame(frame, &mut unpacked[range])?,
            _ => {}
        }
    }
    let (mut changed, at) = (metadata.to_vec(), buffers.bytes().as_ptr().addr().checked_sub(metadata.as_ptr().addr())?);
    changed.get_mut(at..at + positions.len())?.copy_from_slice(&positions);
    Some((changed, unpacked.into()))
}

/// None unless the frame fills `output` exactly.
fn decompress_frame(frame: &[u8], mut output: &mut [u8]) -> Option<()> {
    let mut blocks = frame.strip_prefix(&FRAME_START)?.get(HEADER_REST..)?;
    loop {
        let (length, rest) = blocks.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        if length == 0 {
            return output.is_empty().then_some(());
        }
        let (block, rest) = rest.split_at_checked((length & !STORED_BLOCK) as usize)?;
        let written = if length & STORED_BLOCK == 0 {
            lz4_flex::block::decompress_into(block, output).ok()?
        } else {
            output.get_mut(..block.len())?.copy_from_slice(block);
            block.len()
        };
        (blocks, output) = (rest, output.get_mut(written..)?);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Decimal128Array, Int64Array, RecordBatch, StringArray};

    use super::super::{decode, encode, header, split};
    use super::*;

    #[test]
    fn what_arrow_writes_is_decompressed_here_and_needs_no_copy() {
        let noise = |row: i64| row.wrapping_mul(0x2545_f491_4f6c_dd1d).rotate_left(row as u32 % 61);
        for rows in [1_000, 600_000] {
            let batch = RecordBatch::try_from_iter([
                ("stored", Arc::new(Int64Array::from_iter_values((0..rows).map(noise))) as ArrayRef),
                ("empty", Arc::new(StringArray::from_iter_values((0..rows).map(|_| "")))),
                ("wide", Arc::new(Decimal128Array::from_iter((0..rows).map(|row| (row % 3 > 0).then_some(7))))),
            ])
            .unwrap();
            let encoded = encode(&batch).unwrap();
            let (metadata, body) = split(&encoded).unwrap();
            assert!(decompress(&metadata, &header(&metadata).unwrap().0, &body).is_some());
            let decoded = decode(encoded, batch.schema_ref()).unwrap();
            let allocation = |column: usize| decoded.column(column).to_data().buffers()[0].data_ptr();
            assert!(decoded == batch && allocation(0) == allocation(2));
        }
    }
}
