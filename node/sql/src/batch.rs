//! Makes one statement of many runs of an INSERT, UPDATE or DELETE with different parameters.
//!
//! That has the result of running them in order if no two concern the same row. So each has a *key*, which the caller
//! compares: the conflict target of an INSERT, or the columns that a condition fixes and the statement leaves unchanged.

use std::collections::BTreeSet;
use std::ops::Range;

use raftduck_model::ColumnType;
use raftduck_model::ident::quote;

use crate::expression::{replace, significant, span};
use crate::head::{Change, Conflict, ConflictAction, Insert, ParsedStatement, STATEMENT_TOKENS};
use crate::params::Param;
use crate::token::{Kind, Token, scan};

const ROWS: &str = "\"rows of the batch\"";

/// The parameters of one run.
pub type Run = [Param];

pub struct Template<'a> {
    sql: &'a str,
    tokens: usize,
    form: Form<'a>,
}

enum Form<'a> {
    Insert {
        head: &'a Insert,
        row: Range<usize>,
        cells: Vec<Range<usize>>,
    },
    /// `key` has columns with their values. `before_where` is an offset.
    Change {
        head: &'a Change,
        key: Vec<(String, Range<usize>)>,
        before_where: usize,
    },
}

/// A statement with its parameters.
#[derive(Default)]
pub struct Merged {
    pub sql: String,
    pub params: Vec<Param>,
}

impl<'a> Template<'a> {
    /// None if its runs may depend on each other in other ways than by their keys.
    pub fn of(sql: &'a str, head: &'a ParsedStatement) -> Option<Self> {
        if !matches!(head, ParsedStatement::InsertValues(_) | ParsedStatement::Change(_)) || !sql.contains('$') {
            return None;
        }
        let tokens = significant(sql);
        let is_unfit = |token: &Token<'_>| {
            token.kind == Kind::Parameter && number(token).is_none()
                || token.is_symbol(';')
                || ["SELECT", "RETURNING"].iter().any(|word| token.is_word(word))
        };
        let has_subquery = tokens.windows(2).any(|pair| pair[0].opens() && pair[1].is_word("FROM"));
        let form = match head {
            _ if has_subquery || tokens.iter().any(is_unfit) => return None,
            ParsedStatement::InsertValues(head) => insert(head, sql.rfind(&head.rows)?, &tokens)?,
            ParsedStatement::Change(head) => change(head, &tokens)?,
            _ => return None,
        };
        Some(Self { sql, tokens: tokens.len(), form })
    }

    /// The most runs that fit into one statement.
    pub fn capacity(&self) -> usize {
        (STATEMENT_TOKENS / 2 / self.tokens).max(1)
    }

    /// The key of an UPDATE or DELETE.
    pub fn key_columns(&self) -> Vec<String> {
        let Form::Change { key, .. } = &self.form else { return Vec::new() };
        key.iter().map(|(column, _)| column.clone()).collect()
    }

    /// `VALUES` with a row for each run: these cells of an INSERT, or these parts of another statement's key. None unless
    /// they are constants.
    pub fn keys(&self, places: &[usize], runs: &[&Run]) -> Option<Merged> {
        let cell = |place: &usize| {
            let range = match &self.form {
                Form::Insert { cells, .. } => cells.get(*place)?,
                Form::Change { key, .. } => &key.get(*place)?.1,
            };
            self.sql.get(range.clone()).filter(|text| is_constant(&significant(text)))
        };
        let mut merged =
            values(&format!("({})", places.iter().map(cell).collect::<Option<Vec<_>>>()?.join(", ")), runs)?;
        merged.sql.insert_str(0, "VALUES ");
        Some(merged)
    }

    /// One statement for runs with distinct keys. `columns` are those of an INSERT's cells.
    pub fn merge(&self, runs: &[&Run], columns: &[&str]) -> Option<Merged> {
        let parameters = || scan(self.sql).filter_map(|token| Some((span(&token, &token), number(&token)?)));
        let mut edits = Vec::new();
        let rows;
        match &self.form {
            Form::Insert { head, row, cells } => {
                rows = values(self.sql.get(row.clone())?, runs)?;
                edits.push((row.clone(), rows.sql));
                for (place, own) in parameters().filter(|(place, _)| place.start >= row.end) {
                    // Only `SET a = $5` with the value of a's own cell can do without the run.
                    let Some(Conflict { action: ConflictAction::Update { set, .. }, .. }) = &head.conflict else {
                        return None;
                    };
                    let (column, _) = set.iter().find(|(_, value)| *value == place)?;
                    let cell = cells.get(columns.iter().position(|it| it.eq_ignore_ascii_case(column))?)?;
                    let (_, inserted) = parameters().find(|(place, _)| place == cell)?;
                    runs.iter().all(|run| run.get(own - 1) == run.get(inserted - 1)).then_some(())?;
                    edits.push((place, format!("excluded.{}", quote(column))));
                }
            }
            Form::Change { head, before_where, .. } => {
                let used: BTreeSet<usize> = parameters().map(|(_, number)| number).collect();
                rows = unnested(&used, runs)?;
                let word = if head.set.is_some() { "FROM" } else { "USING" };
                edits.push((*before_where..*before_where, format!(" {word} ({}) {ROWS} ", rows.sql)));
                edits.extend(parameters().map(|(place, number)| (place, format!(" {} ", column_for(&number)))));
            }
        }
        Some(Merged { sql: replace(self.sql, edits), params: rows.params })
    }
}

