//! Passes dictionary-encoded texts to DuckDB as they are. It then groups by each distinct text once in a vector.
#![expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for these functions")]

use std::error::Error;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32DictionaryArray};
use arrow::datatypes::DataType;
use duckdb::ffi;
use libduckdb_sys::v2::{DUCKDB_V2_ERROR, duckdb_v2_vector_set_size};

use super::texts;
use super::vector::Vector;

pub(super) fn is_encoded_text(kind: &DataType) -> bool {
    matches!(kind, DataType::Dictionary(keys, values) if (&**keys, &**values) == (&DataType::Int32, &DataType::Utf8))
}

/// The distinct texts of a column.
pub(super) struct Dictionary {
    values: ArrayRef,
    /// The same, and then a NULL.
    vector: Vector,
}

impl Dictionary {
    /// # Safety
    /// The array has to be [encoded text](is_encoded_text), and `output` a live vector of VARCHAR.
    pub(super) unsafe fn of(array: &Int32DictionaryArray, output: ffi::duckdb_vector) -> Result<Self, Box<dyn Error>> {
        let (values, size) = (Arc::clone(array.values()), array.values().len() + 1);
        // SAFETY: The new vector has room for all. In both APIs, the handle of a vector points to a `Vector`.
        unsafe {
            let vector = Vector::like(output, size)?;
            texts::write(values.as_string::<i32>().iter().chain([None]), vector.as_ptr());
            match duckdb_v2_vector_set_size(vector.as_ptr().cast(), size as u64, std::ptr::null_mut()) {
                DUCKDB_V2_ERROR::DUCKDB_V2_ERROR_NONE => Ok(Self { values, vector }),
                code => Err(format!("a dictionary has failed with {code:?}").into()),
            }
        }
    }

    pub(super) fn is_of(&self, array: &Int32DictionaryArray) -> bool {
        self.values.to_data().ptr_eq(&array.values().to_data())
    }

    /// # Safety
    /// The dictionary has to be [that of](Self::is_of) the array, and `output` a live vector of the same type.
    pub(super) unsafe fn write(&self, array: &Int32DictionaryArray, output: ffi::duckdb_vector) {
        // SAFETY: The selection has room for all keys, and the output shares it. Arrow has checked their range.
        unsafe {
            let selection = ffi::duckdb_create_selection_vector(array.len() as u64);
            let places = ffi::duckdb_selection_vector_get_data_ptr(selection);
            places.copy_from_nonoverlapping(array.keys().values().as_ptr().cast(), array.len());
            if array.null_count() > 0 {
                let nulls = (0..array.len()).filter(|row| array.is_null(*row));
                nulls.for_each(|row| places.add(row).write(self.values.len() as u32));
            }
            self.vector.share_with(output);
            ffi::duckdb_slice_vector(output, selection, array.len() as u64);
            ffi::duckdb_destroy_selection_vector(selection);
        }
    }
}
