//! Plans a query that reads both files and tables.

use std::collections::BTreeMap;

use raftduck_duckdb::Scratch;
use raftduck_sql::{Division, Plan, SplitContext, all_read_replicated, is_file_table};

use crate::prepare::Query;
use crate::ship::{Reduction, reduce};
use crate::{Execution, StatementError, system_tables};

impl Execution<'_> {
    /// Has the stores leave out the rows that the query does not need.
    pub(super) async fn beside_files(self, query: &Query, plan: Plan) -> Result<Plan, StatementError> {
        let others = Vec::from_iter(query.facts.tables.keys().copied().filter(|id| !is_file_table(*id)));
        let has_only_stored = !others.is_empty() && !others.into_iter().any(system_tables::contains);
        let (tables, from, reason, missing) = match plan {
            Plan::Ship { tables, from, reason, missing, .. } if has_only_stored => (tables, from, reason, missing),
            plan => return Ok(plan),
        };
        let (sql, catalog, everywhere) = (query.sql.clone(), query.catalog.clone(), all_read_replicated(&from));
        let filter = move |scratch: &Scratch| {
            let known = SplitContext {
                catalog: &catalog,
                bytes: &BTreeMap::new(),
                statistics: &BTreeMap::new(),
                can_broadcast: false,
                can_broadcast_groups: false,
                everywhere,
                min_exchange_bytes: None,
                min_contained_bytes: None,
                division: Division::default(),
            };
            reduce(scratch, &sql, tables, &known, None)
        };
        let Reduction { tables, statement, refused, .. } = self.scratch(filter).await??;
        Ok(Plan::Ship { tables, from, statement, reason, refused, missing })
    }
}
