//! The pieces of a streamed snapshot. Each has a header in JSON, a body, and a hash of both.

use bytes::{BufMut, Bytes};
use raftduck_model::TableId;
use raftduck_model::codec::{DecodeError, Reader, Write};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::inventory::Differences;
use super::manifest::DataFile;

/// The file beside a streamed snapshot's manifest. It has the piece [`PieceKind::End`].
pub(crate) const END_FILE: &str = "stream";

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    /// From the receiver's inventory.
    pub stream: u64,
    /// Counts from 0.
    pub number: u64,
    pub kind: PieceKind,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PieceKind {
    /// The first piece. Its body is the manifest without its files.
    Plan {
        differences: Differences,
        pasts: Vec<TableId>,
    },
    /// A file with rows beyond the receiver's applied position. The manifest does not list it.
    NewRows(DataFile),
    EndOfNewRows,
    /// A file of the manifest.
    File(DataFile),
    End,
}

impl Piece {
    pub(crate) fn encode(&self, body: &[u8]) -> Result<Bytes, serde_json::Error> {
        let header = serde_json::to_vec(self)?;
        let mut out = Vec::with_capacity(header.len() + body.len() + 12);
        out.put_bytes_with_length(&header);
        out.put_slice(body);
        out.put_u64_le(xxh3_64(&out));
        Ok(out.into())
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Result<(Self, Bytes), DecodeError> {
        let hash = bytes.split_off(bytes.len().saturating_sub(size_of::<u64>()));
        if *hash != xxh3_64(&bytes).to_le_bytes() {
            return Err(DecodeError::Invalid("a piece does not have its hash"));
        }
        let mut input = Reader::new(bytes);
        let header = serde_json::from_slice(&input.bytes("piece's header")?);
        Ok((header.map_err(|_| DecodeError::Invalid("a piece's header is not known"))?, input.rest()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::inventory::Inventory;

    #[test]
    fn the_formats_of_level_9_stay() {
        let inventory = r#"{"stream":1,"first_new":2,"digests":{"t3":[{"end":4,"hash":5}]}}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Inventory>(inventory).unwrap()).unwrap(), inventory);
        for kind in [
            r#"{"plan":{"differences":{"p3":[{"start":4,"end":5}]},"pasts":[3]}}"#,
            r#"{"new_rows":{"content":{"past_rows":3},"number":4,"rows":5,"length":6,"hash":7}}"#,
            r#"{"file":{"content":"keys","number":4,"rows":5,"length":6,"hash":7}}"#,
            r#""end_of_new_rows""#,
            r#""end""#,
        ] {
            let header = format!(r#"{{"stream":1,"number":2,"kind":{kind}}}"#);
            let mut bytes = [&(header.len() as u32).to_le_bytes(), header.as_bytes(), b"body"].concat();
            bytes.put_u64_le(xxh3_64(&bytes));
            let (piece, body) = Piece::decode(bytes.clone().into()).unwrap();
            assert_eq!(piece.encode(&body).unwrap(), bytes);
            assert!((0..bytes.len()).all(|end| Piece::decode(bytes[..end].to_vec().into()).is_err()));
        }
    }
}
