//! Compiles the regular expressions of a query, within a limit for all of them.

use std::collections::HashMap;

use regex::{Captures, Regex, RegexBuilder};

use crate::error::{Error, Result, excerpt};
use crate::re2;

/// For the automata of all expressions of a query.
const MAX_BYTES: usize = 64 << 20;
/// `regex` does not tell the size of an automaton, so an expression counts as the first of these that it fits into.
const SIZES: [usize; 4] = [32 << 10, 256 << 10, 4 << 20, 16 << 20];
/// Compiling recurses, so this bounds its stack.
const MAX_NESTING: u32 = 64;

/// Matches whole texts. A dot also matches a newline.
#[derive(Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    names: HashMap<String, Vec<usize>>,
}

impl Pattern {
    pub(crate) fn matches(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    pub(crate) fn captures<'a>(&self, text: &'a str) -> Option<Captures<'a>> {
        self.regex.captures(text)
    }

    /// What the group of this number or name has matched. Of several with one name, the first that took part counts.
    pub(crate) fn group<'a>(&self, captures: &Captures<'a>, name: &str) -> Option<&'a str> {
        let found = match name.parse() {
            Ok(number) if name == "0" || !name.starts_with('0') => captures.get(number),
            _ => self.names.get(name)?.iter().find_map(|&number| captures.get(number)),
        };
        found.map(|found| found.as_str())
    }
}

#[derive(Default)]
pub(crate) struct Compiler {
    used: usize,
}

impl Compiler {
    pub(crate) fn compile(&mut self, pattern: &str, groups: re2::Groups) -> Result<Pattern> {
        let invalid = |cause: &str| Error::Invalid(format!("invalid regular expression {}: {cause}", excerpt(pattern)));
        let re2::Translation { text, names, captures, weight } = re2::translate(pattern, groups).map_err(invalid)?;
        let text = format!("^(?s:{text})$");
        for size in SIZES.into_iter().filter(|&size| weight <= size) {
            // A search keeps the position of each group for each state.
            let bytes = size * (1 + captures / 2);
            if self.used + bytes > MAX_BYTES {
                break;
            }
            match RegexBuilder::new(&text).size_limit(size).dfa_size_limit(size).nest_limit(MAX_NESTING).build() {
                Ok(regex) => {
                    self.used += bytes;
                    return Ok(Pattern { regex, names });
                }
                Err(regex::Error::CompiledTooBig(_)) => {}
                // The lines before the last show the translation, which the user has not written.
                Err(error) => {
                    return Err(invalid(error.to_string().lines().last().unwrap_or("").trim_start_matches("error: ")));
                }
            }
        }
        Err(invalid("it is too large, alone or with the others of the query"))
    }
}
