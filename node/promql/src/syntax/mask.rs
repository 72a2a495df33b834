//! Replaces each term of a text with its index, and refuses texts that are too long or too deep for the parser.
//!
//! `rate(x{a=~"b"}[5m] @ end()) > 0.5` becomes `rate ( x {_="0"} [0] offset 0 ) > 0`.

use super::cursor::Cursor;
use super::duration;
use super::terms::Terms;
use crate::error::{Error, Result};
use crate::grid::{MAX_TIME, Shift, Times};
use crate::labels::METRIC_NAME;
use crate::matcher::{MatchOp, Matcher};
use crate::pattern::Compiler;
use crate::window::Extension;

/// Room for a dashboard's variables with thousands of values.
const MAX_BYTES: usize = 1 << 20;
/// A matcher counts as one.
const MAX_TOKENS: usize = 10_000;
/// The parser, the planner and the drop of a tree recurse. A test checks that this takes half of a stack of 2 MiB.
const MAX_DEPTH: usize = 256;

/// The parser lacks `</` and `>/`, so it gets `a == bool MARK < b` for `a </ b`. No index of a number is so large.
pub(crate) const TRIM_MARK: f64 = MAX_TOKENS as f64;

const OPERATORS: [&str; 12] = ["==", "!=", "<=", ">=", "<", ">", "+", "-", "*", "/", "%", "^"];
const OPERATOR_WORDS: [&str; 4] = ["and", "or", "unless", "atan2"];
const CLAUSES: [&str; 7] = ["by", "without", "bool", "on", "ignoring", "group_left", "group_right"];

pub(super) struct Masked {
    pub(super) text: String,
    pub(super) terms: Terms,
    /// The first token that seems out of place. It is the error if the parser finds one.
    pub(super) suspect: Option<Error>,
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    /// A name, a literal or the matchers of a selector.
    Operand,
    /// A range or modifiers.
    Suffix,
    Operator,
    Sign,
    Clause,
    Open,
    Comma,
    Close,
}

/// What is between a pair of parentheses. In the tree, its operators may all be above its deepest part.
#[derive(Default)]
struct Level {
    operators: usize,
    deepest_part: usize,
}

struct Masker<'a> {
    cursor: Cursor<'a>,
    times: Times,
    compiler: &'a mut Compiler,
    terms: Terms,
    tokens: usize,
}

pub(super) fn mask(text: &str, times: Times, compiler: &mut Compiler) -> Result<Masked> {
    if text.len() > MAX_BYTES {
        return Err(Error::Invalid(format!("the query has {} bytes, and may have {MAX_BYTES}", text.len())));
    }
    let mut masker = Masker { cursor: Cursor::new(text), times, compiler, terms: Terms::default(), tokens: 0 };
    let (mut masked, mut suspect, mut previous) = (String::new(), None, Token::Open);
    let (mut level, mut outer) = (Level::default(), Vec::new());
    while masker.cursor.peek().is_some() {
        let start = masker.cursor;
        let (token, text) = masker.token(previous)?;
        match token {
            Token::Operator if text.starts_with("== bool") => level.operators += 2,
            Token::Operator | Token::Sign | Token::Suffix => level.operators += 1,
            Token::Open => outer.push(std::mem::take(&mut level)),
            Token::Close => {
                let depth = 1 + level.operators + level.deepest_part;
                level = outer.pop().ok_or_else(|| start.unexpected())?;
                level.deepest_part = level.deepest_part.max(depth);
            }
            Token::Operand | Token::Clause | Token::Comma => {}
        }
        if outer.len() + level.operators + level.deepest_part > MAX_DEPTH {
            return Err(start.error(&format!("more than {MAX_DEPTH} levels of operators and parentheses")));
        }
        let is_odd = match previous {
            Token::Operand | Token::Suffix => token == Token::Operand && !text.starts_with('{'),
            Token::Operator | Token::Sign => matches!(token, Token::Operator | Token::Comma | Token::Close),
            Token::Open | Token::Comma => matches!(token, Token::Operator | Token::Comma | Token::Suffix),
            Token::Clause => token == Token::Operand,
            Token::Close => false,
        };
        suspect = suspect.or(is_odd.then_some(start));
        masked.extend([&text, " "]);
        previous = token;
    }
    if !outer.is_empty() {
        return Err(masker.cursor.error("unclosed left parenthesis"));
    }
    let is_unfinished = matches!(previous, Token::Operator | Token::Sign | Token::Clause | Token::Comma);
    let suspect = suspect.or(is_unfinished.then_some(masker.cursor)).map(|at| at.unexpected());
    Ok(Masked { text: masked, terms: masker.terms, suspect })
}

