//! The steps of CI, in the order in which each lane runs them.

use std::process::{Command, Stdio};

use super::Lane::{self, Background, Main, Side};
use crate::E2E_SCRIPT;

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) lane: Lane,
    /// The arguments of `cargo xtask`.
    pub(super) task: &'static str,
    /// Steps that have to end before this one.
    pub(super) after: &'static [&'static str],
    pub(super) when: When,
    pub(super) budget: Budget,
    /// Whether it uses the build that `cargo xtask clippy` leaves, instead of compiling the workspace again.
    pub(super) is_linted: bool,
    /// Returns why the step cannot run here, if so.
    pub(super) obstacle: fn() -> Option<&'static str>,
}

/// When a step runs, unless it is named or `--all` is given.
pub(super) enum When {
    Always,
    /// If these files and folders are not as when it last passed.
    Changed(&'static [&'static str]),
    Extended,
}

/// How long a step may take, in minutes.
pub(super) struct Budget {
    /// If all dependencies are already compiled.
    pub(super) used: u64,
    /// On a new machine.
    pub(super) fresh: u64,
    /// The step fails after this time.
    pub(super) limit: u64,
}

const fn minutes(used: u64, fresh: u64, limit: u64) -> Budget {
    Budget { used, fresh, limit }
}

const fn step(lane: Lane, name: &'static str, task: &'static str, budget: Budget) -> Step {
    Step { name, lane, task, after: &[], when: When::Always, budget, is_linted: false, obstacle: || None }
}

impl Step {
    const fn after(self, after: &'static [&'static str]) -> Self {
        Self { after, ..self }
    }

    const fn linted(self) -> Self {
        Self { is_linted: true, ..self }
    }

    const fn extended(self) -> Self {
        Self { when: When::Extended, ..self }
    }

    const fn if_changed(self, sources: &'static [&'static str]) -> Self {
        Self { when: When::Changed(sources), ..self }
    }

    const fn unless(self, obstacle: fn() -> Option<&'static str>) -> Self {
        Self { obstacle, ..self }
    }
}

/// The page, its tests, and the API that it calls.
const CONSOLE: &[&str] = &[
    "node/console",
    "node/console/dist",
    "node/servers/http",
    "node/wire/src/http",
    "node/wire/src/http.rs",
    "tests/xtask/src/console.rs",
];

/// The operator, what it installs, its tests, and what it relies on in the pods: their flags, the admin contract, and
/// how replicas are placed and moved.
const KUBERNETES: &[&str] = &[
    "Dockerfile",
    "charts",
    "crds",
    "manifests",
    "node/model/src/placement",
    "node/replica/src/reconfigure.rs",
    "node/src/cli/roles.rs",
    "node/wire/src/admin",
    "node/wire/src/admin.rs",
    "node/worker/src/admin",
    "node/worker/src/admin.rs",
    "operator",
    "tests/e2e",
];

/// What the processes of two releases send each other or find on a volume, the libraries that encode it, and the
/// test.
const UPGRADE: &[&str] = &[
    "Cargo.lock",
    "node/consensus",
    "node/control",
    "node/duckdb",
    "node/engine",
    "node/jobs",
    "node/model",
    "node/replica",
    "node/rows",
    "node/sql",
    "node/wal",
    "node/wire",
    "node/worker",
    "tests/fixtures/released/commit",
    "tests/src/upgrade.rs",
    "tests/xtask/src/released.rs",
];

/// The fuzz targets and the crates that they call. The inputs are the same in every run.
const FUZZ: &[&str] = &[
    "node/consensus",
    "node/model",
    "node/servers/postgres/codec",
    "node/wal",
    "node/wire",
    "tests/fuzz",
    "tests/xtask/src/fuzz.rs",
];

/// The whole program, its libraries, and the clients' tests, which pin their versions.
const DRIVERS: &[&str] = &[
    ".cargo",
    "Cargo.lock",
    "Cargo.toml",
    "node",
    "rust-toolchain.toml",
    "tests/drivers",
    "tests/xtask/src/drivers.rs",
];

/// The simulation and the crates that it runs. Its seeds always give the same result.
const SIMULATION: &[&str] = &[
    "Cargo.toml",
    "node/consensus",
    "node/jobs",
    "node/model",
    "node/replica",
    "node/txn",
    "node/wal",
    "node/wire",
    "rust-toolchain.toml",
    "tests/simulation",
    "tests/xtask/src/simulate.rs",
];

