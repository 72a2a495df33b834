//! Runs Prometheus' own tests of PromQL on our evaluator.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::run::{CommandLine, cargo};

/// Prometheus 3.16. The test asserts how many cases it has, and docs/reference/promql.md states that.
const MODULE: &str = "github.com/prometheus/prometheus@v0.316.0";
/// Go's hash of the module's files.
const CHECKSUM: &str = "h1:f1GRFerhTMKQma+awCoC9T820ecWeGSdF+xAlMHzZzM=";
const TEST: &str = "promqltest::prometheus_own_tests_pass";

pub(crate) fn check() -> Result<()> {
    // Go keeps the files in its cache. Nothing of them is compiled.
    let download = CommandLine::new("go").args(["mod", "download", "-json", MODULE]).output();
    let module: serde_json::Value = serde_json::from_str(&download.context("downloading Prometheus (Go is needed)")?)?;
    ensure!(module["Sum"] == CHECKSUM, "{MODULE} has the checksum {}, and not {CHECKSUM}", module["Sum"]);
    let folder = Path::new(module["Dir"].as_str().context("Go names no folder")?).join("promql/promqltest/testdata");
    let test = || cargo(["test", "--package=raftduck-promql", "--test=promql", "--", "--ignored", "--exact", TEST]);
    // Cargo succeeds if nothing matches.
    ensure!(test().args(["--list"]).output()?.contains(TEST), "there is no ignored test {TEST}");
    test().args(["--nocapture"]).env("PROMQLTEST", folder).run()
}
