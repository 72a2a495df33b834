//! What queries need of their store. Those that wait hold it weakly, so that they do not keep it open.

use std::pin::Pin;
use std::sync::Arc;

use raftduck_duckdb::instance::Connector;
use raftduck_model::TableId;

use super::slots::Slots;
use crate::store::shared::Shared;

pub(crate) trait Host: Send + Sync {
    fn shared(&self) -> &Arc<Shared>;

    fn connector(&self) -> &Connector;

    fn slots(&self) -> &Slots;

    /// The table's size, with its moved rows. None if it cannot be measured now.
    fn table_bytes(self: Arc<Self>, table: TableId) -> Pin<Box<dyn Future<Output = Option<u64>> + Send>>;
}