fn column_for(parameter: &usize) -> String {
    format!("\"parameter {parameter}\"")
}

fn insert<'a>(head: &'a Insert, offset: usize, tokens: &[Token<'_>]) -> Option<Form<'a>> {
    let [_values, row @ ..] = within(tokens, &(offset..offset + head.rows.len())) else { return None };
    let cells = split(unbracketed(row)?, |token| token.is_symbol(',')).into_iter().map(range_of);
    Some(Form::Insert { head, row: range_of(row)?, cells: cells.collect::<Option<_>>()? })
}

fn change<'a>(head: &'a Change, tokens: &[Token<'_>]) -> Option<Form<'a>> {
    let Change { with: None, others: None, merge: None, filter: Some(filter), .. } = head else { return None };
    let condition = within(tokens, filter);
    let condition = unbracketed(condition).unwrap_or(condition);
    // These bind less tightly than AND, or have one of their own.
    if split(condition, |token| ["OR", "BETWEEN", "CASE"].iter().any(|word| token.is_word(word))).len() > 1 {
        return None;
    }
    let key = split(condition, |token| token.is_word("AND")).into_iter().filter_map(|part| {
        let [left, value] = split(unbracketed(part).unwrap_or(part), |token| token.is_symbol('='))[..] else {
            return None;
        };
        let column = match left {
            [column] => column.name()?,
            [table, dot, column] if dot.is_symbol('.') && table.name()?.eq_ignore_ascii_case(&head.alias) => {
                column.name()?
            }
            _ => return None,
        };
        let is_set = head.set.iter().flatten().any(|(name, _)| name.eq_ignore_ascii_case(&column));
        (!is_set && is_constant(value)).then_some((column, range_of(value)?))
    });
    let (key, before_where) = (Vec::from_iter(key), tokens.iter().rfind(|token| token.offset < filter.start)?.offset);
    (!key.is_empty()).then_some(Form::Change { head, key, before_where })
}

/// Whether it is a parameter or a literal, perhaps with a cast.
fn is_constant(tokens: &[Token<'_>]) -> bool {
    let [first, cast @ ..] = tokens else { return false };
    let is_cast =
        matches!(cast, [one, two, name] if one.is_symbol(':') && two.is_symbol(':') && name.kind == Kind::Word);
    matches!(first.kind, Kind::Parameter | Kind::Text | Kind::Number) && (cast.is_empty() || is_cast)
}

/// A query with a column for each of these parameters. One list of each is parsed far faster than VALUES.
fn unnested(numbers: &BTreeSet<usize>, runs: &[&Run]) -> Option<Merged> {
    let (mut items, mut params) = (Vec::new(), Vec::new());
    for number in numbers {
        let given: Vec<&Param> = runs.iter().map(|run| run.get(number - 1)).collect::<Option<_>>()?;
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
        let texts: Vec<_> = given.iter().map(|param| param.text.as_deref().map_or("NULL".to_owned(), quoted)).collect();
        params.push(Param { text: Some(format!("[{}]", texts.join(","))), kind: Some("VARCHAR[]".to_owned()) });
        items.push(format!("CAST(unnest(${}) AS {}) AS {}", params.len(), common_type(&given)?, column_for(number)));
    }
    Some(Merged { sql: format!("SELECT {}", items.join(", ")), params })
}

/// The type that holds all of these values unchanged.
fn common_type(params: &[&Param]) -> Option<String> {
    let has_values = params.iter().any(|param| param.text.is_some());
    let typed = params.iter().filter(|param| param.text.is_some() || !has_values);
    let names: BTreeSet<&str> = typed.map(|param| param.kind.as_deref().unwrap_or("VARCHAR")).collect();
    if names.len() == 1 || names.is_subset(&["BIGINT", "INTEGER", "SMALLINT"].into()) {
        return names.first().map(|widest| (*widest).to_owned());
    }
    let mut most = 0;
    for name in names {
        let ColumnType::Decimal { scale, .. } = name.parse().ok()? else { return None };
        most = most.max(scale);
    }
    Some(format!("DECIMAL(38, {most})"))
}

/// The row for each run, with parameters of its own.
fn values(row: &str, runs: &[&Run]) -> Option<Merged> {
    let (tokens, mut merged) = (Vec::from_iter(scan(row)), Merged::default());
    for run in runs {
        merged.sql.push_str(if merged.sql.is_empty() { "" } else { "," });
        for token in &tokens {
            let Some(number) = number(token) else {
                merged.sql.push_str(token.text);
                continue;
            };
            merged.params.push(run.get(number - 1)?.clone());
            merged.sql.push_str(&format!("${}", merged.params.len()));
        }
    }
    Some(merged)
}

fn number(token: &Token<'_>) -> Option<usize> {
    token.text.strip_prefix('$').filter(|_| token.kind == Kind::Parameter)?.parse().ok().filter(|number| *number > 0)
}

fn range_of(tokens: &[Token<'_>]) -> Option<Range<usize>> {
    Some(span(tokens.first()?, tokens.last()?))
}

fn within<'t, 'a>(tokens: &'t [Token<'a>], range: &Range<usize>) -> &'t [Token<'a>] {
    let [start, end] = [range.start, range.end].map(|offset| tokens.partition_point(|token| token.offset < offset));
    tokens.get(start..end).unwrap_or_default()
}

/// What is within one pair of parentheses around all tokens.
fn unbracketed<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<&'t [Token<'a>]> {
    let [open, inner @ .., _] = tokens else { return None };
    (open.is_symbol('(') && split(tokens, |_| true).len() == 2).then_some(inner)
}

/// Splits at tokens after which no bracket is open.
fn split<'t, 'a>(tokens: &'t [Token<'a>], is_separator: impl Fn(&Token<'_>) -> bool) -> Vec<&'t [Token<'a>]> {
    let mut depth = 0;
    let parts = tokens.split(|token| {
        depth += i32::from(token.opens()) - i32::from(token.closes());
        depth == 0 && is_separator(token)
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_column_that_the_whole_condition_fixes_is_a_key() {
        for (sql, expected) in [
            ("UPDATE t SET v = $1 WHERE t.a = $2::INT AND (b = $3) AND v = $4 AND c <= $5", Some("a b")),
            ("DELETE FROM t WHERE (a = $1 AND (b = $2 OR c))", Some("a")),
            ("DELETE FROM t WHERE a = $1 AND b OR c", None),
            ("DELETE FROM t WHERE NOT a = $1 AND b = $2 + c", None),
            ("UPDATE t SET a = $1 WHERE a = $2", None),
            ("UPDATE t SET v = (SELECT max(v) + 1 FROM t) WHERE a = $1", None),
            ("INSERT INTO t VALUES ($1), ($2)", None),
        ] {
            let head = crate::classify(sql).unwrap();
            assert_eq!(Template::of(sql, &head).map(|it| it.key_columns().join(" ")).as_deref(), expected, "{sql}");
        }
    }
}
