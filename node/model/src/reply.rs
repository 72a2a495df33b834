//! The results of the meta group's commands.

use serde::{Deserialize, Serialize};

use crate::access::AccessError;
use crate::feature::Feature;
use crate::ids::{ClusterId, ObjectId, StoreId};
use crate::ledger::TxnId;
use crate::table::Table;

/// The result of a successful command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "replies are few, and never kept")]
pub enum MetaReply {
    /// Done, or nothing to do.
    Done,
    Groups {
        count: usize,
    },
    Table {
        table: Table,
    },
    /// Reserved values of a sequence.
    Values {
        first: i64,
        increment: i64,
        count: u64,
    },
    /// See [`crate::catalog::NextValues`]. The keys of a map would not be read back as numbers.
    Sequences {
        next_values: Vec<(ObjectId, Option<i64>)>,
    },
}

/// Why a command changed nothing. Every replica gives the same answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
#[serde(tag = "error", rename_all = "snake_case")]
pub enum MetaError {
    /// The stores were bootstrapped as another cluster.
    #[error("this is cluster {found}, not {asked}: name the right stores, or empty ones")]
    OtherCluster {
        /// The cluster to which the stores belong.
        found: ClusterId,
        asked: ClusterId,
    },
    /// The bootstrap request cannot be fulfilled.
    #[error("{reason}")]
    BadBootstrap {
        /// What is wrong, and how to fix it.
        reason: String,
    },
    /// The command needs a cluster, and there is none yet.
    #[error("the cluster was not bootstrapped yet: run `raftduck bootstrap`")]
    NotBootstrapped,
    #[error("store {store} was retired: set its data aside and let it join empty, as another store")]
    Retired { store: StoreId },
    /// Another store is being restarted.
    #[error("store {store} has the permit to restart: one store at a time")]
    RestartTaken { store: StoreId },
    /// The remaining stores would be too few for all replicas of a partition.
    #[error("{copies} copies of each partition need as many stores, {left} would be left: start another store first")]
    TooFewStores {
        /// The number of stores that would remain.
        left: usize,
        copies: u32,
    },
    /// The release is too old or too new for the cluster.
    #[error(
        "this is a release of level {level}, and the cluster is at level {cluster}: releases of that level and of the \
         next may work on it"
    )]
    WrongLevel { level: u32, cluster: u32 },
    /// The releases of some stores do not know the level.
    #[error("every store must run a release that knows level {level}; these do not: {}", store_list(stores))]
    StoresBehind { level: u32, stores: Vec<StoreId> },
    #[error("there is no store {store}: `raftduck status` shows those there are")]
    NoSuchStore { store: StoreId },
    #[error("table {name:?} exists already")]
    TableExists { name: String },
    #[error("there is no table {name:?}")]
    NoSuchTable { name: String },
    #[error("view {name:?} exists already")]
    ViewExists { name: String },
    #[error("there is no schema {name:?}")]
    NoSuchSchema { name: String },
    #[error("table {table:?} has no column {column:?}")]
    NoSuchColumn { table: String, column: String },
    /// The command needs a [`Feature`] of a higher level than the cluster's.
    #[error(
        "this needs level {needed}, and the cluster is at level {cluster}: `raftduck finalise` ends the upgrade once \
         every store runs this release"
    )]
    LevelTooLow { needed: u32, cluster: u32 },
    #[error("table {table:?} has a column {column:?} already")]
    ColumnExists { table: String, column: String },
    #[error("a table has at most {limit} columns, this would be {columns}")]
    TooManyColumns { columns: usize, limit: usize },
    #[error("a cluster has at most {limit} tables: drop one first")]
    TooManyTables { limit: usize },
    /// So many other changes were made since the request was first sent that it is unknown whether it was done.
    #[error("too many other changes were made to the catalog since this was requested: check whether it was done")]
    RequestTooOld {
        /// The current version of the catalog. A request that was never sent before may be sent with this version.
        catalog_version: u64,
    },
    #[error("transaction {holder} has changed the same part of the catalog, and has not ended")]
    Locked { holder: TxnId },
    #[error("{cause}")]
    Access { cause: AccessError },
    /// The command is not valid.
    #[error("{reason}")]
    Invalid { reason: String },
}

impl MetaError {
    pub fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid { reason: reason.into() }
    }
}

impl From<AccessError> for MetaError {
    fn from(cause: AccessError) -> Self {
        Self::Access { cause }
    }
}

impl Feature {
    pub(crate) fn require(self, cluster: u32) -> Result<(), MetaError> {
        if self.is_at(cluster) { Ok(()) } else { Err(MetaError::LevelTooLow { needed: self.level(), cluster }) }
    }
}

fn store_list(stores: &[StoreId]) -> String {
    stores.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
