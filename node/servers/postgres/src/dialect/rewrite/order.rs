//! Drivers list a table's columns without ORDER BY, and rely on the order of PostgreSQL's index on `pg_attribute`.

use super::Rewriter;
use super::names::is_alias;
use crate::dialect::term::{self, Form, Term};
use crate::error::Result;

#[rustfmt::skip]
const OTHER_CLAUSES: &[&str] = &[
    "distinct", "except", "fetch", "for", "group", "having", "intersect", "limit", "offset", "order", "union",
];

impl Rewriter<'_, '_> {
    /// Adds that order to a SELECT of plain columns, from tables of which one is `pg_attribute`.
    pub(super) fn order_attributes(&mut self, statement: &[Term<'_>]) -> Result<()> {
        let Some(from) = statement.iter().position(|term| term.is(&["from"])) else { return Ok(()) };
        let ([select, items @ ..], rest) = statement.split_at(from) else { return Ok(()) };
        let is_plain = |term: &Term<'_>| matches!(term.form, Form::Name(_) | Form::Keyword(_) | Form::Symbol(_));
        if self.state.translation.has_oids
            && select.is(&["select"])
            && items.iter().all(is_plain)
            && !statement.iter().any(|term| term.is(OTHER_CLAUSES))
            && let Some(at) = rest.iter().position(|term| term.last_part() == "pg_attribute")
        {
            let end = term::span(statement).end;
            let next = rest.iter().skip(at + 1).find(|term| !term.is(&["as"]));
            let table = next.filter(|next| is_alias(next)).map_or("pg_attribute", |alias| alias.text);
            self.replace(end..end, format!("ORDER BY {table}.attrelid, {table}.attnum"))?;
        }
        Ok(())
    }
}
