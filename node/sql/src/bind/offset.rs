//! Converts text with a time offset to UTC if it becomes a TIMESTAMP, in statements as in rows. DuckDB's own cast
//! ignores the offset.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ptr;

use raftduck_model::ColumnType;

use self::scope::{KnownType, Relation, Scope};
use crate::ast::{Call, Expr, ExprKind, Lambda, Literal, LiteralKind, Op, Subquery, SubqueryKind, TypeName, Visit};
use crate::check::StatementInfo;
use crate::node::cast;
use crate::params::BindError;
use crate::tree::Tree;

mod from;
mod scope;

/// Functions that return a TIMESTAMP if an argument is one.
#[rustfmt::skip]
pub(super) const KEEPS_TIMESTAMP: [&str; 20] = [
    "date_trunc", "datetrunc", "date_add", "if", "time_bucket", "max", "min", "first", "last", "any_value", "+", "-", "greatest", "least", "nullif",
    "lag", "lead", "first_value", "last_value", "nth_value",
];
/// Functions whose arguments are first converted to a common type.
const CONVERTS_ARGUMENTS: [&str; 4] = ["greatest", "least", "nullif", "if"];

/// Converts such texts to UTC where the statement casts them to a TIMESTAMP, or combines or compares them with one.
pub(super) fn to_utc(tree: &mut Tree, facts: &StatementInfo) -> Result<(), BindError> {
    if tree.has(has_offset) {
        let found = find(tree, facts)?;
        tree.visit_exprs(|node| {
            if found.contains(&ptr::from_mut(node).cast_const()) {
                in_utc(node);
            }
        });
    }
    Ok(())
}

/// The memory addresses of the nodes with such texts.
fn find(tree: &Tree, facts: &StatementInfo) -> Result<HashSet<*const Expr>, BindError> {
    let mut times = OffsetTexts { columns: &facts.columns, kinds: HashMap::new(), texts: HashSet::new() };
    times.query(tree.query(), &Scope::default())?;
    Ok(times.texts)
}

/// Finds the texts that become a TIMESTAMP.
struct OffsetTexts<'a> {
    /// See [`StatementInfo::columns`].
    columns: &'a BTreeMap<String, Vec<(String, ColumnType)>>,
    /// The types of expressions, as far as they are known, by the memory address of the expression.
    kinds: HashMap<*const Expr, KnownType<'a>>,
    texts: HashSet<*const Expr>,
}

impl<'a> OffsetTexts<'a> {
    /// Determines the types of all expressions in a part of a query. Children come before their parents.
    fn expressions(&mut self, part: &'a impl Visit, scope: &Scope<'a, '_>) -> Result<(), BindError> {
        let (mut left, mut found): (Vec<&Expr>, Vec<&Expr>) = (part.root_exprs().collect(), Vec::new());
        while let Some(value) = left.pop() {
            found.push(value);
            // Names have a different meaning in a lambda, as in a subquery. See `type_of`.
            if !matches!(value.kind, ExprKind::Lambda(_)) {
                left.extend(value.operands());
            }
        }
        for value in found.into_iter().rev() {
            let kind = self.type_of(value, scope)?;
            self.kinds.insert(ptr::from_ref(value), kind);
        }
        Ok(())
    }

