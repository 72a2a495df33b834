//! The query that finds the rows of an UPDATE, a DELETE or a MERGE.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_duckdb::Scratch;
use raftduck_model::Table;
use raftduck_model::access::{AccessError, Privileges, RowTest};
use raftduck_model::catalog::Target;
use raftduck_model::ident::quote;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_query::policies::violation;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::{Execution, Snapshot, StatementError, StatementRequest, hidden_columns};
use raftduck_sql::token::{Token, tokens};
use raftduck_sql::{Change, Columns, Tree, compared_columns, is_by_row, not_a_row_value};
use raftduck_wire::http::{Consistency, Partial};

use crate::computed::Evaluator;
use crate::dml::assignments::{NewValue, push_row};
use crate::dml::found::FoundRows;
use crate::dml::joined;
use crate::dml::permit::Permit;
use crate::dml::replace::take;
use crate::dml::returning::Returning;

/// The action of a MERGE for a row that policies protect.
const DENIED: &str = "DENIED";

pub struct Search<'a> {
    pub work: Execution<'a>,
    pub head: &'a Change,
    pub table: Arc<Table>,
    /// The table with its hidden columns.
    pub exposed: Table,
    /// The cluster with the tables that the statement names, and with `exposed`.
    pub view: Arc<ClusterView>,
    pub permit: Permit,
}

pub struct Analysis {
    /// Whether the statement decides about each row independently.
    pub is_by_row: bool,
    /// Whether it names its table in another place too.
    pub reads_itself: bool,
    /// See [`compared_columns`].
    pub compared: Option<Vec<String>>,
}

/// Refuses a client's statement that names a hidden column.
pub fn check_names(sql: &str) -> Result<(), StatementError> {
    let is_hidden = |name: &String| HIDDEN_COLUMNS.iter().any(|hidden| hidden.eq_ignore_ascii_case(name));
    match tokens(sql).iter().filter_map(Token::name).find(is_hidden) {
        Some(name) => Err(StatementError::statement(format!("there is no column {name}"))),
        None => Ok(()),
    }
}

impl<'a> Search<'a> {
    pub fn new(work: Execution<'a>, head: &'a Change, view: &ClusterView, table: &Arc<Table>) -> Self {
        let (view, exposed) = hidden_columns::expose(view, table);
        Self { work, head, table: table.clone(), exposed, view: Arc::new(view), permit: Permit::default() }
    }

    pub fn deletes(&self) -> bool {
        self.head.set.is_none() && self.head.merge.is_none()
    }

    /// Whether the statement may give other values to one of these columns.
    fn may_set(&self, positions: &[usize]) -> bool {
        let mut set = self.head.set.iter().flatten().filter_map(|(name, _)| self.table.column(name));
        let is_generated = |at: &usize| self.table.columns.get(*at).is_some_and(|column| column.generated.is_some());
        self.head.merge.is_some()
            || set.any(|(position, _)| positions.contains(&position))
            || self.head.set.is_some() && positions.iter().any(is_generated)
    }

    /// Whether the new rows have the primary keys of those that they replace.
    pub fn keeps_keys(&self) -> bool {
        !self.may_set(&self.table.primary_key_positions())
    }

    /// Whether it may change a primary key or another unique one.
    pub(super) fn may_set_keys(&self) -> bool {
        !self.keeps_keys() || self.table.unique_constraints().any(|key| self.may_set(&key.positions(&self.table)))
    }

    pub(crate) fn may_move_rows(&self) -> bool {
        self.may_set_keys() || self.may_set(self.table.key().as_slice())
    }

    /// Whether it may delete rows without their ids. `keeps_progress` says that its writes stay after a conflict.
    pub(crate) fn may_delete_spans(&self, keeps_progress: bool) -> bool {
        // A span would include the rows that policies hide.
        keeps_progress && self.deletes() && !self.permit.is_restricted() && self.work.asked.snapshot == Snapshot::Newest
    }

    pub async fn returning(&self) -> Result<Returning, StatementError> {
        Returning::of_change(self.work, &self.table, self.head).await
    }

