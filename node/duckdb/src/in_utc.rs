//! The function [`IN_UTC`]. It runs its SELECT in an instance of its own, since a connection to the one that calls it would
//! keep that open.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::concat;
use arrow::datatypes::DataType;
use duckdb::Connection;
use duckdb::vscalar::{ArrowFunctionSignature, VArrowScalar};
use raftduck_model::table::IN_UTC;

use crate::fault::Fault;
use crate::insert;
use crate::instance::{self, Connector, InstanceLimits};

/// Each call has the rows of one vector.
const MEMORY_BYTES: u64 = 512 << 20;

pub fn register(connection: &Connection) -> Result<(), Fault> {
    Ok(connection.register_scalar_function::<InUtc>(IN_UTC)?)
}

struct InUtc;

impl VArrowScalar for InUtc {
    /// Most stores never need it.
    type State = OnceLock<Connector>;

    fn invoke(instance: &Self::State, arguments: RecordBatch) -> Result<ArrayRef, Box<dyn Error>> {
        let [selects, texts] = arguments.columns() else { return Err("it takes two arguments".into()) };
        let Some(select) = selects.as_string_opt::<i32>().and_then(|all| all.iter().next()?) else {
            return Ok(Arc::clone(selects));
        };
        let connection = match instance.get() {
            Some(opened) => opened.connect(),
            None => open().and_then(|opened| instance.get_or_init(|| opened).connect()),
        }?;
        let sql = format!("WITH input(value) AS (FROM {}()) {select}", insert::FUNCTION);
        let run = || Ok(Vec::from_iter(connection.prepare(&sql)?.query_arrow([])?));
        let batches = insert::with_rows(&RecordBatch::try_from_iter([("value", Arc::clone(texts))])?, run)??;
        let values = concat(&Vec::from_iter(batches.iter().flat_map(RecordBatch::columns).map(AsRef::as_ref)))?;
        if values.len() == texts.len() { Ok(values) } else { Err("its SELECT has other rows than its input".into()) }
    }

    fn signatures() -> Vec<ArrowFunctionSignature> {
        vec![ArrowFunctionSignature::exact(vec![DataType::Utf8; 2], DataType::Utf8)]
    }
}

fn open() -> Result<Connector, Fault> {
    let limits = InstanceLimits { memory_bytes: MEMORY_BYTES, threads: 1, io_threads: 0, spill: None };
    let connection = instance::open(&limits)?;
    instance::harden(&connection)?;
    Connector::new(&connection)
}
