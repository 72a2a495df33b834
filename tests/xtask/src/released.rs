//! Builds the last release from the repository's history, to upgrade from it.

use std::path::{self, Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};

use crate::run::{CommandLine, build_programs, cache, cargo, program_path, root, target_folder};

/// What is known about the last release: its commit, and what it offers.
pub(crate) const FOLDER: &str = "tests/fixtures/released";

/// Rehearses a rolling upgrade from this program, or else from the last release.
pub(crate) fn upgrade(from: Option<PathBuf>) -> Result<()> {
    build_programs()?;
    let from = path::absolute(from.map_or_else(program, Ok)?)?;
    CommandLine::new(program_path("raftduck-tests")).args(["upgrade"]).arg("--from", from).run()
}

/// The last release's `raftduck`. It is built once on a machine.
pub(crate) fn program() -> Result<PathBuf> {
    let commit = fs::read_to_string(root().join(FOLDER).join("commit")).context("reading the released commit")?;
    let commit = commit.trim();
    let folder = cache("released")?.join(commit);
    let program = folder.join("bin/raftduck");
    if !program.exists() {
        let source = folder.join("source");
        if folder.exists() {
            fs::remove_dir_all(&folder).context("removing an unfinished build")?;
        }
        for part in ["bin", "lib", "source"] {
            fs::create_dir_all(folder.join(part)).context("making the release's folders")?;
        }
        check_out(commit, &source).with_context(|| format!("getting the commit {commit}; --from does without it"))?;
        let built = build(&source)?;
        let libraries = CommandLine::new("find").args([built.join("build")]).arg("-name", "libduckdb.*").output()?;
        CommandLine::new("cp").args(libraries.lines()).args([folder.join("lib")]).run()?;
        fs::rename(built.join("raftduck"), &program).context("keeping the released program")?;
        fs::remove_dir_all(source).context("removing the release's build")?;
    }
    Ok(program)
}

fn check_out(commit: &str, source: &Path) -> Result<()> {
    let repository = env::var_os("XTASK_REPOSITORY").map_or_else(root, PathBuf::from);
    let git = || CommandLine::new("git").current_dir(&repository);
    // A shallow clone lacks it.
    if git().args(["cat-file", "-e", commit]).output().is_err() {
        git().args(["fetch", "origin", commit]).run()?;
    }
    let archive = source.join("source.tar");
    git().args(["archive", commit]).arg("--output", &archive).run()?;
    CommandLine::new("tar").arg("-xf", archive).arg("-C", source).run()
}

/// Builds the program, and returns its folder. It is not optimised: that changes no format, and would take most of the
/// time.
fn build(source: &Path) -> Result<PathBuf> {
    let target = source.join("target");
    copy_dependencies(&target_folder().join("debug"), &target.join("debug"))?;
    // With today's features, profiles and versions, as far as the release allows them, the copies are up to date.
    let read = |folder: &Path| -> Result<toml::Table> { Ok(fs::read_to_string(folder.join("Cargo.toml"))?.parse()?) };
    let (today, mut manifest) = (read(&root())?, read(source).context("reading the release's Cargo.toml")?);
    manifest["profile"] = today["profile"].clone();
    manifest["workspace"]["resolver"] = today["workspace"]["resolver"].clone();
    fs::write(source.join("Cargo.toml"), manifest.to_string()).context("writing the release's Cargo.toml")?;
    fs::copy(root().join("Cargo.lock"), source.join("Cargo.lock")).context("copying Cargo.lock")?;
    let build = cargo(["build", "--workspace", "--bin", "raftduck"]).env("CARGO_INCREMENTAL", "0");
    build.current_dir(source).env("CARGO_TARGET_DIR", &target).run()?;
    Ok(target.join("debug"))
}

/// Copies the compiled dependencies, so that cargo compiles only those that differ. Both releases cannot share one
/// target folder: cargo would take the crates of one for those of the other.
fn copy_dependencies(from: &Path, to: &Path) -> Result<()> {
    for part in [".fingerprint", "build", "deps"] {
        let (from, to) = (from.join(part), to.join(part));
        let mut names = Vec::new();
        for entry in fs::read_dir(&from).with_context(|| format!("listing {}", from.display()))? {
            let entry = entry?;
            let is_program = entry.file_type()?.is_file() && entry.path().extension().is_none();
            if !is_program && !entry.file_name().to_string_lossy().contains("raftduck") {
                names.push(entry.file_name());
            }
        }
        fs::create_dir_all(&to).context("making the release's target folder")?;
        // With their times, by which cargo sees that they are up to date.
        CommandLine::new("cp").current_dir(&from).args(["-a"]).args(names).args([to]).run()?;
    }
    Ok(())
}
