//! The web console. Its page is built with Node and committed, so that the Rust crates do not need Node.

use std::env;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::run::{CommandLine, program_path, root};

/// Builds the page. With `check`, only compares the committed page with its source, and runs the console's tests.
pub(crate) fn console(check: bool) -> Result<()> {
    // Installs exactly the packages of package-lock.json. Otherwise, the page would differ between machines.
    console_command("npm").args(["ci", "--no-audit", "--no-fund", "--prefer-offline"]).run()?;
    if !check {
        return console_command("node").args(["build.mjs"]).run();
    }
    console_command("node").args(["build.mjs", "--check"]).run()?;
    console_command("node_modules/.bin/tsc").run()?;
    // Without the program or a browser, tests would be skipped, and the task would pass.
    let program = program_path("raftduck");
    ensure!(program.is_file(), "the console's tests need {}: run `cargo xtask build`", program.display());
    console_command("node").args(["test.mjs"]).env("RAFTDUCK", program).env("CHROMIUM", browser()?).run()
}

fn browser() -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let mut candidates = env::split_paths(&path).flat_map(|folder| names.map(|name| folder.join(name)));
    let browser = env::var_os("CHROMIUM").map(PathBuf::from).or_else(|| candidates.find(|file| file.is_file()));
    browser.context("the console's tests need Chromium: install it, or name one in CHROMIUM")
}

fn console_command(program: &str) -> CommandLine {
    let folder = root().join("node/console");
    let own = folder.join(program);
    let run = if own.is_file() { CommandLine::new(own) } else { CommandLine::new(program) };
    run.current_dir(&folder)
}
