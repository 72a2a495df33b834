//! Checks the calls of `promql()`, whose arguments are no longer in the statement's tree.

use raftduck_duckdb::Scratch;
use raftduck_model::Feature;
use raftduck_model::meta::Meta;
use raftduck_sql::{PromqlCall, Resolution, StatementInfo};

use super::{Parsed, checked};
use crate::StatementError;

impl Parsed {
    pub(crate) fn promql_calls(&self) -> &[PromqlCall] {
        &self.resolution.promql_calls
    }
}

/// Also adds their parameters to those of the statement.
pub(super) fn check_calls(
    scratch: &Scratch,
    resolution: &mut Resolution,
    facts: &mut StatementInfo,
    catalog: &Meta,
) -> Result<(), StatementError> {
    // The query of a materialized view is also resolved only to check rights.
    resolution.promql_calls.retain(|call| facts.tables.contains_key(&call.table));
    for call in &resolution.promql_calls {
        catalog.require(Feature::Promql)?;
        let arguments = checked(&scratch.parse(&call.arguments)?, catalog);
        let (_, arguments) = arguments.map_err(|error| error.map_offset(|_| None))?;
        facts.parameters.extend(arguments.parameters);
    }
    Ok(())
}
