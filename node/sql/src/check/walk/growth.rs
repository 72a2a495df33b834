//! Estimates by which factor a statement can lengthen a value.

use std::collections::BTreeSet;

use super::Walk;
use crate::ast::{Call, Expr, Values, Visit};
use crate::check::CheckError;
use crate::functions;

/// The maximum ratio between the lengths of a date and of its format. The worst case is `%c`.
const DATE: u64 = 12;

/// The outermost expressions of a query, without those in its FROM clause. None of them is part of another.
pub(super) struct Siblings {
    /// The growth factor of the values from the FROM clause.
    before: u64,
    /// The aliases of the expressions so far, in lower case.
    names: BTreeSet<String>,
}

impl Siblings {
    pub(crate) fn new(before: u64) -> Self {
        Self { before, names: BTreeSet::new() }
    }

    /// Whether the expression may use the value of an earlier one by its name. Names that DuckDB generates contain
    /// brackets.
    fn are_used_by(&self, expression: &Expr) -> bool {
        let is_plain = |name: &str| name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
        let may_be_one = |name: &str| !is_plain(name) || self.names.contains(&name.to_ascii_lowercase());
        expression.exprs().flat_map(Expr::possible_columns).any(|name| may_be_one(name))
    }
}

impl Walk<'_> {
    /// Checks an expression that is not part of another one in its query. The growth of such expressions is added,
    /// since no value contains another one. It is multiplied if one expression uses the value of another.
    pub(super) fn outermost(&mut self, node: &Expr) -> Result<(), CheckError> {
        let all = self.growth;
        let siblings = self.siblings.as_ref().filter(|siblings| !siblings.are_used_by(node));
        let before = siblings.map_or(all, |siblings| siblings.before);
        self.growth = before;
        self.expression(node)?;
        let text_growth = self.text_growth(node);
        self.holds_texts |= text_growth.holds && !functions::is_literal(node);
        let joined = std::mem::replace(&mut self.joined, 1);
        let grown = self.growth.saturating_mul(joined).saturating_mul(text_growth.factor);
        self.growth = all.saturating_add(grown.saturating_sub(before));
        if grown > before && node.has(|part| part.is_star() || part.calls("unnest")) {
            // The names of these columns are unknown.
            self.siblings = None;
        }
        let alias = &node.alias;
        if let Some(siblings) = self.siblings.as_mut().filter(|_| !alias.is_empty()) {
            siblings.names.insert(alias.to_ascii_lowercase());
        }
        Ok(())
    }

    /// The factor by which a call can lengthen its argument. A date is as long as its format. The format is usually a
    /// constant, and is counted as text.
    pub(super) fn growth_factor(&mut self, name: &str, call: &Call) -> u64 {
        if let Some(growth) = functions::bounded::growth(call) {
            self.texts = self.texts.saturating_add(growth.bytes);
            return growth.factor;
        }
        if name != "strftime" {
            return functions::growth_factor(name);
        }
        // A date contains no `%`, so this argument is the format. It may be the first or the second one.
        let mut written = call.values().filter_map(Expr::text);
        let Some(format) = written.find(|text| text.contains('%')) else { return DATE };
        self.texts = self.texts.saturating_add((DATE - 1).saturating_mul(format.len() as u64));
        1
    }

    /// Checks the rows of VALUES. The growth of the longest row counts.
    pub(super) fn rows_of_values(&mut self, Values { rows, unknown }: &Values) -> Result<(), CheckError> {
        let before = self.growth;
        let mut most = before;
        for row in rows {
            self.growth = before;
            // Each value may be a copy of the same column, from a previous table in the FROM clause or from an outer
            // query.
            self.independent(row)?;
            most = most.max(self.growth);
        }
        self.growth = most;
        self.part(unknown)
    }

    /// Checks values or queries that cannot use each other. Their growth is added.
    pub(super) fn independent(&mut self, values: &[impl Visit]) -> Result<(), CheckError> {
        let before = self.growth;
        let mut all = before;
        for value in values {
            self.growth = before;
            self.part(value)?;
            all = all.saturating_add(self.growth.saturating_sub(before));
        }
        self.growth = all;
        Ok(())
    }
}
