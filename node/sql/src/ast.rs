//! DuckDB's syntax tree as Rust types: [`Query`], [`TableRef`] and [`Expr`]. Only this module knows how their JSON is
//! spelt.
//!
//! - A field is declared with its key. A tree that lacks the key cannot be read, so a misspelt one never reads as empty.
//! - Fields that are not declared are kept in [`Unknown`], and written back. The nodes in them are visited like all
//!   others, so that [`crate::check()`] sees what a later DuckDB adds.
//! - Kinds that are not declared become `Other`.
//! - Fields are visited in the order of their declaration, which is that of their keys. It decides how the generated
//!   names in a plan are numbered.

#[macro_use]
mod declare;

mod expr;
mod json;
mod query;
mod table;
mod unknown;
mod visit;

pub use expr::*;
pub(crate) use json::Field;
pub use json::Location;
pub use query::*;
pub use table::*;
pub use unknown::{OtherNode, Raw, Unknown};
pub use visit::{Node, NodeMut, Visit};

#[cfg(test)]
mod tests;
