//! `cargo xtask logic --duckdb FOLDER test/sql/join`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use raftduck_tests::logic::{self, PartitionKey};

/// Runs DuckDB's own SQL tests against five workers, none of which has all rows, and reports results that differ.
#[derive(Args)]
pub(crate) struct Arguments {
    /// A clone of DuckDB's repository.
    #[arg(long)]
    duckdb: PathBuf,
    /// The column by which each table is partitioned.
    #[arg(long, value_enum, default_value_t = PartitionKey::First)]
    key: PartitionKey,
    /// Treats every table as a large one: its rows are compacted, and its queries spread over all workers.
    #[arg(long)]
    as_large: bool,
    /// Writes the differences to this file, one JSON object per line.
    #[arg(long)]
    differences: Option<PathBuf>,
    /// Files and folders in the repository, such as `test/sql/join`.
    #[arg(required = true)]
    tests: Vec<String>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let Arguments { duckdb, key, as_large, differences, tests } = arguments;
    let mut files = Vec::new();
    for test in &tests {
        find(&duckdb, Path::new(test), &mut files)?;
    }
    let mut out = differences.as_ref().map(std::fs::File::create).transpose()?;
    let mut config = ClusterConfig { workers: 5, ..ClusterConfig::default() };
    if as_large {
        (config.worker_flags, config.control_flags) = (&["--compaction=eager"], &["--spread-from=0B"]);
    }
    let cluster = Cluster::start_with(config).await?;
    // A statement may take a minute, and may wait in a queue before that.
    let client = cluster.client(Duration::from_secs(90))?.with_retries(3);
    let mut written = 0;
    let report = logic::run(client, &duckdb, &files, key, |file, report| {
        println!("{file}, {} of {} over tables as DuckDB answers", report.tables.equal, report.tables.asked);
        for difference in report.differences.iter().skip(written) {
            println!("  {}:{} {}", difference.file, difference.line, difference.kind);
            if let Some(out) = &mut out {
                serde_json::to_writer(&mut *out, difference)?;
                out.write_all(b"\n")?;
            }
        }
        written = report.differences.len();
        Ok(())
    });
    println!("{}", report.await?);
    Ok(())
}

/// Finds all test files of a folder, in order.
fn find(root: &Path, path: &Path, files: &mut Vec<String>) -> Result<()> {
    let folder = root.join(path);
    if folder.is_file() {
        files.push(path.to_string_lossy().into_owned());
        return Ok(());
    }
    let entries = std::fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))?;
    let mut names: Vec<PathBuf> = entries.map(|entry| Ok(path.join(entry?.file_name()))).collect::<Result<_>>()?;
    names.sort();
    let is_test = |name: &PathBuf| root.join(name).is_dir() || name.extension().is_some_and(|end| end == "test");
    names.iter().filter(|name| is_test(name)).try_for_each(|name| find(root, name, files))
}
