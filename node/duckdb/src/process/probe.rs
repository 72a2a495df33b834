//! Finds out which protections of query processes hold, by trying them in one. Asking the system would not do: gVisor
//! accepts `RLIMIT_DATA`, and then ignores it.

use std::fs::File;
use std::hint::black_box;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use super::confine::confine;
use super::{ChildError, ProcessError, ProcessLimits, QueryProcess, request_tag, response_tag, write_frame};

const LIMITS: ProcessLimits =
    ProcessLimits { memory_bytes: 16 << 20, threads: 1, time: Duration::from_secs(60), spill: None };
/// Beyond the limit and all that is added to it. It is never touched.
const EXCESS_BYTES: usize = 512 << 20;

const NO_SANDBOX: &str =
    "this system has no Landlock: only DuckDB's own settings keep query processes from files and the network";
const NO_MEMORY_LIMIT: &str = "this system does not enforce RLIMIT_DATA: a query can exceed its memory limit";

/// A warning for each protection that `exe query-process` lacks on this system.
pub async fn missing_protections(exe: &Path) -> Result<Vec<&'static str>, ProcessError> {
    let mut process = QueryProcess::begin(exe, LIMITS, request_tag::PROBE, &()).await?;
    let report = process.frame(response_tag::JSON).await?;
    let missing: [bool; 2] = serde_json::from_slice(&report).map_err(|error| ProcessError::Io(error.into()))?;
    let warnings = missing.into_iter().zip([NO_SANDBOX, NO_MEMORY_LIMIT]);
    Ok(warnings.filter_map(|(is_missing, warning)| is_missing.then_some(warning)).collect())
}

/// The child's side.
pub(super) fn serve(output: &mut impl Write) -> Result<(), ChildError> {
    let _confinement = confine(LIMITS.memory_bytes, None, || io::Result::Ok(()))?;
    let opens_files = File::open("/").is_ok();
    let exceeds_limit = black_box(&mut Vec::<u8>::new()).try_reserve_exact(EXCESS_BYTES).is_ok();
    let report = serde_json::to_vec(&[opens_files, exceeds_limit]).map_err(io::Error::from)?;
    Ok(write_frame(output, response_tag::JSON, &report)?)
}
