//! Recognises statements by their first words. DuckDB can serialise only SELECT, so other statements are parsed here.

use std::ops::Range;

use raftduck_model::catalog::{Domain, ObjectName};
use raftduck_model::limits::STATEMENT_BYTES;
use raftduck_model::table_options::OptionChanges;

use crate::token::{Kind, Token, tokens};

mod access;
mod alter;
mod catalog;
mod change;
mod compound;
mod conflict;
mod constraint;
mod copy;
mod create;
mod create_object;
mod definition;
mod drop;
mod explain;
mod insert;
mod locking;
mod materialized;
mod merge;
mod options;
mod parse;
pub(crate) mod parser;
mod sequence;
mod show;
mod target;
mod timescale;
mod types;
mod with;

pub use conflict::{Conflict, ConflictAction};
pub use copy::{CopyStatement, Files};
pub use explain::{Explain, ExplainWrite, explained_write_offset};
pub use materialized::{CreateMaterializedView, RefreshOption};
pub use merge::{Match, Merge, MergeAction, MergeClause, MergeValues};

pub use access::{AccessStatement, AccessStep, CURRENT_USER, Objects, PolicyChange};
pub use alter::{AlterAction, AlterTable, Alteration};
pub use catalog::{CatalogStatement, Commented, Existing, NewLabel};
pub use compound::WithWrites;
pub use constraint::{ClauseKind, ConstraintClause};
pub use definition::{ColumnDefinition, Like, TableDefinition};
pub use locking::{TableLocks, take_locking_clauses, with_row_ids};
pub use sequence::{Identity, SequenceOptions};

/// The maximum number of words, numbers, strings and symbols in one SQL statement. DuckDB's parser needs up to 10 µs
/// and 5 KB for each, and cannot be interrupted.
pub(crate) const STATEMENT_TOKENS: usize = 100_000;
/// The maximum nesting depth of brackets in one SQL statement.
pub(crate) const STATEMENT_BRACKETS: usize = 64;

/// A supported statement, split into its parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParsedStatement {
    /// A query: SELECT, WITH, VALUES, FROM, TABLE, PIVOT or UNPIVOT.
    Select {
        /// The query's text for DuckDB to parse, without EXPLAIN and without the semicolon.
        text: String,
        /// What to return instead of the query's rows.
        explain: Option<Explain>,
    },
    ShowTables {
        /// None for the schemas of the search path.
        schema: Option<String>,
    },
    Describe {
        table: ObjectName,
        /// SHOW CREATE TABLE.
        as_sql: bool,
    },
    CreateTable(CreateTable),
    Catalog(CatalogStatement),
    Access(AccessStatement),
    CreateMaterializedView(CreateMaterializedView),
    /// REFRESH MATERIALIZED VIEW.
    Refresh {
        name: ObjectName,
    },
    CreateSequence {
        name: ObjectName,
        sequence: raftduck_model::catalog::Sequence,
        existing: Existing,
    },
    CreateType {
        domain: Option<Domain>,
        name: ObjectName,
        sql: String,
        existing: Existing,
    },
    AlterTable(AlterTable),
    /// ALTER TABLE … SET (…) and RESET (…).
    AlterOptions {
        table: ObjectName,
        if_exists: bool,
        changes: OptionChanges,
    },
    CreateTableAs(CreateTable),
    InsertSelect(Insert),
    /// UPDATE, DELETE, TRUNCATE and MERGE.
    Change(Change),
    InsertValues(Insert),
    Copy(CopyStatement),
    WithWrites(WithWrites),
    ExplainWrite(ExplainWrite),
    /// A TRUNCATE that is more than one [`Change`].
    Truncate {
        tables: Vec<ObjectName>,
        restarts_identity: bool,
    },
}

/// How a new table's rows are distributed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Placement {
    /// The statement does not specify it.
    Unsaid,
    /// PARTITIONED BY: by the value of this column.
    By(String),
    /// WITH (replicated): every store has all rows.
    Everywhere,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTable {
    /// The text that defines the columns. That is the query after AS, or else the statement without PARTITIONED BY,
    /// WITH, IF NOT EXISTS and a schema, which is run in a temporary DuckDB.
    pub sql: String,
    pub name: ObjectName,
    pub existing: Existing,
    /// The names in `CREATE TABLE t (a, b) AS …`.
    pub aliases: Vec<String>,
    /// How the table's rows are distributed.
    pub placement: Placement,
    pub options: OptionChanges,
    /// ON COMMIT DROP.
    pub ends_with_transaction: bool,
}