    /// The type of an expression. The types of its parts have to be known.
    fn type_of(&mut self, value: &'a Expr, scope: &Scope<'a, '_>) -> Result<KnownType<'a>, BindError> {
        let operands = || value.operands().collect::<Vec<_>>();
        match &value.kind {
            ExprKind::Column(column) => Ok(scope.column(column)),
            ExprKind::Constant(constant) => Ok(KnownType::of_literal(&constant.literal)),
            ExprKind::Cast(cast) if cast.to.as_type().is_some_and(is_timestamp) => {
                self.convert_to(KnownType::Of(&ColumnType::Timestamp), &[&cast.child])
            }
            ExprKind::Case(case) => {
                let choices = case.branches.iter().map(|branch| &branch.then);
                self.unify(&[&case.otherwise].into_iter().chain(choices).collect::<Vec<_>>())
            }
            ExprKind::Comparison(_) | ExprKind::Between(_) => self.unify(&operands()).map(|_| KnownType::Other),
            ExprKind::Operator(operator) => match (&operator.op, operator.children.as_slice()) {
                (Op::Coalesce, _) => self.unify(&operands()),
                (Op::In, _) => self.unify(&operands()).map(|_| KnownType::Other),
                (Op::ArrayExtract | Op::StructExtract, [whole, part]) => {
                    Ok(self.kind(whole).part(part.text().unwrap_or_default()))
                }
                _ => Ok(KnownType::Other),
            },
            ExprKind::Function(function) => self.call(&function.call),
            ExprKind::Window(window) => self.call(&window.call),
            ExprKind::Subquery(subquery) => self.subquery(subquery, scope),
            ExprKind::Lambda(lambda) => self.lambda(lambda, scope),
            _ => Ok(KnownType::Other),
        }
    }

    fn call(&mut self, call: &'a Call) -> Result<KnownType<'a>, BindError> {
        let values: Vec<&Expr> = call.values().collect();
        match call.lower_name().as_str() {
            name if CONVERTS_ARGUMENTS.contains(&name) => self.unify(&values),
            name if KEEPS_TIMESTAMP.contains(&name) => Ok(self.common(&values)),
            // Their result is a value of the first argument.
            "arg_max" | "arg_min" | "argmax" | "argmin" | "max_by" | "min_by" | "mode" | "median" | "arbitrary" => {
                Ok(values.first().map_or(KnownType::Other, |value| self.kind(value)))
            }
            "arg_max_null" | "arg_min_null" => Ok(values.first().map_or(KnownType::Other, |value| self.kind(value))),
            "unnest" => Ok(values.first().map_or(KnownType::Other, |list| self.kind(list).part(""))),
            _ => Ok(KnownType::Other),
        }
    }

    fn subquery(&mut self, value: &'a Subquery, scope: &Scope<'a, '_>) -> Result<KnownType<'a>, BindError> {
        let kind = self.query(value.query(), scope)?.value();
        if value.kind == SubqueryKind::Scalar {
            return Ok(kind);
        }
        // `… IN (SELECT …)`. An EXISTS compares nothing.
        self.convert_to(kind, value.child.as_ref().as_slice()).map(|_| KnownType::Other)
    }

    /// A lambda function. Only DuckDB knows the types of its arguments.
    fn lambda(&mut self, value: &'a Lambda, scope: &Scope<'a, '_>) -> Result<KnownType<'a>, BindError> {
        let mut names = Relation::default();
        value.left.exprs().for_each(|name| names.add(name.column_name(), KnownType::Unknown));
        let within = Scope { relations: vec![names], around: Some(scope), ..Scope::default() };
        // If this is not a lambda but JSON's `->`, the left side is an expression.
        self.expressions(&value.left, scope)?;
        self.expressions(&value.body, &within)?;
        Ok(KnownType::Other)
    }

    /// Records the texts among values that DuckDB converts to a common type, and returns that type. Row values are
    /// compared field by field.
    fn unify(&mut self, values: &[&'a Expr]) -> Result<KnownType<'a>, BindError> {
        let rows: Vec<Vec<&'a Expr>> = values.iter().copied().map(fields_of_row).collect();
        for place in 0..rows.iter().map(Vec::len).min().unwrap_or(0) {
            let column: Vec<&'a Expr> = rows.iter().filter_map(|row| row.get(place).copied()).collect();
            self.unify(&column)?;
        }
        self.convert_to(self.common(values), values)
    }

    /// Records the texts among values that are converted to this type, and returns the type.
    fn convert_to(&mut self, kind: KnownType<'a>, values: &[&Expr]) -> Result<KnownType<'a>, BindError> {
        let mut texts = values.iter().copied().filter(|value| has_offset(value));
        if kind == KnownType::Of(&ColumnType::Timestamp) {
            self.texts.extend(texts.map(ptr::from_ref));
        } else if matches!(kind, KnownType::Unknown | KnownType::Of(ColumnType::TimestampNs))
            && let Some(value) = texts.find(|value| !is_utc(value))
        {
            return Err(BindError::Offset(value.text().unwrap_or_default().to_owned(), value.location.offset()));
        }
        Ok(kind)
    }

    /// The common type of several values. DuckDB never combines TIMESTAMPs with text from rows.
    fn common(&self, values: &[&Expr]) -> KnownType<'a> {
        values.iter().map(|value| self.kind(value)).max_by_key(KnownType::weight).unwrap_or(KnownType::Null)
    }

    fn kind(&self, value: &Expr) -> KnownType<'a> {
        self.kinds.get(&ptr::from_ref(value)).copied().unwrap_or(KnownType::Other)
    }
}

/// Whether a type is TIMESTAMP, by any of its names. The tree has `TIMESTAMP_MS` for `TIMESTAMP(3)`.
fn is_timestamp(kind: &TypeName) -> bool {
    kind.name.parse::<ColumnType>().is_ok_and(|kind| kind == ColumnType::Timestamp)
}

/// The values in `(a, b)`. Empty for anything else.
fn fields_of_row(value: &Expr) -> Vec<&Expr> {
    value.as_call().filter(|call| call.name == "row").into_iter().flat_map(Call::values).collect()
}

fn in_utc(node: &mut Expr) {
    *node = cast(cast(node.unnamed(), "TIMESTAMPTZ"), "TIMESTAMP").named(&node.alias);
}

/// Whether the text's offset is zero, so that ignoring it changes nothing.
fn is_utc(node: &Expr) -> bool {
    node.text().is_some_and(|text| text.trim_end().trim_end_matches(['0', ':']).ends_with(['+', '-']))
}

/// Whether a node is a text with a time offset, such as `2026-04-29T14:38:00+02:00`.
pub(super) fn has_offset(node: &Expr) -> bool {
    let Some(Literal { kind: LiteralKind::String, text, .. }) = node.as_literal() else { return false };
    let Some((date, time)) = text.trim().split_once(['T', 't', ' ']) else { return false };
    let is_date = date.len() >= 10 && date.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    let end = time.find(['+', '-']).and_then(|place| time.split_at_checked(place));
    is_date
        && end.is_some_and(|(clock, offset)| {
            clock.contains(':') && offset.bytes().skip(1).all(|byte| byte.is_ascii_digit() || byte == b':')
        })
}
