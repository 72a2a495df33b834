//! Reads regular expressions in RE2's syntax, which Prometheus uses. That of `regex` differs: its `\d`, `\w`, `\s` and
//! `\b` are Unicode, its classes nest and have operators, it has no `\Q`, and it refuses braces that repeat nothing.

use std::collections::HashMap;

/// RE2's limit.
const MAX_REPEAT: usize = 1000;
/// About the bytes that `regex` needs to read a character, and a class from Unicode's tables.
const CHARACTER_WEIGHT: usize = 32;
const TABLE_WEIGHT: usize = 16 << 10;

type Result<T> = std::result::Result<T, &'static str>;

/// The sorted texts that match, if the pattern only lists them: `a|b\.c`, or the same in parentheses.
pub(crate) fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let grouped = pattern.strip_prefix("(?:").or(pattern.strip_prefix('(')).and_then(|rest| rest.strip_suffix(')'));
    let (mut characters, mut texts, mut text) = (grouped.unwrap_or(pattern).chars(), Vec::new(), String::new());
    while let Some(character) = characters.next() {
        match character {
            '|' => texts.push(std::mem::take(&mut text)),
            '\\' => text.push(characters.next().filter(char::is_ascii_punctuation)?),
            '.' | '*' | '+' | '?' | '(' | ')' | '[' | '{' | '^' | '$' => return None,
            _ => text.push(character),
        }
    }
    texts.push(text);
    texts.sort_unstable();
    texts.dedup();
    Some(texts)
}

/// Whether what the groups match is needed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Groups {
    Captured,
    Ignored,
}

#[derive(Default)]
pub(crate) struct Translation {
    /// In the syntax of `regex`, without names of groups.
    pub(crate) text: String,
    /// The numbers of the groups that have each name.
    pub(crate) names: HashMap<String, Vec<usize>>,
    /// The number of groups that capture.
    pub(crate) captures: usize,
    /// An estimate of the bytes for parsing it, which the limits of `regex` do not cover.
    pub(crate) weight: usize,
}

pub(crate) fn translate(pattern: &str, groups: Groups) -> Result<Translation> {
    let output = Translation { weight: pattern.len() * CHARACTER_WEIGHT, ..Translation::default() };
    let mut translator = Translator { rest: pattern, output, groups, folds_case: false };
    translator.run()?;
    Ok(translator.output)
}

struct Translator<'a> {
    rest: &'a str,
    output: Translation,
    groups: Groups,
    folds_case: bool,
}

impl<'a> Translator<'a> {
    fn run(&mut self) -> Result<()> {
        let (mut depth, mut was_repetition) = (0_usize, false);
        while !self.rest.is_empty() {
            let repetition = self.repetition()?;
            if std::mem::replace(&mut was_repetition, repetition.is_some()) && was_repetition {
                return Err("invalid nested repetition operator");
            }
            if let Some(repetition) = repetition {
                self.write(repetition);
                continue;
            }
            match self.next()? {
                '(' => depth += usize::from(self.group()?),
                ')' => {
                    depth = depth.checked_sub(1).ok_or("unexpected )")?;
                    self.write(")");
                }
                '[' => self.class()?,
                '\\' => self.escape()?,
                special @ ('.' | '|' | '^' | '$') => self.output.text.push(special),
                character => self.literal(character),
            }
        }
        if depth == 0 { Ok(()) } else { Err("missing closing )") }
    }

    fn next(&mut self) -> Result<char> {
        let character = self.rest.chars().next().ok_or("it ends too early")?;
        self.take(character.len_utf8());
        Ok(character)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn take_while(&mut self, most: usize, fits: impl Fn(&u8) -> bool) -> &'a str {
        self.take(self.rest.bytes().take(most).take_while(fits).count())
    }

    fn eat(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }

    fn write(&mut self, text: &str) {
        self.output.text.push_str(text);
    }

    fn literal(&mut self, character: char) {
        self.write(&regex::escape(character.encode_utf8(&mut [0; 4])));
    }

