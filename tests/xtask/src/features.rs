//! Checks that each dependency has the same features, whichever package is built. See `node/features`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use crate::run::cargo;

pub(crate) fn check() -> Result<()> {
    let tree = |arguments: &[&str]| {
        cargo(["tree", "--prefix=none", "--color=never", "--format={p}|{f}"]).args(arguments).output()
    };
    let (all, members) = (tree(&["--workspace"])?, tree(&["--workspace", "--depth=0"])?);
    for member in members.lines().filter_map(|line| line.split_whitespace().next()) {
        let found = missing(&tree(&["--package", member])?, &all).join(", ");
        ensure!(
            found.is_empty(),
            "alone, {member} is built without {found}. Each package needs the dev-dependency raftduck-features, and \
             node/features/Cargo.toml every dependency, with all features that a package asks for"
        );
    }
    let installed = tree(&["--package=raftduck", "--edges=normal", "--depth=1"])?;
    ensure!(
        installed.contains("raftduck-features"),
        "for `cargo install`, raftduck has to depend on raftduck-features"
    );
    Ok(())
}

/// The features that the crates of one list have only in the list of all.
fn missing(some: &str, all: &str) -> Vec<String> {
    let all = features(all);
    let mut missing = Vec::new();
    for (package, used) in features(some) {
        let more = all.get(package).into_iter().flat_map(|all| all.difference(&used));
        missing.extend(more.map(|feature| format!("`{feature}` of {package}")));
    }
    missing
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
    fn only_features_of_crates_that_a_package_uses_count() {
        let (some, all) = ("a v1|\nb v1|std\nb v1|std (*)", "a v1|testkit (*)\nb v1|std\nc v1|std");
        assert_eq!(missing(some, all), ["`testkit` of a v1"]);
    }
}
