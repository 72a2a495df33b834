//! Runs the SQL scripts of `tests/scripts` through every protocol. `RAFTDUCK_SCRIPTS` selects those whose path contains
//! its text.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use sqllogictest::Runner;
use tokio::sync::Semaphore;

mod connection;

use connection::{Connection, Protocol};

fn scripts() -> Result<Vec<PathBuf>> {
    let mut scripts = Vec::new();
    for area in Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").read_dir()? {
        for script in area?.path().read_dir()? {
            scripts.push(script?.path());
        }
    }
    let filter = std::env::var("RAFTDUCK_SCRIPTS").unwrap_or_default();
    scripts.retain(|script| script.to_string_lossy().contains(&filter));
    scripts.sort();
    ensure!(!scripts.is_empty(), "no script's path contains `{filter}`");
    Ok(scripts)
}

/// PostgreSQL's text format has `t` for `true`, and `1` for the DOUBLE `1.0`.
#[allow(clippy::ptr_arg, reason = "the signature is sqllogictest's")]
fn as_postgres(line: &String) -> String {
    let words = line.split_whitespace().map(|word| match word {
        "true" => "t",
        "false" => "f",
        _ => word.strip_suffix(".0").unwrap_or(word),
    });
    words.collect::<Vec<_>>().join(" ")
}

async fn run(protocol: Protocol, workers: u16) -> Result<()> {
    // If all of these clusters shared two cores, the largest statements would come close to their timeout.
    static TURNS: Semaphore = Semaphore::const_new(2);
    let _turn = TURNS.acquire().await?;
    let cluster = Cluster::start_with(ClusterConfig { workers, ..ClusterConfig::default() }).await?;
    let mut failures = Vec::new();
    for script in scripts()? {
        let mut runner = Runner::new(|| Connection::open(&cluster, protocol));
        if matches!(protocol, Protocol::Postgres) {
            runner.with_normalizer(as_postgres);
        }
        for record in sqllogictest::parse_file(script)? {
            failures.extend(runner.run_async(record).await.err().map(|error| error.display(false).to_string()));
        }
    }
    ensure!(failures.is_empty(), "{} records failed:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}

/// Each of three workers has all partitions. Of five, none has.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn http_on_three_workers() -> Result<()> {
    run(Protocol::Http, 3).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn http_on_five_workers() -> Result<()> {
    run(Protocol::Http, 5).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn postgres_on_five_workers() -> Result<()> {
    run(Protocol::Postgres, 5).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn flight_on_three_workers() -> Result<()> {
    run(Protocol::Flight, 3).await
}
