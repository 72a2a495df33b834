//! Checks that tests turn on no feature of a crate that the programs use. Otherwise, `cargo build` and `cargo test` would
//! each compile that crate, and all that depend on it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use crate::run::cargo;

pub(crate) fn check() -> Result<()> {
    let tree = |edges| {
        cargo(["tree", "--workspace", "--prefix=none", "--color=never", "--format={p}|{f}", "--edges", edges]).output()
    };
    let found = added_by_tests(&tree("normal")?, &tree("normal,dev")?).join(", ");
    ensure!(found.is_empty(), "only tests turn on {found}. Name that under [dependencies] in tests/Cargo.toml too");
    Ok(())
}

/// Compares two lists of crates with their features.
fn added_by_tests(programs: &str, tests: &str) -> Vec<String> {
    let tests = features(tests);
    let mut added = Vec::new();
    for (package, used) in features(programs) {
        let more = tests.get(package).into_iter().flat_map(|tested| tested.difference(&used));
        added.extend(more.map(|feature| format!("`{feature}` of {package}")));
    }
    added
}

fn features(list: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for (package, features) in list.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|')) {
        found.entry(package).or_default().extend(features.split_terminator(','));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_features_of_crates_that_the_programs_use_count() {
        let (programs, tests) = ("a v1|\nb v1|std\nb v1|std (*)", "a v1|testkit (*)\nb v1|std\nc v1|std");
        assert_eq!(added_by_tests(programs, tests), ["`testkit` of a v1"]);
    }
}
