//! Parses EXPLAIN.

use super::parser::Parser;
use super::{HeadError, ParsedStatement, STATEMENT_BYTES, classify};
use crate::expression::significant;
use crate::token::{Kind, scan};

const EXPLAINED: &str = "it takes a query, INSERT, UPDATE, DELETE, MERGE, TRUNCATE or CREATE TABLE … AS";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Explain {
    /// EXPLAIN: how the statement would run.
    Plan,
    /// EXPLAIN ANALYZE: runs the statement and measures its parts.
    Analyze,
}

/// EXPLAIN of a statement that writes rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExplainWrite {
    pub explain: Explain,
    /// The text of the write. It has blanks in place of EXPLAIN, so offsets in it are those in the whole statement.
    pub sql: String,
    pub write: Box<ParsedStatement>,
}

impl ExplainWrite {
    /// Whether the write takes effect.
    pub fn runs(&self) -> bool {
        self.explain == Explain::Analyze
    }
}

impl ParsedStatement {
    /// The write that an EXPLAIN ANALYZE runs. Any other statement is itself what runs.
    pub fn executed(&self) -> &Self {
        match self {
            Self::ExplainWrite(head) if head.runs() => &head.write,
            other => other,
        }
    }
}

/// The offset at which the write begins, if the statement is an EXPLAIN of one.
pub fn explained_write_offset(sql: &str) -> Option<usize> {
    let first = scan(sql).find(|token| token.kind != Kind::Blank)?;
    if !first.is_word("EXPLAIN") || sql.len() > STATEMENT_BYTES {
        return None;
    }
    let tokens = significant(sql);
    let mut parser = Parser { text: sql, tokens: &tokens, at: 1 };
    parser.explain_options().ok()?;
    parser.is_explainable_write().then(|| parser.offset())
}

impl Parser<'_> {
    /// Parses the rest of an EXPLAIN after its first word.
    pub(super) fn explain(&mut self) -> Result<ParsedStatement, HeadError> {
        let explain = self.explain_options()?;
        if !matches!(self.with_writes(), Ok(None)) {
            return Err(self.refuse("EXPLAIN of a write within WITH", "explain each of its parts alone"));
        }
        if self.is_explainable_write() {
            let sql = " ".repeat(self.offset()) + &self.rest();
            let write = Box::new(classify(&sql)?);
            if !matches!(*write, ParsedStatement::CreateTable(_)) {
                return Ok(ParsedStatement::ExplainWrite(ExplainWrite { explain, sql, write }));
            }
        } else if self.is_query() {
            return Ok(ParsedStatement::Select { text: self.rest(), explain: Some(explain) });
        }
        Err(self.refuse("EXPLAIN of this statement", EXPLAINED))
    }

    /// Of PostgreSQL's options, only ANALYZE changes what is shown.
    fn explain_options(&mut self) -> Result<Explain, HeadError> {
        const SWITCHES: [&str; 8] = ["BUFFERS", "COSTS", "MEMORY", "SETTINGS", "SUMMARY", "TIMING", "VERBOSE", "WAL"];
        let mut analyzes = self.take("ANALYZE");
        if !self.take("VERBOSE") && !self.is_query() && self.take_symbol('(') {
            let options = self.comma_separated(|it| {
                let is_analyze = it.take("ANALYZE");
                if !is_analyze && !it.take_phrase("FORMAT TEXT") && !SWITCHES.iter().any(|word| it.take(word)) {
                    return Err(it.refuse("this option of EXPLAIN", "a plan is always text: leave the option out"));
                }
                let value =
                    it.text_until("a value", |it| it.take_symbol(',') || it.take_symbol(')')).unwrap_or_default();
                Ok(is_analyze && !["false", "off", "0"].iter().any(|off| value.eq_ignore_ascii_case(off)))
            })?;
            self.expect_symbol(')', "',' or ')'")?;
            analyzes |= options.contains(&true);
        }
        Ok(if analyzes { Explain::Analyze } else { Explain::Plan })
    }

    /// Goes by the first words, so it is also true for a CREATE TABLE without a query.
    fn is_explainable_write(&self) -> bool {
        let mut ahead = Self { ..*self };
        if ahead.take("CREATE") {
            ahead.modifiers();
            return ahead.is("TABLE");
        }
        ahead.is_write() || ahead.is("TRUNCATE") || ahead.with_before_change().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explained_write_is_parsed_as_if_it_stood_alone() {
        for write in [
            "INSERT INTO t VALUES (1) ON CONFLICT DO UPDATE SET a = 2 RETURNING a",
            "WITH w AS (SELECT 1) INSERT INTO t FROM w",
            "UPDATE t SET a = 1 WHERE b",
            "WITH w AS (SELECT 1) DELETE FROM t USING w",
            "MERGE INTO t USING s ON t.a = s.a WHEN MATCHED THEN DELETE",
            "TRUNCATE t, u",
            "CREATE OR REPLACE TEMP TABLE t AS FROM s",
        ] {
            for (prefix, runs) in [("EXPLAIN ", false), ("/* é */ explain (ANALYZE, COSTS off)\n", true)] {
                let sql = format!("{prefix}{write};");
                let (parsed, alone) = (classify(&sql).unwrap(), " ".repeat(prefix.len()) + write);
                let ParsedStatement::ExplainWrite(head) = &parsed else { panic!("{sql}") };
                assert_eq!((head.runs(), &head.sql), (runs, &alone));
                assert_eq!(*head.write, classify(&alone).unwrap());
                assert_eq!(parsed.executed() == &*head.write, runs);
                assert_eq!(explained_write_offset(&sql), Some(prefix.len()));
            }
        }
    }

    #[test]
    fn other_statements_have_no_explained_write() {
        for sql in ["", "EXPLAIN", "DELETE FROM t", "EXPLAIN WITH w AS (FROM t) FROM w", "EXPLAIN CREATE FUNCTION f()"]
        {
            assert_eq!(explained_write_offset(sql), None, "{sql}");
        }
    }

    #[test]
    fn only_a_write_that_runs_waits_for_its_table() {
        for (prefix, waits) in [("EXPLAIN", false), ("EXPLAIN ANALYZE", true)] {
            assert_eq!(classify(&format!("{prefix} DELETE FROM t")).unwrap().written_table().is_some(), waits);
            assert_eq!(classify(&format!("{prefix} TRUNCATE t")).unwrap().locked_table().is_some(), waits);
        }
    }
}
