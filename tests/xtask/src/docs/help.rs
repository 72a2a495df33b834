//! The command-line reference, from the help texts of a program and its commands.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use super::links::anchor;
use crate::run::{CommandLine, program_path};

/// clap indents a flag without a short form by six spaces, and the continued lines of a description by more.
const CONTINUED: &str = "       ";

/// A command, argument or option, and its description.
type Entry = (String, String);

/// The reference of a program and of each of its commands, in Markdown.
pub(super) fn markdown(program: &str) -> Result<String> {
    let mut reference = Reference::default();
    let mut pending = vec![program.to_owned()];
    while let Some(command) = pending.pop() {
        let run = CommandLine::new(program_path(program)).args(command.split(' ').skip(1)).args(["-h"]);
        // The help would show the current values of these variables.
        let text = run.without_settings().output().with_context(|| format!("asking {command} for help"))?;
        let help = Help::parse(&text).with_context(|| format!("the help of {command} has no usage"))?;
        reference.add(&command, &help);
        pending.extend(help.commands.iter().rev().map(|(name, _)| format!("{command} {name}")));
    }
    Ok(reference.text)
}

#[derive(Default)]
struct Help {
    about: String,
    usage: String,
    commands: Vec<Entry>,
    options: Vec<Entry>,
    /// Paragraphs that are no lists of options, such as examples.
    notes: Vec<String>,
}

impl Help {
    fn parse(text: &str) -> Option<Self> {
        let (about, rest) = text.split_once("Usage: ")?;
        let mut paragraphs = rest.trim_end().split("\n\n");
        let mut help = Self { about: one_line(about), usage: paragraphs.next()?.to_owned(), ..Self::default() };
        for paragraph in paragraphs {
            match paragraph.split_once(":\n") {
                Some(("Commands", list)) => help.commands = entries(list),
                Some((_, list)) if list.trim_start().starts_with(['-', '<', '[']) => help.options.extend(entries(list)),
                _ => help.notes.push(paragraph.to_owned()),
            }
        }
        Some(help)
    }
}

fn entries(list: &str) -> Vec<Entry> {
    let list = list.replace(&format!("\n{CONTINUED}"), "  ");
    let entries = list.lines().map(str::trim).map(|line| line.split_once("  ").unwrap_or((line, "")));
    let entries = entries.filter(|(name, _)| !matches!(*name, "help" | "-h, --help"));
    entries.map(|(name, description)| (name.to_owned(), one_line(description))).collect()
}

/// A description as one line of Markdown.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace("=]", "]")
}

#[derive(Default)]
struct Reference {
    text: String,
    /// The first command that has each option. Later ones link to it.
    described_at: BTreeMap<Entry, String>,
}

impl Reference {
    fn add(&mut self, command: &str, help: &Help) {
        let mut own = Vec::new();
        let mut shared = BTreeMap::<String, Vec<String>>::new();
        for entry @ (name, description) in &help.options {
            let first = self.described_at.entry(entry.clone()).or_insert_with(|| command.to_owned());
            match name.split(' ').find(|word| word.starts_with("--")) {
                // The program's own options apply to all of its commands.
                Some(_) if first != command && !first.contains(' ') => {}
                Some(flag) if first != command => shared.entry(first.clone()).or_default().push(format!("`{flag}`")),
                _ => own.push((format!("`{name}`"), description.clone())),
            }
        }
        let commands = help.commands.iter().map(|(name, about)| (link(&format!("{command} {name}")), about.clone()));

        self.paragraph(&format!("### {command}"));
        self.paragraph(&help.about);
        self.paragraph(&format!("    {}", help.usage));
        self.table("command", &commands.collect::<Vec<_>>());
        self.table("argument", &own);
        for (first, flags) in shared {
            self.paragraph(&format!("As in {}: {}.", link(&first), flags.join(", ")));
        }
        for note in &help.notes {
            self.paragraph(&format!("```text\n{note}\n```"));
        }
    }

    fn paragraph(&mut self, text: &str) {
        self.text.push_str(&format!("\n{text}\n"));
    }

    fn table(&mut self, heading: &str, rows: &[Entry]) {
        if !rows.is_empty() {
            self.paragraph(&format!("| {heading} | description |\n|---|---|"));
        }
        for (name, description) in rows {
            self.text.push_str(&format!("| {} | {} |\n", name.replace('|', "\\|"), description.replace('|', "\\|")));
        }
    }
}

fn link(command: &str) -> String {
    format!("[`{command}`](#{})", anchor(command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_descriptions_stay_with_their_entry() {
        let text = "Does.\n\nUsage: x\n\nCommands:\n  one   Makes\n        much\n  help  Print\n\n\
                    Options:\n      --to <TO>\n          Unlike\n          --from\n  -h, --help  Print\n\nExample:\n  x one\n";
        let help = Help::parse(text).unwrap();
        assert_eq!(help.commands, [("one".into(), "Makes much".into())]);
        assert_eq!(help.options, [("--to <TO>".into(), "Unlike --from".into())]);
        assert_eq!(help.notes, ["Example:\n  x one"]);
    }

    #[test]
    fn an_option_is_described_once_for_each_meaning() {
        let mut reference = Reference::default();
        for (command, meaning) in [("x a", "Here"), ("x b", "Here"), ("x c", "There")] {
            reference
                .add(command, &Help::parse(&format!("Usage: x\n\nOptions:\n  -t, --to <A|B>  {meaning}")).unwrap());
        }
        for line in [r"| `-t, --to <A\|B>` | Here |", "As in [`x a`](#x-a): `--to`.", "| There |"] {
            assert_eq!(reference.text.matches(line).count(), 1, "{line} in {}", reference.text);
        }
    }
}
