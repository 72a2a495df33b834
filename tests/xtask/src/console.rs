//! The web console. Its page is built with Node and committed, so that the Rust crates do not need Node.

use anyhow::Result;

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
    let tests = console_command("node").args(["test.mjs"]);
    let program = program_path("raftduck");
    // Without the program, the tests on a real cluster report that they are skipped.
    if program.is_file() { tests.env("RAFTDUCK", program).run() } else { tests.run() }
}

fn console_command(program: &str) -> CommandLine {
    let folder = root().join("node/console");
    let own = folder.join(program);
    let run = if own.is_file() { CommandLine::new(own) } else { CommandLine::new(program) };
    run.current_dir(&folder)
}
