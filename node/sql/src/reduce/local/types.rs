//! Determines the types of expressions, as far as they matter for running a query on several stores: whether a sum has
//! the same last digit on every store, and whether a text is compared with a value of another type.

use raftduck_model::ColumnType;

use super::LocalChecker;
use super::aggregation::check_deterministic;
use crate::ast::{Call, Expr, ExprKind, Literal, LiteralKind, Select};
use crate::reduce::values::{possible_values, type_of_cast};

/// Represents integers and DECIMAL. Their sum does not depend on the order of the values.
const EXACT: ColumnType = ColumnType::HugeInt;
/// Represents all other numbers.
const ROUNDED: ColumnType = ColumnType::Double;
/// A number with more digits or with an exponent is a DOUBLE.
const DIGITS: usize = 38;

/// Maps types that need no distinction here to a single type.
pub(super) fn simplified(column: &ColumnType) -> ColumnType {
    match column {
        ColumnType::Decimal { .. } => EXACT,
        ColumnType::Float => ROUNDED,
        column if column.is_integer() => EXACT,
        column => column.clone(),
    }
}

impl LocalChecker<'_> {
    /// Refuses the innermost query, which reads only replicated relations, if stores could return different results.
    /// `own_copies` is the number of replicated tables of the catalog that were read before it.
    pub(super) fn check_replicated(&self, query: &Select, own_copies: usize) -> Result<(), String> {
        if self.is_alone {
            return Ok(());
        }
        // Tables that are sent to the stores have the same order of rows everywhere. Replicated tables of the catalog
        // do not.
        let reads_own = self.own_copies > own_copies;
        check_deterministic(query, &|summed| !reads_own || self.type_of(summed) == Some(EXACT))
    }

    /// The [`simplified`] type of an expression in the innermost query. None if it is not known.
    pub(super) fn type_of(&self, value: &Expr) -> Option<ColumnType> {
        let mut parts = Vec::new();
        possible_values(value, &mut parts);
        // NULL fits any type.
        parts.retain(|part| part.as_literal().is_none_or(|literal| literal.kind != LiteralKind::Null));
        common(parts.into_iter().map(|part| self.type_of_part(part)))
    }

    fn type_of_part(&self, value: &Expr) -> Option<ColumnType> {
        match &value.kind {
            ExprKind::Column(_) => self.types.get(&self.column(value)?).cloned(),
            ExprKind::Cast(cast) => type_of_cast(cast).as_ref().map(simplified),
            ExprKind::Constant(constant) => type_of_literal(&constant.literal),
            ExprKind::Function(function) => self.type_of_call(&function.call),
            _ => None,
        }
    }

    fn type_of_call(&self, call: &Call) -> Option<ColumnType> {
        let name = call.lower_name();
        let of_arguments = common(call.values().map(|argument| self.type_of(argument)));
        match name.as_str() {
            "count" | "count_star" => Some(EXACT),
            // With a second argument, they return a list.
            "max" | "min" => of_arguments.filter(|_| call.arguments.len() == 1),
            "*" | "+" | "-" | "sum" => of_arguments.filter(is_number),
            "/" | "avg" | "mean" => of_arguments.filter(is_number).map(|_| ROUNDED),
            _ => None,
        }
    }
}

fn is_number(kind: &ColumnType) -> bool {
    [EXACT, ROUNDED].contains(kind)
}

/// The common type of values with these types. None if it is not known.
fn common(types: impl Iterator<Item = Option<ColumnType>>) -> Option<ColumnType> {
    let types = types.collect::<Option<Vec<_>>>()?;
    let first = types.first()?;
    if types.iter().all(|other| other == first) {
        return Some(first.clone());
    }
    types.iter().all(is_number).then_some(ROUNDED)
}

fn type_of_literal(literal: &Literal) -> Option<ColumnType> {
    let number = &literal.text;
    let is_exact = number.len() <= DIGITS && number.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-'));
    match literal.kind {
        LiteralKind::Integer | LiteralKind::Numeric => Some(if is_exact { EXACT } else { ROUNDED }),
        LiteralKind::String => Some(ColumnType::Varchar),
        _ => None,
    }
}
