//! Compares keys and single rows with etcd, tables with PostgreSQL, jobs with NATS, and samples with VictoriaMetrics and
//! InfluxDB. `tests/peers` documents how they are measured.

use anyhow::{Context, Result};

use crate::help;
use crate::run::{CommandLine, build_programs, program_path, root, target_folder};

/// The build tag `no` + name leaves out a peer whose module is unavailable.
const PEERS: [&str; 3] = ["etcd", "nats", "postgres"];

/// Builds the program with all peers that are available, and runs it.
pub(crate) fn peers(arguments: &[String]) -> Result<()> {
    let (folder, program) = (root().join("tests/peers"), target_folder().join("peers"));
    if help::is_wanted(arguments) {
        return help::print("peers", &program, &["--help"]);
    }
    build_programs()?;
    let build = |with: &[&str]| {
        let tags: Vec<_> = PEERS.iter().filter(|peer| !with.contains(peer)).map(|peer| format!("no{peer}")).collect();
        let go = CommandLine::new("go").args(["build", "-tags", &tags.join(",")]).arg("-o", &program).args(["."]);
        go.current_dir(&folder).run()
    };
    if build(&PEERS).is_err() {
        let available: Vec<_> = PEERS.into_iter().filter(|peer| build(&[peer]).is_ok()).collect();
        println!("peers in this build: {available:?}");
        build(&available).context("the program cannot be built (Go is needed)")?;
    }
    let data = std::env::temp_dir();
    let run = CommandLine::new(program).arg("--raftduck", program_path("raftduck")).arg("--data", data);
    run.args(arguments).run()
}
