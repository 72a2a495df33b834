//! The callbacks of the table function. It is registered as an extension, since a connection of the first C API is none
//! of the second.
#![expect(unsafe_code, reason = "the `duckdb` crate has no wrappers for the second C API")]

use std::ffi::{c_char, c_void};
use std::ptr::null_mut;
use std::sync::{Arc, Once};

use duckdb::core::DataChunkHandle;
use parking_lot::Mutex;
use raftduck_model::bounds::Condition;

use super::filter::Filters;
use super::v2::*;
use super::{Bound, Cursor, FUNCTION, PARAMETER, SOURCES, Scan};
use crate::appendable;

/// The first layout of `duckdb_extension_descriptor` in `duckdb_static_extension.h`.
#[repr(C)]
struct Descriptor {
    version: u32,
    set_error: *const c_void,
    internal: *mut c_void,
    name: *const c_char,
    extension_version: *const c_char,
    api_version: *const c_char,
    entry_cpp: *const c_void,
    entry_capi_v1: *const c_void,
    entry_capi_v2: Option<unsafe extern "C" fn(*mut duckdb_v2_extension_input)>,
}

unsafe extern "C" {
    fn duckdb_register_static_extension(describe: extern "C" fn(&mut Descriptor) -> i32) -> i32;
}

/// Makes [`super::SourceScan`] available to all instances that are opened later. They fail to open if this fails.
pub(crate) fn register() {
    extern "C" fn describe(descriptor: &mut Descriptor) -> i32 {
        descriptor.version = 1;
        descriptor.entry_capi_v2 = Some(load);
        (descriptor.name, descriptor.api_version) = (c"raftduck".as_ptr(), c"v2.0.0".as_ptr());
        0
    }
    static ONCE: Once = Once::new();
    // SAFETY: `describe` has the signature in the header.
    ONCE.call_once(|| _ = unsafe { duckdb_register_static_extension(describe) });
}

unsafe extern "C" fn load(input: *mut duckdb_v2_extension_input) {
    // SAFETY: DuckDB's handles are alive during the call, and it copies the texts and the type.
    unsafe {
        let duckdb_v2_extension_input { extension, context, err, .. } = *input;
        report(err, || {
            let factory = get!(duckdb_v2_context_get_factory(context))?;
            let function = Owned(get!(duckdb_v2_table_function_create(factory))?, duckdb_v2_table_function_destroy);
            let bigint = get!(duckdb_v2_factory_create_type_from_text(factory, &text("BIGINT")))?;
            let bigint = Owned(bigint, duckdb_v2_logical_type_destroy);
            let signature = get!(duckdb_v2_table_function_get_signature(function.0))?;
            let named = DUCKDB_V2_FUNCTION_PARAMETER_KIND::DUCKDB_V2_FUNCTION_PARAMETER_KIND_NAMED_ONLY;
            call!(duckdb_v2_function_signature_add_parameter(
                signature,
                &text(PARAMETER),
                bigint.0,
                null_mut(),
                named
            ))?;
            call!(duckdb_v2_table_function_set_name(function.0, &text(FUNCTION)))?;
            call!(duckdb_v2_table_function_set_projection_pushdown(function.0, true))?;
            call!(duckdb_v2_table_function_set_bind_callback(function.0, Some(bind)))?;
            call!(duckdb_v2_table_function_set_filter_pushdown_callback(function.0, Some(push_down)))?;
            call!(duckdb_v2_table_function_set_init_global_callback(function.0, Some(begin_scan)))?;
            call!(duckdb_v2_table_function_set_init_local_callback(function.0, Some(begin_thread)))?;
            call!(duckdb_v2_table_function_set_exec_callback(function.0, Some(fill)))?;
            call!(duckdb_v2_extension_register_table_function(extension, function.0))
        });
    }
}

