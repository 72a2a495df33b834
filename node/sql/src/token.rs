//! Splits SQL into tokens, as far as parsing the beginning of statements requires.

use std::borrow::Cow;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Spaces and comments.
    Blank,
    /// An unquoted word: a keyword or a name.
    Word,
    /// A name in double quotes, or in backticks, which DuckDB treats alike.
    Quoted,
    /// Text in single quotes (`'…'`, `E'…'`, `X'…'`) or dollar quotes.
    Text,
    Number,
    /// `$1`, `$name` or `?`.
    Parameter,
    /// Any other single character.
    Symbol,
    /// A quote or comment that is never closed. It extends to the end of the input.
    Unclosed,
}

/// A piece of a statement. Joined together, all tokens are the statement again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Token<'a> {
    pub kind: Kind,
    /// Its text, including quotes.
    pub text: &'a str,
    /// Its offset in the statement, in bytes.
    pub offset: usize,
}

impl Token<'_> {
    /// Whether it is this unquoted word, in upper or lower case.
    pub fn is_word(&self, word: &str) -> bool {
        self.kind == Kind::Word && self.text.eq_ignore_ascii_case(word)
    }

    pub fn is_symbol(&self, symbol: char) -> bool {
        self.kind == Kind::Symbol && self.text.starts_with(symbol)
    }

    /// Whether it is an opening bracket.
    pub(crate) fn opens(&self) -> bool {
        self.kind == Kind::Symbol && matches!(self.text, "(" | "[" | "{")
    }

    /// Whether it is a closing bracket.
    pub(crate) fn closes(&self) -> bool {
        self.kind == Kind::Symbol && matches!(self.text, ")" | "]" | "}")
    }

    /// The name without its quotes. None if the token is not a name.
    pub fn name(&self) -> Option<String> {
        match self.kind {
            Kind::Word => Some(self.text.to_owned()),
            Kind::Quoted => {
                let quote = self.text.get(..1)?;
                Some(self.text.get(1..self.text.len() - 1)?.replace(&quote.repeat(2), quote))
            }
            _ => None,
        }
    }

    /// The same, or the content of a string literal, which DuckDB accepts as the name of a table.
    pub fn name_or_text(&self) -> Option<String> {
        match self.kind {
            Kind::Text => Some(self.text.split_once('\'')?.1.strip_suffix('\'')?.replace("''", "'")),
            _ => self.name(),
        }
    }
}

/// Splits a statement into tokens. This never fails: invalid input becomes a [`Kind::Symbol`] or [`Kind::Unclosed`].
pub fn tokens(sql: &str) -> Vec<Token<'_>> {
    scan(sql).collect()
}

/// Like [`tokens`], one at a time.
pub fn scan(sql: &str) -> impl Iterator<Item = Token<'_>> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let rest = sql.get(offset..).filter(|rest| !rest.is_empty())?;
        let (kind, length) = next(rest);
        let token = Token { kind, text: rest.get(..length).unwrap_or(rest), offset };
        offset += length;
        Some(token)
    })
}

/// The statement with empty comments, whose text many tools change for each execution. Everything else stays, so that
/// only statements with the same meaning become equal. Owned if there may be comments.
pub fn without_comments(sql: &str) -> Cow<'_, str> {
    let may_have_comments = sql.contains("--") || sql.contains("/*");
    // After an apostrophe in a comment, DuckDB replaces such spaces even in constants.
    if !may_have_comments || sql.contains(is_odd_space) {
        return Cow::Borrowed(sql);
    }
    let text = tokens(sql).into_iter().map(|token| match token.text.get(..2) {
        Some("--") if token.kind == Kind::Blank => "--\n",
        Some("/*") if token.kind == Kind::Blank => "/**/",
        _ => token.text,
    });
    Cow::Owned(text.collect())
}

/// The length up to which a constant costs DuckDB almost nothing, wherever it is used.
const SHORT_CONSTANT: usize = 64;

