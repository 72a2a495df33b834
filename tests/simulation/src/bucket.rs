//! The files of moved rows, which all stores share.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::tier::{FileName, Slice};

use crate::slices::row_hash;

/// A value with its `_idx` and `_ord`.
pub type MovedRow = (u64, (u64, u32));

#[derive(Default)]
pub struct Bucket {
    files: BTreeMap<FileName, Vec<MovedRow>>,
    /// They stay readable, as in the time for which a gateway keeps them.
    dead: BTreeSet<FileName>,
}

impl Bucket {
    pub fn put(&mut self, name: FileName, rows: Vec<MovedRow>) {
        self.files.insert(name, rows);
    }

    /// Those of a slice, with their positions in its file.
    pub fn rows(&self, slice: &Slice) -> Vec<(u32, MovedRow)> {
        let is_left = |position: &u32| !slice.recalled.runs().any(|run| run.contains(position));
        let has = |(value, (index, _)): &MovedRow| slice.indexes().contains(index) && slice.has_hash(row_hash(*value));
        let all = (0..).zip(self.files.get(&slice.file.name).into_iter().flatten().copied());
        all.filter(|(position, row)| is_left(position) && has(row)).collect()
    }

    pub fn list(&self) -> BTreeSet<FileName> {
        self.files.keys().filter(|name| !self.dead.contains(name)).cloned().collect()
    }

    pub fn delete(&mut self, names: impl IntoIterator<Item = FileName>) {
        self.dead.extend(names);
    }

    pub fn is_dead(&self, name: &FileName) -> bool {
        self.dead.contains(name)
    }
}
