//! Lists and cancels the queries that a token may see.

use std::time::Duration;

use futures::future::join_all;
use raftduck_wire::http::{CancelAnswer, QueryInfo};
use raftduck_wire::proto::store::CancelQuery;
use tokio::time::timeout;

use super::Session;
use crate::caller::Caller;
use crate::control::Control;
use crate::problem::{Code, Problem};

/// How long a store may take to forward a cancellation.
const PATIENCE: Duration = Duration::from_secs(1);

impl Session {
    /// The queries that run on this gateway.
    pub fn queries(&self) -> Vec<QueryInfo> {
        self.gateway().control.running.list(self.bearer().sees_only())
    }

    /// Cancels the queries with this id, on whichever gateway they run.
    pub async fn cancel_query(&self, id: &str) -> Result<CancelAnswer, Problem> {
        let (control, visible_to) = (&self.gateway().control, self.bearer().sees_only());
        let cancelled = control.running.cancel(id, visible_to);
        let told = if cancelled > 0 { 0 } else { forward_cancellation(control, id, visible_to).await };
        if cancelled == 0 && told == 0 {
            let id: String = id.chars().take(200).collect();
            return Err(Problem::new(Code::NoSuchQuery, format!("no query of yours with the id {id:?} runs"))
                .hint("its id is in the header X-Request-Id; GET /v1/queries lists those that run"));
        }
        Ok(CancelAnswer { cancelled, told })
    }
}

/// Has the stores forward the cancellation to all other gateways, and returns their number.
async fn forward_cancellation(control: &Control, id: &str, visible_to: Option<Caller>) -> u32 {
    let caller = visible_to.and_then(|caller| match caller {
        Caller::Token(digest) => Some(digest),
        Caller::Anonymous | Caller::Jobs | Caller::Views => None,
    });
    let view = control.view();
    let stores = view.connected().filter_map(|store| control.stores.client(store));
    let told = stores.map(|mut store| async move {
        let query = CancelQuery { id: id.to_owned(), caller };
        Some(timeout(PATIENCE, store.tell_cancel(query)).await.ok()?.ok()?.into_inner().gateways)
    });
    // This gateway is connected to the stores as well.
    join_all(told).await.into_iter().flatten().max().unwrap_or_default().saturating_sub(1)
}
