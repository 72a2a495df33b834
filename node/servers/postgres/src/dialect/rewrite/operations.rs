//! Applies the macros for operators, which depend on the kinds of their operands.

use std::ops::Range;

use super::{Place, Rewriter};
use crate::dialect::kind::Kind;
use crate::dialect::macros::Macro;
use crate::dialect::operation::{Chain, Infix};
use crate::dialect::term::{self, Form, Term};
use crate::error::Result;

/// A longer list of IN stays one, which DuckDB joins instead of comparing each row.
const MAX_COMPARED_ROWS: usize = 100;
const ORDER: &str = "order by";
const AFTER_SORT_KEY: &[&str] = &[",", "asc", "desc", "nulls", "limit", "offset", "fetch"];

/// Terms that are replaced as a whole.
pub(super) struct Operation {
    pub terms: Range<usize>,
    operands: Vec<Range<usize>>,
    rule: Rule,
}

enum Rule {
    Macro(&'static Macro),
    /// DuckDB takes a NULL in a row for a value.
    CompareRows(&'static str),
    /// The same for IN or NOT IN with a list.
    RowAmong(&'static str),
    /// IS or IS NOT, which holds for a row if it does for each field.
    RowIsNull(&'static str),
    /// IN or NOT IN with a list, for a kind that is compared by this key.
    Among(&'static Macro, &'static str),
}

/// A part of a chain, with the outermost operations in it.
struct Part {
    terms: Range<usize>,
    kind: Kind,
    found: Vec<Operation>,
}

impl Rewriter<'_, '_> {
    /// The outermost operations among the terms, from the last to the first.
    pub(super) fn operations(&self, terms: &[Term<'_>]) -> Vec<Operation> {
        let (mut found, mut at, mut clause) = (Vec::new(), 0, "");
        while let Some(term) = terms.get(at).filter(|_| self.arguments.is_none()) {
            if let Form::Keyword(word @ ("set" | "order" | "where" | "returning" | "select" | "limit")) = term.form {
                clause = word;
            }
            let begins_item = terms.get(at.wrapping_sub(1)).is_some_and(|before| before.is(&["set", "by", ","]));
            let Some(chain) = Chain::at(terms, at).filter(|_| !(clause == "set" && begins_item)) else {
                at += 1;
                continue;
            };
            at = chain.terms.end;
            let is_sort_key =
                clause == "order" && begins_item && terms.get(at).is_none_or(|next| next.is(AFTER_SORT_KEY));
            if chain.operators.is_empty() && !is_sort_key {
                continue;
            }
            let whole = self.fold(terms, &chain);
            match self.find(ORDER, false, || vec![whole.kind]).filter(|_| is_sort_key) {
                Some(key) => found.push(Operation {
                    terms: chain.terms.clone(),
                    operands: vec![chain.terms],
                    rule: Rule::Macro(key),
                }),
                None => found.extend(whole.found),
            }
        }
        found.reverse();
        found
    }

    fn fold(&self, terms: &[Term<'_>], chain: &Chain) -> Part {
        let scope = &self.state.scope;
        let operand = |range: Range<usize>| Part {
            kind: scope.kind_of_term(&terms[range.end - 1]),
            terms: range,
            found: Vec::new(),
        };
        chain.fold(operand, |mut left, operator, right| {
            let (kinds, whole) = (vec![left.kind, right.kind], left.terms.start..right.terms.end);
            match self.rule(&terms[left.terms.clone()], operator, &terms[right.terms.clone()], &kinds) {
                Some(rule) => {
                    left.found = vec![Operation { terms: whole.clone(), operands: vec![left.terms, right.terms], rule }]
                }
                None => left.found.extend(right.found),
            }
            Part { terms: whole, kind: scope.result(operator.name, kinds), found: left.found }
        })
    }

    fn rule(&self, left: &[Term<'_>], operator: &Infix, right: &[Term<'_>], kinds: &[Kind]) -> Option<Rule> {
        let (name, width) = (operator.name, if kinds[0] == "row" { fields(left).len() } else { 0 });
        let is_alike = |row: &&[Term<'_>]| width > 1 && fields(row).len() == width;
        match (name, right) {
            _ if operator.strength == 1 && is_alike(&right) => Some(Rule::CompareRows(name)),
            ("is" | "is not", [null]) if width > 1 && null.is(&["null"]) => Some(Rule::RowIsNull(name)),
            ("in" | "not in", _) => match members(right).as_slice() {
                [] => None,
                rows if rows.len() <= MAX_COMPARED_ROWS && rows.iter().all(is_alike) => Some(Rule::RowAmong(name)),
                _ => self.find(ORDER, false, || vec![kinds[0]]).map(|key| Rule::Among(key, name)),
            },
            _ => self.find(name, false, || kinds.to_vec()).map(Rule::Macro),
        }
    }

    pub(super) fn operation(&mut self, terms: &[Term<'_>], operation: Operation) -> Result<()> {
        let operands: Vec<_> = operation.operands.into_iter().map(|range| &terms[range]).collect();
        let text = match operation.rule {
            Rule::Macro(function) => self.apply(function, &operands, &[])?,
            Rule::Among(key, operator) => {
                let keys: Result<Vec<_>> =
                    members(operands[1]).into_iter().map(|item| self.apply(key, &[item], &[])).collect();
                format!("({} {operator} ({}))", self.apply(key, &operands[..1], &[])?, keys?.join(", "))
            }
            Rule::CompareRows(operator) => self.compare_rows(operator, fields(operands[0]), fields(operands[1]))?,
            Rule::RowAmong(operator) => {
                let equal = |row| self.compare_rows("=", fields(operands[0]), fields(row));
                let any = members(operands[1]).into_iter().map(equal).collect::<Result<Vec<_>>>()?.join(" OR ");
                format!("({}({any}))", operator.trim_end_matches("in"))
            }
            Rule::RowIsNull(operator) => {
                let test = |field| Ok(format!("{} {operator} NULL", self.value(field, Place::Value)?));
                format!("({})", fields(operands[0]).into_iter().map(test).collect::<Result<Vec<_>>>()?.join(" AND "))
            }
        };
        self.replace(term::span(&terms[operation.terms]), text)
    }

    fn compare_rows(&mut self, operator: &str, left: Vec<&[Term<'_>]>, right: Vec<&[Term<'_>]>) -> Result<String> {
        let (mut sql, last) = (String::new(), left.len() - 1);
        for (place, (left, right)) in left.into_iter().zip(right).enumerate() {
            let (left, right) = (self.value(left, Place::Compared)?, self.value(right, Place::Compared)?);
            sql += &match operator {
                _ if place == last => format!("({left} {operator} {right}"),
                "=" => format!("({left} = {right} AND "),
                "<>" | "!=" => format!("({left} <> {right} OR "),
                _ => {
                    let strict = operator.trim_end_matches('=');
                    format!("({left} {strict} {right} OR {left} = {right} AND ")
                }
            };
        }
        Ok(sql + &")".repeat(last + 1))
    }
}

/// The items of a list in brackets. Empty for a subquery.
fn members<'t, 'a>(list: &'t [Term<'a>]) -> Vec<&'t [Term<'a>]> {
    match list {
        [Term { form: Form::Group(inner), .. }] if !term::is_query(inner) => term::items(inner),
        _ => Vec::new(),
    }
}

/// Those of `(a, b)` or `ROW(a, b)`. Empty for anything else.
fn fields<'t, 'a>(row: &'t [Term<'a>]) -> Vec<&'t [Term<'a>]> {
    let is_constructor =
        |it: &&Term<'_>| it.text.starts_with('(') || matches!(&it.form, Form::Call(call) if call.name.is(&["row"]));
    let inner = term::single(row).filter(is_constructor).and_then(Term::inner);
    inner.filter(|inner| !term::is_query(inner)).map(term::items).unwrap_or_default()
}
