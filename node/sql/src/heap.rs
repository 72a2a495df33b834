//! How much memory the results of resolving and checking take, for the caches that keep them.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::table::Constraint;
use raftduck_model::{Column, ColumnType, ObjectId, Table};

use crate::check::{Columns, StatementInfo};
use crate::resolve::Resolution;

pub trait HeapBytes {
    /// What it has allocated, without its own size.
    fn heap_bytes(&self) -> usize;
}

/// Allocators round sizes up.
fn block(bytes: usize) -> usize {
    bytes.next_multiple_of(16)
}

/// The nodes of a B-tree. Even one entry takes a node for 11, and a split leaves two that are half full.
fn nodes<K, V>(entries: usize) -> usize {
    let count = if entries <= 11 { entries.min(1) } else { entries.div_ceil(6) + 1 };
    count * block(16 + 11 * (size_of::<K>() + size_of::<V>()))
}

impl HeapBytes for String {
    fn heap_bytes(&self) -> usize {
        block(self.capacity())
    }
}

impl HeapBytes for u64 {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl<T: HeapBytes> HeapBytes for Option<T> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl<A: HeapBytes, B: HeapBytes> HeapBytes for (A, B) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<T: HeapBytes> HeapBytes for Vec<T> {
    fn heap_bytes(&self) -> usize {
        block(self.capacity() * size_of::<T>()) + self.iter().map(T::heap_bytes).sum::<usize>()
    }
}

impl<T: HeapBytes> HeapBytes for BTreeSet<T> {
    fn heap_bytes(&self) -> usize {
        nodes::<T, ()>(self.len()) + self.iter().map(T::heap_bytes).sum::<usize>()
    }
}

impl<V: HeapBytes> HeapBytes for BTreeMap<String, V> {
    fn heap_bytes(&self) -> usize {
        let entries = self.iter().map(|(key, value)| key.heap_bytes() + value.heap_bytes());
        nodes::<String, V>(self.len()) + entries.sum::<usize>()
    }
}

impl HeapBytes for ColumnType {
    fn heap_bytes(&self) -> usize {
        let boxed = |inner: &Self| block(size_of::<Self>()) + inner.heap_bytes();
        match self {
            Self::Enum(labels) => labels.heap_bytes(),
            Self::Array(element, _) | Self::List(element) => boxed(element),
            Self::Map(key, value) => boxed(key) + boxed(value),
            Self::Struct(fields) => fields.heap_bytes(),
            _ => 0,
        }
    }
}

impl HeapBytes for Column {
    fn heap_bytes(&self) -> usize {
        let texts = [&self.default, &self.default_expression, &self.generated, &self.comment, &self.declared.type_name];
        let user_type = self.declared.user_type.as_ref().map_or(0, |it| block(it.schema.len()) + it.name.heap_bytes());
        let texts: usize = texts.into_iter().flatten().map(String::heap_bytes).sum();
        self.name.heap_bytes() + self.kind.heap_bytes() + texts + user_type
    }
}

impl HeapBytes for Table {
    fn heap_bytes(&self) -> usize {
        // Most tables have little of these, so their JSON is close enough.
        let rest = (&self.schema, &self.primary_key, &self.constraints, &self.history, &self.lineage);
        serde_json::to_vec(&rest).map_or(0, |json| json.len())
            + block(self.constraints.capacity() * size_of::<Constraint>())
            + self.name.heap_bytes()
            + self.columns.heap_bytes()
            + self.checks.heap_bytes()
            + self.comment.heap_bytes()
            + self.options.heap_bytes()
    }
}

impl HeapBytes for StatementInfo {
    fn heap_bytes(&self) -> usize {
        let read = self.tables.values().map(|columns| match columns {
            Columns::All => 0,
            Columns::Named(names) => names.heap_bytes(),
        });
        nodes::<raftduck_model::TableId, Columns>(self.tables.len())
            + read.sum::<usize>()
            + self.parameters.heap_bytes()
            + self.keys.heap_bytes()
            + self.process.heap_bytes()
            + self.defined.heap_bytes()
            + self.columns.heap_bytes()
    }
}

impl HeapBytes for Resolution {
    fn heap_bytes(&self) -> usize {
        nodes::<ObjectId, ()>(self.incremental_views.len())
            + self.tables.heap_bytes()
            + self.lateral_views.heap_bytes()
            + self.names.heap_bytes()
            + self.promql_calls.iter().map(|call| format!("{call:?}").len()).sum::<usize>()
            + self.file_tables.iter().map(|files| format!("{files:?}").len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_that_is_allocated_and_unused_counts() {
        assert_eq!(String::with_capacity(1_000).heap_bytes(), 1_008);
        assert_eq!(BTreeSet::<String>::new().heap_bytes(), 0);
        assert!(BTreeSet::from(["a".to_owned()]).heap_bytes() > 11 * size_of::<String>());
    }

    #[test]
    fn a_copied_table_counts_with_its_columns_and_their_types() {
        let kind = ColumnType::List(Box::new(ColumnType::Enum(vec!["a".repeat(1_000)])));
        let table = Table { columns: vec![Column::new("c", kind); 100], ..Table::default() };
        let bytes = Resolution { tables: Some(vec![table]), ..Resolution::default() }.heap_bytes();
        let least = 100 * (size_of::<Column>() + 1_000);
        assert!((least..least * 5 / 4).contains(&bytes), "{bytes}");
    }
}
