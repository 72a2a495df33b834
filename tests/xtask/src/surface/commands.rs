//! Commands, and their flags with short forms, variables and choices, from the programs' help.

use anyhow::Result;

use super::Surface;

/// Clap indents a flag without a short form by this much, and continued descriptions further.
const ENTRY_INDENT: usize = 6;

/// Adds a command and all below it. `help` returns the short help of a command.
pub(super) fn add(surface: &mut Surface, command: &str, help: &impl Fn(&str) -> Result<String>) -> Result<()> {
    surface.add(command, []);
    for section in help(command)?.split("\n\n") {
        for entry in entries(section) {
            let words = entry.split([' ', ',']).filter(|word| !word.is_empty());
            let aliases = listed(&entry, "aliases").chain(listed(&entry, "alias"));
            if section.starts_with("Commands:") {
                for name in words.take(1).chain(aliases).filter(|name| *name != "help") {
                    add(surface, &format!("{command} {name}"), help)?;
                }
                continue;
            }
            // The name of an optional value follows its flag directly: `--flag[=<VALUE>]`.
            let names = words.take_while(|word| word.starts_with('-')).filter_map(|word| word.split(['[', '.']).next());
            let (long, mut facts): (Vec<_>, Vec<_>) = names.chain(aliases).partition(|name| name.starts_with("--"));
            facts.extend(listed(&entry, "env").take(1).filter_map(|variable| variable.split('=').next()));
            facts.extend(listed(&entry, "possible values"));
            for flag in long {
                surface.add(&format!("{command} {flag}"), facts.iter().copied());
            }
        }
    }
    Ok(())
}

/// The entries below a heading, each in one line.
fn entries(section: &str) -> Vec<String> {
    let mut entries = Vec::<String>::new();
    for line in section.lines().filter(|line| line.starts_with(' ')) {
        match entries.last_mut() {
            Some(entry) if line.len() - line.trim_start().len() > ENTRY_INDENT => entry.extend([" ", line.trim()]),
            _ => entries.push(line.trim().to_owned()),
        }
    }
    entries
}

/// The items of `[label: a, b]` in an entry.
fn listed<'a>(entry: &'a str, label: &str) -> impl Iterator<Item = &'a str> {
    let list = entry.split_once(&format!("[{label}: ")).and_then(|(_, rest)| rest.split(']').next());
    list.into_iter().flat_map(|list| list.split(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_found_under_their_aliases_and_not_in_descriptions() {
        let top = "Commands:\n  run   Runs\n        far\n  help  Prints\n";
        let run = "Options:
  -f, --format <F>  Like
                    --other [env: FORMAT=csv] [possible
                    values: csv, json]
      --url <URL>   Where [aliases: --address]";
        let mut surface = Surface::default();
        add(&mut surface, "x", &|command| Ok(if command == "x" { top } else { run }.to_owned())).unwrap();
        let expected = "x\nx run\nx run --address\nx run --format: -f, FORMAT, csv, json\nx run --url\n";
        assert_eq!(surface.to_string(), expected);
    }
}
