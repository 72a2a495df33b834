//! A statement that was parsed once, and can be described and run any number of times.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftduck_request::caller::Role;
use raftduck_request::problem::Problem;
use raftduck_request::settings;
use raftduck_sql::expression::select_of_sequences;
use raftduck_sql::head::{TableLocks, take_locking_clauses};
use raftduck_sql::session::SessionStatement;
use raftduck_sql::token::{self, scan};
use raftduck_sql::{HeadError, ParsedStatement, classify};

use crate::{StatementError, required_role};

#[derive(Clone, Debug)]
pub struct Statement {
    sql: Arc<str>,
    original: Option<Arc<str>>,
    pub kind: StatementKind,
    tag: Arc<str>,
    /// What its clauses such as FOR UPDATE lock. Its text has blanks in their place.
    pub locks: TableLocks,
}

#[derive(Clone, Debug)]
pub enum StatementKind {
    Session(SessionStatement),
    Database(Arc<ParsedStatement>),
}

impl Statement {
    pub fn parse(sql: &str) -> Result<Self, Problem> {
        let is_of_catalog = |statement: &SessionStatement| matches!(statement, SessionStatement::Show(Some(name)) if settings::canonical_name(name).is_none());
        let (sql, mut locks) = take_locking_clauses(sql).map_err(refusal)?;
        let sql = &*sql;
        let of_session = SessionStatement::parse(sql).map_err(refusal)?;
        let (tag, kind) = match of_session.filter(|statement| !is_of_catalog(statement)) {
            Some(statement) => (statement.tag().into(), StatementKind::Session(statement)),
            None => {
                let head = classify(sql).map_err(refusal)?;
                if only_plans_write(&head) {
                    locks = TableLocks::default();
                }
                (tag(sql, &head), StatementKind::Database(head.into()))
            }
        };
        Ok(Self { sql: sql.into(), original: None, kind, tag, locks })
    }

    pub fn sql(&self) -> &str {
        &self.sql
    }

    pub fn translated_from(self, original: Arc<str>) -> Self {
        Self { original: Some(original), ..self }
    }

    /// What the user wrote.
    pub fn original(&self) -> &str {
        self.original.as_ref().unwrap_or(&self.sql)
    }

    /// The kind of statement, such as `SELECT` or `CREATE TABLE`.
    pub fn tag(&self) -> &str {
        &self.tag
    }

    /// The same for the rows that it returns. Those of an EXPLAIN ANALYZE are not the ones that it has written.
    pub fn result_tag(&self) -> &str {
        let is_plan = matches!(self.head().map(Arc::as_ref), Some(ParsedStatement::ExplainWrite(_)));
        if is_plan { "SELECT" } else { self.tag() }
    }

    pub fn head(&self) -> Option<&Arc<ParsedStatement>> {
        if let StatementKind::Database(head) = &self.kind { Some(head) } else { None }
    }

    /// A statement that may be about a temporary object is checked again once its names are resolved.
    pub fn required_role(&self) -> Role {
        if let StatementKind::Session(SessionStatement::Source { .. }) = self.kind {
            return Role::Admin;
        }
        self.head()
            .map_or(Role::Read, |head| if head.may_define_temporary() { Role::Write } else { required_role(head) })
    }

    pub fn is_read_only(&self) -> bool {
        self.required_role() == Role::Read || self.head().is_some_and(|head| only_plans_write(head))
    }

    /// Whether it returns rows and changes nothing.
    pub fn is_query(&self) -> bool {
        self.is_read_only() && self.returns_rows() && !self.advances_sequences()
    }

    /// Such a SELECT needs the rights of a write. Otherwise it runs as a query, since no ROLLBACK has to undo it.
    pub fn advances_sequences(&self) -> bool {
        let head = self.head().map(Arc::as_ref);
        matches!(head, Some(ParsedStatement::Select { text, explain: None }) if select_of_sequences(text).is_some())
    }