/// The statement without its comments, and with each constant replaced by the magnitude of its length. DuckDB needs
/// about the same time and memory to plan two statements of the same shape.
pub fn shape(sql: &str) -> String {
    let tokens = tokens(sql);
    // After an apostrophe in a comment, DuckDB does not recognise such spaces, and may read other constants from there
    // on.
    if tokens.iter().any(|token| token.kind == Kind::Blank && token.text.contains(is_odd_space)) {
        return sql.to_owned();
    }
    let parts = tokens.into_iter().map(|token| match token.kind {
        Kind::Blank => Cow::Borrowed(" "),
        // Planning may copy a constant a hundred thousand times: once for each path through nested BETWEENs.
        Kind::Text | Kind::Number if token.text.len() > SHORT_CONSTANT => {
            Cow::Owned(format!("?{}", token.text.len().ilog2()))
        }
        Kind::Text | Kind::Number => Cow::Borrowed("?"),
        _ => Cow::Borrowed(token.text),
    });
    parts.collect()
}

/// Whether this is a space that is not ASCII.
fn is_odd_space(c: char) -> bool {
    !c.is_ascii() && is_blank(c)
}

/// The kind of the first token in `rest`, and its length in bytes. It has at least one character.
///
/// Tokens must end where DuckDB ends them. If a quote began here but not in DuckDB, a part of the statement would be
/// mistaken for a string. Its words would not be counted, and it would have the same shape as other statements.
fn next(rest: &str) -> (Kind, usize) {
    let Some(first) = rest.chars().next() else { return (Kind::Blank, 0) };
    let tail = |skip: usize| rest.get(skip..).unwrap_or_default();
    let second = tail(first.len_utf8()).chars().next();
    match (first, second) {
        (c, _) if is_blank(c) => (Kind::Blank, span(rest, is_blank)),
        ('-', Some('-')) => (Kind::Blank, rest.find(['\n', '\r']).map_or(rest.len(), |end| end + 1)),
        ('/', Some('*')) => comment(rest),
        ('\'', _) => quoted(rest, 1, '\'', false, Kind::Text),
        ('"' | '`', _) => match quoted(rest, 1, first, false, Kind::Quoted) {
            (Kind::Quoted, 2) => (Kind::Unclosed, rest.len()), // DuckDB has no empty names
            token => token,
        },
        ('e' | 'E', Some('\'')) => quoted(rest, 2, '\'', true, Kind::Text),
        ('x' | 'X' | 'b' | 'B', Some('\'')) => quoted(rest, 2, '\'', false, Kind::Text),
        ('$' | '?', Some('0'..='9')) => (Kind::Parameter, 1 + number(tail(1))),
        ('?', _) => (Kind::Parameter, 1),
        ('$', _) => dollar(rest),
        (c, second) if c.is_ascii_digit() || (c == '.' && second.is_some_and(|c| c.is_ascii_digit())) => {
            (Kind::Number, number(rest))
        }
        (c, _) if is_word(c) => (Kind::Word, span(rest, |c| is_word(c) || c.is_ascii_digit() || c == '$')),
        (c, _) => (Kind::Symbol, c.len_utf8()),
    }
}

/// Whether this is a space. That includes those that editors and web pages insert, some of which are invisible.
fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r' | '\u{a0}' | '\u{2000}'..='\u{200b}' | '\u{202f}' | '\u{205f}' | '\u{2060}')
        || matches!(c, '\u{3000}' | '\u{feff}')
}

/// Whether a word may begin with this character: anything except spaces, digits and symbols. Control characters are
/// allowed.
fn is_word(c: char) -> bool {
    c == '_' || !(is_blank(c) || c.is_ascii_digit() || c.is_ascii_punctuation())
}

fn span(text: &str, inside: impl Fn(char) -> bool) -> usize {
    text.find(|c| !inside(c)).unwrap_or(text.len())
}

