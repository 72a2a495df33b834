//! `label_replace` and `label_join`.

use crate::error::{Error, Result, excerpt};
use crate::labels::Labels;
use crate::pattern::Pattern;

/// Nested calls can multiply the length of a value at each level.
const MAX_VALUE_BYTES: usize = 64 << 10;

pub(crate) struct Relabel {
    target: String,
    value: Recipe,
}

enum Recipe {
    Replace { source: String, pattern: Pattern, template: Vec<Piece> },
    Join { separator: String, sources: Vec<String> },
}

enum Piece {
    Text(String),
    /// The name or the number of a group.
    Group(String),
}

impl Relabel {
    pub(crate) fn replace(target: &str, template: &str, source: &str, pattern: Pattern) -> Result<Self> {
        let value = Recipe::Replace { source: source.into(), template: pieces(template), pattern };
        Ok(Self { target: checked_name(target, "destination", "label_replace")?, value })
    }

    pub(crate) fn join(target: &str, separator: &str, sources: &[&str]) -> Result<Self> {
        let sources = sources.iter().map(|name| checked_name(name, "source", "label_join")).collect::<Result<_>>()?;
        let value = Recipe::Join { separator: separator.into(), sources };
        Ok(Self { target: checked_name(target, "destination", "label_join")?, value })
    }

    pub(crate) fn apply(&self, labels: &mut Labels) -> Result<()> {
        let get = |name: &str| labels.get(name).unwrap_or_default();
        let parts: Vec<&str> = match &self.value {
            Recipe::Join { separator, sources } => {
                sources.iter().flat_map(|name| [separator.as_str(), get(name)]).skip(1).collect()
            }
            Recipe::Replace { source, pattern, template } => {
                let Some(captures) = pattern.captures(get(source)) else { return Ok(()) };
                let parts = template.iter().filter_map(|piece| match piece {
                    Piece::Text(text) => Some(text.as_str()),
                    Piece::Group(name) => pattern.group(&captures, name),
                });
                parts.collect()
            }
        };
        if parts.iter().map(|part| part.len()).sum::<usize>() > MAX_VALUE_BYTES {
            let name = excerpt(&self.target);
            return Err(Error::TooLarge(format!("the label {name} would be longer than {MAX_VALUE_BYTES} bytes")));
        }
        *labels = labels.with(&self.target, &parts.concat());
        Ok(())
    }
}

fn checked_name(name: &str, role: &str, function: &str) -> Result<String> {
    if name.is_empty() {
        return Err(Error::Execution(format!("invalid {role} label name in {function}(): it is empty")));
    }
    Ok(name.into())
}

/// Splits a template by Go's rules: `$1x` is the group named `1x`, `$$` is a dollar, and so is one without a name.
fn pieces(mut template: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    while let Some((text, rest)) = template.split_once('$') {
        pieces.push(Piece::Text(text.into()));
        let (piece, rest) = match reference(rest) {
            Some((name, rest)) => (Piece::Group(name.into()), rest),
            None => (Piece::Text("$".into()), rest.strip_prefix('$').unwrap_or(rest)),
        };
        pieces.push(piece);
        template = rest;
    }
    pieces.push(Piece::Text(template.into()));
    pieces
}

/// The `name` or `{name}` at the start of a text, and what follows it.
fn reference(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('{').unwrap_or(text);
    let (name, rest) = inner.split_at(inner.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(inner.len()));
    let rest = if inner.len() < text.len() { rest.strip_prefix('}')? } else { rest };
    (!name.is_empty()).then_some((name, rest))
}
