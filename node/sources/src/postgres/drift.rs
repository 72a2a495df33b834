//! Judges a change of the upstream's catalog. DDL sends no rows, so whatever is not known to be harmless needs a repair.

use std::collections::BTreeSet;

use super::catalog::PublishedTable;
use super::column::Column;

/// Why the table may have rows that the stream lacks. None if following its names and columns is enough.
pub(super) fn doubt(old: &PublishedTable, new: &PublishedTable) -> Option<String> {
    let PublishedTable { schema, name, leaves, width, columns, left_out, has_children, is_unreadable, .. } =
        new.clone();
    let harmless =
        PublishedTable { schema, name, leaves, width, columns, left_out, has_children, is_unreadable, ..old.clone() };
    if harmless != *new {
        let is_key =
            (&old.key, old.key_index, old.has_full_identity) != (&new.key, new.key_index, new.has_full_identity);
        return Some(
            if is_key { "its key or replica identity has changed" } else { "its publication has changed" }.to_owned(),
        );
    }
    of_storage(old, new).map(str::to_owned).or_else(|| of_columns(old, new))
}

/// The same for partitions that have had changes, each with the id of such a transaction.
pub(super) fn of_changed_partitions(table: &PublishedTable, changed: &BTreeSet<(u32, u32)>) -> Option<&'static str> {
    changed.iter().find_map(|(oid, transaction)| match table.leaves.get(oid) {
        None => Some("a partition was removed"),
        // A TRUNCATE in that transaction leaves no trace.
        Some(leaf) => (leaf.created_by == *transaction).then_some("a partition was created and written at once"),
    })
}

/// The same for what has happened while no connection was open. The server may have crashed or failed over, and the WAL
/// lacks the command ids by which a partition is known to have begun empty.
pub(super) fn of_absence(old: &PublishedTable, new: &PublishedTable) -> Option<&'static str> {
    new.leaves
        .keys()
        .any(|oid| !old.leaves.contains_key(oid))
        .then_some("a partition was added while the source was away")
}

fn of_storage(old: &PublishedTable, new: &PublishedTable) -> Option<&'static str> {
    if old.leaves.keys().any(|oid| !new.leaves.contains_key(oid)) {
        return Some("a partition was removed");
    }
    new.leaves.iter().find_map(|(oid, leaf)| match old.leaves.get(oid) {
        None if leaf.was_attached || ![0, *oid].contains(&leaf.file) => Some("a partition was attached"),
        // A TRUNCATE cannot be told from a time as an unlogged table, or from a conversion of values.
        Some(before) if before.file != leaf.file => Some("it was rewritten or truncated"),
        Some(before) if before.version != leaf.version => Some("it or one of its partitions was altered"),
        _ => None,
    })
}

fn of_columns(old: &PublishedTable, new: &PublishedTable) -> Option<String> {
    let (kept, added): (Vec<&Column>, Vec<_>) = new.columns.iter().partition(|it| old.column(it.number).is_some());
    let mut has_same_names = kept.len() == old.columns.len();
    for (column, before) in kept.iter().filter_map(|column| Some((column, old.column(column.number)?))) {
        let Column { name, type_name, is_prefilled, text_option, declared: (_, modifier), .. } = (*column).clone();
        let harmless = Column {
            name,
            type_name,
            is_prefilled,
            text_option,
            declared: (before.declared.0, modifier),
            ..before.clone()
        };
        if harmless != **column || before.local_type() != column.local_type() {
            return Some(format!("the type of column {} has changed", column.name));
        }
        has_same_names &= before.name == column.name;
    }
    if let Some(column) = added.iter().find(|column| column.is_prefilled) {
        return Some(format!("column {} was added with values", column.name));
    }
    // Changes have only the names of their columns, and these must not have meant others meanwhile.
    let are_appended = added.iter().map(|column| column.number).eq(old.width.saturating_add(1)..=new.width);
    (!(added.is_empty() || has_same_names && are_appended)).then(|| "its columns were altered several times".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::catalog::Leaf;

    fn column(number: i16, name: &str) -> Column {
        Column { number, name: name.to_owned(), declared: (1043, 14), ..Column::default() }
    }

    fn doubt_after(change: fn(&mut PublishedTable)) -> Option<String> {
        let leaves = [(7, Leaf { file: 7, ..Leaf::default() })].into();
        let columns = vec![column(1, "a"), column(2, "b")];
        let old = PublishedTable { oid: 7, leaves, width: 2, columns, ..PublishedTable::default() };
        let mut new = old.clone();
        change(&mut new);
        doubt(&old, &new)
    }

    #[test]
    fn names_empty_columns_and_new_partitions_need_no_repair() {
        let changes: [fn(&mut PublishedTable); 6] = [
            |it| it.name = "other".to_owned(),
            |it| it.columns = vec![column(1, "b"), column(2, "a")],
            |it| it.columns.truncate(1),
            |it| it.columns[0].declared.1 = 24,
            |it| (it.width, _) = (3, it.columns.push(column(3, "c"))),
            |it| _ = it.leaves.insert(8, Leaf { file: 8, ..Leaf::default() }),
        ];
        assert_eq!(changes.map(doubt_after), [const { None }; 6]);
    }

    #[test]
    fn all_else_does() {
        let changes: [fn(&mut PublishedTable); 8] = [
            |it| it.membership += 1,
            |it| it.key_index = Some(9),
            |it| it.leaves.values_mut().for_each(|leaf| leaf.file += 1),
            |it| _ = it.leaves.insert(8, Leaf { file: 8, was_attached: true, ..Leaf::default() }),
            |it| it.columns[0].declared.0 = 25,
            |it| _ = it.columns[0].labels.insert(1, "2".to_owned()),
            |it| (it.width, it.columns[1]) = (3, column(3, "b")),
            |it| (it.width, _) = (4, it.columns.push(column(4, "c"))),
        ];
        assert_eq!(changes.map(|change| doubt_after(change).is_some()), [true; 8]);
    }
}
