//! Replaces the names that CREATE TYPE has defined by their types, since only the catalog knows them.

use std::borrow::Cow;

use raftduck_model::catalog::{Catalog, Definition, ObjectKind, SearchPath};
use raftduck_model::limits;

use crate::expression::{leading_name, replace, significant, span};
use crate::token::Token;

/// What the brackets around a token enclose.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    Cast,
    /// Names, each followed by a type: the columns of a table, or the fields of a STRUCT.
    Fields,
    /// The types of a MAP.
    Types,
    Other,
}

#[derive(Debug, thiserror::Error)]
#[error("the statement is too long with the definitions of its types: name them less often")]
pub struct TypesTooLong;

/// Expands all types in definitions of columns, which are in brackets.
pub fn expand_columns<'a>(sql: &'a str, catalog: &Catalog, path: &SearchPath) -> Result<Cow<'a, str>, TypesTooLong> {
    if !catalog.objects.iter().any(|object| object.definition.kind() == ObjectKind::Type) {
        return Ok(Cow::Borrowed(sql));
    }
    let tokens = significant(sql);
    let (mut edits, mut brackets, mut follows_type, mut bytes) = (Vec::new(), Vec::new(), false, 0);
    for (at, token) in tokens.iter().enumerate() {
        let before = |back: usize, is: &dyn Fn(&Token<'_>) -> bool| tokens.get(at.wrapping_sub(back)).is_some_and(is);
        let follows = |word: &str| before(1, &|token| token.is_word(word));
        let separates = |token: &Token<'_>| token.is_symbol('(') || token.is_symbol(',');
        let is_type = [1, 2].into_iter().all(|back| before(back, &|token| token.is_symbol(':')))
            || match brackets.last() {
                Some(Within::Cast) => follows("AS"),
                Some(Within::Fields) => before(2, &separates) && !follows("CONSTRAINT") && !follows("PRIMARY"),
                Some(Within::Types) => before(1, &separates),
                Some(Within::Other) | None => false,
            };
        if token.opens() {
            brackets.push(if follows("CAST") || follows("TRY_CAST") {
                Within::Cast
            } else if follows_type && (follows("STRUCT") || follows("ROW")) {
                Within::Fields
            } else if follows_type && follows("MAP") {
                Within::Types
            } else if brackets.is_empty() {
                Within::Fields
            } else {
                Within::Other
            });
        } else if token.closes() {
            brackets.pop();
        } else if is_type
            && let Some((name, length)) = tokens.get(at..).and_then(leading_name)
            && let Some(object) = catalog.object(ObjectKind::Type, &catalog.resolve(ObjectKind::Type, &name, path))
            && let (Definition::Type { kind }, Some(last)) = (&object.definition, tokens.get(at + length - 1))
        {
            let text = format!(" {kind} ");
            bytes += text.len();
            if bytes > limits::STATEMENT_BYTES {
                return Err(TypesTooLong);
            }
            edits.push((span(token, last), text));
        }
        follows_type = is_type;
    }
    Ok(if edits.is_empty() { Cow::Borrowed(sql) } else { Cow::Owned(replace(sql, edits)) })
}