/// A comment in `/* */`, which may contain other comments.
fn comment(rest: &str) -> (Kind, usize) {
    let bytes = rest.as_bytes();
    let (mut depth, mut at) = (0_usize, 0);
    while let Some(pair) = bytes.get(at..at + 2) {
        match pair {
            b"/*" => (depth, at) = (depth + 1, at + 2),
            b"*/" if depth == 1 => return (Kind::Blank, at + 2),
            b"*/" => (depth, at) = (depth - 1, at + 2),
            _ => at += 1,
        }
    }
    (Kind::Unclosed, rest.len())
}

/// A quoted token whose opening takes `skip` bytes. A doubled quote is one quote character. If `escapes` is set, so is
/// a quote after a backslash.
fn quoted(rest: &str, skip: usize, quote: char, escapes: bool, kind: Kind) -> (Kind, usize) {
    let mut characters = rest.char_indices().skip(skip).peekable();
    while let Some((at, character)) = characters.next() {
        if escapes && character == '\\' {
            characters.next();
        } else if character == quote && characters.next_if(|(_, next)| *next == quote).is_none() {
            return (kind, at + 1);
        }
    }
    (Kind::Unclosed, rest.len())
}

/// A parameter `$name`, or a string between `$tag$` and `$tag$`.
fn dollar(rest: &str) -> (Kind, usize) {
    let body = rest.get(1..).unwrap_or_default();
    let name = span(body, |c| (is_word(c) || c.is_ascii_digit()) && !c.is_ascii_control());
    if body.get(name..).is_some_and(|rest| rest.starts_with('$')) {
        let tag = rest.get(..name + 2).unwrap_or_default();
        let inside = rest.get(tag.len()..).unwrap_or_default();
        return match inside.find(tag) {
            Some(end) => (Kind::Text, end + 2 * tag.len()),
            None => (Kind::Unclosed, rest.len()),
        };
    }
    match name {
        0 => (Kind::Symbol, 1),
        name => (Kind::Parameter, 1 + name),
    }
}

