//! Conveniences for the second version of DuckDB's C API. Only its table functions learn of a query's conditions, and
//! the `duckdb` crate has no wrappers for it.
#![expect(unsafe_code, reason = "see above")]

use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(super) use libduckdb_sys::v2::*;

/// Calls a function whose last parameter is for an error.
macro_rules! call {
    ($function:ident($($argument:expr),*)) => {
        match $function($($argument,)* std::ptr::null_mut()) {
            DUCKDB_V2_ERROR::DUCKDB_V2_ERROR_NONE => Ok(()),
            code => Err(format!("{} has failed with {code:?}", stringify!($function))),
        }
    };
}

/// The same for one that writes its result to the parameter before that.
macro_rules! get {
    ($function:ident($($argument:expr),*)) => {{
        let mut result = std::mem::MaybeUninit::uninit();
        call!($function($($argument,)* result.as_mut_ptr())).map(|()| result.assume_init())
    }};
}

pub(super) use {call, get};

/// A handle that is destroyed with this.
pub(super) struct Owned<T>(pub T, pub unsafe extern "C" fn(*mut T) -> DUCKDB_V2_ERROR);

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: It was created with the handle's own destructor.
        unsafe { (self.1)(&raw mut self.0) };
    }
}

pub(super) fn text(text: &str) -> duckdb_v2_str {
    duckdb_v2_str { ptr: text.as_ptr().cast(), len: text.len() as u64 }
}

/// # Safety
/// The value has to be alive.
pub(super) unsafe fn text_of(value: duckdb_v2_value_handle) -> Result<String, String> {
    // SAFETY: The bytes belong to the value.
    let bytes = unsafe {
        let duckdb_v2_str { ptr, len } = get!(duckdb_v2_value_get_varchar(value))?;
        if len == 0 { &[] } else { std::slice::from_raw_parts(ptr.cast::<u8>(), len as usize) }
    };
    String::from_utf8(bytes.to_vec()).map_err(|error| error.to_string())
}

/// Gives a value to DuckDB, which drops it.
pub(super) fn opaque<T: Send>(value: T) -> duckdb_v2_opaque {
    unsafe extern "C" fn destroy<T>(pointer: *mut c_void) {
        // SAFETY: DuckDB calls this once, with the pointer below.
        drop(unsafe { Box::from_raw(pointer.cast::<T>()) });
    }
    duckdb_v2_opaque { ptr: Box::into_raw(Box::new(value)).cast(), destroy: Some(destroy::<T>), equals: None }
}

/// Runs the body of a callback, and reports its error or panic.
///
/// # Safety
/// `error` has to be the callback's parameter.
pub(super) unsafe fn report(error: *mut duckdb_v2_error_info_handle, body: impl FnOnce() -> Result<(), String>) {
    let outcome = catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|_| Err("the rows cannot be decoded".to_owned()));
    if let Err(message) = outcome {
        // SAFETY: The caller vouches for the handle, and DuckDB copies the text.
        unsafe {
            duckdb_v2_error_info_set_code(*error, DUCKDB_V2_ERROR::DUCKDB_V2_ERROR_INPUT_INVALID);
            duckdb_v2_error_info_set_text(*error, &text(&message));
        }
    }
}