impl Masker<'_> {
    /// The next token, and what the parser gets for it.
    fn token(&mut self, previous: Token) -> Result<(Token, String)> {
        self.count_token()?;
        // Elsewhere, `offset` is the name of a metric or label.
        if matches!(previous, Token::Operand | Token::Suffix | Token::Close)
            && let Some(modifiers) = self.modifiers()?
        {
            return Ok((Token::Suffix, format!("offset {}", push(&mut self.terms.modifiers, modifiers))));
        }
        Ok(if let Some(number) = self.cursor.number()? {
            (Token::Operand, push(&mut self.terms.numbers, number).to_string())
        } else if let Some(string) = self.cursor.string()? {
            (Token::Operand, format!("\"{}\"", push(&mut self.terms.strings, string)))
        } else if let Some(word) = self.cursor.word() {
            let is_among = |words: &[&str]| words.iter().any(|known| known.eq_ignore_ascii_case(word));
            let other = if is_among(&CLAUSES) { Token::Clause } else { Token::Operand };
            (if is_among(&OPERATOR_WORDS) { Token::Operator } else { other }, word.into())
        } else if let Some(trim) = self.cursor.eat_any(&["</", ">/"]) {
            (Token::Operator, format!("== bool {TRIM_MARK} {}", &trim[..1]))
        } else if let Some(operator) = self.cursor.eat_any(&OPERATORS) {
            (if matches!(operator, "+" | "-") { Token::Sign } else { Token::Operator }, operator.into())
        } else {
            match self.cursor.eat_any(&["(", ")", ",", "{", "["]) {
                Some("(") => (Token::Open, "(".into()),
                Some(")") => (Token::Close, ")".into()),
                Some(",") => (Token::Comma, ",".into()),
                Some("{") => (Token::Operand, self.matchers()?),
                Some(_) => (Token::Suffix, self.range()?),
                None if self.cursor.peek() == Some('.') => {
                    let example = r#"{"http.requests", "service.name"="api"}"#;
                    return Err(self.cursor.error(&format!("a name with dots needs quotes, as in {example}")));
                }
                None => return Err(self.cursor.unexpected()),
            }
        })
    }

    fn count_token(&mut self) -> Result<()> {
        self.tokens += 1;
        if self.tokens > MAX_TOKENS {
            return Err(Error::Invalid(format!("the query has more than {MAX_TOKENS} names, literals and symbols")));
        }
        Ok(())
    }

    /// After `[`.
    fn range(&mut self) -> Result<String> {
        let mut text = format!("[{}", self.duration()?);
        if self.cursor.eat(":") {
            text.push(':');
            if self.cursor.peek() != Some(']') {
                text += &self.duration()?.to_string();
            }
        }
        self.cursor.expect("]")?;
        Ok(text + "]")
    }

    fn duration(&mut self) -> Result<usize> {
        Ok(push(&mut self.terms.durations, duration::range(&mut self.cursor, self.times)?))
    }

    /// After `{`.
    fn matchers(&mut self) -> Result<String> {
        let mut matchers = Vec::new();
        while !self.cursor.eat("}") {
            self.count_token()?;
            matchers.push(self.matcher()?);
            if !self.cursor.eat(",") && self.cursor.peek() != Some('}') {
                return Err(self.cursor.expected(r#""," or "}""#));
            }
        }
        Ok(format!("{{_=\"{}\"}}", push(&mut self.terms.matchers, matchers)))
    }

    fn matcher(&mut self) -> Result<Matcher> {
        let start = self.cursor;
        let (name, is_quoted) = match self.cursor.string()? {
            Some(name) => (name, true),
            None => {
                let name = self.cursor.word().filter(|name| !name.contains(':'));
                (name.ok_or_else(|| start.expected("the name of a label"))?.to_owned(), false)
            }
        };
        let op = match self.cursor.eat_any(&["=~", "!~", "!=", "="]) {
            Some("=~") => MatchOp::Regex,
            Some("!~") => MatchOp::NotRegex,
            Some("!=") => MatchOp::NotEqual,
            Some(_) => MatchOp::Equal,
            None if is_quoted => return Ok(Matcher::equal(METRIC_NAME, name)),
            None => return Err(self.cursor.expected("=, !=, =~ or !~ (a name with other characters needs quotes)")),
        };
        let value = self.cursor.string()?.ok_or_else(|| self.cursor.expected("a string"))?;
        Matcher::new(name, op, value, self.compiler)
    }

    /// Any of `offset`, `@`, and `anchored` or `smoothed`, in any order.
    fn modifiers(&mut self) -> Result<Option<(Shift, Option<Extension>)>> {
        let (mut offset, mut at, mut extension) = (None, None, None);
        loop {
            let start = self.cursor;
            let extensions = [Extension::Anchored, Extension::Smoothed];
            let repeated = if self.cursor.eat_keyword("offset") {
                offset.replace(duration::offset(&mut self.cursor, self.times)?).map(|_| "offset")
            } else if self.cursor.eat("@") {
                at.replace(self.time()?).map(|_| "@")
            } else if let Some(found) = extensions.into_iter().find(|known| self.cursor.eat_keyword(known.name())) {
                extension.replace(found).map(|_| "anchored or smoothed")
            } else {
                let has_any = offset.is_some() || at.is_some() || extension.is_some();
                return Ok(has_any.then_some((Shift { at, offset: offset.unwrap_or(0) }, extension)));
            };
            if let Some(modifier) = repeated {
                return Err(start.error(&format!("{modifier} may not be set multiple times")));
            }
        }
    }

    /// After `@`.
    fn time(&mut self) -> Result<i64> {
        let (start, end) = match self.times {
            Times::Instant(time) => (time, time),
            Times::Range { start, end, .. } => (start, end),
        };
        if let Some((_, time)) = [("start", start), ("end", end)].into_iter().find(|it| self.cursor.eat_keyword(it.0)) {
            return self.cursor.expect("(").and_then(|()| self.cursor.expect(")")).map(|()| time);
        }
        let before = self.cursor;
        let sign = if self.cursor.eat_any(&["+", "-"]) == Some("-") { -1.0 } else { 1.0 };
        let seconds = self.cursor.number()?.ok_or_else(|| self.cursor.expected("a timestamp, start() or end()"))?;
        let time = (sign * seconds * 1000.0).round();
        let is_valid = time.abs() <= MAX_TIME as f64;
        if is_valid { Ok(time as i64) } else { Err(before.error("timestamp out of bounds for @ modifier")) }
    }
}

/// Returns the term's index.
fn push<T>(terms: &mut Vec<T>, term: T) -> usize {
    terms.push(term);
    terms.len() - 1
}
