//! Files in named locations: which ones a path names, who may read them, and how a query reads them in place.

mod backups;
pub(crate) mod in_place;
mod lake_tables;
mod listing;

pub use backups::{may_read_backups, refuse_backups};
pub use lake_tables::refuse_lake_tables;
pub use listing::{Listing, files_below};

/// The most files that one statement reads or writes.
pub const MAX_FILES: usize = 100_000;

pub fn folders_above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(end, _)| path.get(..end)).chain([""])
}
