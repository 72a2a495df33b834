//! Divides a partition's keys at a split. All releases have to decide in the same way.

use bytes::Bytes;

use crate::ids::LogIndex;
use crate::kv::{
    Changes, Expiry, HOME_RECORDS, KeyValues, Lineage, QUEUES, SYSTEM_PREFIX, is_gateway_state, linked_from,
};
use crate::partitioning::{Split, name_hash};
use crate::tier::{self, Slice};

/// What a cut changes. Values keep their revisions.
pub struct Cut {
    pub parent: Changes,
    pub child: Changes,
}

enum Owner<'a> {
    /// The partition of this name.
    Name(&'a [u8]),
    Parent,
    Both,
    /// Each half gets its rows.
    Slice,
    Neither,
}

fn owner(key: &[u8]) -> Owner<'_> {
    if key.first() != Some(&SYSTEM_PREFIX) {
        Owner::Name(key)
    } else if let Some(other) = key.strip_prefix(Expiry::PREFIX).or_else(|| linked_from(key)) {
        owner(other)
    } else if let Some([_kind, rest @ ..]) = key.strip_prefix(&QUEUES) {
        Owner::Name(rest.split(|byte| *byte == 0).next().unwrap_or(rest))
    } else if is_gateway_state(key) || key.starts_with(&HOME_RECORDS) {
        Owner::Parent
    } else if key.starts_with(&tier::SLICES) {
        Owner::Slice
    } else if key == tier::UPLOAD {
        Owner::Neither
    } else {
        Owner::Both
    }
}

impl KeyValues {
    /// The effect of the cut at this entry. None if it is a repetition.
    pub fn cut(&self, split: Split, index: LogIndex) -> Option<Cut> {
        let Lineage(mut cuts) = Some(self.lineage()).filter(|lineage| lineage.generation() < split.number)?;
        let (mut parent, mut child) = (Changes::new(), Changes::new());
        for (key, stored) in &self.keys {
            match owner(key) {
                Owner::Name(name) if split.moves(name_hash(&String::from_utf8_lossy(name))) => {
                    parent.insert(key.clone(), (index, None));
                }
                Owner::Name(_) | Owner::Parent => continue,
                Owner::Both => {}
                Owner::Slice => {
                    for (changes, is_child) in [(&mut parent, false), (&mut child, true)] {
                        let half = Slice::decode(stored).and_then(|slice| slice.half(split, is_child).change().value);
                        changes.insert(key.clone(), (index, half));
                    }
                    continue;
                }
                Owner::Neither => {
                    parent.insert(key.clone(), (index, None));
                    continue;
                }
            }
            child.insert(key.clone(), (stored.revision, Some(stored.value.clone())));
        }
        cuts.push((split.number, index));
        let lineage = postcard::to_allocvec(&cuts).ok().map(Bytes::from);
        for changes in [&mut parent, &mut child] {
            changes.insert(Bytes::from_static(Lineage::KEY), (index, lineage.clone()));
        }
        Some(Cut { parent, child })
    }
}
