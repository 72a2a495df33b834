//! A condition on one label.

use std::sync::Arc;

use crate::error::Result;
use crate::pattern::{Compiler, Pattern};
use crate::re2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MatchOp {
    Equal,
    NotEqual,
    Regex,
    NotRegex,
}

#[derive(Clone, Debug)]
pub struct Matcher {
    pub name: String,
    pub op: MatchOp,
    pub value: String,
    values: Arc<Values>,
}

/// What `value` stands for.
#[derive(Debug)]
enum Values {
    /// Sorted. A dashboard's variable may have thousands, which need no automaton.
    Listed(Vec<String>),
    Matching(Pattern),
}

impl Matcher {
    pub(crate) fn new(name: String, op: MatchOp, value: String, compiler: &mut Compiler) -> Result<Self> {
        let values = match op {
            MatchOp::Equal | MatchOp::NotEqual => Values::Listed(vec![value.clone()]),
            MatchOp::Regex | MatchOp::NotRegex => match re2::alternatives(&value) {
                Some(values) => Values::Listed(values),
                None => Values::Matching(compiler.compile(&value, re2::Groups::Ignored)?),
            },
        };
        Ok(Self { name, op, value, values: Arc::new(values) })
    }

    pub(crate) fn equal(name: &str, value: String) -> Self {
        Self { name: name.into(), op: MatchOp::Equal, values: Arc::new(Values::Listed(vec![value.clone()])), value }
    }

    /// Whether a label with this value passes. That of a missing label is empty.
    pub fn matches(&self, value: &str) -> bool {
        let is_among = match &*self.values {
            Values::Listed(values) => values.binary_search_by(|listed| listed.as_str().cmp(value)).is_ok(),
            Values::Matching(pattern) => pattern.matches(value),
        };
        is_among == self.is_positive()
    }

    /// The values that pass, if they can be listed: for `="a"` and `=~"a|b|c"`. They may include the empty one.
    pub fn literals(&self) -> Option<Vec<String>> {
        match &*self.values {
            Values::Listed(values) if self.is_positive() => Some(values.clone()),
            _ => None,
        }
    }

    fn is_positive(&self) -> bool {
        matches!(self.op, MatchOp::Equal | MatchOp::Regex)
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.op, &self.value) == (&other.name, other.op, &other.value)
    }
}

impl Eq for Matcher {}
