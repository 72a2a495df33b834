//! `GET /v1/stores`: the sizes and the current load of each store, as it reports them.

use std::collections::{BTreeMap, HashMap};

use axum::extract::State;
use axum::response::Response;
use raftduck_control::caller::Role;
use raftduck_model::{GroupId, StoreId};
use raftduck_wire::http::{StoreFigures, StoresAnswer};
use raftduck_wire::proto::store::FiguresResponse;

use super::openapi::Operation;
use super::{App, json};

pub(super) async fn stores(State(app): State<App>) -> Response {
    json(&answer(app.control.figures().await))
}

/// Adds the followers' lag, which only leaders know, to the followers' own reports.
fn answer(said: Vec<(StoreId, FiguresResponse)>) -> StoresAnswer {
    let mut lag: HashMap<String, BTreeMap<u32, u64>> = HashMap::new();
    for one in said.iter().flat_map(|(_, figures)| &figures.lag) {
        // The meta group is not among the partitions that users see.
        if one.group != GroupId::META.0 && one.entries > 0 {
            lag.entry(one.store.clone()).or_default().insert(one.group, one.entries);
        }
    }
    let stores = said.into_iter().map(|(store, figures)| StoreFigures {
        lag: lag.remove(&store.to_string()).unwrap_or_default(),
        id: store.to_string(),
        rows_bytes: figures.rows_bytes,
        log_bytes: figures.log_bytes,
        volume_bytes: figures.volume_bytes,
        free_bytes: figures.free_bytes,
        queries: figures.queries,
    });
    StoresAnswer { stores: stores.collect() }
}

pub(super) fn about() -> Operation {
    let about = Operation::of(Role::Read, "Shows each store's sizes and current load");
    about.answers::<StoresAnswer>("The stores that responded within a second")
}

#[cfg(test)]
mod tests {
    use raftduck_wire::proto::store::Lag;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn lag_is_shown_for_the_store_that_lags() {
        let [leader, follower] = [1, 2].map(|number| StoreId(Uuid::from_u128(number)));
        let lag = |group, entries| Lag { group, store: follower.to_string(), entries };
        let told = FiguresResponse { lag: vec![lag(0, 9), lag(3, 5), lag(4, 0)], ..FiguresResponse::default() };
        let answer = answer(vec![(leader, told), (follower, FiguresResponse::default())]);
        let lags: Vec<_> = answer.stores.into_iter().map(|store| store.lag).collect();
        assert_eq!(lags, [BTreeMap::new(), BTreeMap::from([(3, 5)])]);
    }
}
