//! Writes texts into a vector of DuckDB. The `duckdb` crate calls the library for each, which checks its UTF-8 again.

use duckdb::ffi;

/// A `duckdb_string_t` that holds its text itself. DuckDB compares all of its bytes, so the unused ones are zero.
#[repr(C)]
#[derive(Default)]
struct InlinedText {
    length: u32,
    bytes: [u8; 12],
}

const _: () = assert!(size_of::<InlinedText>() == size_of::<ffi::duckdb_string_t>());

impl InlinedText {
    /// None if the text is too long.
    fn new(text: &str) -> Option<Self> {
        let mut inlined = Self { length: text.len().try_into().ok()?, ..Self::default() };
        inlined.bytes.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        Some(inlined)
    }
}

/// # Safety
/// The vector has to be a live, flat one of VARCHAR, with room for all texts.
#[expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for these functions")]
pub(super) unsafe fn write<'a>(texts: impl Iterator<Item = Option<&'a str>>, vector: ffi::duckdb_vector) {
    // SAFETY: The caller vouches for the vector, and a `str` is valid UTF-8.
    unsafe {
        let (slots, mut validity) = (ffi::duckdb_vector_get_data(vector).cast::<InlinedText>(), None);
        for (row, text) in texts.enumerate() {
            if text.is_none() {
                let validity = *validity.get_or_insert_with(|| {
                    ffi::duckdb_vector_ensure_validity_writable(vector);
                    ffi::duckdb_vector_get_validity(vector)
                });
                ffi::duckdb_validity_set_row_invalid(validity, row as u64);
            }
            let text = text.unwrap_or_default();
            match InlinedText::new(text) {
                Some(inlined) => slots.add(row).write(inlined),
                None => ffi::duckdb_unsafe_vector_assign_string_element_len(
                    vector,
                    row as u64,
                    text.as_ptr().cast(),
                    text.len() as u64,
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, RecordBatch, StringArray};
    use duckdb::Connection;

    use crate::appendable::PIECE;
    use crate::insert;

    #[test]
    fn texts_of_each_length_equal_those_that_duckdb_makes() {
        let rows = 2 * PIECE + 5;
        let text = |row: usize| (row % 7 != 3).then(|| ["x", "é", "\0", "🦆"][row % 4].repeat(row % 17));
        let same = "CASE WHEN rowid % 7 <> 3 THEN repeat(['x', 'é', chr(0), '🦆'][rowid % 4 + 1], rowid % 17) END";
        let connection = Connection::open_in_memory().unwrap();
        insert::register(&connection).unwrap();
        connection.execute_batch("ATTACH ':memory:' AS store; CREATE TABLE store.t (a TEXT)").unwrap();
        let texts: ArrayRef = Arc::new(StringArray::from_iter((0..rows).map(text)));
        let batch = RecordBatch::try_from_iter([("a", texts)]).unwrap();
        insert::append(&connection, "t", &batch).unwrap();
        let count = |sql: &str| connection.query_row(sql, [], |row| row.get::<_, usize>(0));
        assert_eq!(count(&format!("SELECT count(*) FROM store.t WHERE a IS NOT DISTINCT FROM {same}")), Ok(rows));
        // Storing a text copies it. Compared right away, it shows its unused bytes too.
        let offered =
            format!("SELECT count(*) FROM {}() SEMI JOIN store.t ON c0 IS NOT DISTINCT FROM a", insert::FUNCTION);
        assert_eq!(insert::with_rows(&batch, || count(&offered)), Ok(Ok(rows)));
    }
}