unsafe extern "C" fn bind(
    call: duckdb_v2_function_bind_info_handle,
    result: duckdb_v2_table_function_bind_info_handle,
    _: duckdb_v2_context_handle,
    error: *mut duckdb_v2_error_info_handle,
) {
    // SAFETY: DuckDB's handles are alive during the call. In both APIs, that of a chunk points to a `DataChunk`.
    unsafe {
        report(error, || {
            let number = Owned(get!(duckdb_v2_function_bind_get_arg_value(call, 0))?, duckdb_v2_value_destroy);
            let number = get!(duckdb_v2_value_get_bigint(number.0))?;
            let registered = SOURCES.lock().get(&number).cloned().ok_or("there are no such rows")?;
            let kinds = appendable::types(&registered.schema).map_err(|error| error.to_string())?;
            // The two APIs have different handles for a type, but not for a chunk.
            let chunk = DataChunkHandle::new(&kinds);
            for place in 0..kinds.len() as u64 {
                let vector = get!(duckdb_v2_data_chunk_get_vector(chunk.get_ptr().cast(), place))?;
                let kind = Owned(get!(duckdb_v2_vector_get_logical_type(vector))?, duckdb_v2_logical_type_destroy);
                call!(duckdb_v2_table_function_bind_add_result_column(result, &text(&format!("c{place}")), kind.0))?;
            }
            call!(duckdb_v2_table_function_bind_set_cardinality(result, registered.source.rows(), false))?;
            let bound = Bound { registered, conditions: Mutex::default() };
            call!(duckdb_v2_function_bind_set_bind_data(call, &mut opaque(bound)))
        });
    }
}

unsafe extern "C" fn push_down(
    info: duckdb_v2_table_function_filter_pushdown_info_handle,
    _: duckdb_v2_context_handle,
    error: *mut duckdb_v2_error_info_handle,
) {
    // SAFETY: DuckDB's handles are alive during the call, and so is the value from `bind`.
    unsafe {
        report(error, || {
            let bound = &*get!(duckdb_v2_table_function_filter_pushdown_get_bind_data(info))?.cast::<Bound>();
            bound.conditions.lock().push(Filters::new(info).condition(&*bound.registered.source)?);
            Ok(())
        });
    }
}

/// What the threads of a scan share.
struct Running(Arc<super::Registered>, Arc<dyn Scan>);

unsafe extern "C" fn begin_scan(
    info: duckdb_v2_table_function_init_global_info_handle,
    _: duckdb_v2_context_handle,
    error: *mut duckdb_v2_error_info_handle,
) {
    // SAFETY: DuckDB's handles are alive during the call, and so is the value from `bind`.
    unsafe {
        report(error, || {
            let Bound { registered, conditions } =
                &*get!(duckdb_v2_table_function_init_global_get_bind_data(info))?.cast::<Bound>();
            let columns = (0..get!(duckdb_v2_table_function_init_global_get_column_count(info))?)
                .map(|place| Ok(get!(duckdb_v2_table_function_init_global_get_column_index(info, place))? as usize))
                .collect::<Result<Vec<_>, String>>()?;
            let condition = Condition::All(conditions.lock().clone());
            let scan = registered.noted(registered.source.scan(&columns, &condition))?;
            call!(duckdb_v2_table_function_init_global_set_max_threads(info, scan.threads().max(1) as u64))?;
            let running = Running(Arc::clone(registered), scan);
            call!(duckdb_v2_table_function_init_global_set_global_state(info, &mut opaque(running)))
        });
    }
}

unsafe extern "C" fn begin_thread(
    info: duckdb_v2_table_function_init_local_info_handle,
    _: duckdb_v2_context_handle,
    error: *mut duckdb_v2_error_info_handle,
) {
    // SAFETY: DuckDB's handles are alive during the call.
    unsafe {
        report(error, || {
            call!(duckdb_v2_table_function_init_local_set_local_state(info, &mut opaque(Cursor::default())))
        });
    }
}

unsafe extern "C" fn fill(
    info: duckdb_v2_table_function_exec_info_handle,
    _: duckdb_v2_context_handle,
    error: *mut duckdb_v2_error_info_handle,
) {
    // SAFETY: The states are those that were set above, and one thread at a time has the local one. In both APIs, the
    // handle of a chunk points to a `DataChunk`.
    unsafe {
        report(error, || {
            let Running(registered, scan) = &*get!(duckdb_v2_table_function_exec_get_global_state(info))?.cast();
            let cursor = &mut *get!(duckdb_v2_table_function_exec_get_local_state(info))?.cast::<Cursor>();
            let piece = registered.noted(cursor.next(registered, scan.as_ref()))?;
            let output = get!(duckdb_v2_table_function_exec_get_output_chunk(info))?;
            cursor.writer.write(piece.as_ref(), output.cast()).map_err(|error| error.to_string())
        });
    }
}
