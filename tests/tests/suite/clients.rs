//! Runs other programs against a cluster: the clients in docs/examples, and Schemathesis, which tests the API against
//! its description.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::Cluster;
use raftduck_tests::launch::TOKEN;

/// The environment variable with the folder of programs that the task installed.
const TOOLS: &str = "RAFTDUCK_HTTP_TOOLS";
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples");

/// Each client's program and arguments.
const CLIENTS: [(&str, &[&str]); 5] = [
    ("python3", &["client.py"]),
    ("python3", &["worker.py"]),
    ("node", &["client.mjs"]),
    ("go", &["run", "client.go"]),
    ("sh", &["client.sh"]),
];

/// A program installed by the task, or else the system's.
fn program(name: &str) -> Command {
    let ours = std::env::var_os(TOOLS).map(|folder| PathBuf::from(folder).join(name)).filter(|path| path.is_file());
    let mut command = Command::new(ours.unwrap_or_else(|| name.into()));
    command.current_dir(EXAMPLES).stdin(Stdio::null());
    command
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node and packages of Python: cargo xtask clients"]
async fn every_published_client_writes_and_reads() -> Result<()> {
    let cluster = Cluster::start().await?;
    for (name, arguments) in CLIENTS {
        let example = arguments.last().context("a client without a file")?;
        let mut client = program(name);
        let output = client.args(arguments).envs(cluster.client_environment()).output();
        let output = output.with_context(|| format!("starting {name}"))?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "{example}: {printed}{}", String::from_utf8_lossy(&output.stderr));
        // The averages of both sensors.
        ensure!(printed.contains("21") && printed.contains('5'), "{example} printed {printed}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Schemathesis: cargo xtask http"]
async fn the_api_does_what_its_description_says() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let ids = cluster.process_ids();
    let folder = tempfile::tempdir()?;
    let output = program("schemathesis")
        .current_dir(folder.path())
        .args(["run", &format!("{}/v1/openapi.json", cluster.url())])
        .args(["--header", &format!("Authorization: Bearer {TOKEN}")])
        // The description allows any text as a statement, but text that is not SQL is refused.
        .args(["--exclude-checks", "positive_data_acceptance,negative_data_rejection"])
        .args(["--max-examples", "25", "--max-time", "120", "--request-timeout", "30", "--seed", "1", "--no-color"])
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    ensure!(cluster.process_ids() == ids, "a process ended: {}", cluster.logs());
    Ok(())
}
