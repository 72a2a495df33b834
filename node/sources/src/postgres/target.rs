//! The copy of one table, and its changes that are not written yet.

use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::Table;

use super::catalog::{Column, PublishedTable};
use super::pgoutput::{Cell, Lsn, Relation, RowChange};
use crate::error::{Error, Result};
use crate::sink::{Change, Encoding, Place, Sink};
use crate::task::Task;

pub(super) struct Target {
    pub upstream: PublishedTable,
    /// Columns as they were before they were altered. Changes may still have them so.
    pub earlier: Vec<Column>,
    /// What was committed before this is in the copy.
    pub copied_at: Lsn,
    /// For each column, its place in the changes. None until it is worked out for the last [`Relation`].
    pub places: Option<Vec<Option<usize>>>,
    pub pending: Vec<Change>,
    pub sink: Sink,
}

impl Target {
    pub(super) fn new(upstream: PublishedTable, table: Arc<Table>, copied_at: Lsn) -> Result<Self> {
        if !table.columns.iter().map(|column| &column.name).eq(upstream.columns.iter().map(|column| &column.name)) {
            let name = table.qualified_name();
            return Err(Error::Fatal(format!("table {name} was altered: ALTER SOURCE … RESYNC copies it again")));
        }
        let (origin, key) = (upstream.origin(), upstream.identity());
        let sink = Sink { origin, table, key, encoding: Encoding::CopyText, select: None };
        Ok(Self { upstream, earlier: Vec::new(), copied_at, places: None, pending: Vec::new(), sink })
    }

    pub(super) async fn flush(&mut self, task: &mut Task) -> Result<()> {
        let changes = std::mem::take(&mut self.pending);
        self.upstream.check_exact_keys(changes.iter().filter_map(|change| change.row.as_deref()))?;
        if changes.is_empty() { Ok(()) } else { self.sink.write(task, &changes).await }
    }

    /// Returns the memory that the change takes. None if it lacks values, or has other columns or another key than are known.
    pub(super) fn add(&mut self, relation: &Relation, change: &RowChange, commit: Lsn) -> Option<usize> {
        if commit < self.copied_at {
            return Some(0);
        }
        self.places = self.places.take().or_else(|| self.places_in(relation));
        let (places, key) = (self.places.as_ref()?, &self.sink.key);
        let is_identity = |column: usize| places[column].is_some_and(|place| relation.columns[place].is_key);
        if !change.is_insert && key.is_empty() {
            return None;
        }
        let new = |column: usize| match (cell(change.new.as_deref(), places[column]), change.old.as_deref()) {
            (Cell::Unchanged, Some(old)) if is_identity(column) => cell(Some(old), places[column]),
            (value, _) => value,
        };
        let old = |column: &usize| cell(change.old.as_deref().or(change.new.as_deref()), places[*column]);
        let change = Change {
            old_key: (!change.is_insert).then(|| copy_text(key.iter().map(old))),
            row: change.new.is_some().then(|| copy_text((0..places.len()).map(new))),
            unchanged: (0..places.len()).filter(|column| matches!(new(*column), Cell::Unchanged)).collect(),
            place: Place::Commit(commit.0),
        };
        // An update that makes a row pass the publication's filter arrives as an insert, without its large values.
        if change.old_key.is_none() && !change.unchanged.is_empty() {
            return None;
        }
        let bytes = change.memory_bytes();
        self.pending.push(change);
        Some(bytes)
    }

    fn places_in(&self, relation: &Relation) -> Option<Vec<Option<usize>>> {
        let mut places = vec![None; self.upstream.columns.len()];
        for (place, sent) in relation.columns.iter().enumerate() {
            let known = self.upstream.columns.iter().chain(&self.earlier);
            let mut same = known.filter(|column| column.name == sent.name && column.declared == sent.declared);
            let number = same.next()?.number;
            same.all(|other| other.number == number).then_some(())?;
            if let Some(position) = self.upstream.position_of(number) {
                (sent.is_key || !self.sink.key.contains(&position)).then_some(())?;
                places[position] = Some(place);
            }
        }
        Some(places)
    }
}

/// A column that was added after a change is NULL in it.
fn cell(tuple: Option<&[Cell]>, place: Option<usize>) -> &Cell {
    tuple.zip(place).and_then(|(tuple, place)| tuple.get(place)).unwrap_or(&Cell::Null)
}

fn copy_text<'a>(cells: impl Iterator<Item = &'a Cell>) -> Bytes {
    let mut line = Vec::new();
    for cell in cells {
        match cell {
            Cell::Text(text) => {
                line.reserve(text.len() + 1);
                for byte in text {
                    match byte {
                        b'\\' => line.extend(br"\\"),
                        b'\t' => line.extend(br"\t"),
                        b'\n' => line.extend(br"\n"),
                        b'\r' => line.extend(br"\r"),
                        _ => line.push(*byte),
                    }
                }
            }
            Cell::Null | Cell::Unchanged => line.extend(br"\N"),
        }
        line.push(b'\t');
    }
    line.pop();
    line.into()
}
