//! Checks the privileges of a statement that writes, and says which policies its rows have to pass, by PostgreSQL's rules.

use std::ops::Range;
use std::sync::Arc;

use raftduck_cluster::catalog::CatalogStaleness;
use raftduck_model::access::{AccessError, Privileges, RowTest, Securable};
use raftduck_model::catalog::ObjectKind;
use raftduck_model::ident::quote;
use raftduck_model::{Column, ColumnType, OnConflict, Table};
use raftduck_query::names::with_named_tables;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::ship::local::stand_in;
use raftduck_query::{Execution, StatementError};
use raftduck_request::problem::Problem;
use raftduck_sql::head::{Assignment, ConflictAction, MergeAction, MergeValues};
use raftduck_sql::{Change, Columns, Insert};

pub(crate) const ALL_TESTS: [RowTest; 5] = [
    RowTest::SELECT,
    RowTest::Check(Privileges::INSERT),
    RowTest::Using(Privileges::UPDATE),
    RowTest::Check(Privileges::UPDATE),
    RowTest::Using(Privileges::DELETE),
];

/// Its default is for the cluster's own writes, and for callers to whom no policy applies.
#[derive(Clone, Copy, Default)]
pub struct Permit {
    is_restricted: bool,
    /// Whether the statement reads the table's columns. Its rows then have to pass the policies for SELECT too.
    reads: bool,
}

impl Permit {
    pub fn is_restricted(self) -> bool {
        self.is_restricted
    }

    pub(crate) fn tests(self, own: RowTest) -> Vec<RowTest> {
        [own].into_iter().chain(self.reads.then_some(RowTest::SELECT)).filter(|_| self.is_restricted).collect()
    }

    pub fn inserted(self) -> Vec<RowTest> {
        self.tests(RowTest::Check(Privileges::INSERT))
    }

    /// For rows of a file, which has these columns or any. Partitions replace rows unseen, so no policy could hold then.
    pub fn of_load(
        work: Execution<'_>,
        table: &Table,
        columns: Option<&[String]>,
        on_conflict: OnConflict,
    ) -> Result<Self, StatementError> {
        let (check, name) = (Check { work, table }, table.qualified_name());
        work.asked.call.authorize_change(&work.control.view().meta, ObjectKind::Table, &name, Privileges::NONE)?;
        check
            .columns(Privileges::INSERT, columns.map_or_else(|| check.all_columns(), |named| named.iter().collect()))?;
        if on_conflict == OnConflict::Replace {
            check.columns(Privileges::UPDATE, check.all_columns())?;
            let tests = [RowTest::Using, RowTest::Check].map(|test| test(Privileges::UPDATE));
            let advice = || format!("to replace rows of {name}, which has policies: use INSERT … ON CONFLICT");
            AccessError::unless(!work.is_restricted(table, &tests), advice)?;
        }
        Ok(Self { is_restricted: work.is_restricted(table, &[RowTest::Check(Privileges::INSERT)]), reads: false })
    }

    /// `key` has the positions of the columns that a conflict clause names.
    pub(crate) async fn of_insert(
        work: Execution<'_>,
        head: &Insert,
        table: &Table,
        positions: &[usize],
        key: &[usize],
    ) -> Result<Self, StatementError> {
        let (check, mut parts) = (Check { work, table }, head.returning.clone());
        let names =
            |positions: &[usize]| Vec::from_iter(positions.iter().filter_map(|at| Some(&table.columns.get(*at)?.name)));
        check.columns(Privileges::INSERT, names(positions))?;
        match head.conflict.as_ref().map(|conflict| &conflict.action) {
            None | Some(ConflictAction::Nothing) => {}
            Some(ConflictAction::Replace) => check.columns(Privileges::UPDATE, names(positions))?,
            Some(ConflictAction::Update { set, filter }) => {
                parts.extend(check.assignments(Privileges::UPDATE, set)?.into_iter().chain(filter.clone()));
            }
        }
        if !key.is_empty() {
            check.columns(Privileges::SELECT, names(key))?;
        }
        let permit = check.reading(&head.alias, parts, None).await?;
        Ok(Self { reads: permit.reads || !key.is_empty(), ..permit })
    }

    pub(crate) async fn of_change(work: Execution<'_>, head: &Change, table: &Table) -> Result<Self, StatementError> {
        let (check, mut parts) =
            (Check { work, table }, Vec::from_iter(head.returning.iter().chain(&head.filter).cloned()));
        match (&head.merge, &head.set) {
            _ if head.is_truncate => return check.columns(Privileges::TRUNCATE, Vec::new()).map(|()| Self::default()),
            (None, None) => check.columns(Privileges::DELETE, Vec::new())?,
            (None, Some(set)) => parts.extend(check.assignments(Privileges::UPDATE, set)?),
            (Some(merge), _) => {
                for clause in &merge.clauses {
                    parts.extend(check.merge_action(&clause.action)?.into_iter().chain(clause.condition.clone()));
                }
            }
        }
        check.reading(&head.alias, parts, Some(head)).await
    }
}

/// Whether the caller may read all of the table, and no policy applies.
pub(crate) fn sees_all(work: Execution<'_>, table: &Table) -> bool {
    let check = Check { work, table };
    check.columns(Privileges::SELECT, check.all_columns()).is_ok() && !work.is_restricted(table, &ALL_TESTS)
}

