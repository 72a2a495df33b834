//! `cargo xtask --help` as a table of contents, because clap has no headings between subcommands, and the help of tasks
//! that pass their arguments on to a program.

use std::path::Path;

use anyhow::Result;
use clap::{Command, CommandFactory};

use crate::Task;
use crate::run::CommandLine;

/// The tasks by purpose. A test checks that none is missing.
const CONTENTS: &[(&str, &[&str])] = &[
    (
        "Checks that GitHub runs, and `ci` here",
        &[
            "ci", "fmt", "cycles", "build", "clippy", "rustdoc", "deny", "test", "random", "simulate", "fuzz", "demo",
            "e2e",
        ],
    ),
    ("More checks of `ci` and GitHub", &["lint", "features", "optimised", "stress", "privileged", "clients", "promql"]),
    ("Compatibility with the last release, which both check too", &["surface", "released", "upgrade"]),
    ("A check of which `ci` runs the short form", &["drivers"]),
    ("A part of `e2e`", &["alerts"]),
    ("Checks that only GitHub runs", &["compose", "http"]),
    ("Files that are generated from the code (--check only compares)", &["docs", "charts", "console"]),
    ("Long tests", &["backup", "chaos", "combinations", "logic", "moved", "rows", "scale", "soak", "statements"]),
    (
        "Benchmarks (`raftduck bench` measures ingest and queries)",
        &["clickbench", "idle", "opening", "peers", "results", "tpc"],
    ),
    ("Checks of the manual (`docs` includes `links`)", &["links", "tutorial"]),
    ("Releasing", &["package"]),
];

/// Replaces the command's help with the table of contents.
pub(crate) fn with_contents(command: Command) -> Command {
    let mut text = String::from("Development tasks. For details, run cargo xtask TASK --help.\n");
    for (heading, tasks) in CONTENTS {
        text.push_str(&format!("\n{heading}:\n"));
        for name in *tasks {
            text.push_str(&format!("  {name:<12} {}\n", about(&command, name)));
        }
    }
    command.override_help(text)
}

fn about(command: &Command, task: &str) -> String {
    command.find_subcommand(task).and_then(Command::get_about).map(ToString::to_string).unwrap_or_default()
}

/// Whether the arguments for a task's program ask for its help.
pub(crate) fn is_wanted(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| ["-h", "--help"].contains(&argument.as_str()))
}

/// Prints what a task does, and the help of its program if that was built before. Building it would take minutes.
pub(crate) fn print(task: &str, program: &Path, arguments: &[&str]) -> Result<()> {
    println!("{}\n", about(&Task::command(), task));
    if program.exists() {
        return CommandLine::new(program).args(arguments).run();
    }
    println!("The first run builds the program. After that, this also lists its flags.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;

    #[test]
    fn every_task_is_in_the_contents_once() {
        let command = Task::command();
        let mut tasks: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<_> = CONTENTS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        tasks.sort_unstable();
        listed.sort_unstable();
        assert_eq!(tasks, listed);
    }

    #[test]
    fn help_does_not_build_the_program() {
        let task = Task::parse_from(["xtask", "peers", "--seconds", "1", "--help"]);
        let Task::Peers(Arguments { arguments }) = task else { panic!("another task") };
        assert!(is_wanted(&arguments));
        print("peers", Path::new("not built yet"), &["--help"]).unwrap();
    }
}
