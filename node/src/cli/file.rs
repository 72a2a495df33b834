//! Reads the TOML file of `--config`. Its keys are the long names of the command's flags.
//!
//! Its values become the flags' defaults before the command line is parsed, so clap validates all three sources alike
//! and the order of precedence is clap's: flag, environment, then default.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use clap::{Arg, Command};
use toml::Value;

use super::given::Given;

/// Returns `command` with the file's values as defaults for its flags, and for those of the given subcommands. Settings
/// of other commands are ignored, since one file, or `RAFTDUCK_CONFIG`, may serve all of them.
pub(crate) fn apply(command: Command, given: &Given, path: &Path) -> anyhow::Result<Command> {
    let place = path.display();
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read the configuration file {place}"))?;
    let table: BTreeMap<String, Value> =
        toml::from_str(&text).with_context(|| format!("the configuration file {place} is not TOML"))?;
    let applied = table.iter().try_fold(command, |command, (key, value)| set(command, given, key, value));
    applied.with_context(|| place.to_string())
}

fn set(command: Command, given: &Given, key: &str, value: &Value) -> anyhow::Result<Command> {
    let flag = key.replace('_', "-");
    let Some(values) = texts(value) else { bail!("{key:?} must be text, a number, true, false or a list of those") };
    let known = flags(&command);
    if !known.iter().any(|arg| arg.get_long() == Some(flag.as_str())) {
        bail!("there is no setting {key:?}; the nearest is {:?}", nearest(&known, &flag));
    }
    Ok(with_default(command, given, &given.verbs, &flag, &values))
}

fn with_default(command: Command, given: &Given, verbs: &[String], flag: &str, values: &[String]) -> Command {
    let arg = command.get_arguments().find(|arg| arg.get_long() == Some(flag));
    let arg = arg.filter(|arg| !given.excludes(&command, arg));
    let command = match arg.map(|arg| arg.get_id().clone()) {
        Some(id) => command.mut_arg(id, |arg| arg.required(false).default_values(values.to_vec())),
        None => command,
    };
    match verbs {
        [verb, below @ ..] => command.mut_subcommand(verb, |sub| with_default(sub, given, below, flag, values)),
        [] => command,
    }
}

/// All settings that a file can contain, of all commands.
fn flags(command: &Command) -> Vec<&Arg> {
    let own = command.get_arguments().filter(|arg| arg.get_id() != "config");
    own.chain(command.get_subcommands().flat_map(flags)).collect()
}

/// The value as text, as on the command line. A list becomes one text for each element.
fn texts(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Array(items) => items.iter().map(|item| Some(texts(item)?.concat())).collect(),
        Value::String(text) => Some(vec![text.clone()]),
        Value::Integer(number) => Some(vec![number.to_string()]),
        Value::Float(number) => Some(vec![number.to_string()]),
        Value::Boolean(flag) => Some(vec![flag.to_string()]),
        Value::Datetime(_) | Value::Table(_) => None,
    }
}

fn nearest<'a>(known: &[&'a Arg], flag: &str) -> &'a str {
    let names = known.iter().copied().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long);
    names.min_by_key(|name| strsim::levenshtein(name, flag)).unwrap_or_default()
}
