//! The steps of CI, in the order in which each lane runs them.

use std::process::{Command, Stdio};
use std::time::Duration;

use super::Lane::{self, Background, Main, Side};
use crate::E2E_SCRIPT;

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) lane: Lane,
    /// The arguments of `cargo xtask`.
    pub(super) task: &'static str,
    /// Steps that have to end before this one.
    pub(super) after: &'static [&'static str],
    pub(super) budget: Budget,
    /// Returns why the step cannot run here, if so. The argument is how long CI has been running.
    pub(super) skip_reason: fn(Duration) -> Option<String>,
}

/// How long a step may take, in minutes.
pub(super) struct Budget {
    /// If all dependencies are already compiled.
    pub(super) used: u64,
    /// On a new machine.
    pub(super) fresh: u64,
    /// The step is ended after this time.
    pub(super) limit: u64,
    /// Whether to report a step that exceeds its limit as skipped, not as failed. Such a step mostly compiles, and the
    /// next run continues from there.
    pub(super) skip_if_late: bool,
}

const fn minutes(used: u64, fresh: u64, limit: u64) -> Budget {
    Budget { used, fresh, limit, skip_if_late: false }
}

const fn minutes_or_skipped(used: u64, fresh: u64, limit: u64) -> Budget {
    Budget { used, fresh, limit, skip_if_late: true }
}

const fn step(lane: Lane, name: &'static str, task: &'static str, budget: Budget) -> Step {
    Step { name, lane, task, after: &[], budget, skip_reason: |_| None }
}

impl Step {
    const fn after(self, after: &'static [&'static str]) -> Self {
        Self { after, ..self }
    }

    const fn unless(self, skip_reason: fn(Duration) -> Option<String>) -> Self {
        Self { skip_reason, ..self }
    }
}

pub(super) const STEPS: &[Step] = &[
    step(Main, "fmt", "fmt", minutes(1, 1, 5)),
    step(Main, "cycles", "cycles", minutes(1, 1, 5)),
    step(Main, "build", "build", minutes(5, 22, 75)).after(&["fmt"]),
    // One of these tests is a minute of chaos.
    step(Main, "test", "test", minutes(12, 14, 45)).after(&["build"]),
    step(Main, "docs", "docs --check", minutes(1, 1, 5)).after(&["test"]),
    step(Main, "demo", "demo", minutes(1, 1, 5)).after(&["test"]),
    step(Main, "e2e", "e2e", minutes(8, 12, 30)).after(&["test"]).unless(no_time_for_e2e),
    step(Side, "console", "console --check", minutes(2, 5, 25)).after(&["build"]).unless(no_node),
    // This step compiles, and locks the target folder meanwhile. So short steps that need a program run first.
    step(Side, "operator", "e2e --api", minutes(4, 7, 15)).after(&["docs", "demo"]).unless(no_time_for_operator),
    step(Background, "deny", "deny", minutes(1, 1, 5)).after(&["build"]).unless(no_cargo_deny),
    step(Background, "clippy", "clippy", minutes(3, 12, 45)).after(&["build"]),
    step(Background, "rustdoc", "rustdoc", minutes(4, 6, 40)).after(&["build"]),
    // The following steps do not run beside the tests. Those count elections, and generating code slows down the
    // stores' disk. And a search that ends after a fixed time would get too little of the processor.
    step(Background, "random", "random --seconds 120", minutes(3, 3, 15)).after(&["test"]),
    // This compiles the stores' core again, with overflow checks and assertions.
    step(Background, "simulate", "simulate --test", minutes_or_skipped(4, 12, 35))
        .after(&["test"])
        .unless(|elapsed| out_of_time(elapsed, 50)),
    step(Background, "fuzz", "fuzz --seconds 60", minutes(4, 9, 30))
        .after(&["simulate"])
        .unless(|elapsed| out_of_time(elapsed, 50)),
];

fn runs(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// The reason, unless `available`.
fn reason_unless(available: bool, reason: &str) -> Option<String> {
    (!available).then(|| reason.to_owned())
}

fn no_cargo_deny(_: Duration) -> Option<String> {
    reason_unless(runs("cargo", &["deny", "--version"]), "cargo-deny is not installed: `cargo install cargo-deny`")
}

fn no_node(_: Duration) -> Option<String> {
    let is_installed = runs("node", &["--version"]) && runs("npm", &["--version"]);
    reason_unless(is_installed, "without Node, the console's page cannot be compared with its source")
}

fn no_kubernetes() -> Option<String> {
    let namespaces = rustix::process::geteuid().is_root() && std::path::Path::new("/sys/fs/cgroup/freezer").is_dir();
    reason_unless(runs("go", &["version"]), "Go is not installed, which builds the test cluster")
        .or_else(|| {
            reason_unless(runs("micromamba", &["--version"]), "micromamba is not installed, which installs Kubernetes")
        })
        .or_else(|| reason_unless(namespaces, "Kubernetes' nodes need root and cgroup v1"))
}

/// CI has a limit of 90 minutes, and a slow machine may compile for most of the first hour.
fn out_of_time(elapsed: Duration, minutes: u64) -> Option<String> {
    (elapsed > Duration::from_secs(minutes * 60))
        .then(|| format!("more than {minutes} minutes have passed: run this again, now that more is compiled"))
}

fn no_time_for_operator(elapsed: Duration) -> Option<String> {
    no_kubernetes().or_else(|| out_of_time(elapsed, 75))
}

fn no_time_for_e2e(elapsed: Duration) -> Option<String> {
    let no_room = || reason_unless(runs(E2E_SCRIPT, &["--room"]), "not enough disk space");
    no_kubernetes().or_else(|| out_of_time(elapsed, 55)).or_else(no_room)
}
