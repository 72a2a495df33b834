//! Lets copies of rows exceed the [limit on allocations](crate::allocation_limit).

use crate::allocation_limit::raise_if_exempt;

/// Replaces `duckdb::Allocator::DefaultAllocate` in the pinned library, where it only calls jemalloc.
#[expect(unsafe_code, reason = "the C API has no way to set an allocator")]
#[unsafe(export_name = "_ZN6duckdb9Allocator15DefaultAllocateEPNS_20PrivateAllocatorDataEm")]
extern "C" fn allocate(_private: *mut u8, bytes: u64) -> *mut u8 {
    /// Other threads may take the room first, until one of their own allocations fails.
    const ATTEMPTS: u64 = 64;
    unsafe extern "C" {
        safe fn duckdb_je_malloc(bytes: u64) -> *mut u8;
    }
    for attempt in 1..=ATTEMPTS {
        let block = duckdb_je_malloc(bytes);
        if !block.is_null() || !raise_if_exempt(bytes, attempt) {
            return block;
        }
    }
    std::ptr::null_mut()
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Arc;

    use arrow::array::{ArrayRef, RecordBatch, StringArray};
    use duckdb::core::DataChunkHandle;

    use super::*;
    use crate::allocation_limit::{AllocationLimit, exempt};
    use crate::appendable;

    /// Regression: a worker aborted when it scanned its write buffer while other queries had taken all memory.
    #[test]
    fn rows_are_copied_beyond_the_limit() {
        // The limit would also count for the other tests of this process.
        if std::env::var_os("IS_ALONE").is_none() {
            let mut alone = Command::new(std::env::current_exe().unwrap());
            let output = alone.arg("rows_are_copied_beyond_the_limit").env("IS_ALONE", "1").output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["a".repeat(64 << 10); 1_000]));
        let rows = RecordBatch::try_from_iter([("text", texts)]).unwrap();
        let mut chunk = DataChunkHandle::new(&appendable::types(rows.schema_ref()).unwrap());
        let mut limit = AllocationLimit::new(|| Some(0));
        limit.update();
        appendable::write_chunk(Some(&rows), &mut chunk).unwrap();
        // jemalloc makes new records for each GiB of addresses. These blocks are not written, so they take no memory.
        let has_records = (0..4096).all(|_| !exempt(|| allocate(std::ptr::null_mut(), 1 << 20)).is_null());
        let is_limited = allocate(std::ptr::null_mut(), 1 << 30).is_null();
        limit.lift();
        assert_eq!((has_records, is_limited), (true, true));
        assert_eq!(chunk.len(), 1_000);
    }
}
