//! The parts of the documentation that are generated from the code.
//!
//! In a page, the text between `<!-- generated: NAME -->` and `<!-- end -->` is generated. Most of it is printed by the
//! programs; the resource's fields come from `crds/`.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use crate::run::{self, CommandLine, root};

mod fields;
mod help;
pub(crate) mod links;
pub(crate) mod tutorial;

/// The folder with the pages.
const FOLDER: &str = "docs";
const BEGIN: &str = "<!-- generated: ";
const BEGIN_END: &str = " -->\n";
const END: &str = "<!-- end -->";
/// The custom resource definition, as `raftduck-operator crd` prints it.
const CRD: &str = "crds/analyticsclusters.yaml";

/// The OpenAPI description, as the gateway prints it.
const OPENAPI: &str = "docs/openapi.json";

/// Generates one part.
type Generator = fn() -> Result<String>;

/// The generated parts, by name.
const GENERATED_PARTS: &[(&str, Generator)] = &[
    ("flags", || help::markdown("raftduck")),
    ("operator flags", || help::markdown("raftduck-operator")),
    ("metrics", || program_output("raftduck", "metrics")),
    ("operator metrics", || program_output("raftduck-operator", "metrics")),
    ("error codes", || program_output("raftduck", "errors")),
    ("admin codes", || program_output("raftduck", "errors --admin")),
    ("fields", || fields::table(&fs::read_to_string(root().join(CRD)).context("reading the definition")?)),
];

/// Writes the generated parts, and checks all links. With `check`, fails if a part is not up to date.
pub(crate) fn docs(check: bool) -> Result<()> {
    run::build_programs()?;
    let mut written = BTreeSet::new();
    let mut files = vec![(root().join(OPENAPI), program_output("raftduck", "openapi")?)];
    for path in pages()? {
        let page = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        let new = fill(&page, |name| {
            let (name, make) = GENERATED_PARTS
                .iter()
                .find(|(one, _)| *one == name)
                .with_context(|| format!("there is no part `{name}`"))?;
            written.insert(*name);
            make()
        })
        .with_context(|| format!("in {}", path.display()))?;
        files.push((path, new));
    }
    files.retain(|(path, new)| fs::read_to_string(path).ok().as_ref() != Some(new));
    let stale: Vec<_> = files.iter().map(|(path, _)| path.display().to_string()).collect();
    for (path, new) in files.iter().filter(|_| !check) {
        fs::write(path, new).with_context(|| format!("writing {}", path.display()))?;
    }
    let missing: Vec<_> =
        GENERATED_PARTS.iter().map(|(name, _)| *name).filter(|name| !written.contains(name)).collect();
    ensure!(missing.is_empty(), "no page in {FOLDER} takes {missing:?}");
    ensure!(!check || stale.is_empty(), "`cargo xtask docs` would change {}: run it", stale.join(", "));
    readme()?;
    links::check()
}

/// Checks that README has the commands that CI runs.
fn readme() -> Result<()> {
    let text = fs::read_to_string(root().join("README.md")).context("reading README.md")?;
    for command in [crate::DEMO_COMMAND, crate::TEST_COMMAND] {
        ensure!(text.lines().any(|line| line.trim() == command), "README.md has no line `{command}`");
    }
    Ok(())
}

fn pages() -> Result<Vec<PathBuf>> {
    let pages = files()?.into_iter().filter(|path| path.starts_with(FOLDER) && is_markdown(path));
    Ok(pages.map(|path| root().join(path)).collect())
}

/// The repository's files, from its root. Git is not asked, since a copy of the sources need not be a clone.
fn files() -> Result<Vec<String>> {
    let sources = ". ( -name .git -o -name target -o -name node_modules ) -prune -o -type f -print";
    let listed = CommandLine::new("find").args(sources.split(' ')).output()?;
    Ok(listed.lines().map(|path| path.trim_start_matches("./").to_owned()).collect())
}

fn is_markdown(path: &str) -> bool {
    path.ends_with(".md")
}

/// Returns the page with each generated part replaced by the result of `make`.
fn fill(page: &str, mut make: impl FnMut(&str) -> Result<String>) -> Result<String> {
    let mut new = String::new();
    let mut rest = page;
    while let Some((before, after)) = rest.split_once(BEGIN) {
        let (name, after) = after.split_once(BEGIN_END).context("a marker without an end of line")?;
        let Some((_, behind)) = after.split_once(END) else { bail!("`{name}` begins and does not end") };
        new.push_str(&format!("{before}{BEGIN}{name}{BEGIN_END}{}\n{END}", make(name)?.trim_end()));
        rest = behind;
    }
    new.push_str(rest);
    Ok(new)
}

/// Returns what a program's command prints.
fn program_output(program: &str, command: &str) -> Result<String> {
    CommandLine::new(run::program_path(program)).args(command.split(' ')).output()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_between_the_markers_changes() {
        let page = "a\n<!-- generated: x -->\nold\n<!-- end -->\nb\n<!-- generated: y -->\n<!-- end -->\n";
        let new = fill(page, |name| Ok(format!("new {name}\n"))).unwrap_or_default();
        assert_eq!(
            new,
            "a\n<!-- generated: x -->\nnew x\n<!-- end -->\nb\n<!-- generated: y -->\nnew y\n<!-- end -->\n"
        );
        let again = fill(&new, |name| Ok(format!("new {name}\n"))).unwrap_or_default();
        assert_eq!(again, new);
    }

    #[test]
    fn a_marker_that_does_not_end_is_an_error() {
        assert!(fill("<!-- generated: x -->\nold\n", |_| Ok(String::new())).is_err());
        assert!(fill("<!-- generated: x", |_| Ok(String::new())).is_err());
    }
}
