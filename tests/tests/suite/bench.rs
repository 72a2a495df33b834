//! Benchmarks that start a cluster of their own.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_tests::process::{self, CommandLine};
use raftduck_tests::{launch, port};

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn compare_prints_each_query_with_its_verdict() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().display();
    PlainDuckDb::open_in_memory(64 << 20, 1)?.execute(&format!("COPY (FROM range(10) r(n)) TO '{path}/t.parquet'"))?;
    fs::write(folder.path().join("total.sql"), "SELECT sum(n) FROM t;")?;
    let (path, port) = (path.to_string(), port::free_block(4)?.to_string());
    let arguments = ["bench", "compare", path.as_str(), "--workers=1", "--runs=1", "--base-port", port.as_str()];
    let line = CommandLine {
        name: "compare".to_owned(),
        program: launch::binary()?,
        arguments: arguments.map(str::to_owned).to_vec(),
        environment: Vec::new(),
    };
    let (status, output) = process::run(line, folder.path(), Duration::from_secs(120))?;
    ensure!(status.success(), "{status}\n{output}");
    ensure!(output.contains("10 rows loaded") && output.contains("geometric mean of 1 "), "{output}");
    ensure!(output.lines().any(|line| line.contains("total") && line.contains("equal")), "{output}");
    Ok(())
}
