//! Translates what PostgreSQL's tools generate into DuckDB's SQL. It is pure, and leaves all other text as it is.
//!
//! [`term`] parses just enough of a statement, and [`rewrite`] collects [`edits`] of its text. Functions are [`macros`],
//! and the tables of the catalog become WITH clauses. What depends on the session becomes a further parameter.

mod edits;
mod effect;
mod inverse;
mod kind;
mod literal;
mod macros;
mod operation;
mod picture;
mod rewrite;
mod scope;
mod term;
#[cfg(test)]
mod tests;
mod translation;
mod type_name;

pub(crate) use effect::Effect;
pub(crate) use inverse::untranslate;
pub(crate) use rewrite::translate;
pub(crate) use scope::Context;
pub(crate) use translation::{Literals, Translation, has_word};
