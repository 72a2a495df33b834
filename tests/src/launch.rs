//! The command lines of the program `raftduck`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use uuid::Uuid;

use crate::process::{CommandLine, Role};

/// The environment variable that names the binary under test.
pub const BINARY: &str = "RAFTDUCK_BIN";
/// The default token of `dev` and `demo`, which the tests' clusters use too.
pub const TOKEN: &str = "local-dev-token-123";
/// The token with which stores and gateways authenticate to each other.
pub const CLUSTER_TOKEN: &str = "cluster-token-of-the-tests";

/// The binary under test: [`BINARY`], or else `raftduck` in the folder above the test executable's.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(BINARY) {
        return Ok(path.into());
    }
    let this = std::env::current_exe().context("finding the test executable")?;
    for folder in this.ancestors().skip(1).take(2) {
        let candidate = folder.join("raftduck");
        if candidate.is_file() {
            return Ok(candidate);
        }
    }
    bail!("no raftduck beside {}: `cargo build` it in this profile first, or set {BINARY}", this.display())
}

fn line(name: impl Into<String>, arguments: &[&str]) -> Result<CommandLine> {
    Ok(CommandLine {
        name: name.into(),
        program: binary()?,
        arguments: arguments.iter().map(|&argument| argument.to_owned()).collect(),
        environment: vec![
            ("RAFTDUCK_TOKEN".to_owned(), TOKEN.to_owned()),
            ("RAFTDUCK_CLUSTER_TOKEN".to_owned(), CLUSTER_TOKEN.to_owned()),
        ],
    })
}

/// Runs a worker on its data folder. Other processes reach it at `advertise`.
pub fn worker(role: Role, data: &Path, listen: &str, advertise: &str, memory: &str) -> Result<CommandLine> {
    let data = data.to_string_lossy();
    let arguments = ["worker", "--data", &data, "--listen", listen, "--advertise", advertise, "--memory", memory];
    line(role.to_string(), &[&arguments[..], &["--end-with-stdin"]].concat())
}

/// Runs a gateway for these stores, with a folder for exports.
pub fn control(role: Role, listen: &str, stores: &[String], memory: &str, exports: &Path) -> Result<CommandLine> {
    let (stores, exports) = (stores.join(","), exports.to_string_lossy());
    let arguments = ["control", "--listen", listen, "--stores", &stores, "--memory", memory, "--exports", &exports];
    line(role.to_string(), &[&arguments[..], &["--end-with-stdin"]].concat())
}

/// Creates a cluster from the stores.
pub fn bootstrap(stores: &[String], partitions: u32, copies: u16) -> Result<CommandLine> {
    let mut line = line("bootstrap", &["bootstrap"])?;
    for (flag, value) in [
        ("--cluster-uuid", Uuid::new_v4().to_string()),
        ("--stores", stores.join(",")),
        ("--partitions", partitions.to_string()),
        ("--replication", copies.to_string()),
    ] {
        line.arguments.extend([flag.to_owned(), value]);
    }
    Ok(line)
}

/// Lists what a damaged volume still has. With a plan's number in `apply`, recovers from it.
pub fn recover(data: &Path, apply: Option<&str>) -> Result<CommandLine> {
    let mut line = line("recover", &["recover", "--data", &data.to_string_lossy()])?;
    line.arguments.extend(apply.into_iter().flat_map(|plan| ["--apply".to_owned(), plan.to_owned()]));
    Ok(line)
}

/// Describes an entry of a partition's log. With its number in `apply`, has the partition skip it.
pub fn pass_over(worker: &str, partition: u32, entry: u64, apply: Option<&str>) -> Result<CommandLine> {
    let (partition, entry) = (partition.to_string(), entry.to_string());
    let mut line = line("pass-over", &["pass-over", "--worker", worker, "--partition", &partition, "--entry", &entry])?;
    line.arguments.extend(apply.into_iter().flat_map(|number| ["--apply".to_owned(), number.to_owned()]));
    Ok(line)
}

/// Ends an upgrade: raises the cluster's level if all stores' releases support the next one.
pub fn finalise(worker: &str) -> Result<CommandLine> {
    line("finalise", &["finalise", "--worker", worker])
}

pub fn resize(worker: &str, flags: &[&str]) -> Result<CommandLine> {
    line("resize", &[&["resize", "--worker", worker], flags].concat())
}

/// Runs a statement through a gateway, and prints its result as CSV.
pub(crate) fn sql(url: &str, statement: &str) -> Result<CommandLine> {
    line("sql", &["sql", "--url", url, "--format", "csv", statement])
}

/// Runs the demo once, and ends.
pub fn demo_once(base_port: u16) -> Result<CommandLine> {
    line("demo", &["demo", "--once", "--base-port", &base_port.to_string()])
}
