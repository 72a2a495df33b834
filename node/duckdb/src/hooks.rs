//! All symbols of DuckDB's library that our programs override. Add no more: each ties us to its internals.
//!
//! | file | overrides | so that | in |
//! |---|---|---|---|
//! | `streaming.rs` | `duckdb_execute_prepared_streaming` | a reader sleeps until its first rows | every library |
//! | `wait_for_task.c` | `Executor::ExecuteTask` | it also sleeps after them | the pinned one |
//! | `allocator.rs` | `Allocator::DefaultAllocate` | a copy at the memory limit aborts nothing | the pinned one |
//! | `jemalloc.c` | jemalloc's configuration | freed memory is unmapped | those with jemalloc |
//!
//! The pinned library is that of DuckDB's Python package for Linux.

#[cfg(wrapped_library)]
mod allocator;
mod streaming;

use std::ffi::CStr;

/// The version that the build has linked. For a library of the user's own, the last number is `x`.
pub(crate) const BUILT_FOR: &str = env!("RAFTDUCK_DUCKDB_VERSION");

/// The system has loaded another library than the program was built for.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this program was built for DuckDB {BUILT_FOR}, but the system has loaded the library of DuckDB {loaded}: use the \
     one that came with the program, and check that LD_LIBRARY_PATH leads to no other"
)]
pub struct WrongLibrary {
    loaded: String,
}

/// Refuses a library of another version, in which the hooks could corrupt memory. Call it before DuckDB is used.
pub fn check_library() -> Result<(), WrongLibrary> {
    #[expect(unsafe_code, reason = "the safe way runs a query, and so the hooks")]
    // SAFETY: DuckDB returns a constant C string.
    let loaded = unsafe { CStr::from_ptr(duckdb::ffi::duckdb_library_version()) }.to_string_lossy();
    let loaded = loaded.trim_start_matches('v');
    if is_version(loaded, BUILT_FOR) { Ok(()) } else { Err(WrongLibrary { loaded: loaded.to_owned() }) }
}

fn is_version(loaded: &str, wanted: &str) -> bool {
    wanted.strip_suffix('x').map_or(loaded == wanted, |series| loaded.starts_with(series))
}

/// A warning for each hook that this build lacks.
pub fn missing() -> &'static [&'static str] {
    if cfg!(wrapped_library) {
        return &[];
    }
    &[
        "DuckDB's library is not the pinned one: a query keeps a CPU busy while it waits for its other threads",
        "DuckDB's library is not the pinned one: a worker can abort when queries have taken all of its memory",
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_linked_library_is_accepted() {
        assert_eq!(check_library(), Ok(()));
    }

    #[test]
    fn only_a_library_of_the_users_own_may_have_any_patch_number() {
        let loaded = ["2.0.0", "2.0.1", "2.0.1-dev7", "2.0.10", "2.1.0"];
        assert_eq!(loaded.map(|loaded| is_version(loaded, "2.0.1")), [false, true, false, false, false]);
        assert_eq!(loaded.map(|loaded| is_version(loaded, "2.0.x")), [true, true, true, true, false]);
    }
}