    /// Takes `*`, `+`, `?`, `{n}`, `{n,}` or `{n,m}`, with the `?` that makes it lazy.
    fn repetition(&mut self) -> Result<Option<&'a str>> {
        let start = self.rest;
        if self.eat("{") {
            let least = self.take_while(usize::MAX, u8::is_ascii_digit);
            let most = if self.eat(",") { self.take_while(usize::MAX, u8::is_ascii_digit) } else { "" };
            if least.is_empty() || [least, most].iter().any(|n| n.len() > 1 && n.starts_with('0')) || !self.eat("}") {
                self.rest = start;
                return Ok(None);
            }
            if [least, most].iter().any(|n| !n.is_empty() && !n.parse().is_ok_and(|n: usize| n <= MAX_REPEAT)) {
                return Err("invalid repeat count");
            }
        } else if self.take_while(1, |byte| b"*+?".contains(byte)).is_empty() {
            return Ok(None);
        }
        self.eat("?");
        Ok(Some(&start[..start.len() - self.rest.len()]))
    }

    /// After `(`. Returns whether it opens a group, and does not only set flags.
    fn group(&mut self) -> Result<bool> {
        if self.eat("?P<") || self.eat("?<") {
            let name = self.take_while(usize::MAX, |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
            if name.is_empty() || !self.eat(">") {
                return Err("invalid named capture");
            }
            self.output.names.entry(name.into()).or_default().push(self.output.captures + 1);
        } else if self.eat("?") {
            let flags = self.take_while(usize::MAX, |byte| b"imsU-".contains(byte));
            self.folds_case |= flags.contains('i');
            let end = self.take_while(1, |byte| b":)".contains(byte));
            self.write(&format!("(?{flags}{end}"));
            return if end.is_empty() { Err("invalid or unsupported Perl syntax") } else { Ok(end == ":") };
        }
        self.output.captures += usize::from(self.groups == Groups::Captured);
        self.write(if self.groups == Groups::Captured { "(" } else { "(?:" });
        Ok(true)
    }

    /// After `[`.
    fn class(&mut self) -> Result<()> {
        self.output.weight += if self.folds_case { TABLE_WEIGHT } else { 0 };
        let open = if self.eat("^") { "[^" } else { "[" };
        self.write(open);
        let mut is_first = true;
        while std::mem::take(&mut is_first) || !self.eat("]") {
            let start = self.rest;
            if self.rest.is_empty() {
                return Err("missing closing ]");
            } else if self.posix_class()? || (self.eat("\\") && self.named_class()?) {
                continue;
            }
            self.rest = start;
            self.class_character()?;
            if self.rest.len() > 1 && !self.rest.starts_with("-]") && self.eat("-") {
                self.write("-");
                self.class_character()?;
            }
        }
        self.write("]");
        Ok(())
    }

    fn class_character(&mut self) -> Result<()> {
        let character = if self.eat("\\") { self.escaped_character()? } else { self.next()? };
        self.literal(character);
        Ok(())
    }

    fn posix_class(&mut self) -> Result<bool> {
        const NAMES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
        let start = self.rest;
        if !self.eat("[:") {
            return Ok(false);
        }
        let name = self.take_while(usize::MAX, |byte| byte.is_ascii_alphabetic() || *byte == b'^');
        if !self.eat(":]") {
            self.rest = start;
            return Ok(false);
        }
        self.write(&format!("[:{name}:]"));
        let is_known = NAMES.split(' ').any(|known| known == name.strip_prefix('^').unwrap_or(name));
        if is_known { Ok(true) } else { Err("invalid character class") }
    }

    /// After a backslash, takes a class such as `d` or `p{Greek}` if there is one.
    fn named_class(&mut self) -> Result<bool> {
        let letter = self.take_while(1, |byte| b"dDsSwWpP".contains(byte));
        let mut is_negated = letter.bytes().any(|byte| byte.is_ascii_uppercase());
        let members = match letter {
            "d" | "D" => "0-9".to_owned(),
            "s" | "S" => r"\t\n\f\r ".to_owned(),
            "w" | "W" => "0-9A-Za-z_".to_owned(),
            "p" | "P" => {
                self.output.weight += TABLE_WEIGHT;
                let has_braces = self.eat("{");
                is_negated ^= has_braces && self.eat("^");
                let most = if has_braces { usize::MAX } else { 1 };
                let name = self.take_while(most, |byte| byte.is_ascii_alphabetic() || *byte == b'_');
                if name.is_empty() || (has_braces && !self.eat("}")) {
                    return Err("invalid character class");
                }
                format!(r"\p{{{name}}}")
            }
            _ => return Ok(false),
        };
        self.write(&format!("[{}{members}]", if is_negated { "^" } else { "" }));
        Ok(true)
    }

    /// After a backslash outside of a class.
    fn escape(&mut self) -> Result<()> {
        match self.take_while(1, |byte| b"QAzbB".contains(byte)) {
            "Q" => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                self.write(&regex::escape(quoted));
            }
            "" if self.named_class()? => {}
            "" => self.escaped_character().map(|character| self.literal(character))?,
            assertion => self.write(&format!(r"(?-u:\{assertion})")),
        }
        Ok(())
    }

    fn escaped_character(&mut self) -> Result<char> {
        let code = |digits: &str, radix| u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
        let octal = self.take_while(3, |byte| (b'0'..=b'7').contains(byte));
        let character = match octal.len() {
            0 => match self.next()? {
                'x' if self.eat("{") => code(self.take_while(8, u8::is_ascii_hexdigit), 16).filter(|_| self.eat("}")),
                'x' => {
                    Some(self.take_while(2, u8::is_ascii_hexdigit)).filter(|n| n.len() == 2).and_then(|n| code(n, 16))
                }
                'a' => Some('\x07'),
                'f' => Some('\x0c'),
                'n' => Some('\n'),
                'r' => Some('\r'),
                't' => Some('\t'),
                'v' => Some('\x0b'),
                other => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other),
            },
            // One digit would refer to a group.
            1 if octal != "0" => None,
            _ => code(octal, 8),
        };
        character.ok_or("invalid escape sequence")
    }
}
