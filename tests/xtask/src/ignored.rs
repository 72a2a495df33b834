//! Tests that `cargo test` reports as ignored, because they need much time, or more than every developer has.

use anyhow::{Result, ensure};

use crate::run::{CommandLine, build_programs, cargo, triple};

/// The command that runs the ignored tests with `filter` in their name.
pub(crate) fn tests(filter: &str) -> Result<CommandLine> {
    build_programs()?;
    let test =
        ["test", "--release", "--package=raftduck-engine", "--package=raftduck-tests", "--test=suite", "--test=alone"];
    let command = || cargo(test).args(["--", "--ignored", filter]);
    // Cargo succeeds if nothing matches.
    let listed = command().args(["--list"]).output()?;
    ensure!(listed.lines().any(|line| line.ends_with(": test")), "no ignored test is named like `{filter}`");
    Ok(command())
}

/// Runs the tests that mount file systems, in a mount namespace, so that a test that is killed leaves none behind.
pub(crate) fn privileged() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "these tests mount and create cgroups: run this as root");
    let variable = format!("CARGO_TARGET_{}_RUNNER", triple()?.to_uppercase().replace('-', "_"));
    tests("::privileged_")?.env(&variable, "unshare --mount").env("RUST_TEST_THREADS", "2").run()
}
