//! Old rows in files. A partition's keys list them as [`Slice`]s, so all replicas share one copy.
//!
//! A moved row keeps its id, and was committed before it moved. No transaction writes to a file: its leader first *recalls*
//! the rows that a statement names. Only a deletion of [`EntrySpan`](crate::EntrySpan)s takes whole slices where they are.

pub mod deletion;
mod positions;
mod slice;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

pub use self::positions::Positions;
pub use self::slice::{Chunk, File, FileName, Slice};
use crate::codec::{DecodeError, Reader, Write};
use crate::ids::{ClusterId, PartitionId, SchemaVersion, TableId};
use crate::kv::{Change, Compare, Expected, KeyView, LEDGER, Transaction};
use crate::row_ids::RowIds;
use crate::table::Table;

/// The prefix of the keys of slices. They are among the ledger's, which no backup has and nobody watches.
pub const SLICES: [u8; 3] = [LEDGER[0], LEDGER[1], b'f'];
/// The key of the file that the leader is uploading. A file is named before it exists, so one that nobody names is dead
/// for good, whatever the clocks say.
pub const UPLOAD: &[u8] = &[LEDGER[0], LEDGER[1], b'u'];

/// The `rowid` of every moved row: above those of all others.
pub const ROWID: u64 = (1 << 62) + 1;
const FOLDER_PREFIX: &str = "raftduck-";

/// The folder of a cluster's files within a location.
pub fn folder(cluster: ClusterId) -> String {
    format!("{FOLDER_PREFIX}{cluster}")
}

/// Whether it is the name of some cluster's [`folder`], in any case, which a file system may ignore.
pub fn is_folder(name: &str) -> bool {
    name.to_ascii_lowercase().strip_prefix(FOLDER_PREFIX).is_some_and(|id| uuid::Uuid::try_parse(id).is_ok())
}

/// The prefix of the keys of a table's slices.
pub fn prefix(table: TableId) -> Vec<u8> {
    [&SLICES[..], &table.0.to_be_bytes()].concat()
}

/// The reverse: the table whose slice has this key.
pub fn table_of(key: &[u8]) -> Option<TableId> {
    Some(TableId(u32::from_be_bytes(*key.strip_prefix(&SLICES)?.first_chunk()?)))
}

/// Those of a table, ordered by their first `_idx`.
pub fn slices(keys: KeyView<'_>, table: TableId) -> Vec<Slice> {
    keys.range(&prefix(table), &[]).filter_map(|(_, stored)| Slice::decode(&stored)).collect()
}

/// Those of a table in a partition.
pub type Slices = Arc<[Arc<Slice>]>;

/// The rows of a table that are to leave a partition's stores.
#[derive(Clone, Debug)]
pub struct OldRows {
    pub partition: PartitionId,
    /// It has a [`Table::tiering`], and the partition knows its version.
    pub table: Arc<Table>,
    /// Their times are before this one, in microseconds since the Unix epoch.
    pub before: i64,
    /// No open transaction has written an `_idx` up to this one.
    pub settled: u64,
}

/// Changes where rows of a table are, and nothing that a query could see. It takes effect entirely or not at all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TierChange {
    pub table: TableId,
    /// Replaces slices, if they are unchanged.
    pub keys: Transaction,
    /// The rows that leave the stores. All of them have to be there.
    pub offloaded: RowIds,
    /// Those that return, with their `_idx` and `_ord` before the columns of this version of the table.
    pub recalled: Option<(SchemaVersion, Bytes)>,
}

impl TierChange {
    /// Leaves out the new slices that have no rows.
    pub fn replacing(table: TableId, old: &[Slice], new: &[Slice]) -> Self {
        let compare = old.iter().map(|old| Compare { key: old.key(), expected: Expected::Revision(old.revision) });
        let then = old.iter().map(Slice::removal).chain(new.iter().filter(|new| new.rows > 0).map(Slice::change));
        let keys = Transaction { compare: compare.collect(), then: then.collect(), ..Transaction::default() };
        Self { table, keys, ..Self::default() }
    }

    /// Names the file that is about to be uploaded, or none.
    pub fn uploading(file: Option<&FileName>) -> Self {
        let then = vec![Change { key: Bytes::from_static(UPLOAD), value: file.map(FileName::encode) }];
        Self { keys: Transaction { then, ..Transaction::default() }, ..Self::default() }
    }

    /// Has it complete that upload, unless another has taken its place.
    pub fn of_upload(mut self, file: &FileName) -> Self {
        let key = Bytes::from_static(UPLOAD);
        self.keys.compare.push(Compare { key: key.clone(), expected: Expected::Value(file.encode()) });
        self.keys.then.push(Change { key, value: None });
        self
    }

    pub fn moves_rows(&self) -> bool {
        self.recalled.is_some() || self.offloaded.rows() > 0
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u32_le(self.table.0);
        self.keys.encode(out);
        self.offloaded.encode(out);
        out.put_option(self.recalled.as_ref(), |out, (version, rows)| {
            out.put_u32_le(version.0);
            out.put_bytes_with_length(rows);
        });
    }

    pub(crate) fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let recalled =
            |input: &mut Reader| Ok((SchemaVersion(input.u32("schema version")?), input.bytes("rows' data")?));
        Ok(Self {
            table: TableId(input.u32("table")?),
            keys: Transaction::decode(input)?,
            offloaded: RowIds::decode(input)?,
            recalled: input.option("recalled rows", recalled)?,
        })
    }
}