pub(super) const STEPS: &[Step] = &[
    step(Main, "fmt", "fmt", minutes(1, 1, 5)),
    step(Main, "cycles", "cycles", minutes(1, 1, 5)),
    step(Main, "features", "features", minutes(1, 1, 5)),
    step(Main, "clippy", "clippy", minutes(5, 15, 45)).after(&["fmt"]),
    step(Main, "test", "test", minutes(8, 8, 45)).linted(),
    step(Main, "promql", "promql", minutes(1, 1, 10)).linted(),
    step(Main, "demo", "demo", minutes(1, 1, 10)).linted(),
    // The times of this lane include those in which the others leave it no processor.
    step(Background, "build", "build", minutes(25, 45, 80)).after(&["fmt"]),
    step(Main, "surface", "surface", minutes(1, 1, 10)).after(&["build"]),
    // Includes the short forms of `statements` and `random`.
    step(Main, "optimised", "optimised", minutes(12, 15, 50)).after(&["build"]),
    step(Main, "chaos", "stress chaos", minutes(3, 4, 15)).after(&["build"]),
    step(Main, "privileged", "privileged", minutes(1, 2, 15)).after(&["build"]),
    step(Main, "clients", "clients", minutes(1, 2, 15)).after(&["build"]),
    step(Main, "backup", "backup", minutes(2, 3, 20)).after(&["build"]).unless(no_installers),
    step(Main, "moved", "moved", minutes(2, 3, 20)).after(&["build"]).unless(no_installers),
    step(Main, "docs", "docs --check", minutes(1, 1, 10)).after(&["build"]),
    step(Main, "tutorial", "tutorial", minutes(1, 1, 10)).after(&["build"]),
    step(Side, "lint", "lint", minutes(1, 6, 15)),
    step(Side, "deny", "deny", minutes(1, 1, 15)).after(&["clippy"]).unless(no_cargo_deny),
    step(Side, "drivers", "drivers --short", minutes(18, 25, 55))
        .after(&["build", "chaos"])
        .unless(no_installers)
        .if_changed(DRIVERS),
    // It does not run beside the long tests: those count elections, and generating code slows down the stores' disk. It
    // compiles the stores' core again, with overflow checks and assertions.
    step(Background, "simulate", "simulate --test", minutes(10, 20, 60)).after(&["optimised"]).if_changed(SIMULATION),
    step(Main, "console", "console --check", minutes(10, 12, 30))
        .after(&["build", "drivers", "simulate"])
        .unless(no_node)
        .if_changed(CONSOLE),
    step(Main, "e2e", "e2e", minutes(12, 20, 40))
        .after(&["build", "drivers", "simulate"])
        .unless(|| no_kubernetes().or_else(no_room))
        .if_changed(KUBERNETES),
    step(Background, "released", "released", minutes(1, 25, 60)).after(&["tutorial"]).if_changed(UPGRADE),
    step(Main, "upgrade", "upgrade", minutes(4, 4, 40)).after(&["drivers", "released"]).if_changed(UPGRADE),
    // A process that gets no processor would exceed the fuzzer's time limit for an input.
    step(Background, "fuzz", "fuzz --runs 20000", minutes(2, 15, 60)).after(&["console"]).if_changed(FUZZ),
    step(Main, "stress", "stress", minutes(12, 12, 35)).after(&["simulate", "fuzz"]).extended(),
    step(Side, "operator", "e2e --api", minutes(4, 7, 25)).after(&["upgrade"]).unless(no_kubernetes).extended(),
    step(Background, "rustdoc", "rustdoc", minutes(4, 15, 60)).after(&["build"]).extended(),
];

fn runs(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// The reason, unless `available`.
fn reason_unless(available: bool, reason: &'static str) -> Option<&'static str> {
    (!available).then_some(reason)
}

fn no_cargo_deny() -> Option<&'static str> {
    reason_unless(runs("cargo", &["deny", "--version"]), "cargo-deny is not installed: `cargo install cargo-deny`")
}

fn no_installers() -> Option<&'static str> {
    let are_there = runs("micromamba", &["--version"]) && runs("mvn", &["--version"]);
    reason_unless(are_there, "micromamba and Maven are needed, which install MinIO, psql and the JDBC driver")
}

fn no_node() -> Option<&'static str> {
    let is_installed = runs("node", &["--version"]) && runs("npm", &["--version"]);
    reason_unless(is_installed, "without Node, the console's page cannot be compared with its source")
}

fn no_kubernetes() -> Option<&'static str> {
    let namespaces = rustix::process::geteuid().is_root() && std::path::Path::new("/sys/fs/cgroup/freezer").is_dir();
    reason_unless(runs("go", &["version"]), "Go is not installed, which builds the test cluster")
        .or_else(|| {
            reason_unless(runs("micromamba", &["--version"]), "micromamba is not installed, which installs Kubernetes")
        })
        .or_else(|| reason_unless(namespaces, "Kubernetes' nodes need root and cgroup v1"))
}

fn no_room() -> Option<&'static str> {
    reason_unless(runs(E2E_SCRIPT, &["--room"]), "not enough disk space")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_sources_of_the_simulation_include_each_of_its_crates() {
        let read = |folder: &str, file| {
            let text = std::fs::read_to_string(crate::run::root().join(folder).join(file)).ok()?;
            Some(text.parse::<toml::Table>().unwrap())
        };
        let name = |package: &toml::Value| package["name"].to_string();
        let manifests = SIMULATION.iter().filter_map(|source| read(source, "Cargo.toml"));
        let listed: BTreeSet<_> = manifests.map(|manifest| name(&manifest["package"])).collect();
        let lock = read("tests/simulation", "Cargo.lock").unwrap();
        // Only the crates of this repository have no source.
        let own = lock["package"].as_array().unwrap().iter().filter(|package| package.get("source").is_none());
        assert_eq!(own.map(name).collect::<BTreeSet<_>>(), listed);
    }
}
