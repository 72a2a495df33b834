//! A vector of DuckDB that belongs to no chunk, and so does not count against its memory limit.
#![expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for these functions")]

use std::error::Error;

use duckdb::ffi;

pub(super) struct Vector(ffi::duckdb_vector);

// SAFETY: A vector is bound to no thread.
unsafe impl Send for Vector {}

impl Vector {
    /// A flat one with the type of `other`.
    ///
    /// # Safety
    /// `other` has to be alive.
    pub(super) unsafe fn like(other: ffi::duckdb_vector, capacity: usize) -> Result<Self, Box<dyn Error>> {
        // SAFETY: The vector copies the type, which is ours to destroy.
        let vector = unsafe {
            let mut kind = ffi::duckdb_vector_get_column_type(other);
            let vector = ffi::duckdb_create_vector(kind, capacity as u64);
            ffi::duckdb_destroy_logical_type(&raw mut kind);
            vector
        };
        if vector.is_null() { Err("there is no memory for a vector".into()) } else { Ok(Self(vector)) }
    }

    pub(super) fn as_ptr(&self) -> ffi::duckdb_vector {
        self.0
    }

    /// Makes `other` share its values, which stay when this is dropped.
    ///
    /// # Safety
    /// `other` has to be alive, and of the same type.
    pub(super) unsafe fn share_with(&self, other: ffi::duckdb_vector) {
        // SAFETY: The caller vouches for `other`.
        unsafe { ffi::duckdb_vector_reference_vector(other, self.0) }
    }
}

impl Drop for Vector {
    fn drop(&mut self) {
        // SAFETY: It is from `duckdb_create_vector`.
        unsafe { ffi::duckdb_destroy_vector(&raw mut self.0) }
    }
}
