//! Names the rows of a part in the queue of its partition.

use std::collections::BTreeSet;

use raftduck_model::codec::Reader;
use raftduck_model::hash::body_digest;
use raftduck_model::{RowIds, Table};
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_rows::{arrow_schema, batch};

use super::Part;

/// The most bytes and rows of a small part.
const SMALL_BYTES: usize = 16 << 10;
const SMALL_ROWS: usize = 64;

impl Part {
    /// Whether another write can be in its way, or it in another's.
    pub fn may_conflict(&self, table: &Table) -> bool {
        !table.primary_key.is_empty() || !self.gone.is_empty()
    }

    /// Hashes of the ids that it deletes, and of its primary keys, which stay when a row is updated. None if it is large.
    pub(crate) fn claimed_rows(&self, table: &Table) -> Option<BTreeSet<u64>> {
        if self.bytes() > SMALL_BYTES || self.rows as usize > SMALL_ROWS {
            return None;
        }
        let mut hashes = BTreeSet::new();
        if !self.gone.is_empty() {
            let gone = self.gone_rows().filter(|ids| ids.rows() <= SMALL_ROWS)?;
            hashes.extend(gone.iter().map(|(entry, place)| entry ^ u64::from(place).reverse_bits()));
        }
        if self.has_primary_keys(table) {
            let rows = batch::decode(self.data.clone(), &arrow_schema::of_table(table)).ok()?;
            hashes.extend(PrimaryKeys::of(&rows, table).ok()?.iter().map(|key| body_digest(key).0));
        }
        Some(hashes)
    }

    /// None if it deletes none.
    pub(super) fn gone_rows(&self) -> Option<RowIds> {
        if self.gone.is_empty() { None } else { RowIds::decode(&mut Reader::new(self.gone.clone())).ok() }
    }

    pub(crate) fn has_primary_keys(&self, table: &Table) -> bool {
        self.rows > 0 && !table.primary_key.is_empty()
    }
}
