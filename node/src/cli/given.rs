//! What the command line and the environment give, and which of two flags counts if they exclude each other.
//!
//! Clap treats variables like flags: it would refuse `--token-file` wherever `RAFTDUCK_TOKEN` is set. Here a flag wins
//! over a variable, and both win over the configuration file. Of two variables, the one for a file wins.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Id};

/// The flags and variables of one command.
pub(crate) struct Given {
    /// The names of the command and its subcommand.
    pub verbs: Vec<String>,
    matches: ArgMatches,
}

impl Given {
    /// Reads them before anything is validated, since the configuration file may contain required options. Returns
    /// nothing if no command is named, or if help is asked for.
    pub(crate) fn read(command: Command, args: &[OsString]) -> Option<Self> {
        let mut matches = command.ignore_errors(true).try_get_matches_from(args).ok()?;
        let mut verbs = Vec::new();
        while let Some((verb, below)) = matches.remove_subcommand() {
            verbs.push(verb);
            matches = below;
        }
        (!verbs.is_empty()).then_some(Self { verbs, matches })
    }

    /// The configuration file.
    pub(crate) fn config(&self) -> Option<&PathBuf> {
        self.matches.get_one("config")
    }

    /// Returns `command` without the variables that do not count. `verbs` are the subcommands below it.
    pub(crate) fn without_excluded_variables(&self, command: Command, verbs: &[String]) -> Command {
        let with_variable = command.get_arguments().filter(|arg| arg.get_env().is_some());
        let excluded = with_variable.filter(|arg| self.excludes_variable(&command, arg));
        let excluded: Vec<Id> = excluded.map(|arg| arg.get_id().clone()).collect();
        let ignore = |command: Command, id: Id| command.mut_arg(id, |arg| arg.env(None::<&'static str>));
        let command = excluded.into_iter().fold(command, ignore);
        match verbs {
            [verb, below @ ..] => command.mut_subcommand(verb, |sub| self.without_excluded_variables(sub, below)),
            [] => command,
        }
    }

    /// Whether a flag or variable is given that excludes this flag.
    pub(crate) fn excludes(&self, command: &Command, arg: &Arg) -> bool {
        let excludes = |rival: &Arg| names(command, rival, arg) || names(command, arg, rival);
        command.get_arguments().any(|rival| excludes(rival) && self.has(rival, ValueSource::EnvVariable))
    }

    /// Whether this flag's variable does not count. The flag for a file is the one that names the other in its
    /// `conflicts_with`.
    fn excludes_variable(&self, command: &Command, arg: &Arg) -> bool {
        command.get_arguments().any(|rival| {
            names(command, rival, arg) && self.has(rival, ValueSource::EnvVariable)
                || names(command, arg, rival) && self.has(rival, ValueSource::CommandLine)
        })
    }

    /// Whether the flag has a value from `source`, or from one that wins over it.
    fn has(&self, arg: &Arg, source: ValueSource) -> bool {
        self.matches.value_source(arg.get_id().as_str()).is_some_and(|found| found >= source)
    }
}

/// Whether `arg` names `other` in its `conflicts_with`.
fn names(command: &Command, arg: &Arg, other: &Arg) -> bool {
    command.get_arg_conflicts_with(arg).contains(&other)
}
