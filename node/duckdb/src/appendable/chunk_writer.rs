//! Writes pieces into the output of a table function.
#![expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for a chunk's raw vectors")]

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::error::Error;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use duckdb::ffi;
use duckdb::vtab::arrow::write_arrow_array_to_vector;

use super::dictionary::{Dictionary, is_encoded_text};
use super::vector::Vector;
use super::{PIECE, texts};
use crate::allocation_limit;

#[derive(Default)]
pub(crate) struct ChunkWriter {
    /// The last one of each column, which the next piece is likely to have too.
    dictionaries: BTreeMap<u64, Dictionary>,
}

impl ChunkWriter {
    /// Without a piece, the scan ends.
    ///
    /// # Safety
    /// The chunk has to be alive and empty, with the [`types`](super::types) of the piece's schema.
    pub(crate) unsafe fn write(
        &mut self,
        piece: Option<&RecordBatch>,
        output: ffi::duckdb_data_chunk,
    ) -> Result<(), Box<dyn Error>> {
        let (rows, columns) = piece.map_or((0, &[][..]), |piece| (piece.num_rows(), piece.columns()));
        if rows > PIECE {
            return Err("the rows do not fit into one vector".into());
        }
        // SAFETY: The caller vouches for the chunk.
        allocation_limit::exempt(|| unsafe {
            for (place, column) in (0..ffi::duckdb_data_chunk_get_column_count(output)).zip(columns) {
                self.write_column(place, column, ffi::duckdb_data_chunk_get_vector(output, place))?;
            }
            ffi::duckdb_data_chunk_set_size(output, rows as u64);
            Ok(())
        })
    }

    unsafe fn write_column(
        &mut self,
        place: u64,
        column: &ArrayRef,
        mut output: ffi::duckdb_vector,
    ) -> Result<(), Box<dyn Error>> {
        if column.data_type().is_primitive() {
            return write_arrow_array_to_vector(column, &mut output);
        }
        // Texts and lists in `output` would count against DuckDB's memory limit. At that limit, its C API throws a C++
        // exception, which aborts the process when it reaches Rust.
        // SAFETY: `output` has the column's type, and each new vector that type and room for all rows.
        unsafe {
            if is_encoded_text(column.data_type()) {
                let array = column.as_dictionary();
                let dictionary = match self.dictionaries.entry(place) {
                    Entry::Occupied(last) if last.get().is_of(array) => last,
                    entry => entry.insert_entry(Dictionary::of(array, output)?),
                };
                dictionary.get().write(array, output);
                return Ok(());
            }
            let vector = Vector::like(output, PIECE)?;
            match column.as_string_opt::<i32>() {
                Some(values) => texts::write(values.iter(), vector.as_ptr()),
                None => write_arrow_array_to_vector(column, &mut vector.as_ptr())?,
            }
            vector.share_with(output);
        }
        Ok(())
    }
}
