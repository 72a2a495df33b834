//! Evaluates the defaults of a table for rows that leave out columns.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::control::Control;
use raftduck_duckdb::{Scratch, cast_sql};
use raftduck_formats::render;
use raftduck_model::{Column, Table};
use raftduck_request::caller::Caller;
use raftduck_request::problem::Problem;
use tokio::time::Instant;

use crate::cache::{ANY_CATALOG, MemorySize};
use crate::{StatementError, Statements};

/// A table as the catalog defines it, and with the values of its defaults.
pub(crate) struct EvaluatedTable {
    defined: Arc<Table>,
    evaluated: Arc<Table>,
}

impl MemorySize for EvaluatedTable {
    fn bytes(&self) -> usize {
        format!("{:?}{:?}", self.defined, self.evaluated).len()
    }
}

impl Statements {
    /// The table by which rows are parsed. Its defaults are evaluated by DuckDB, so that a column that a row leaves out
    /// gets the same value as in an INSERT. They are constants, so this is done once for each definition.
    ///
    /// # Errors
    /// If no DuckDB process is free before `deadline`, or if it cannot evaluate them.
    pub fn with_defaults<'a>(
        &'a self,
        control: &'a Control,
        deadline: Instant,
        table: &'a Arc<Table>,
    ) -> BoxFuture<'a, Result<Arc<Table>, Problem>> {
        Box::pin(async move {
            if table.columns.iter().all(raftduck_formats::reads_default) {
                return Ok(table.clone());
            }
            // Another table may have had the name before.
            let known = self.defaults.get(&table.name, ANY_CATALOG).filter(|known| known.defined == *table);
            if let Some(known) = known {
                return Ok(known.evaluated.clone());
            }
            let definition = table.as_ref().clone();
            let write = move |scratch: &Scratch| write_defaults(scratch, definition);
            let evaluated = Arc::new(control.scratch.run(Caller::Anonymous, deadline, write).await??);
            let entry = EvaluatedTable { defined: table.clone(), evaluated: evaluated.clone() };
            self.defaults.put(&table.name, ANY_CATALOG, Arc::new(entry));
            Ok(evaluated)
        })
    }
}

/// Replaces defaults that only DuckDB can evaluate by their values, in the notation of rows.
fn write_defaults(scratch: &Scratch, mut table: Table) -> Result<Table, Problem> {
    let mut columns: Vec<_> =
        table.columns.iter_mut().filter(|column| !raftduck_formats::reads_default(column)).collect();
    let value = |column: &&mut Column| {
        let default = column.default.as_deref().unwrap_or("NULL");
        cast_sql(&format!("({default}\n)"), &column.kind)
    };
    let values: Vec<String> = columns.iter().map(value).collect();
    let row = scratch.evaluate_values(&format!("SELECT {}", values.join(", "))).map_err(StatementError::from)?;
    let texts = render::texts(&row).map_err(|error| Problem::internal(&error))?;
    for (column, text) in columns.iter_mut().zip(texts) {
        column.default = Some(format!("'{}'", text.replace('\'', "''")));
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftduck_cluster::testkit::{self, column, control_with};
    use raftduck_formats::Format;
    use raftduck_model::ColumnType;

    use super::*;

    #[test]
    fn a_column_that_a_row_leaves_out_has_what_duckdb_makes_of_its_default() {
        let scratch = Scratch::open().unwrap();
        let sql = "CREATE TABLE t (a INTEGER, b BLOB DEFAULT 'abcd', c VARCHAR[] DEFAULT ['it''s'], \
                   d INTEGER DEFAULT 1.5, e VARCHAR DEFAULT 1e3, f BOOLEAN DEFAULT true, \
                   g DECIMAL(3,1) DEFAULT CAST(1.6 AS INTEGER))";
        let table = testkit::table(scratch.read_definition(sql).unwrap().columns);
        let table = write_defaults(&scratch, table).unwrap();
        let rows = raftduck_formats::read(Format::Ndjson, &"{\"a\":1}".into(), &table).unwrap();
        let expected = ["1", "YWJjZA==", "[\"it's\"]", "2", "1000.0", "true", "2.0"];
        assert_eq!(render::texts(&rows).unwrap(), expected);
    }

    #[tokio::test]
    async fn defaults_are_evaluated_once_for_each_definition() {
        let control = control_with(Default::default());
        let (statements, deadline) = (Statements::default(), Instant::now() + Duration::from_secs(60));
        let evaluate = async |default: &'static str| {
            let column = Column { default: Some(default.to_owned()), ..column("a", ColumnType::Blob) };
            let table = Arc::new(testkit::table(vec![column]));
            statements.with_defaults(&control, deadline, &table).await.unwrap()
        };
        let first = evaluate("'abcd'").await;
        assert!(Arc::ptr_eq(&first, &evaluate("'abcd'").await));
        assert_eq!(evaluate("'a'").await.columns[0].default.as_deref(), Some("'YQ=='"));
    }
}
