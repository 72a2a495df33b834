//! Asks all stores for their sizes and current load.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use raftduck_model::StoreId;
use raftduck_wire::proto::store::{FiguresRequest, FiguresResponse};
use tokio::time::timeout;

use crate::control::Control;

/// Stores that take longer are left out, so that one that hangs does not hide the others.
const PATIENCE: Duration = Duration::from_secs(1);

impl Control {
    pub fn figures(&self) -> BoxFuture<'_, Vec<(StoreId, FiguresResponse)>> {
        Box::pin(async move {
            let ask = |store| async move {
                let answer = timeout(PATIENCE, self.stores.client(store)?.figures(FiguresRequest {})).await.ok()?;
                Some((store, answer.ok()?.into_inner()))
            };
            let calls = join_all(self.view().connected().map(ask));
            calls.await.into_iter().flatten().collect()
        })
    }
}
