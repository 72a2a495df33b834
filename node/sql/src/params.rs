//! The parameters of a statement.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::ast::{Expr, LiteralKind};
use crate::head::STATEMENT_TOKENS;
use crate::node::{constant, type_node};

/// The maximum number of parameters in a statement. Any two of them are separated by another token.
const MOST: usize = STATEMENT_TOKENS / 2;

/// The values of a statement's parameters, by number or by name in lower case, since DuckDB compares names without
/// case. Numbers are kept as text.
#[derive(Clone, Debug, Default)]
pub struct Params(pub(crate) BTreeMap<String, Value>);

/// A parameter as a protocol with types sends it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Param {
    /// `None` is NULL.
    pub text: Option<String>,
    /// DuckDB's name of its type. Without one it is a string literal, which DuckDB casts as its place requires.
    pub kind: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub kind: LiteralKind,
    pub text: String,
    /// The name of the type to which the constant is cast.
    pub cast: Option<String>,
}

impl From<Param> for Value {
    fn from(Param { text, kind: cast }: Param) -> Self {
        let kind = if text.is_some() { LiteralKind::String } else { LiteralKind::Null };
        Self { kind, text: text.unwrap_or_default(), cast }
    }
}

/// The tree of a type's name, such as `DECIMAL(9,2)[]`. `None` for those with names or other types in brackets.
pub(crate) fn type_named(name: &str) -> Option<Expr> {
    let item = name.trim_end_matches("[]");
    let (base, sizes) = item.strip_suffix(')').and_then(|item| item.split_once('(')).unwrap_or((item, ""));
    let size = |size: &str| size.trim().parse::<u32>().ok().map(|_| constant(LiteralKind::Integer, size.trim()));
    let node = type_node(base, sizes.split_terminator(',').map(size).collect::<Option<_>>()?);
    let is_plain = base.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" _".contains(&byte));
    is_plain.then(|| (0..(name.len() - item.len()) / 2).fold(node, |item, _| type_node("list", vec![item])))
}

/// Why values cannot be inserted into a statement.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BindError {
    /// `params` is neither a list nor an object.
    #[error("params must be a list for $1, $2, … or ?, or an object for $name")]
    NotParams,
    /// There are more values than a statement can have parameters.
    #[error("a statement has at most {MOST} parameters, and params has {0}")]
    TooMany(usize),
    /// Two names in `params` differ only in case.
    #[error("params has ${0} twice, since upper and lower case are the same in names")]
    Twice(String),
    /// The value cannot be written as an SQL constant.
    #[error("parameter ${0} must be a number, text, true, false or null; send others as text and cast it")]
    NotScalar(String),
    /// The statement has a parameter without a value in `params`.
    #[error("parameter ${0} is missing from params")]
    Missing(String),
    /// `params` has a value for which the statement has no parameter.
    #[error("params has ${0}, which the statement does not use")]
    Unused(String),
    /// A text with a time offset, and its position. It may be compared with either a TIMESTAMP or a text.
    #[error("it is not known whether the offset in '{0:.40}' counts, as what this is compared with may be of any type")]
    Offset(String, Option<usize>),
}

impl Params {
    /// Reads a JSON list (for `$1`, `$2`, … and `?`) or a JSON object (for `$name`).
    pub fn parse(json: &RawValue) -> Result<Self, BindError> {
        let text = json.get();
        // A value may take two bytes of JSON, but takes far more memory.
        let bounded = |count: usize| if count > MOST { Err(BindError::TooMany(count)) } else { Ok(()) };
        let raw: BTreeMap<String, &RawValue> = match text.trim_start().as_bytes().first() {
            Some(b'n') => BTreeMap::new(),
            Some(b'[') => {
                let list: Vec<&RawValue> = serde_json::from_str(text).map_err(|_| BindError::NotParams)?;
                bounded(list.len())?;
                list.into_iter().enumerate().map(|(place, value)| ((place + 1).to_string(), value)).collect()
            }
            Some(b'{') => serde_json::from_str(text).map_err(|_| BindError::NotParams)?,
            _ => return Err(BindError::NotParams),
        };
        bounded(raw.len())?;
        let mut values = BTreeMap::new();
        for (name, value) in raw {
            let Some(literal) = literal(value.get()) else { return Err(BindError::NotScalar(name)) };
            if values.insert(name.to_ascii_lowercase(), literal).is_some() {
                return Err(BindError::Twice(name));
            }
        }
        Ok(Self(values))
    }

    /// The values of `$1`, `$2`, …
    pub fn typed(values: Vec<Param>) -> Self {
        Self((1_usize..).zip(values).map(|(number, value)| (number.to_string(), value.into())).collect())
    }

    /// The values with these names.
    pub fn only<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Self {
        Self(names.into_iter().filter_map(|name| Some((name.clone(), self.0.get(name)?.clone()))).collect())
    }

    /// A value's kind and text, and the type to which it is cast.
    pub fn get(&self, name: &str) -> Option<(&LiteralKind, &str, Option<&str>)> {
        self.0.get(name).map(|value| (&value.kind, value.text.as_str(), value.cast.as_deref()))
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// The length in bytes of the longest value.
    pub(crate) fn longest_text(&self) -> usize {
        self.0.values().map(|literal| literal.text.len()).max().unwrap_or(0)
    }
}

/// Converts a JSON scalar to a constant. Numbers are kept as text, so that none is rounded to a double.
fn literal(json: &str) -> Option<Value> {
    let json = json.trim();
    let (kind, text) = match json.as_bytes().first()? {
        b'"' => (LiteralKind::String, serde_json::from_str(json).ok()?),
        b't' | b'f' => (LiteralKind::Boolean, json.to_owned()),
        b'n' => (LiteralKind::Null, String::new()),
        b'-' | b'0'..=b'9' if json.contains(['.', 'e', 'E']) => (LiteralKind::Numeric, json.to_owned()),
        b'-' | b'0'..=b'9' => (LiteralKind::Integer, json.to_owned()),
        _ => return None,
    };
    Some(Value { kind, text, cast: None })
}
