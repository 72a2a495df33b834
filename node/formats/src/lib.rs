//! Reads rows from files as people save them, for the command line and for the gateway. [`render`] writes results.
//!
//! Path of a file: [`unpack()`] opens archives and workbooks. [`detect()`] decides each file's dialect, a set of
//! [`ReadOptions`], and [`NewTable`] joins the types that it saw. [`ChunkReader`] cuts a long text into bodies, and
//! [`read_within`] parses a body by those options. Only detection guesses.

mod arrow_chunks;
mod body;
mod compression;
mod detect;
mod encoding;
mod error;
mod evolve;
mod format;
mod hive;
mod input;
mod json_lines;
mod json_path;
pub mod names;
mod new_table;
mod options;
mod parse;
mod partial_type;
mod preview;
mod records;
pub mod render;
mod repeated_header;
mod syntax;
#[cfg(test)]
mod tests;
mod unpack;
mod workbook;

pub use arrow_chunks::ArrowChunks;
pub use body::{Body, Plan};
pub use compression::{MAX_WINDOW_LOG, decompressed, explain_window, window_bytes};
pub use detect::{Detected, Malformed, Purpose, Request, detect, detect_batches};
pub use error::{IngestError, MemoryReserver, ReserveError};
pub use format::Format;
pub use hive::{hive_folder, hive_values};
pub use input::{Content, Input, Storage};
pub use new_table::NewTable;
pub use options::ReadOptions;
pub use parse::arrow_types::convert;
pub use parse::{MESSAGE_BYTES, ROWS_BYTES, check, read, read_within, reads_default};
pub use partial_type::PartialType;
pub use preview::{PREVIEW_ROWS, preview};
pub use records::{ChunkReader, Records, TextFormat};
pub use syntax::Syntax;
pub use unpack::{DataFile, is_auxiliary, unpack};