/// Takes the values out of an error about changed rows, unless the caller may read all of their columns.
pub(crate) fn without_hidden_values(work: Execution<'_>, table: &Table, error: StatementError) -> StatementError {
    let check = Check { work, table };
    if matches!(error.staleness(), CatalogStaleness::Certain)
        || check.columns(Privileges::SELECT, check.all_columns()).is_ok()
    {
        return error;
    }
    let problem = Problem::from(error);
    let (sqlstate, name) = (problem.sqlstate(), table.qualified_name());
    let detail = match sqlstate {
        "23505" => format!("a duplicate key violates a constraint of table {name}"),
        _ if table.has_expressions() && sqlstate.starts_with("22") => format!("a value does not fit table {name}"),
        _ => return StatementError::Final(problem),
    };
    StatementError::Final(
        Problem::new(problem.code(), detail)
            .with_sqlstate(sqlstate)
            .hint("the details need SELECT on all of its columns"),
    )
}

#[derive(Clone, Copy)]
struct Check<'a> {
    work: Execution<'a>,
    table: &'a Table,
}

impl<'a> Check<'a> {
    fn all_columns(self) -> Vec<&'a String> {
        self.table.columns.iter().map(|column| &column.name).collect()
    }

    /// A token that may write to a table has all privileges on its rows.
    fn columns(self, needed: Privileges, mut names: Vec<&String>) -> Result<(), StatementError> {
        let Some(acting) = &self.work.asked.call.bearer.acting else { return Ok(()) };
        let meta = self.work.control.view().meta.clone();
        let on = Securable::relation(&meta.tables.get(&self.table.id).unwrap_or(self.table).qualified_name());
        names.retain(|name| {
            needed == Privileges::SELECT || self.table.column(name).is_none_or(|(_, it)| it.generated.is_none())
        });
        Ok(meta.access.check_columns(&acting.rights, &on, needed, names)?)
    }

    /// Returns the values, like the next.
    fn assignments(self, needed: Privileges, set: &[Assignment]) -> Result<Vec<Range<usize>>, StatementError> {
        self.columns(needed, set.iter().map(|(name, _)| name).collect())?;
        Ok(set.iter().map(|(_, value)| value.clone()).collect())
    }

    fn merge_action(self, action: &MergeAction) -> Result<Vec<Range<usize>>, StatementError> {
        let (needed, values) = match action {
            MergeAction::Update(values) => (Privileges::UPDATE, values),
            MergeAction::Insert(values) => (Privileges::INSERT, values),
            MergeAction::Delete => return self.assignments(Privileges::DELETE, &[]),
            MergeAction::Nothing => return Ok(Vec::new()),
            MergeAction::Error(text) => return Ok(Vec::from_iter(text.clone())),
        };
        Ok(match values {
            MergeValues::Named(set) => self.assignments(needed, set)?,
            MergeValues::Listed(values) => self.columns(needed, self.all_columns()).map(|()| values.clone())?,
            MergeValues::SourceByName | MergeValues::SourceByPosition => {
                self.columns(needed, self.all_columns()).map(|()| Vec::new())?
            }
        })
    }

    /// Checks the columns that these expressions read. The statement's own queries have all columns, under names that
    /// this one does not know, so it also finds a statement that uses those.
    async fn reading(
        self,
        alias: &str,
        parts: Vec<Range<usize>>,
        change: Option<&Change>,
    ) -> Result<Permit, StatementError> {
        let Self { work, table } = self;
        let permit = Permit { is_restricted: work.is_restricted(table, &ALL_TESTS), reads: false };
        if parts.is_empty() && change.is_none() || sees_all(work, table) {
            return Ok(permit);
        }
        let probe = stand_in(table, &[Column::new("only for privileges", ColumnType::Boolean)]);
        let sql = probing_query(
            &work.asked.sql,
            &format!("{} AS {}", probe.qualified_name().sql(), quote(alias)),
            &parts,
            change,
        );
        let mut meta = with_named_tables(&work.control.view(), &work.asked.sql).meta;
        Arc::make_mut(&mut meta).catalog.tables.insert(probe.id, probe.clone());
        let parsed =
            Box::pin(work.parse(&sql.text, &meta)).await.map_err(|error| error.map_offset(|at| sql.user_offset(at)))?;
        let read = match parsed.columns_read(probe.id) {
            Some(Columns::Named(names)) if names.is_empty() => return Ok(permit),
            Some(Columns::Named(names)) => names.iter().collect(),
            Some(Columns::All) | None => self.all_columns(),
        };
        self.columns(Privileges::SELECT, read).map(|()| Permit { reads: true, ..permit })
    }
}

fn probing_query(statement: &str, table: &str, parts: &[Range<usize>], change: Option<&Change>) -> SplicedSql {
    let mut sql = SplicedSql::numbering(statement);
    if let Some(with) = change.and_then(|change| change.with.as_ref()) {
        sql.push_user(statement, with);
    }
    sql.push("\nSELECT 1");
    for part in parts
        .iter()
        .filter(|part| statement.get((*part).clone()).is_none_or(|text| !text.eq_ignore_ascii_case("DEFAULT")))
    {
        sql.push("\n, ").push_user(statement, part);
    }
    sql.push("\nFROM ");
    match change.map(|change| (&change.others, &change.merge)) {
        Some((Some(source), Some(merge))) => {
            sql.push_user(statement, source).push(&format!("\nJOIN {table} ")).push_user(statement, &merge.join)
        }
        Some((Some(others), None)) => sql.push_user(statement, others).push(&format!("\n, {table}")),
        _ => sql.push(table),
    };
    sql
}