    pub fn returns_rows(&self) -> bool {
        match &self.kind {
            StatementKind::Session(statement) => {
                matches!(statement, SessionStatement::Show(_) | SessionStatement::ShowTransaction(_))
            }
            StatementKind::Database(head) => returns_rows(head),
        }
    }

    /// Whether it only adds the rows that it lists, so that a transaction can hold them.
    pub fn is_plain_insert(&self) -> bool {
        self.head()
            .is_some_and(|head| matches!(&**head, ParsedStatement::InsertValues(insert) if insert.conflict.is_none()))
    }

    /// The numbers, or names in lower case, of its parameters.
    pub fn parameters(&self) -> BTreeSet<String> {
        parameters_in(&self.sql)
    }

    /// The highest number of a parameter.
    pub fn parameter_count(&self) -> usize {
        self.parameters().iter().filter_map(|name| name.parse::<u16>().ok()).max().unwrap_or(0).into()
    }
}

/// Such an EXPLAIN needs the rights of its write, but runs like a query.
fn only_plans_write(head: &ParsedStatement) -> bool {
    matches!(head, ParsedStatement::ExplainWrite(explained) if !explained.runs())
}

fn returns_rows(head: &ParsedStatement) -> bool {
    match head {
        ParsedStatement::ExplainWrite(_) => true,
        ParsedStatement::InsertValues(insert) | ParsedStatement::InsertSelect(insert) => !insert.returning.is_empty(),
        ParsedStatement::Change(change) => !change.returning.is_empty(),
        ParsedStatement::Access(statement) => statement.returns_rows(),
        ParsedStatement::WithWrites(with) => returns_rows(&with.main),
        _ => required_role(head) == Role::Read,
    }
}

fn refusal(error: HeadError) -> Problem {
    let is_syntax = matches!(error, HeadError::Syntax { .. });
    let problem = Problem::from(StatementError::from(error));
    if is_syntax { problem.with_sqlstate("42601") } else { problem }
}

pub(crate) fn parameters_in(sql: &str) -> BTreeSet<String> {
    let mut unnamed = 1_usize..;
    let parameters = scan(sql).filter(|token| token.kind == token::Kind::Parameter);
    let names = parameters.filter_map(|token| match token.text.get(1..)? {
        "" => unnamed.next().map(|number| number.to_string()),
        name => Some(name.to_ascii_lowercase()),
    });
    names.collect()
}

fn tag(sql: &str, head: &ParsedStatement) -> Arc<str> {
    const MODIFIERS: [&str; 7] = ["OR", "REPLACE", "TEMP", "TEMPORARY", "LOCAL", "UNLOGGED", "UNIQUE"];
    let words = scan(sql).filter(|token| token.kind == token::Kind::Word).map(|word| word.text.to_ascii_uppercase());
    let mut words = words.filter(|word| !MODIFIERS.contains(&word.as_str()));
    let first = words.next().unwrap_or_default();
    let mut kind = || words.next().unwrap_or_default().replace("MATERIALIZED", "MATERIALIZED VIEW");
    match (head, first.as_str()) {
        (ParsedStatement::Access(statement), _) if statement.tag != "ALTER" => statement.tag.into(),
        (ParsedStatement::WithWrites(with), _) => tag(sql, &with.main),
        // The logs have to show what it does.
        (ParsedStatement::ExplainWrite(explained), _) if explained.runs() => tag(&explained.sql, &explained.write),
        _ if required_role(head) == Role::Read || only_plans_write(head) => "SELECT".into(),
        (_, "CREATE" | "DROP" | "ALTER" | "UNDROP" | "REFRESH") => format!("{first} {}", kind()).into(),
        (_, "TRUNCATE") => "TRUNCATE TABLE".into(),
        (ParsedStatement::InsertValues(_) | ParsedStatement::InsertSelect(_), _) => "INSERT".into(),
        (ParsedStatement::Change(change), "WITH") => change.tag().into(),
        _ => first.into(),
    }
}
