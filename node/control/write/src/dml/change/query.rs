//! The query that finds the rows of an UPDATE, a DELETE or a MERGE.

use raftduck_engine::Scratch;
use raftduck_model::ident::quote;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::{Columns, Tree, is_by_row, not_a_row_value};

use super::RowChange;
use crate::dml::assignments::{NewValue, push_row};

impl RowChange<'_> {
    /// Checks the statement, and finds out in which ways it may search again.
    pub(super) async fn analyse(&mut self) -> Result<(), StatementError> {
        let sql = self.query(None).await?;
        let asked = self.request_for(&sql);
        let query = Execution { asked: &asked, ..self.work }.prepare(&sql.text, &self.view.meta).await;
        let query = query.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)))?;
        let reads_itself = query.reads(self.table.id);
        if let Some(merge) = &self.head.merge {
            self.by_partition = !reads_itself && self.merges_by_partition(merge).await?;
            return Ok(());
        }
        if query.facts.tables.get(&self.exposed.id) == Some(&Columns::All) {
            let what = format!("the whole row {:?} as one value in UPDATE and DELETE", self.head.alias);
            return Err(StatementError::refused(format!("{what} is not supported"), "name its columns"));
        }
        let exposed = self.exposed.clone();
        let judge = move |scratch: &Scratch| -> Result<bool, StatementError> {
            let tree = Tree::parse(&scratch.parse(&query.sql)?)?;
            match not_a_row_value(&tree) {
                Some(what) => Err(StatementError::statement(what)),
                None => Ok(is_by_row(&tree, &exposed)),
            }
        };
        self.by_row = self.work.scratch(judge).await??;
        (self.by_partition, self.is_resumable) = (self.by_row, !reads_itself);
        Ok(())
    }

    /// The query for the rows' ids, and for their values unless they are only deleted. `only` is a further condition
    /// for an UPDATE or a DELETE.
    pub(super) async fn query(&self, only: Option<String>) -> Result<SplicedSql, StatementError> {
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
    }

    pub(super) fn with_clause(&self) -> SplicedSql {
        let mut sql = SplicedSql::numbering(&self.work.asked.sql);
        if let Some(with) = &self.head.with {
            sql.push_user(&self.work.asked.sql, with).push("\n");
        }
        sql
    }

    /// The request without the parameters that only RETURNING uses.
    pub(super) fn request_for(&self, sql: &SplicedSql) -> StatementRequest {
        if self.head.returning.is_empty() { self.work.asked.clone() } else { self.work.asked.for_part(&sql.text) }
    }
}