impl CreateTable {
    pub fn names_other_tables(&self) -> bool {
        tokens(&self.sql).iter().any(|token| token.is_word("LIKE") || token.is_word("REFERENCES"))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Insert {
    pub table: ObjectName,
    /// The name by which the statement refers to the table.
    pub alias: String,
    /// The listed columns. None if the statement has no list of columns.
    pub columns: Option<Vec<String>>,
    /// BY NAME: each column of the query is written to the table's column of the same name.
    pub by_name: bool,
    /// OVERRIDING SYSTEM VALUE.
    pub overrides_identity: bool,
    /// The query with the statement's WITH clause, or everything from VALUES on, which DuckDB parses as a query too.
    pub rows: String,
    pub conflict: Option<Conflict>,
    /// The items after RETURNING.
    pub returning: Vec<Range<usize>>,
}

impl Insert {
    /// Whether it has neither a conflict clause nor RETURNING.
    pub fn is_plain(&self) -> bool {
        self.conflict.is_none() && self.returning.is_empty()
    }
}

/// A column that gets a new value, and the expression for it.
pub type Assignment = (String, Range<usize>);

/// The parts of an UPDATE, DELETE, TRUNCATE or MERGE. Ranges are byte offsets in the statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub table: ObjectName,
    /// The name by which the statement refers to the table.
    pub alias: String,
    /// The WITH clause before the statement.
    pub with: Option<Range<usize>>,
    /// The table with its alias, as it would be written in a FROM clause.
    pub target: Range<usize>,
    /// The tables to join with, after USING or FROM.
    pub others: Option<Range<usize>>,
    /// The columns that UPDATE sets, and the expressions for them. None for other statements.
    pub set: Option<Vec<Assignment>>,
    /// The condition after WHERE.
    pub filter: Option<Range<usize>>,
    pub merge: Option<Box<Merge>>,
    pub is_truncate: bool,
    /// The items after RETURNING.
    pub returning: Vec<Range<usize>>,
}

impl Change {
    /// The statement's name. TRUNCATE counts as DELETE.
    pub fn tag(&self) -> &'static str {
        match (&self.merge, &self.set) {
            (Some(_), _) => "MERGE",
            (None, Some(_)) => "UPDATE",
            (None, None) => "DELETE",
        }
    }
}

/// Why a statement is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HeadError {
    /// The statement contains only spaces and comments.
    #[error("the statement is empty")]
    Empty,
    #[error("a statement has at most {STATEMENT_BYTES} bytes, this one has {0}: send rows to /v1/tables/<table>/rows")]
    TooLong(usize),
    #[error(
        "a statement has at most {STATEMENT_TOKENS} words and signs, this one has {0}: send rows to \
         /v1/tables/<table>/rows, and join with a table instead of a long list"
    )]
    TooMany(usize),
    /// Brackets nest deeper than [`STATEMENT_BRACKETS`]. Contains the offset of the first excess bracket.
    #[error(
        "at byte {0}: brackets nest at most {STATEMENT_BRACKETS} deep: move parts of the statement into WITH clauses"
    )]
    TooDeep(usize),
    /// The text contains several statements. Contains the offset of the second one.
    #[error("at byte {0}: one statement at a time")]
    Several(usize),
    #[error("at byte {offset}: {expected} expected")]
    Syntax { offset: usize, expected: &'static str },
    /// An unsupported kind of statement or clause.
    #[error("{what} is not supported: {advice}")]
    Refused {
        /// The statement or clause.
        what: String,
        /// What to do instead.
        advice: &'static str,
        offset: usize,
    },
}

impl HeadError {
    /// The position of the error in the statement, in bytes, if it has one.
    pub fn offset(&self) -> Option<usize> {
        match self {
            Self::Empty | Self::TooLong(_) | Self::TooMany(_) => None,
            Self::TooDeep(offset) | Self::Several(offset) => Some(*offset),
            Self::Syntax { offset, .. } | Self::Refused { offset, .. } => Some(*offset),
        }
    }
}

/// Recognises a statement and splits it into its parts, or returns why it is refused.
pub fn classify(sql: &str) -> Result<ParsedStatement, HeadError> {
    if sql.len() > STATEMENT_BYTES {
        return Err(HeadError::TooLong(sql.len()));
    }
    let all = tokens(sql);
    if let Some(bad) = all.iter().find(|token| token.kind == Kind::Unclosed || token.text.contains('\0')) {
        let quoted = ["\"\"", "``"].iter().find_map(|quotes| bad.text.strip_prefix(quotes));
        // With a third quote, this would be a name that begins with a quote.
        let expected = if quoted.is_some_and(|rest| !rest.starts_with(['"', '`'])) {
            "a name between these quotes"
        } else {
            "the end of a quote or comment that begins here"
        };
        return Err(HeadError::Syntax { offset: bad.offset, expected });
    }
    let tokens: Vec<Token<'_>> = all.into_iter().filter(|token| token.kind != Kind::Blank).collect();
    check_limits(&tokens)?;
    let end = tokens.iter().position(|token| token.is_symbol(';')).unwrap_or(tokens.len());
    if let Some(second) = tokens.iter().skip(end).find(|token| !token.is_symbol(';')) {
        return Err(HeadError::Several(second.offset));
    }
    let text = sql.get(..tokens.get(end).map_or(sql.len(), |semicolon| semicolon.offset)).unwrap_or(sql);
    parser::Parser { text, tokens: tokens.get(..end).unwrap_or_default(), at: 0 }.statement()
}

/// Checks the limits that protect recursive parsers.
fn check_limits(tokens: &[Token<'_>]) -> Result<(), HeadError> {
    if tokens.len() > STATEMENT_TOKENS {
        return Err(HeadError::TooMany(tokens.len()));
    }
    let mut depth = 0_usize;
    for token in tokens {
        if token.opens() {
            depth += 1;
        } else if token.closes() {
            depth = depth.saturating_sub(1);
        }
        if depth > STATEMENT_BRACKETS {
            return Err(HeadError::TooDeep(token.offset));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
