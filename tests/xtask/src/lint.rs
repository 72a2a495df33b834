//! Linters and type checkers for the languages other than Rust.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::python;
use crate::run::{CommandLine, files, root};

/// The files that are not checked, one per line.
const EXEMPT: &str = "tests/xtask/lint-exempt.txt";
const PYTHON_PACKAGES: &[&str] = &["mypy==2.4.1", "ruff==0.17.5"];
const OXLINT: &str = "oxlint@1.97.0";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Language {
    Go,
    Python,
    Shell,
    /// With JavaScript.
    TypeScript,
}

pub(crate) fn lint() -> Result<()> {
    let exempt = fs::read_to_string(root().join(EXEMPT)).with_context(|| format!("reading {EXEMPT}"))?;
    let exempt: BTreeSet<&Path> = exempt.lines().map(Path::new).collect();
    let mut sources = BTreeMap::<Language, Vec<PathBuf>>::new();
    for file in files(&root(), Path::new(""))?.into_iter().filter(|file| !exempt.contains(file.as_path())) {
        if let Some(language) = language(&root().join(&file)) {
            sources.entry(language).or_default().push(file);
        }
    }
    println!("files to check: {sources:#?}");
    sources.iter().try_for_each(|(language, files)| match language {
        Language::Go => lint_go(files),
        Language::Python => lint_python(files),
        Language::Shell => CommandLine::new("shellcheck").args(files).run(),
        Language::TypeScript => lint_typescript(files),
    })
}

/// A file's language, by its extension or, without one, by its interpreter.
fn language(file: &Path) -> Option<Language> {
    let named = |name: &str| match name {
        "go" => Some(Language::Go),
        "py" | "python3" => Some(Language::Python),
        "sh" | "bash" => Some(Language::Shell),
        "ts" | "tsx" | "js" | "mjs" => Some(Language::TypeScript),
        _ => None,
    };
    match file.extension() {
        Some(extension) => named(extension.to_str()?),
        None => fs::read_to_string(file).ok()?.lines().next()?.strip_prefix("#!")?.split(['/', ' ']).find_map(named),
    }
}

fn lint_go(files: &[PathBuf]) -> Result<()> {
    let unformatted = CommandLine::new("gofmt").args(["-l"]).args(files).output()?;
    ensure!(unformatted.is_empty(), "gofmt would change:\n{unformatted}");
    // Go checks whole packages. Outside a module, each file is a program.
    let in_module = |file: &Path| file.ancestors().any(|folder| root().join(folder).join("go.mod").exists());
    let (members, programs): (Vec<_>, Vec<_>) = files.iter().partition(|file| in_module(file));
    for package in members.iter().filter_map(|file| file.parent()).collect::<BTreeSet<_>>() {
        CommandLine::new("go").arg("-C", package).args(["vet"]).run()?;
    }
    programs.iter().try_for_each(|program| CommandLine::new("go").arg("vet", program).run())
}

fn lint_python(files: &[PathBuf]) -> Result<()> {
    let tools = python::environment("lint", PYTHON_PACKAGES)?;
    CommandLine::new(tools.join("bin/ruff")).args(["check", "--no-cache"]).args(files).run()?;
    // Tests need no annotations. Scripts are checked one by one, since several may have the same name.
    for file in files.iter().filter(|file| file.iter().all(|part| part != "tests")) {
        let mypy = CommandLine::new(tools.join("bin/mypy")).args(["--strict", "--ignore-missing-imports"]);
        mypy.arg("--cache-dir", tools.join("cache")).args([file]).run()?;
    }
    Ok(())
}

/// Types are checked by `cargo xtask console --check`, which has the packages that declare them.
fn lint_typescript(files: &[PathBuf]) -> Result<()> {
    for file in files.iter().filter(|file| file.extension().is_some_and(|name| name == "ts" || name == "tsx")) {
        ensure!(file.starts_with("node/console"), "no task checks the types of {}", file.display());
    }
    CommandLine::new("npx").args(["--yes", OXLINT, "--deny-warnings"]).args(files).run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_found_without_an_extension_and_in_hidden_folders() {
        assert!(files(&root(), Path::new("")).unwrap().contains(&".ci/run".into()));
        let languages = [".ci/run", "LICENSE", "a.tsx"].map(|file| language(&root().join(file)));
        assert_eq!(languages, [Some(Language::Shell), None, Some(Language::TypeScript)]);
    }
}
