//! Alters a table so that it accepts the rows of a request.

use futures::future::BoxFuture;
use raftduck_cluster::control::Control;
use raftduck_model::catalog::TableChange;
use raftduck_model::table::{ColumnChange, Conversion};
use raftduck_model::{Feature, Table};
use raftduck_query::parsed::Statement;
use raftduck_query::{Execution, RequestContext, StatementRequest, Statements};
use raftduck_request::problem::Problem;
use tokio::time::Instant;

use super::attempt::Attempt;
use super::refused;

/// Takes one step from `table` to `wanted`: a change that needs validation, or else all others. Does nothing if
/// another request changes the table first.
pub fn evolve<'a>(
    control: &'a Control,
    statements: &'a Statements,
    mut call: RequestContext,
    table: &'a Table,
    wanted: &'a Table,
    deadline: Instant,
) -> BoxFuture<'a, Result<(), Problem>> {
    Box::pin(async move {
        let view = control.view();
        view.meta.require(Feature::AlterColumns).map_err(refused)?;
        let Some(table) = view.meta.tables.get(&table.id).filter(|now| now.version == table.version) else {
            return Ok(());
        };
        call.unguard(table.qualified_name());
        // Only the validation is run as a statement.
        let scan = Statement::parse(&format!("FROM {}", table.qualified_name().sql()))?;
        let asked = &StatementRequest {
            deadline,
            ..StatementRequest::new(&scan, Default::default(), &Default::default(), call)?
        };
        let attempt = Attempt { work: Execution { statements, control, asked }, view: &view, table };
        attempt.work.authorize_definition(&table.qualified_name())?;
        let mut changes = Vec::new();
        for (old, new) in table.columns.iter().zip(&wanted.columns).filter(|(old, new)| old.kind != new.kind) {
            let change = ColumnChange::SetType { kind: new.kind.clone(), conversion: Conversion::Exact };
            if change.needs_validation(old) {
                return Ok(attempt.change(&old.name, change).await.map(drop)?);
            }
            changes.push(TableChange::AlterColumn { column: old.name.clone(), change });
        }
        let added = wanted.columns.iter().skip(table.columns.len()).cloned();
        changes.extend(added.map(|column| TableChange::AddColumn { column, if_not_exists: false }));
        Ok(attempt.apply(changes).await.map(drop)?)
    })
}
