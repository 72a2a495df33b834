//! Runs commands, by default in the repository's root.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

/// Folders without sources of ours.
const SKIPPED_FOLDERS: [&str; 5] = [".git", ".venv", "dist", "node_modules", "target"];

/// The repository's root, from cargo's environment. It is not compiled in: several clones may share a target folder,
/// and one may run a program that another has built.
pub(crate) fn root() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| ".".into(), |package| Path::new(&package).join("../.."))
}

/// The target folder of the root workspace.
pub(crate) fn target_folder() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// A cache folder outside of the repository, which all clones share.
pub(crate) fn cache(name: &str) -> Result<PathBuf> {
    let home = std::env::var_os("HOME").context("HOME is not set")?;
    Ok(PathBuf::from(home).join(".cache/raftduck").join(name))
}

/// All sources below a folder, relative to `root`. Git is not asked, since CI runs in a copy without it.
pub(crate) fn files(root: &Path, folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(folder)).with_context(|| format!("listing ./{}", folder.display()))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if !entry.file_type()?.is_dir() {
            found.push(path);
        } else if !SKIPPED_FOLDERS.iter().any(|name| path.ends_with(name)) {
            found.extend(files(root, &path)?);
        }
    }
    Ok(found)
}

/// The machine's target triple.
pub(crate) fn triple() -> Result<String> {
    Ok(CommandLine::new("rustc").args(["--print", "host-tuple"]).output()?.trim().to_owned())
}

pub(crate) struct CommandLine(Command);

/// The cargo that runs this program.
pub(crate) fn cargo<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> CommandLine {
    CommandLine::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())).args(arguments)
}

/// Builds the optimised programs.
pub(crate) fn build_programs() -> Result<()> {
    cargo(["build", "--release", "--workspace", "--exclude=xtask", "--bins"]).run()
}

/// Where [`build_programs`] puts a program.
pub(crate) fn program_path(name: &str) -> PathBuf {
    target_folder().join("release").join(name)
}

/// A cargo command as it is written in documentation, such as README.
pub(crate) fn documented_command(line: &str) -> CommandLine {
    cargo(line.split_whitespace().skip(1))
}

impl CommandLine {
    pub(crate) fn new(program: impl AsRef<OsStr>) -> Self {
        let mut command = Command::new(program);
        command.current_dir(root());
        // Removes what cargo has told this program about its package. Some build scripts depend on these variables.
        // Then their crates (ring, so rustls, so kube) would be compiled again each time a task follows a plain cargo
        // command, or the other way round. Scripts may start cargo too, so this applies to every program: two of them
        // at the same time would undo each other's work without end.
        for (name, _) in std::env::vars_os() {
            if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|ours| name.to_string_lossy().starts_with(ours)) {
                command.env_remove(name);
            }
        }
        Self(command)
    }

    pub(crate) fn args<A: AsRef<OsStr>>(mut self, arguments: impl IntoIterator<Item = A>) -> Self {
        self.0.args(arguments);
        self
    }

    /// Adds a flag and its value.
    pub(crate) fn arg(self, flag: &str, value: impl AsRef<OsStr>) -> Self {
        self.args([OsStr::new(flag), value.as_ref()])
    }

    /// Removes the environment variables that set flags of the product.
    pub(crate) fn without_settings(mut self) -> Self {
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("RAFTDUCK_")) {
            self.0.env_remove(name);
        }
        self
    }

    /// Runs in this folder instead of the root.
    pub(crate) fn current_dir(mut self, folder: &Path) -> Self {
        self.0.current_dir(folder);
        self
    }

    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    /// Runs the command. Fails unless it succeeds.
    pub(crate) fn run(mut self) -> Result<()> {
        let status = self.0.status().with_context(|| format!("starting {:?}", self.0))?;
        if status.success() { Ok(()) } else { bail!("{status}: {:?}", self.0) }
    }

    /// Runs the command and returns what it prints.
    pub(crate) fn output(mut self) -> Result<String> {
        let output = self.0.output().with_context(|| format!("starting {:?}", self.0))?;
        if !output.status.success() {
            bail!("{}: {:?}\n{}", output.status, self.0, String::from_utf8_lossy(&output.stderr));
        }
        String::from_utf8(output.stdout).with_context(|| format!("reading what {:?} printed", self.0))
    }
}
