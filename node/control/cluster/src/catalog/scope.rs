//! What the catalog needs of a transaction.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_model::catalog::CatalogOp;
use raftduck_model::meta::MetaReply;
use tokio::time::Instant;

use super::error::ChangeError;
use crate::view::ClusterView;
use crate::waiter::{Party, Waiter};

pub trait Scope: Send + Sync {
    /// The view with the transaction's own changes of the catalog.
    fn view_of(&self, committed: Arc<ClusterView>) -> Arc<ClusterView>;

    /// Applies all operations or none, for this transaction alone.
    fn change<'a>(
        &'a self,
        statement: &'a Arc<Waiter>,
        ops: Vec<CatalogOp>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MetaReply, ChangeError>>;

    /// None while it has no id.
    fn party(&self) -> Option<Party>;
}
