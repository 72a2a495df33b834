//! Why the catalog could not be changed or read.

use std::collections::BTreeSet;

use raftduck_model::PartitionId;
use raftduck_model::meta::MetaError;
use raftduck_request::problem::Problem;

/// Why the catalog was not changed, or may not have been.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Refused(MetaError),
    /// No leader accepted the command before the deadline. Nothing was changed.
    #[error("the catalog's group has no leader that responds: a majority of its stores must be up")]
    NoLeader,
    /// The deadline passed before the outcome was known.
    #[error("the catalog's group did not say in time whether the change was made")]
    Unknown,
    /// The new table, or the effect on views and macros, could not be tested in time. Nothing was changed.
    #[error("the change could not be tested: {0}")]
    Untried(String),
    /// The change was made, but some partitions' leaders may not know it.
    #[error(
        "the change was made, and these partitions have no leader yet that knows it: {}. Until they have, other gateways \
         may go by the table as it was",
        list(.0)
    )]
    Unsettled(BTreeSet<PartitionId>),
    /// The statement's transaction has ended, or waited in vain for another. Nothing was changed.
    #[error("{0}")]
    Transaction(Problem),
    /// The statement has waited for another transaction, and has to be planned again.
    #[error("the catalog was changed while the statement waited")]
    Outdated,
    #[error("the command cannot be encoded")]
    Encode(#[source] serde_json::Error),
}

fn list(partitions: &BTreeSet<PartitionId>) -> String {
    partitions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Why this gateway cannot know the newest catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CatalogUnavailable {
    #[error("this gateway knows of no cluster yet")]
    NoCluster,
    /// No partition's leader answered, or this gateway did not receive the leader's catalog in time.
    #[error("the newest definitions of the tables did not come in time: a majority of a partition's stores must be up")]
    Late,
}
