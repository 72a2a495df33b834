//! Writes the apply thread's transactions.

use duckdb::Connection;
use parking_lot::{Mutex, MutexGuard};
use raftduck_duckdb::Fault;

use super::Applier;
use crate::apply::catalog::Catalog;
use crate::apply::failed_entries::Attempt;
use crate::apply::journal::Journal;
use crate::apply::plan::DecodedEntry;

impl Applier {
    /// Writes a transaction for these entries like [`Self::write_with_lock`]. Meanwhile, the entries are recorded on
    /// the volume. If the store fails on them, the next process knows which they were. See `failed_entries`.
    pub(super) fn write_entries<'a, T>(
        &self,
        entries: &[DecodedEntry],
        structure: Option<&'a Mutex<()>>,
        mut work: impl FnMut(&Connection, &Catalog, &mut Journal) -> Result<T, Fault>,
    ) -> Result<(Option<MutexGuard<'a, ()>>, T), Fault> {
        let attempt = Attempt::of(entries.iter().map(|entry| (entry.part, entry.id, entry.action.table())));
        let done = self.write_with_lock(structure, |connection, catalog, journal| {
            self.shared.failed_entries.begin(&attempt);
            work(connection, catalog, journal)
        });
        self.shared.failed_entries.end();
        match done {
            // The store had already halted for another reason.
            Err(fault) if self.shared.check_halted().err().as_ref() == Some(&fault) => Err(fault),
            done => done.map_err(|fault| {
                let has_room = !self.shared.checkpoints.lacks_room();
                self.shared.failed_entries.failed(&attempt, fault, has_room)
            }),
        }
    }

    /// Writes a transaction: `work` makes the changes, and notes in the journal what was applied. Retries while memory
    /// is short. The work may not create, alter or drop tables: see [`Self::write_with_lock`].
    pub(super) fn write<T>(
        &self,
        work: impl FnMut(&Connection, &Catalog, &mut Journal) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        self.write_with_lock(None, work).map(|(_, done)| done)
    }

    /// Like [`Self::write`], but `work` may also create, alter or drop tables. For that, pass [`Shared::schema_lock`]
    /// as `structure`: it is locked to prevent checkpoints. Drop the returned guard once the state in memory includes
    /// the change. No lock is held between two attempts, since only a checkpoint frees memory.
    ///
    /// [`Shared::schema_lock`]: crate::store::shared::Shared::schema_lock
    pub(super) fn write_with_lock<'a, T>(
        &self,
        structure: Option<&'a Mutex<()>>,
        mut work: impl FnMut(&Connection, &Catalog, &mut Journal) -> Result<T, Fault>,
    ) -> Result<(Option<MutexGuard<'a, ()>>, T), Fault> {
        // Retry this too, since DuckDB needs memory even to report how much it uses.
        self.shared.with_retries(|| self.shared.wait_for_memory(&self.connection))?;
        self.shared.with_retries(|| {
            let no_checkpoint = structure.map(Mutex::lock);
            let mut journal = self.shared.checkpoints.journal();
            self.shared.check_halted()?;
            let done = work(&self.connection, &self.catalog, &mut journal)?;
            Ok((no_checkpoint, done))
        })
    }
}
