//! Parses a text into the tree of `promql-parser`.
//!
//! That crate differs from Prometheus in its literals, matchers and modifiers, panics on some durations, and recurses
//! without a bound. So `mask` reads those terms first and checks the depth. The crate gets the text with a number in
//! place of each term, and parses and checks what is left: operators, calls, aggregations and types.

mod cursor;
mod duration;
mod mask;
mod terms;

use promql_parser::parser::{self, Expr};

pub use self::duration::parse_duration;
pub(crate) use self::mask::TRIM_MARK;
pub(crate) use self::terms::Terms;
use crate::error::{Error, Result};
use crate::grid::Times;
use crate::matcher::Matcher;
use crate::pattern::Compiler;

/// The tree, and the terms that the numbers in it stand for.
pub(crate) fn parse(text: &str, times: Times, compiler: &mut Compiler) -> Result<(Expr, Terms)> {
    let masked = mask::mask(text, times, compiler)?;
    match parser::parse(&masked.text) {
        Ok(expression) => Ok((expression, masked.terms)),
        // The parser says neither where nor what. The other two speak of the offset that stands for all modifiers.
        Err(cause) => Err(match cause.as_str() {
            "invalid promql query" => masked.suspect.unwrap_or_else(|| invalid("this is no valid PromQL expression")),
            "no offset modifiers allowed before range" => invalid("modifiers such as offset and @ follow the range"),
            _ if cause.starts_with("offset modifier must be preceded") => {
                invalid("modifiers such as offset and @ must follow a selector or a subquery")
            }
            _ => invalid(&cause),
        }),
    }
}

/// Parses a selector without a range or modifiers, such as `up{job="api"}`.
pub fn parse_selector(text: &str) -> Result<Vec<Matcher>> {
    match parse(text, Times::Instant(0), &mut Compiler::default())? {
        (Expr::VectorSelector(selector), terms) if selector.offset.is_none() => terms.matchers(&selector),
        _ => Err(invalid(r#"expected only a selector, such as up{job="api"}"#)),
    }
}

pub(crate) fn invalid(cause: &str) -> Error {
    Error::Invalid(format!("parse error: {cause}"))
}
