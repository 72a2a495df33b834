//! Writes the merged points of a time series, of which each partition takes or refuses its own.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::route::{Order, Part};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{KeyDigest, Partitioning, Table};
use raftduck_query::Execution;
use raftduck_request::problem::Problem;

/// An [`Append`](raftduck_write::dml::points::Append). No partition splits below level 9, so the map still holds.
pub(crate) fn append<'a>(
    work: Execution<'a>,
    table: &'a Arc<Table>,
    _: Partitioning,
    mut parts: Vec<Part>,
) -> BoxFuture<'a, Result<Vec<bool>, Problem>> {
    for part in &mut parts {
        part.key = KeyDigest(rand::random());
    }
    Box::pin(async move {
        match work.control.router.append_unprobed(table, parts.clone(), Order::AtOnce, work.asked.deadline).await {
            Ok(_) => Ok(vec![true; parts.len()]),
            Err(error) if error.has_only_conflicts() => {
                Ok(parts.iter().map(|part| error.parts.contains(&(part.partition, part.key))).collect())
            }
            Err(error) => Err(WriteError::Append { error, key: None, created: false }.into()),
        }
    })
}
