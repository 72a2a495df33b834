//! Checks rows that this gateway has against a table's policies, which may read other tables.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_model::Table;
use raftduck_model::access::{AccessError, RowTest, Securable};
use raftduck_model::catalog::{QualifiedName, Target};
use raftduck_wire::http::{Consistency, Partial};

use crate::gather::for_each_batch;
use crate::names::with_named_tables;
use crate::ship::local::local_table;
use crate::system_tables::GIVEN_ROWS;
use crate::{Execution, StatementError, StatementRequest};

impl<'a> Execution<'a> {
    /// Whether policies keep the caller from some rows in one of these tests.
    pub fn is_restricted(self, table: &Table, tests: &[RowTest]) -> bool {
        self.restricted_name(&self.control.view(), table, tests).is_some()
    }

    /// The table may have been renamed since the statement has found it.
    fn restricted_name(self, view: &ClusterView, table: &Table, tests: &[RowTest]) -> Option<QualifiedName> {
        let access = Some(&view.meta.access).filter(|access| !access.acls.is_empty())?;
        let name = view.meta.tables.get(&table.id).unwrap_or(table).qualified_name();
        access.condition(&self.asked.call.bearer.rights(), &Securable::relation(&name), tests).map(|_| name)
    }

    /// Fails unless all rows pass all tests.
    pub fn check_rows(
        self,
        table: &'a Table,
        rows: &'a RecordBatch,
        tests: &'a [RowTest],
    ) -> BoxFuture<'a, Result<(), StatementError>> {
        Box::pin(async move {
            let view = self.control.view();
            let Some(name) = self.restricted_name(&view, table, tests).filter(|_| rows.num_rows() > 0) else {
                return Ok(());
            };
            let given = Table { id: GIVEN_ROWS, ..local_table(&table.columns) };
            let target = Target {
                table: name.clone(),
                stand_in: given.qualified_name(),
                tests: tests.to_vec(),
                flags: Vec::new(),
            };
            let passed = self.count_passing(with_named_tables(&view, &name.sql()), given, target, rows.clone()).await?;
            let which = if tests.iter().any(|test| matches!(test, RowTest::Check(_))) { "new" } else { "stored" };
            Ok(AccessError::unless(passed == rows.num_rows(), || violation(&name, which))?)
        })
    }

    fn count_passing(
        self,
        mut view: ClusterView,
        given: Table,
        target: Target,
        rows: RecordBatch,
    ) -> BoxFuture<'a, Result<usize, StatementError>> {
        Box::pin(async move {
            // No `count`, since the session may have a macro of that name.
            let sql = format!("SELECT true FROM {}", target.stand_in.sql());
            let tables = &mut Arc::make_mut(&mut view.meta).catalog.tables;
            tables.retain(|_, table| table.qualified_name() != target.stand_in);
            tables.insert(given.id, given);
            let (consistency, partial) = (Consistency::Linearizable, Partial::Deny);
            let mut asked =
                StatementRequest { consistency, partial, max_rows: None, led_by: None, ..self.asked.for_part(&sql) };
            (asked.call.target, asked.call.given_rows) = (Some(Arc::new(target)), Some(Arc::new(rows)));
            let answer = asked.in_time(Execution { asked: &asked, ..self }.select(Arc::new(view), &sql, None)).await?;
            let mut passed = 0;
            let count = |rows: RecordBatch| {
                passed += rows.num_rows();
                Ok(())
            };
            for_each_batch(&asked, answer.map_err(|error| error.map_offset(|_| None))?.pieces, count).await?;
            Ok(passed)
        })
    }
}

/// What follows "permission denied". It quotes no value.
pub fn violation(table: &QualifiedName, which: &str) -> String {
    format!("for table {table}: {which} row violates row-level security policy")
}
