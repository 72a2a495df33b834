//! Has a store's worker write the rows of a query, instead of sending them.

use raftduck_model::Stamp;
use raftduck_wire::proto::store::LoadRequest;
use raftduck_wire::rpc;
use tokio::time::Instant;

use super::{AnswerStats, StoreQuery, StoreRefusal, elsewhere, lost, request_of};
use crate::Execution;

/// `target` has all but the query. Returns the number of written rows, and a stamp that none of them exceeds.
pub(crate) async fn load(
    work: Execution<'_>,
    query: StoreQuery<'_>,
    target: &LoadRequest,
) -> Result<(u64, Stamp), StoreRefusal> {
    let (Execution { control, asked, .. }, store, began) = (work, query.store, Instant::now());
    let address = control.view().meta.stores.get(&store).map(|info| info.address.clone());
    let Some(mut client) = address.and_then(|address| rpc::loader(&address, &control.stores.credential).ok()) else {
        return Err(elsewhere(&query, format!("store {store} has no address")));
    };
    let request = LoadRequest { query: Some(request_of(asked, &query)?), ..target.clone() };
    let response = client.load(request).await.map_err(|status| lost(&query, &status))?.into_inner();
    let end = response.end.ok_or_else(|| elsewhere(&query, format!("store {store} has not counted its rows")))?;
    AnswerStats { meter: asked.call.meter.clone(), store, name: String::new(), began, bytes: 0, cached: 0 }.end(&end);
    Ok((end.rows, Stamp(response.stamp)))
}