/// The length of a number: digits, points and exponents, up to the last digit or point. In `1e--2`, a name and a
/// comment follow the 1.
fn number(rest: &str) -> usize {
    let bytes = rest.as_bytes();
    let is_digit = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_digit);
    let is_exponent = |at: usize| matches!(bytes.get(at), Some(b'e' | b'E'));
    let mut end = 1;
    for (before, byte) in bytes.iter().skip(1).enumerate() {
        match byte {
            b'0'..=b'9' | b'.' => end = before + 2,
            b'_' if is_digit(before) && is_digit(before + 2) => {}
            b'e' | b'E' if !is_exponent(before) && (is_digit(0) || is_digit(before)) => {}
            b'+' | b'-' if is_exponent(before) => {}
            _ => break,
        }
    }
    end
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn kinds(sql: &str) -> Vec<(Kind, &str)> {
        tokens(sql)
            .into_iter()
            .filter(|token| token.kind != Kind::Blank)
            .map(|token| (token.kind, token.text))
            .collect()
    }

    #[test]
    fn only_the_text_of_comments_is_left_out() {
        for (sql, expected) in [
            ("SELECT '--'  , 1", "SELECT '--'  , 1"),
            ("SELECT 1 -- by user 7", "SELECT 1 --\n"),
            ("/* job 8 */SELECT 'a' -- x\n'b'/* y */FROM t", "/**/SELECT 'a' --\n'b'/**/FROM t"),
            ("SELECT '/* a */', \"--\" /* open", "SELECT '/* a */', \"--\" /* open"),
            // DuckDB reads two spaces in this constant.
            ("SELECT /* it's */ 'a\u{a0}b'", "SELECT /* it's */ 'a\u{a0}b'"),
        ] {
            assert_eq!(without_comments(sql), expected);
        }
    }

    #[test]
    fn quotes_comments_and_numbers_are_single_tokens() {
        assert_eq!(
            kinds("a -- ; x\n/* ; /* ' */ */ 'it''s;' \"q\"\"r\" $t$ ' ; $t$ E'\\'' 1.5e-3 $1 ?2 ;"),
            [
                (Kind::Word, "a"),
                (Kind::Text, "'it''s;'"),
                (Kind::Quoted, "\"q\"\"r\""),
                (Kind::Text, "$t$ ' ; $t$"),
                (Kind::Text, "E'\\''"),
                (Kind::Number, "1.5e-3"),
                (Kind::Parameter, "$1"),
                (Kind::Parameter, "?2"),
                (Kind::Symbol, ";"),
            ]
        );
    }

    /// If only one side saw a string, that string could hide the rest of a statement from the other side.
    #[test]
    fn tokens_end_where_duckdb_ends_them() {
        assert_eq!(
            kinds("`it's` `a``b` 1e--'\n 1_000.5E+3e 1E'\\'' 2e5-1"),
            [
                (Kind::Quoted, "`it's`"),
                (Kind::Quoted, "`a``b`"),
                (Kind::Number, "1"),
                (Kind::Word, "e"),
                (Kind::Number, "1_000.5E+3"),
                (Kind::Word, "e"),
                (Kind::Number, "1"),
                (Kind::Text, "E'\\''"),
                (Kind::Number, "2e5"),
                (Kind::Symbol, "-"),
                (Kind::Number, "1"),
            ]
        );
        assert_eq!(
            kinds("\u{1}$$'$$' $1e5$$'$$ $\u{1}$'$'"),
            [
                (Kind::Word, "\u{1}$$"),
                (Kind::Text, "'$$'"),
                (Kind::Parameter, "$1e5"),
                (Kind::Text, "$$'$$"),
                (Kind::Symbol, "$"),
                (Kind::Word, "\u{1}$"),
                (Kind::Text, "'$'"),
            ]
        );
        let names: Vec<_> = tokens("`a``\"\"b`\"a``\"\"b\"").iter().filter_map(Token::name).collect();
        assert_eq!(names, ["a`\"\"b", "a``\"b"]);
        assert_eq!(kinds("\u{feff}a\u{200b}b\u{a0}"), [(Kind::Word, "a"), (Kind::Word, "b")]);
    }

    #[test]
    fn constants_and_comments_do_not_change_a_shape() {
        assert_eq!(
            shape("SELECT a /* x */ FROM t WHERE b = 'it''s' AND c<1.5"),
            "SELECT a   FROM t WHERE b = ? AND c<?"
        );
        assert_ne!(shape("SELECT \"a\""), shape("SELECT \"b\""));
        assert_ne!(shape("SELECT 1 AS `'`, 2 AS `'`"), shape("SELECT 1 AS `'`, a + a AS `'`"));
        // DuckDB reads `a\u{a0}$$` as one name here.
        let hidden = |item: &str| shape(&format!("SELECT 1 /* ' */ AS a\u{a0}$$, 'b$$', {item}, '$$' -- $$"));
        assert_ne!(hidden("2"), hidden("a + a"));
        let long = |length: usize| shape(&format!("SELECT '{}'", "a".repeat(length)));
        assert_eq!(long(40_000), long(50_000));
        assert_ne!(long(40_000), long(50));
    }

    #[test]
    fn an_unclosed_token_extends_to_the_end() {
        for sql in ["'a", "\"a", "/* /* */", "$x$ $y$", "E'\\'", "\"\"", "`a", "``"] {
            assert_eq!(kinds(sql), [(Kind::Unclosed, sql)], "{sql}");
        }
    }

    proptest! {
        #[test]
        fn tokens_in_a_row_are_the_statement(any in ".{0,200}", hostile in "['\"$/*\\-ex0 .;é\\\\\n]{0,60}") {
            for sql in [any, hostile] {
                let text: String = tokens(&sql).iter().map(|token| token.text).collect();
                prop_assert_eq!(text, sql);
            }
        }
    }
}
