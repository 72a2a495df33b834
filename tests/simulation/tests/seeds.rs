//! The simulations that CI runs. `cargo xtask simulate --seeds 2000` runs more.
#![allow(clippy::unwrap_used)]

use std::process::{Command, Output};

fn simulation(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_simulation")).args(arguments).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn all_rules_hold_for_40_seeds() {
    let output = simulation(&["--seeds", "40"]);
    let failed: Vec<String> =
        text(&output).lines().filter(|line| !line.starts_with("seed ")).map(str::to_owned).collect();
    assert!(output.status.success(), "{failed:#?}");
}

/// In these runs, the level rises twice while a new store registers.
#[test]
fn a_store_joins_a_cluster_that_is_being_raised() {
    for seed in ["725", "919", "1175"] {
        let output = simulation(&["--seed", seed]);
        assert!(output.status.success(), "{}", text(&output));
    }
}

#[test]
fn a_seed_always_gives_the_same_result() {
    for seed in ["3", "4", "5"] {
        let first = text(&simulation(&["--seed", seed]));
        // Otherwise, a simulation that fails to start would count as repeatable.
        assert!(first.contains(" trace "), "seed {seed} does not run");
        assert_eq!(text(&simulation(&["--seed", seed])), first);
    }
}

/// Checks that one of the first seeds finds an injected bug, as a violation of this rule.
fn check_is_found(bug: &str, rule: u32) {
    let breach = format!("s: {rule}: ");
    let finds = |seed: u32| {
        let output = simulation(&["--seed", &seed.to_string(), "--wrong", bug]);
        let is_breach = |line: &str| line.trim_start().starts_with("VIOLATION") && line.contains(&breach);
        !output.status.success() && text(&output).lines().any(is_breach)
    };
    assert!((1..=8).any(finds), "{bug} was not found");
}

#[test]
fn a_write_that_is_acknowledged_before_a_quorum_has_it_is_found() {
    check_is_found("acknowledge-before-quorum", 6);
}

#[test]
fn keys_that_a_restart_forgets_are_found() {
    check_is_found("forget-keys", 2);
}

#[test]
fn a_row_that_one_store_loses_is_found() {
    check_is_found("lose-row", 3);
}

#[test]
fn reads_without_the_commit_index_are_found() {
    check_is_found("read-without-index", 4);
}

#[test]
fn queries_that_skip_unapplied_rows_are_found() {
    check_is_found("skip-unapplied-rows", 4);
}

#[test]
fn queries_that_see_open_transactions_are_found() {
    check_is_found("read-open-writes", 4);
}

#[test]
fn a_snapshot_that_lacks_acknowledged_commits_is_found() {
    check_is_found("lowest-snapshot", 4);
}

#[test]
fn a_commit_with_a_stamp_below_its_writes_is_found() {
    check_is_found("commit-below-writes", 4);
}

#[test]
fn rows_that_are_read_in_both_places_are_found() {
    check_is_found("read-recalled-rows", 4);
}

#[test]
fn a_rollback_that_leaves_writes_is_found() {
    check_is_found("partial-rollback", 4);
}
