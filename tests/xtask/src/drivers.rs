//! Tests PostgreSQL's protocol and Flight SQL with real clients. `tests/drivers/run` installs and runs them.

use anyhow::Result;

use crate::run::{CommandLine, build_programs, program_path};

pub(crate) fn drivers(short: bool, arguments: &[String]) -> Result<()> {
    build_programs()?;
    let script = CommandLine::new("tests/drivers/run").without_settings().args([program_path("raftduck")]);
    script.args(short.then_some("--short")).args(arguments).run()
}
