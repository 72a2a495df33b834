//! Backups in object storage: their format, and how they are written, found, read and expired.
//!
//! A [`Backup`] is a folder of immutable files. Each of its restore points has a [`Manifest`], which names the files
//! that make up the cluster's state at that time. A [`Writer`] makes the next point from a [`Snapshot`] of the cluster.
//! `docs/internals/backup.md` has the design.

mod backup;
mod error;
mod listing;
mod manifest;
mod parquet_file;
mod read;
mod retention;
mod script;
mod snapshot;
mod stored;
mod writer;

pub use backup::{Backup, new_id};
pub use error::Error;
pub use listing::{Listing, Summary, Target, find, list};
pub use manifest::{File, Manifest, PendingWrites, Point, Positions, Segment};
pub use parquet_file::{ParquetFile, to_parquet};
pub use read::LiveRows;
pub use retention::{Expiry, expire};
pub use snapshot::{Batches, Files, KeyExport, Since, Snapshot, Source};
pub use stored::{STAGING_PREFIX, is_backed_up};
pub use writer::{Progress, Writer};
