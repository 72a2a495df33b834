//! Finds FOR UPDATE and its kin, at any depth of a statement. They lock whole tables before it runs.

use std::borrow::Cow;

use raftduck_model::catalog::ObjectName;
use raftduck_model::ident::quote;
use raftduck_model::table::HIDDEN_COLUMNS;

use super::parser::Parser;
use super::{HeadError, STATEMENT_BYTES};
use crate::expression::{replace, significant};
use crate::token::scan;

const STRENGTHS: [&str; 4] = ["FOR UPDATE", "FOR NO KEY UPDATE", "FOR SHARE", "FOR KEY SHARE"];
const MOST_TABLES: usize = 256;
const AFTER_FROM: [&str; 7] = ["WHERE", "GROUP", "WINDOW", "ORDER", "LIMIT", "SELECT", "RETURNING"];

/// Tables whose other writers a transaction keeps out until it ends.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableLocks {
    pub tables: Vec<ObjectName>,
    pub nowait: bool,
    /// What the queries of its statement read, locked or not.
    pub all_relations: Vec<ObjectName>,
}

/// What is known within one pair of brackets.
#[derive(Default)]
struct Level {
    /// Some functions have FROM and FOR among their arguments.
    is_query: bool,
    is_in_from: bool,
    /// The relations of its FROM, each with its alias.
    relations: Vec<(ObjectName, String)>,
}

/// The statement with blanks in place of these clauses, and the relations that they lock. Some may be no tables.
pub fn take_locking_clauses(sql: &str) -> Result<(Cow<'_, str>, TableLocks), HeadError> {
    let mut locks = TableLocks::default();
    if sql.len() > STATEMENT_BYTES || !scan(sql).any(|token| token.is_word("FOR")) {
        return Ok((sql.into(), locks));
    }
    let tokens = significant(sql);
    let mut parser = Parser { text: sql, tokens: &tokens, at: 0 };
    let (mut level, mut outer, mut edits) = (Level::default(), Vec::new(), Vec::new());
    while let Some(token) = parser.peek() {
        // In `[x FOR share IN …]` and in PIVOT, the word is a name.
        if STRENGTHS.iter().any(|words| parser.take_phrase(words)) && !parser.is("IN") && !level.relations.is_empty() {
            let of = if parser.take("OF") { parser.comma_separated(|it| it.name("a table's name"))? } else { vec![] };
            let is_meant = |alias: &str| of.iter().any(|name| name.eq_ignore_ascii_case(alias));
            // Any other name is that of a subquery.
            let are_known = !of.is_empty() && level.relations.iter().filter(|it| is_meant(&it.1)).count() == of.len();
            let meant = level.relations.iter().filter(|(_, alias)| !are_known || is_meant(alias));
            locks.tables.extend(meant.map(|(name, _)| name.clone()));
            if locks.tables.len() > MOST_TABLES || of.len() > MOST_TABLES {
                return Err(parser.refuse("locking so many tables in one statement", "use LOCK TABLE"));
            }
            locks.nowait |= parser.take("NOWAIT");
            // Skipping a whole table would hide rows that nobody works on, so this waits.
            parser.take_phrase("SKIP LOCKED");
            edits.push((token.offset..parser.previous_end(), " ".repeat(parser.previous_end() - token.offset)));
            continue;
        }
        if parser.peek() != Some(token) {
            continue;
        }
        let compares = parser.previous_token().is_some_and(|before| before.is_word("DISTINCT"));
        let is_argument = parser.previous_token().is_some_and(|before| !begins_relation(before.text));
        parser.at += 1;
        if token.opens() {
            let inner = Level { is_in_from: level.is_in_from && !is_argument, ..Level::default() };
            outer.push(std::mem::replace(&mut level, inner));
        } else if token.closes() {
            let inner = std::mem::replace(&mut level, outer.pop().unwrap_or_default());
            level.relations.extend(inner.relations.into_iter().take(if level.is_in_from { MOST_TABLES } else { 0 }));
        }
        level.is_query |= token.is_word("SELECT");
        level.is_in_from |= token.is_word("FROM") && !compares && level.is_query;
        level.is_in_from &= !AFTER_FROM.iter().any(|word| token.is_word(word));
        if level.is_in_from && begins_relation(token.text) && level.relations.len() <= MOST_TABLES {
            let relation = Parser { ..parser }.relation();
            locks.all_relations.extend(relation.iter().map(|(name, _)| name.clone()));
            level.relations.extend(relation);
        }
    }
    Ok((replace(sql, edits).into(), locks))
}

/// A query that reads `stand_in` in place of a table, and has its hidden columns last. None unless its outermost FROM
/// has the table exactly once.
pub fn with_row_ids(sql: &str, table: &ObjectName, stand_in: &str) -> Option<String> {
    let tokens = significant(sql);
    let (mut depth, mut from, mut found) = (0, None, Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        depth += i32::from(token.opens()) - i32::from(token.closes());
        if depth > 0 {
            continue;
        }
        if from.is_some() && AFTER_FROM.iter().any(|word| token.is_word(word)) {
            break;
        }
        if token.is_word("FROM") && !tokens.get(at.checked_sub(1)?)?.is_word("DISTINCT") {
            from.get_or_insert(token.offset);
        }
        let mut parser = Parser { text: sql, tokens: &tokens, at: at + 1 };
        if from.is_some()
            && begins_relation(token.text)
            && let Some((name, alias)) = parser.relation()
            && name == *table
        {
            parser.at += usize::from(parser.peek().and_then(|token| token.name()).as_ref() == Some(&alias));
            found.push((tokens.get(at + 1)?.offset..parser.previous_end(), quote(&alias).into_owned()));
        }
    }
    let ([(relation, alias)], from) = (<[_; 1]>::try_from(found).ok()?, from?);
    let ids = HIDDEN_COLUMNS.map(|column| format!(", {alias}.{column} AS \"locked {column}\" ")).concat();
    Some(replace(sql, vec![(from..from, ids), (relation, format!(" {} AS {alias} ", quote(stand_in)))]))
}

fn begins_relation(token: &str) -> bool {
    ["FROM", "JOIN", ",", "("].iter().any(|text| token.eq_ignore_ascii_case(text))
}

impl Parser<'_> {
    /// A name with its alias.
    fn relation(&mut self) -> Option<(ObjectName, String)> {
        let name = self.table_name().ok()?;
        self.take("AS");
        let is_keyword = |text: &str| quote(text) != text && !text.starts_with('"');
        let alias = self.peek().filter(|token| !is_keyword(token.text)).and_then(|token| token.name());
        Some((name.clone(), alias.unwrap_or(name.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clause_locks_the_relations_of_its_own_query() {
        for (sql, expected) in [
            ("SELECT a, b FROM s.t, u WHERE a IN (SELECT 1 FROM v) ORDER BY a, b FOR UPDATE", "s.t u"),
            ("SELECT 1 FROM t x JOIN u USING (a, b) FOR NO KEY UPDATE OF x NOWAIT", "t"),
            ("UPDATE t SET a = 1 WHERE id = (SELECT id FROM u FOR SHARE SKIP LOCKED LIMIT 1)", "u"),
            ("SELECT substring(a FROM b FOR share), [share FOR share IN l] FROM t", ""),
        ] {
            let (rest, locks) = take_locking_clauses(sql).unwrap();
            assert_eq!(locks.tables.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), expected);
            assert_eq!((rest.len(), rest.contains("FOR")), (sql.len(), expected.is_empty()), "{rest}");
        }
    }
}
