//! Checks JSON paths and patterns.

use super::Walk;
use crate::ast::{Expr, Visit};
use crate::functions;

impl Walk<'_> {
    /// Checks the JSON paths of a call or of a `->`. Each `..` in a path visits everything below all results of the
    /// previous one.
    pub(super) fn paths(&mut self, node: &Expr) {
        for path in functions::paths(node) {
            self.facts.has_path_parameter |= path.has(Expr::is_parameter);
            if !self.is_of_rows(path) && !functions::is_plain_path(path) {
                self.needs_process("a path in it may find the same parts of a JSON value many times".to_owned());
            }
        }
    }

    /// Checks the pattern with which a function matches texts.
    pub(super) fn pattern(&mut self, function: &str, pattern: Option<&Expr>) {
        let is_plain: fn(&Expr) -> bool = if functions::matches_regex(function) {
            self.facts.has_regex_parameter |= pattern.is_some_and(|pattern| pattern.has(Expr::is_parameter));
            functions::is_plain_regex
        } else if functions::matches_pattern(function) {
            functions::is_short_pattern
        } else {
            return;
        };
        if !pattern.is_some_and(is_plain) {
            self.needs_process(format!("the pattern of {function} is long, repeats much, or is not a constant"));
        }
    }

    /// Whether a path differs between rows. DuckDB refuses `..` in such paths.
    fn is_of_rows(&self, path: &Expr) -> bool {
        // A name that the statement defines may be a constant.
        let is_defined = |name: &String| self.facts.defined.contains(&name.to_ascii_lowercase());
        path.has(|node| node.is_subquery() || node.is_column() && !node.column_names().iter().any(is_defined))
    }
}
