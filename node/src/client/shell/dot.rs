//! The prompt's own commands, which begin with a dot. `exit`, `quit` and `help` work without it, and some have the name
//! that they have in psql.

use std::path::PathBuf;

use clap::ValueEnum;

use crate::cli::data::Format;

/// A command of the prompt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum DotCommand {
    Help,
    Tables,
    /// With a table's name, or for all tables.
    Schema(Option<String>),
    Timing(bool),
    Mode(Format),
    Read(PathBuf),
    Quit,
}

pub(super) const HELP: &str = "\
Statements end with a semicolon and may take several lines. Tab completes, Ctrl-R searches the history,
Ctrl-C cancels a statement, Ctrl-D ends.

  .tables          tables with their columns and partition keys
  .schema [TABLE]  CREATE TABLE statements
  .mode FORMAT     table, line (one value a line), json, ndjson, csv, markdown
  .timing on|off   print the time that each statement took
  .read FILE       run the statements in a file
  .quit

\\d, \\d TABLE, \\i FILE and \\q do the same as in psql.
";

/// Whether the text is a command of the prompt, and not SQL.
pub(super) fn is_command(text: &str) -> bool {
    text.trim_start().starts_with(['.', '\\']) || without_dot(text).is_some()
}

/// The command that people type as in other shells. No statement consists of one of these words.
fn without_dot(text: &str) -> Option<DotCommand> {
    match text.trim().trim_end_matches(';').trim_end().to_ascii_lowercase().as_str() {
        "exit" | "quit" => Some(DotCommand::Quit),
        "help" => Some(DotCommand::Help),
        _ => None,
    }
}

impl DotCommand {
    /// Parses a text for which [`is_command`] is true.
    pub(super) fn parse(line: &str) -> Result<Self, String> {
        if let Some(command) = without_dot(line) {
            return Ok(command);
        }
        let line = line.trim().trim_end_matches(';');
        let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        match (name, rest) {
            (".help" | ".h" | ".?" | "\\?", _) => Ok(Self::Help),
            (".tables" | "\\d" | "\\dt", "") => Ok(Self::Tables),
            (".schema", "") => Ok(Self::Schema(None)),
            (".schema" | "\\d", table) => Ok(Self::Schema(Some(table.trim_matches('"').to_owned()))),
            (".timing" | ".timer", "on") => Ok(Self::Timing(true)),
            (".timing" | ".timer", "off") => Ok(Self::Timing(false)),
            (".timing" | ".timer", _) => Err(format!("{name} takes on or off")),
            (".mode", format) => Format::from_str(format, true).map(Self::Mode).map_err(|_| {
                let known = Format::value_variants().iter().filter_map(ValueEnum::to_possible_value);
                let known: Vec<_> = known.map(|value| value.get_name().to_owned()).collect();
                format!(".mode takes one of {}", known.join(", "))
            }),
            (".read" | "\\i", "") => Err(format!("{name} takes a file")),
            (".read" | "\\i", file) => Ok(Self::Read(file.into())),
            (".quit" | ".exit" | ".q" | "\\q", _) => Ok(Self::Quit),
            _ => Err(format!("there is no {name}: .help lists the commands")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read_as_people_type_them() {
        assert_eq!(DotCommand::parse(".tables;"), Ok(DotCommand::Tables));
        assert_eq!(DotCommand::parse(" .schema  flights "), Ok(DotCommand::Schema(Some("flights".into()))));
        assert_eq!(DotCommand::parse(".mode CSV"), Ok(DotCommand::Mode(Format::Csv)));
        assert_eq!(DotCommand::parse(".exit"), Ok(DotCommand::Quit));
        assert_eq!(DotCommand::parse("\\d flights;"), Ok(DotCommand::Schema(Some("flights".into()))));
        assert_eq!(DotCommand::parse("\\dt"), Ok(DotCommand::Tables));
        for (text, command) in [("exit", DotCommand::Quit), ("QUIT ;", DotCommand::Quit), ("Help", DotCommand::Help)] {
            assert!(is_command(text));
            assert_eq!(DotCommand::parse(text), Ok(command));
        }
        assert!(!is_command("SELECT 1;\nexit") && !is_command("help me"));
        assert!(DotCommand::parse(".mode xml").is_err_and(|text| text.contains("markdown")));
        assert!(DotCommand::parse(".foo").is_err_and(|text| text.contains(".help")));
    }
}
