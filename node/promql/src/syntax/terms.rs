//! The terms that `mask` took out of a text, looked up by what the tree has in their place.

use std::time::Duration;

use promql_parser::label;
use promql_parser::parser::{Offset, VectorSelector};

use super::invalid;
use crate::error::Result;
use crate::grid::Shift;
use crate::labels::METRIC_NAME;
use crate::matcher::Matcher;
use crate::window::Extension;

#[derive(Default)]
pub(crate) struct Terms {
    pub(super) numbers: Vec<f64>,
    pub(super) strings: Vec<String>,
    pub(super) durations: Vec<i64>,
    pub(super) matchers: Vec<Vec<Matcher>>,
    pub(super) modifiers: Vec<(Shift, Option<Extension>)>,
}

impl Terms {
    /// The parser has put the number's sign on its index.
    pub(crate) fn number(&self, index: f64) -> Result<f64> {
        get(&self.numbers, Some(index.abs() as u64)).map(|number| number * index.signum())
    }

    pub(crate) fn string(&self, index: &str) -> Result<&str> {
        get(&self.strings, index.parse().ok()).map(String::as_str)
    }

    pub(crate) fn duration(&self, index: Duration) -> Result<i64> {
        get(&self.durations, Some(index.as_secs())).copied()
    }

    /// The names in a list such as that of `by`. Only a quoted one can be a number.
    pub(crate) fn names(&self, names: &label::Labels) -> Result<Vec<String>> {
        let name = |name: &String| match name.parse::<u64>() {
            Ok(_) => self.string(name).map(str::to_owned),
            Err(_) => Ok(name.clone()),
        };
        names.labels.iter().map(name).collect()
    }

    pub(crate) fn modifiers(&self, offset: Option<&Offset>) -> Result<(Shift, Option<Extension>)> {
        match offset {
            Some(Offset::Pos(index) | Offset::Neg(index)) => get(&self.modifiers, Some(index.as_secs())).copied(),
            None => Ok((Shift { at: None, offset: 0 }, None)),
        }
    }

    /// Includes one for the name before the braces.
    pub(crate) fn matchers(&self, selector: &VectorSelector) -> Result<Vec<Matcher>> {
        let mut matchers = match selector.matchers.matchers.first() {
            Some(index) => get(&self.matchers, index.value.parse().ok())?.clone(),
            None => Vec::new(),
        };
        if let Some(name) = &selector.name {
            if matchers.iter().any(|matcher| matcher.name == METRIC_NAME) {
                return Err(invalid("metric name must not be set twice, before the braces and in them"));
            }
            matchers.insert(0, Matcher::equal(METRIC_NAME, name.clone()));
        }
        if matchers.iter().all(|matcher| matcher.matches("")) {
            return Err(invalid("vector selector must contain at least one non-empty matcher"));
        }
        Ok(matchers)
    }
}

fn get<T>(terms: &[T], index: Option<u64>) -> Result<&T> {
    index.and_then(|index| terms.get(index as usize)).ok_or_else(|| invalid("a literal is out of place"))
}
