//! `(value).*` in a select list. DuckDB takes the star only after a name.

use std::slice;

use super::{Place, Rewriter};
use crate::dialect::kind;
use crate::dialect::term::{self, Form, Term};
use crate::error::{Error, Result};

impl Rewriter<'_, '_> {
    /// Makes a column of each field.
    pub(super) fn all_fields(&mut self, row: &Term<'_>, star: &Term<'_>) -> Result<()> {
        let value = slice::from_ref(row.bare());
        // `unnest` would make rows of it.
        if kind::is(self.kind(value), "array") {
            return Err(Error::new("42809", "an array is not composite: .* needs a row").at(row.offset));
        }
        let text = self.value(value, Place::Value)?;
        let is_set = matches!(row.bare().form, Form::Call(_))
            && term::tokens(&text).first().is_some_and(|first| first.is_word("unnest"));
        let fields = match text.strip_suffix(')').filter(|_| is_set) {
            // Calls of `unnest` cannot be nested.
            Some(call) => format!("{call}, max_depth := 2)"),
            None => format!("unnest({text})"),
        };
        self.replace(row.offset..star.span().end, fields)
    }
}
