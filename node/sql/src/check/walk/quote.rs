//! Estimates how much longer texts become if they are quoted or returned several times.
//!
//! If a list, STRUCT or MAP is converted to text, a backslash is inserted before each quote and backslash of the texts
//! in it. So each nesting level can double a text. A list of JSON paths can return a value as many times as it has
//! paths.

use super::Walk;
use crate::ast::{Call, Expr, ExprKind, Visit};
use crate::functions::{self, is_called_on_column, listed};

/// Properties of a value.
pub(super) struct TextGrowth {
    /// The factor by which its texts can become longer.
    pub factor: u64,
    /// Whether it may be a nested value that contains texts.
    pub holds: bool,
}

impl TextGrowth {
    const PLAIN: Self = Self { factor: 1, holds: false };

    /// The properties of a value that contains both.
    fn or(self, other: Self) -> Self {
        Self { factor: self.factor.max(other.factor), holds: self.holds || other.holds }
    }
}

impl Walk<'_> {
    /// The properties of an expression. The growth within its subqueries was already counted.
    pub(super) fn text_growth(&self, value: &Expr) -> TextGrowth {
        let within = value.operands().map(|part| self.text_growth(part)).fold(TextGrowth::PLAIN, TextGrowth::or);
        if value.is_subquery() {
            within.or(TextGrowth { factor: 1, holds: self.holds_texts })
        } else {
            self.growth_of_result(value, within)
        }
    }

    /// The properties of an expression's result, given those of the values in it.
    fn growth_of_result(&self, node: &Expr, within: TextGrowth) -> TextGrowth {
        let call_holds =
            |call: &Call| functions::holds_texts(call) || is_called_on_column(call) && self.may_hold(&call.schema);
        let holds = within.holds
            || node.is_column() && self.may_hold(node.column_name())
            || node.as_call().is_some_and(call_holds);
        let (converts_to_text, still_holds) = match &node.kind {
            ExprKind::Cast(cast) => {
                let has_text = cast.to.has(functions::is_text_type);
                (has_text, has_text && cast.to.operands().any(|part| part.as_type().is_some()))
            }
            // Several paths return a list.
            _ if functions::reads_json(node) => {
                (true, holds && functions::paths(node).iter().any(|path| !path.is_constant()))
            }
            _ if node.as_call().is_some_and(|call| functions::converts_to_text(&call.name)) => (true, false),
            _ => (false, holds),
        };
        let quotes = if converts_to_text && holds { 2 } else { 1 };
        let factor = within.factor.saturating_mul(quotes).saturating_mul(listed::results(node));
        TextGrowth { factor, holds: still_holds }
    }

    /// Whether a column may contain nested texts that the statement created. Texts from a table do not count.
    fn may_hold(&self, name: &str) -> bool {
        self.holds_texts || self.rows.may_be_row(name)
    }
}
