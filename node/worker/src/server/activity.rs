//! Tells gateways how their statements do on this store.

use raftduck_engine::{QueryStatus, QueryWait};
use raftduck_wire::proto::store::QueryActivity;
use raftduck_wire::proto::store::query_activity::Wait;

use crate::store::Store;

pub(super) fn running_queries(store: &Store) -> Vec<QueryActivity> {
    let activity = |status: QueryStatus| {
        let wait = match status.wait {
            None => Wait::Nothing,
            Some(QueryWait::Slot) => Wait::Slot,
            Some(QueryWait::Memory) => Wait::Memory,
        };
        let QueryStatus { statement, progress, memory_bytes, .. } = status;
        QueryActivity { statement, wait: wait.into(), progress, memory_bytes }
    };
    store.engine.queries().into_iter().map(activity).chain(store.exchanges.activity()).collect()
}
