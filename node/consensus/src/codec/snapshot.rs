//! The frames of a snapshot: its description, its files in pieces, and their hashes.

use bytes::{BufMut, Bytes};
use raftduck_model::LogId;
use raftduck_model::codec::{DecodeError, Write};

use super::{
    decode, expect, open, read_flag, read_stored_membership, read_vote, start, write_stored_membership, write_vote,
};
use crate::types::{StoredMembership, Vote, from_raft, to_raft};

/// The largest number of files in a snapshot. A state machine with more files has to pack them.
const MAX_FILES: usize = 65_536;
/// The longest file name in bytes.
const MAX_NAME: usize = 255;

/// The first frame of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotHead {
    pub vote: Vote,
    /// The last log entry that the snapshot includes.
    pub last: LogId,
    pub membership: StoredMembership,
    /// The snapshot's files, in the order in which they are sent.
    pub files: Vec<FileHead>,
}

/// One file of a [`SnapshotHead`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileHead {
    /// A plain name without a path, so no file can be outside of the snapshot's folder.
    pub name: String,
    pub size: u64,
}

/// A piece of a file. Pieces are sent without gaps, file by file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotChunk {
    /// The file's index in [`SnapshotHead::files`].
    pub file: u32,
    /// The offset of the piece in the file.
    pub offset: u64,
    pub data: Bytes,
}

/// Encodes the body of a snapshot's first frame.
pub fn encode_snapshot_head(head: &SnapshotHead) -> Bytes {
    let mut out = start(160 + head.files.iter().map(|file| file.name.len() + 12).sum::<usize>());
    write_vote(&mut out, &head.vote);
    out.put_log_id(head.last);
    write_stored_membership(&mut out, &head.membership);
    out.put_u32_le(head.files.len() as u32);
    for file in &head.files {
        out.put_bytes_with_length(file.name.as_bytes());
        out.put_u64_le(file.size);
    }
    out.freeze()
}

/// Decodes what [`encode_snapshot_head`] wrote. Refuses names that are paths, and snapshots that no leader can have,
/// since openraft assumes that a snapshot has no entry of a later term than its sender's.
pub fn decode_snapshot_head(bytes: Bytes) -> Result<SnapshotHead, DecodeError> {
    let mut input = open(bytes, "snapshot version")?;
    let vote = read_vote(&mut input)?;
    let last = input.log_id()?;
    let membership = read_stored_membership(&mut input)?;
    let count = input.count("files", 13)?;
    if count > MAX_FILES {
        return Err(DecodeError::Invalid("a snapshot of too many files"));
    }
    let files = (0..count)
        .map(|_| {
            let name = input.text("file's name")?;
            let plain = !name.is_empty() && name.len() <= MAX_NAME && name != "." && name != "..";
            if !plain || name.contains(['/', '\\', '\0']) {
                return Err(DecodeError::Invalid("a file's name is a path, or too long"));
            }
            Ok(FileHead { name, size: input.u64("file's size")? })
        })
        .collect::<Result<Vec<_>, DecodeError>>()?;
    input.finish()?;
    let membership_fits = membership.log_id().is_none_or(|id| from_raft(id) <= last);
    if !vote.committed || to_raft(last).leader_id > vote.leader_id || !membership_fits {
        return Err(DecodeError::Invalid("a snapshot beyond its sender's own term"));
    }
    Ok(SnapshotHead { vote, last, membership, files })
}

/// Encodes a piece of a file.
pub fn encode_snapshot_chunk(chunk: &SnapshotChunk) -> Bytes {
    let mut out = start(12 + chunk.data.len());
    out.put_u32_le(chunk.file);
    out.put_u64_le(chunk.offset);
    out.put_slice(&chunk.data);
    out.freeze()
}

/// Decodes what [`encode_snapshot_chunk`] wrote. The data shares the input's memory.
pub fn decode_snapshot_chunk(bytes: Bytes) -> Result<SnapshotChunk, DecodeError> {
    let mut input = open(bytes, "chunk version")?;
    let (file, offset) = (input.u32("chunk's file")?, input.u64("chunk's offset")?);
    Ok(SnapshotChunk { file, offset, data: input.rest() })
}

/// Encodes a part of a streamed piece, and whether it is its last.
pub fn encode_snapshot_piece(data: &[u8], is_last: bool) -> Bytes {
    let mut out = start(1 + data.len());
    out.put_u8(is_last.into());
    out.put_slice(data);
    out.freeze()
}

pub fn decode_snapshot_piece(bytes: Bytes) -> Result<(Bytes, bool), DecodeError> {
    let mut input = open(bytes, "piece version")?;
    let is_last = read_flag(&mut input, "end of a piece")?;
    Ok((input.rest(), is_last))
}

/// Encodes the body of the last frame: the xxh3-64 hash of each file, in order.
pub fn encode_snapshot_end(hashes: &[u64]) -> Bytes {
    let mut out = start(4 + 8 * hashes.len());
    out.put_u32_le(hashes.len() as u32);
    for hash in hashes {
        out.put_u64_le(*hash);
    }
    out.freeze()
}

pub fn decode_snapshot_end(bytes: Bytes) -> Result<Vec<u64>, DecodeError> {
    decode(bytes, "snapshot end version", |input| (0..input.count("hashes", 8)?).map(|_| input.u64("hash")).collect())
}

/// Encodes how many bytes of files the receiver has written.
pub fn encode_snapshot_ack(written: u64) -> Bytes {
    let mut out = start(9);
    out.put_u8(0);
    out.put_u64_le(written);
    out.freeze()
}

pub fn decode_snapshot_ack(bytes: Bytes) -> Result<u64, DecodeError> {
    decode(bytes, "snapshot ack version", |input| {
        expect(input, 0, "snapshot ack")?;
        input.u64("bytes written")
    })
}

/// Encodes the receiver's vote, which it sends once the snapshot is installed.
pub fn encode_snapshot_answer(vote: &Vote) -> Bytes {
    let mut out = start(18);
    out.put_u8(1);
    write_vote(&mut out, vote);
    out.freeze()
}

pub fn decode_snapshot_answer(bytes: Bytes) -> Result<Vote, DecodeError> {
    decode(bytes, "snapshot response version", |input| {
        expect(input, 1, "snapshot response")?;
        read_vote(input)
    })
}
