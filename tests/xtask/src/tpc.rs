//! TPC-H, TPC-DS and ClickBench. An extension of DuckDB generates the tables and queries of the first two.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::python;
use crate::run::{CommandLine, build_programs, cache, cargo};

/// The last release whose package includes the extensions. The release makes no difference to
/// the files that it writes.
const PACKAGE: &str = "duckdb==1.0.0";
/// ClickHouse's engine, which runs the same queries.
const CLICKHOUSE: &str = "chdb-core==26.11.1";

/// The available benchmarks.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Benchmark {
    /// 22 queries over 8 tables.
    H,
    /// 99 queries over 24 tables.
    Ds,
}

/// Creates the tables and queries if they do not exist, and runs them.
pub(crate) fn tpc(which: Benchmark, scale: f64, arguments: &[String]) -> Result<()> {
    let name = match which {
        Benchmark::H => "tpch",
        Benchmark::Ds => "tpcds",
    };
    let tools = python::environment("tpc-python", &[PACKAGE])?;
    let folder = cache(&format!("{name}-{scale}"))?;
    if !folder.exists() {
        let make = ["tests/xtask/src/tpc.py", name, &scale.to_string()];
        CommandLine::new(tools.join("bin/python")).args(make).args([&folder]).run()?;
    }
    compare(&folder, arguments)
}

/// The same for the queries in a clone of ClickBench, whose license does not allow a copy of them here.
pub(crate) fn clickbench(clone: &Path, rows: u64, arguments: &[String]) -> Result<()> {
    let clone = std::path::absolute(clone).context("finding the clone")?;
    let queries = clone.join("duckdb/queries.sql");
    ensure!(queries.is_file(), "there is no {}: clone github.com/ClickHouse/ClickBench", queries.display());
    let tools = python::environment("tpc-python", &[PACKAGE])?;
    let folder = cache(&format!("clickbench-{rows}"))?;
    if !folder.exists() {
        let make = CommandLine::new(tools.join("bin/python")).args(["tests/xtask/src/clickbench.py"]);
        make.args([&clone]).args([rows.to_string()]).args([&folder]).run()?;
    }
    compare(&folder, arguments)
}

/// Runs a folder's queries with ClickHouse's engine and `raftduck bench compare`.
fn compare(folder: &Path, arguments: &[String]) -> Result<()> {
    build_programs()?;
    // Before the cluster starts, since both would use the same cores.
    let measured = python::environment("clickhouse-python", &[CLICKHOUSE]).and_then(|tools| {
        let measure = CommandLine::new(tools.join("bin/python")).args(["tests/xtask/src/clickhouse.py"]);
        measure.args([folder]).output()
    });
    let times = measured.unwrap_or_else(|error| {
        println!("ClickHouse is skipped: {error:#}");
        String::new()
    });
    let clickhouse = folder.join("clickhouse");
    fs::write(&clickhouse, times).context("writing ClickHouse's times")?;
    let compare = cargo(["run", "--release", "--bin", "raftduck", "--", "bench", "compare"]);
    compare.args([folder]).arg("--clickhouse", clickhouse).args(arguments).run()
}
