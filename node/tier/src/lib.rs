//! The Parquet files to which tables move their old rows: see [`raftduck_model::tier`].
//!
//! [`encode()`] makes a file, and [`Files`] uploads it and scans [`Slice`](raftduck_model::tier::Slice)s through a cache on the
//! volume. Every byte that is read is checked against a hash, so a damaged file never reaches the decoder.

mod cache;
mod encode;
mod error;
mod files;
mod footer;
mod layout;
mod request;
mod row_group;
mod scan;
#[cfg(test)]
mod tests;

pub use encode::{Encoded, encode};
pub use error::Error;
pub use files::{Files, Traffic};
pub use layout::Layout;
pub use request::{HeldSlice, Request};
pub use row_group::RowGroup;
