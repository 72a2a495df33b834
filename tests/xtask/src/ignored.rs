//! Tests that `cargo test` reports as ignored, because they need more than every developer has.

use anyhow::{Result, ensure};

use crate::run::{CommandLine, build_programs, cargo, triple};

/// The command that runs the ignored tests with `filter` in their name.
pub(crate) fn tests(filter: &str) -> Result<CommandLine> {
    build_programs()?;
    let command = || cargo(["test", "--release", "--workspace", "--test", "suite", "--", "--ignored", filter]);
    // Cargo succeeds if nothing matches.
    let listed = command().args(["--list"]).output()?;
    ensure!(listed.lines().any(|line| line.ends_with(": test")), "no ignored test is named like `{filter}`");
    Ok(command())
}

/// Runs the tests that mount file systems, in a mount namespace, so that a test that is killed leaves none behind.
pub(crate) fn privileged() -> Result<()> {
    let runner =
        if rustix::process::geteuid().is_root() { "unshare --mount" } else { "unshare --mount --map-root-user" };
    let variable = format!("CARGO_TARGET_{}_RUNNER", triple()?.to_uppercase().replace('-', "_"));
    tests("::privileged_")?.env(&variable, runner).run()
}
