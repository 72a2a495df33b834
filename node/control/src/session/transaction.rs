//! The writes of a transaction: rows that the gateway holds, and, below level 9, changes that have taken effect.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_formats::MemoryReserver;
use raftduck_model::{OnConflict, Table, TableId};
use raftduck_request::problem::{Code, Problem};
use raftduck_rows::arrow_schema;
use raftduck_rows::batch::held_bytes;
use raftduck_rows::primary_key::PrimaryKeys;

/// The most memory for the held rows of one transaction.
const HELD_BYTES: usize = 64 << 20;
/// What an array takes beside its values.
const ARRAY_BYTES: usize = 256;
/// How many of the latest changes an error names.
const NAMED_EFFECTS: usize = 10;

/// The number of a transaction's writes up to some point.
pub(super) type Position = u64;

#[derive(Default)]
pub(super) struct Writes {
    position: Position,
    held: Vec<HeldRows>,
    /// The primary keys of held rows, with the position before their statement.
    keys: HashMap<(TableId, Box<[u8]>), Position>,
    bytes: usize,
    room: Option<MemoryReserver>,
    /// What cannot be undone any more, with the position of its last write.
    effects: VecDeque<(Position, String)>,
    /// The latest position of the effects that are no longer named.
    unnamed: Position,
}

/// Rows for one definition of a table.
pub(super) struct HeldRows {
    pub table: Arc<Table>,
    pub on_conflict: OnConflict,
    pub batches: Vec<(Position, RecordBatch)>,
}

impl HeldRows {
    pub(super) fn concat(self) -> Result<(Arc<Table>, RecordBatch), Problem> {
        let schema =
            self.batches.first().map_or_else(|| arrow_schema::of_table(&self.table), |(_, rows)| rows.schema());
        let rows = concat_batches(&schema, self.batches.iter().map(|(_, rows)| rows));
        Ok((self.table, rows.map_err(|error| Problem::internal(&error))?))
    }
}

pub(super) fn size_of_rows(rows: &RecordBatch) -> usize {
    held_bytes(rows) + ARRAY_BYTES * rows.num_columns()
}

impl Writes {
    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// Adds rows. Returns whether there is memory to go on holding them.
    pub(super) fn hold(
        &mut self,
        table: Arc<Table>,
        rows: RecordBatch,
        on_conflict: OnConflict,
        room: MemoryReserver,
    ) -> bool {
        self.position += 1;
        self.bytes += size_of_rows(&rows);
        let latest = self.held.iter_mut().rfind(|held| held.table.id == table.id);
        match latest.filter(|held| (held.table.version, held.on_conflict) == (table.version, on_conflict)) {
            Some(held) => held.batches.push((self.position, rows)),
            None => self.held.push(HeldRows { table, on_conflict, batches: vec![(self.position, rows)] }),
        }
        // Storing them takes as much again.
        self.bytes <= HELD_BYTES && self.room.get_or_insert(room)(2 * self.bytes).is_ok()
    }

    /// Notes the primary keys of rows that are about to be held. Returns the first row whose key a held row has.
    pub(super) fn take_keys(&mut self, table: TableId, keys: &PrimaryKeys) -> Option<usize> {
        let taken = keys.iter().position(|key| self.keys.contains_key(&(table, key.into())));
        for key in keys.iter().filter(|_| taken.is_none()) {
            self.bytes += size_of::<((TableId, Box<[u8]>), Position)>() + key.len();
            self.keys.insert((table, key.into()), self.position);
        }
        taken
    }

    pub(super) fn holds_upserts(&self) -> bool {
        self.held.iter().any(|held| held.on_conflict != OnConflict::Fail)
    }

    pub(super) fn held_tables(&self) -> Vec<TableId> {
        self.held.iter().map(|held| held.table.id).collect()
    }

    /// Takes the held rows, with the memory that is reserved for them.
    pub(super) fn take(&mut self) -> (Vec<HeldRows>, Option<MemoryReserver>) {
        self.bytes = 0;
        self.keys = HashMap::new();
        (std::mem::take(&mut self.held), self.room.take())
    }

    /// Records that held rows up to a position, or else a new write, cannot be undone any more.
    pub(super) fn add_effect(&mut self, position: Option<Position>, what: String) {
        self.position += Position::from(position.is_none());
        self.effects.push_back((position.unwrap_or(self.position), what));
        if self.effects.len() > NAMED_EFFECTS
            && let Some((position, _)) = self.effects.pop_front()
        {
            self.unnamed = self.unnamed.max(position);
        }
    }

    /// Names the changes after a position that have taken effect.
    pub(super) fn effects_after(&self, position: Position) -> Option<String> {
        let named = self.effects.iter().filter(|(at, _)| *at > position).map(|(_, what)| what.as_str());
        let all: Vec<_> = (self.unnamed > position).then_some("earlier changes").into_iter().chain(named).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Drops the rows that were added after a position. Fails if that does not undo all writes since then.
    pub(super) fn roll_back(&mut self, position: Position) -> Result<(), Problem> {
        self.keys.retain(|_, before| *before < position);
        self.held.retain_mut(|held| {
            while let Some((_, rows)) = held.batches.pop_if(|(at, _)| *at > position) {
                self.bytes -= size_of_rows(&rows);
            }
            !held.batches.is_empty()
        });
        let Some(effects) = self.effects_after(position) else { return Ok(()) };
        Err(Problem::new(
            Code::NotSupported,
            format!("ROLLBACK cannot undo what has taken effect. This stays: {effects}"),
        )
        .hint("most writes take effect at once until the upgrade is finalised"))
    }
}
