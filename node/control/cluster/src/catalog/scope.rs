//! What the catalog needs of a transaction.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_model::catalog::CatalogOp;
use raftduck_model::ledger::TxnId;
use raftduck_model::meta::MetaReply;
use tokio::time::Instant;

use super::error::ChangeError;
use crate::view::ClusterView;

pub trait Scope: Send + Sync {
    /// The view with the transaction's own changes of the catalog.
    fn view_of(&self, committed: Arc<ClusterView>) -> Arc<ClusterView>;

    /// Applies all operations or none, for this transaction alone.
    fn change(&self, ops: Vec<CatalogOp>, deadline: Instant) -> BoxFuture<'_, Result<MetaReply, ChangeError>>;

    /// Waits until another transaction has changed or ended its draft, and finds deadlocks.
    fn wait_for(&self, holder: TxnId, deadline: Instant) -> BoxFuture<'_, Result<(), ChangeError>>;
}