    /// Reads the query's result, and computes the defaults and generated values of the new rows.
    pub fn complete(&self, found: Vec<RecordBatch>) -> BoxFuture<'_, Result<FoundRows, StatementError>> {
        Box::pin(async move {
            let mut found = FoundRows::read(found, &self.table).await?;
            found.values = Evaluator::new(self.work, &self.table).complete(found.values).await?;
            if self.permit.is_restricted() && !self.deletes() {
                Box::pin(self.check_policies(&found)).await?;
            }
            Ok(found)
        })
    }

    async fn check_policies(&self, found: &FoundRows) -> Result<(), StatementError> {
        let action = |row: u32| found.actions.as_ref().map_or("UPDATE", |all| all.value(row as usize));
        let rows_of =
            |wanted| take(&found.values, (0..found.values.num_rows() as u32).filter(|row| action(*row) == wanted));
        AccessError::unless(rows_of(DENIED)?.num_rows() == 0, || violation(&self.table.qualified_name(), "stored"))?;
        let inserted = if self.head.returning.is_empty() {
            vec![RowTest::Check(Privileges::INSERT)]
        } else {
            self.permit.inserted()
        };
        self.work.check_rows(&self.table, &rows_of("INSERT")?, &inserted).await?;
        self.work
            .check_rows(&self.table, &rows_of("UPDATE")?, &self.permit.tests(RowTest::Check(Privileges::UPDATE)))
            .await
    }

    /// A MERGE matches the rows that it may see, and fails for those that it may not change.
    fn guard(&self) -> Target {
        let [update, delete] = [Privileges::UPDATE, Privileges::DELETE].map(RowTest::Using);
        let (tests, flags) = match self.head.merge {
            Some(_) => (vec![RowTest::SELECT], vec![("may UPDATE", update), ("may DELETE", delete)]),
            None => (self.permit.tests(if self.deletes() { delete } else { update }), Vec::new()),
        };
        Target { table: self.table.qualified_name(), stand_in: self.exposed.qualified_name(), tests, flags }
    }

    /// The SQL for a MERGE's action on a stored row, which is UPDATE or DELETE.
    pub(super) fn permitted(&self, alias: &str, action: &str) -> String {
        match self.permit.is_restricted() {
            true => format!("CASE WHEN {alias}.\"may {action}\" THEN '{action}' ELSE '{DENIED}' END"),
            false => format!("'{action}'"),
        }
    }

    /// The cluster's current state, but with the table definitions and the catalog version that the statement knows.
    /// Facts about a query are cached by its text and this version. With an older definition under a newer version,
    /// later statements with the same text would be planned for the old table, and stores would refuse them.
    pub fn view_now(&self) -> Arc<ClusterView> {
        let (now, known) = (self.work.control.view(), &self.view.meta);
        let mut meta = now.meta.with_tables(|_| false);
        meta.catalog.clone_from(&known.catalog);
        meta.catalog_version = known.catalog_version;
        Arc::new(ClusterView { meta: Arc::new(meta), ..ClusterView::clone(&now) })
    }

    /// Checks the statement.
    pub fn analyse(&self) -> BoxFuture<'_, Result<Analysis, StatementError>> {
        Box::pin(async move {
            let sql = self.query(None, false).await?;
            let asked = self.request_for(&sql, None);
            let query = Execution { asked: &asked, ..self.work }.prepare(&sql.text, &self.view.meta).await;
            let query = query.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)))?;
            if !query.facts.tables.contains_key(&self.exposed.id) {
                // It could supply the ids of any rows.
                return Err(StatementError::statement(format!("the name {:?} is reserved", self.exposed.name)));
            }
            let reads_itself = query.reads(self.table.id);
            if self.head.merge.is_some() {
                return Ok(Analysis { is_by_row: false, reads_itself, compared: None });
            }
            if query.facts.tables.get(&self.exposed.id) == Some(&Columns::All) {
                let what = format!("the whole row {:?} as one value in UPDATE and DELETE", self.head.alias);
                return Err(StatementError::refused(format!("{what} is not supported"), "name its columns"));
            }
            let exposed = self.exposed.clone();
            let judge = move |scratch: &Scratch| -> Result<Analysis, StatementError> {
                let tree = Tree::parse(&scratch.parse(&query.sql)?)?;
                not_a_row_value(&tree).map_or(Ok(()), |what| Err(StatementError::statement(what)))?;
                let compared = compared_columns(&tree, &exposed).map(|it| it.into_iter().map(str::to_owned).collect());
                Ok(Analysis { is_by_row: is_by_row(&tree, &exposed), reads_itself, compared })
            };
            self.work.scratch(judge).await?
        })
    }

    /// The query for the rows' ids, and for their values unless they are only deleted. `only` is a further condition
    /// for an UPDATE or a DELETE. With `has_keys`, its last column is a hash of the stored primary key.
    pub fn query(&self, only: Option<String>, has_keys: bool) -> BoxFuture<'_, Result<SplicedSql, StatementError>> {
        Box::pin(async move {
            let (head, statement, alias) = (self.head, &self.work.asked.sql, quote(&self.head.alias));
            if let Some(merge) = &head.merge {
                return Box::pin(self.merge_query(merge)).await;
            }
            let names = HIDDEN_COLUMNS.map(|column| format!("{alias}.{column}")).join(", ");
            let mut sql = self.with_clause();
            sql.push("SELECT ");
            if head.others.is_some() {
                // A row that matches several rows of another table is changed once.
                sql.push(&format!("DISTINCT ON ({names}) "));
            }
            sql.push(&names);
            if head.set.is_some() || !head.returning.is_empty() {
                let set = NewValue::assigned(&self.table, head.set.as_deref().unwrap_or_default(), statement)?;
                push_row(&mut sql, self.work.asked, &self.table, &head.alias, &set);
            }
            self.push_joined(&mut sql, true);
            if has_keys {
                sql.push(&format!(", {} AS \"key hash\"", self.key_hash()));
            }
            sql.push(" FROM ");
            if let Some(others) = &head.others {
                // These come before the table itself. After it, they could refer to its columns, which DuckDB does not
                // allow in these statements.
                sql.push_user(statement, others).push("\n, ");
            }
            sql.push(&format!("{} AS {alias}", quote(&self.exposed.name)));
            match (&head.filter, only) {
                (None, None) => {}
                (None, Some(only)) => _ = sql.push(&format!("\nWHERE {only}")),
                (Some(filter), None) => _ = sql.push("\nWHERE ").push_user(statement, filter),
                (Some(filter), Some(only)) => {
                    _ = sql.push(&format!("\nWHERE {only} AND (")).push_user(statement, filter).push("\n)")
                }
            }
            Ok(sql)
        })
    }

    /// Adds the items for what RETURNING needs of the other tables.
    pub(super) fn push_joined(&self, sql: &mut SplicedSql, has_match: bool) {
        for (place, (_, value)) in joined::structs(&self.work.asked.sql, self.head, &self.table).iter().enumerate() {
            sql.push(&format!(", {} AS \"joined {place}\"", if has_match { value } else { "NULL" }));
        }
    }

    fn key_hash(&self) -> String {
        let key = self.table.primary_key_positions().into_iter().filter_map(|at| self.table.columns.get(at));
        let key: Vec<_> = key.map(|column| format!("{}.{}", quote(&self.head.alias), quote(&column.name))).collect();
        format!("hash({})", key.join(", "))
    }

    /// A query with a row for each of these hashes that a stored primary key has.
    pub(super) fn query_of_keys(&self, hashes: &[u64]) -> SplicedSql {
        let (table, alias, hash) = (quote(&self.exposed.name), quote(&self.head.alias), self.key_hash());
        let hashes: Vec<_> = hashes.iter().map(u64::to_string).collect();
        let mut sql = SplicedSql::numbering(&self.work.asked.sql);
        sql.push(&format!("SELECT {hash} AS hash FROM {table} AS {alias} WHERE {hash} IN ({})", hashes.join(", ")));
        sql
    }

    pub(crate) fn with_clause(&self) -> SplicedSql {
        let mut sql = SplicedSql::numbering(&self.work.asked.sql);
        if let Some(with) = &self.head.with {
            sql.push_user(&self.work.asked.sql, with).push("\n");
        }
        sql
    }

    /// The request for a query, without the parameters that only RETURNING uses.
    pub fn request_for(&self, sql: &SplicedSql, max_rows: Option<u64>) -> StatementRequest {
        let mut asked =
            if self.head.returning.is_empty() { self.work.asked.clone() } else { self.work.asked.for_part(&sql.text) };
        asked.call.target = self.permit.is_restricted().then(|| Arc::new(self.guard()));
        StatementRequest { consistency: Consistency::Linearizable, partial: Partial::Deny, max_rows, ..asked }
    }
}
