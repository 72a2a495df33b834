//! The help texts of the programs and their commands.

use anyhow::{Context, Result};

use crate::run::{CommandLine, program_path};

/// The help of a program and of each of its commands, in Markdown.
pub(super) fn markdown(program: &str) -> Result<String> {
    let mut text = String::new();
    add(program, &[], "", &mut text)?;
    Ok(text)
}

fn add(program: &str, command: &[&str], above: &str, text: &mut String) -> Result<()> {
    let help = help(program, command)?;
    let words = [&[program], command].concat().join(" ");
    text.push_str(&format!("\n### {words}\n\n```text\n{}\n```\n", own_paragraphs(&help, above)));
    for below in commands(&help) {
        add(program, &[command, &[below]].concat(), &help, text)?;
    }
    Ok(())
}

fn help(program: &str, command: &[&str]) -> Result<String> {
    let run = CommandLine::new(program_path(program)).args(command).args(["-h"]);
    // The help would show the current values of these variables.
    run.without_settings().output().with_context(|| format!("asking {program} for help"))
}

/// The help without the paragraphs that the parent command's help also has, and without trailing spaces.
fn own_paragraphs(help: &str, above: &str) -> String {
    let lines = help.trim_end().lines().map(str::trim_end).collect::<Vec<_>>().join("\n");
    let new = lines.split("\n\n").filter(|part| !above.contains(part));
    new.collect::<Vec<_>>().join("\n\n")
}

/// The commands that a help text lists.
fn commands(help: &str) -> Vec<&str> {
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // Continued lines of a description are indented further.
    let listed = listed.filter_map(|line| line.strip_prefix("  ").filter(|line| !line.starts_with(' ')));
    listed.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read_from_a_help_and_nothing_else_is() {
        let help = "Does.\n\nUsage: x\n\nCommands:\n  one  Makes\n         much\n  two  Ends\n  help  Print\n\nOptions:\n  -h\n";
        assert_eq!(commands(help), ["one", "two"]);
        assert!(commands("Usage: x\n").is_empty());
    }

    #[test]
    fn what_the_command_above_says_too_is_said_once() {
        assert_eq!(
            own_paragraphs("Does.  \n\nLogs:\n  --log\n\nOwn:\n  --x\n", "It.\n\nLogs:\n  --log\n"),
            "Does.\n\nOwn:\n  --x"
        );
    }
}
