//! The benchmarks, at a tiny scale.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_tests::cluster::Cluster;
use raftduck_tests::process::{self, CommandLine};
use raftduck_tests::{launch, port};
use tokio::task::block_in_place;

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn compare_prints_each_query_with_its_verdict() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().display();
    PlainDuckDb::open_in_memory(64 << 20, 1)?.execute(&format!("COPY (FROM range(10) r(n)) TO '{path}/t.parquet'"))?;
    fs::write(folder.path().join("total.sql"), "SELECT sum(n) FROM t;")?;
    let (path, port) = (path.to_string(), port::free_block(4)?.to_string());
    let output = bench(&["compare", &path, "--workers=1", "--runs=1", "--base-port", &port])?;
    ensure!(output.contains("10 rows loaded") && output.contains("geometric mean of 1 "), "{output}");
    ensure!(output.lines().any(|line| line.contains("total") && line.contains("equal")), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn heavy_measures_a_running_cluster_and_reuses_its_table() -> Result<()> {
    let cluster = Cluster::start().await?;
    let heavy = ["heavy", "--url", cluster.url(), "--token", launch::TOKEN, "--rows=10000", "--runs=1", "--seconds=1"];
    let output = block_in_place(|| bench(&heavy))?;
    ensure!(output.contains("10000 rows loaded") && output.contains("32 of 32 have the right result"), "{output}");
    ensure!(output.matches("aim: ").count() == 7 && output.contains("restarted: none"), "{output}");
    let output = block_in_place(|| bench(&[heavy.as_slice(), &["--only=join"]].concat()))?;
    ensure!(output.contains("its 10000 rows already") && output.matches("aim: ").count() == 1, "{output}");
    Ok(())
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn long_keeps_its_snapshot_beside_writes_and_changes() -> Result<()> {
    let port = port::free_block(4)?.to_string();
    let output = bench(&["long", "--workers=1", "--minutes=0.02", "--rows=50000", "--batch=10", "--base-port", &port])?;
    ensure!(output.contains("its result is that of its snapshot") && !output.contains("FAILED"), "{output}");
    Ok(())
}

/// The output of a benchmark that succeeds.
fn bench(arguments: &[&str]) -> Result<String> {
    let line = CommandLine {
        name: "bench".to_owned(),
        program: launch::binary()?,
        arguments: ["bench"].iter().chain(arguments).copied().map(str::to_owned).collect(),
        environment: Vec::new(),
    };
    let folder = tempfile::tempdir()?;
    let (status, output) = process::run(line, folder.path(), Duration::from_secs(120))?;
    ensure!(status.success(), "{status}\n{output}");
    Ok(output)
}
