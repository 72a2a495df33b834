//! Lets C++'s `new` exceed the limit within a copy of rows. DuckDB's allocator only serves the copy's large buffers.
#![expect(unsafe_code, reason = "only C++'s library can set the handler, and throw its exception")]

use std::ffi::{CStr, c_char, c_void};
use std::sync::OnceLock;

use super::{FAILED_NEWS, raise_if_exempt};

/// Other threads may take the room first, until one of their own allocations fails.
const ATTEMPTS: u64 = 64;
/// A handler is not told the size. So the room doubles with each failure, from 1 MiB to 4 GiB.
const FIRST_BYTES: u64 = 1 << 20;
const MAX_DOUBLINGS: u64 = 12;

type Handler = extern "C-unwind" fn();
type SetHandler = extern "C" fn(Handler) -> Option<Handler>;

static THROW_BAD_ALLOC: OnceLock<Option<Handler>> = OnceLock::new();

/// Finds a function of the C++ library that DuckDB's has loaded. Our programs do not link it themselves.
fn find(name: &CStr) -> *mut c_void {
    unsafe extern "C" {
        fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
    }
    // SAFETY: The name is a C string, and null stands for all loaded libraries.
    unsafe { dlsym(std::ptr::null_mut(), name.as_ptr()) }
}

/// Sets the handler for the whole process, at the first call.
pub(super) fn install() {
    THROW_BAD_ALLOC.get_or_init(|| {
        // SAFETY: These are the types of `std::set_new_handler` and `std::__throw_bad_alloc`. Null becomes None.
        let (set, throw) = unsafe {
            (
                std::mem::transmute::<*mut c_void, Option<SetHandler>>(find(c"_ZSt15set_new_handlerPFvvE")),
                std::mem::transmute::<*mut c_void, Option<Handler>>(find(c"_ZSt17__throw_bad_allocv")),
            )
        };
        let (set, throw) = set.zip(throw)?;
        set(on_failure);
        Some(throw)
    });
}

/// `new` tries again if this returns. Outside a copy, it throws as `new` does without a handler.
extern "C-unwind" fn on_failure() {
    let failures = FAILED_NEWS.get().saturating_add(1);
    FAILED_NEWS.set(failures);
    let is_raised = failures <= ATTEMPTS && raise_if_exempt(FIRST_BYTES << (failures - 1).min(MAX_DOUBLINGS), failures);
    if !is_raised && let Some(Some(throw)) = THROW_BAD_ALLOC.get() {
        throw();
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::allocation_limit::{AllocationLimit, exempt};

    #[test]
    fn new_exceeds_the_limit_only_within_a_copy() {
        /// `new (std::nothrow)`, which calls the plain one and catches its exception.
        type New = extern "C" fn(usize, &u8) -> *mut u8;
        // The limit would also count for the other tests of this process.
        if std::env::var_os("IS_ALONE").is_none() {
            let mut alone = Command::new(std::env::current_exe().unwrap());
            let output = alone.arg("new_exceeds_the_limit_only_within_a_copy").env("IS_ALONE", "1").output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }
        // SAFETY: That is the function's type.
        let new = unsafe { std::mem::transmute::<*mut c_void, Option<New>>(find(c"_ZnwmRKSt9nothrow_t")) }.unwrap();
        let mut limit = AllocationLimit::new(|| Some(0));
        limit.update();
        // These blocks are not written, so they take no memory.
        let failed = [new(256 << 20, &0), exempt(|| new(256 << 20, &0)), new(2 << 30, &0)].map(|it| it.is_null());
        limit.lift();
        assert_eq!(failed, [true, false, true]);
    }
}
