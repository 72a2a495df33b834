//! `GET /status` and `GET /raft/status`, for programs that were written for a store with a single Raft group.

use axum::extract::State;
use raftduck_control::caller::Role;
use raftduck_control::view::status;
use raftduck_control::{Code, Problem};
use raftduck_http::openapi::Operation;
use raftduck_http::{Answered, App, json};
use raftduck_model::GroupId;
use raftduck_wire::http::plain::NodeStatus;

pub(super) async fn status(State(app): State<App>) -> Answered {
    let view = app.control.view();
    view.meta.bucket_count().ok_or_else(Problem::not_ready)?;
    let leader = view.leader(GroupId::META).map(|leader| leader.store);
    let of = app.here().or(leader);
    let replica = of.and_then(|store| view.stores.get(&store)?.groups.get(&GroupId::META).copied());
    let others = view.meta.stores.iter().filter(|(store, _)| Some(**store) != app.here());
    Ok(json(&NodeStatus {
        node_id: app.worker().map(str::to_owned).unwrap_or_else(|| app.control.name.clone()),
        state: replica.map_or("none", |replica| status::name(replica.role)).to_owned(),
        current_term: replica.map_or(0, |replica| replica.term),
        leader_id: leader.and_then(|store| view.meta.stores.get(&store).map(|info| info.address.clone())),
        commit_index: replica.map_or(0, |replica| replica.committed),
        last_applied: replica.map_or(0, |replica| replica.applied),
        log_length: replica.map_or(0, |replica| replica.entries),
        peers: others.map(|(_, info)| info.address.clone()).collect(),
    }))
}

pub(super) fn about() -> Operation {
    Operation::of(Role::Read, "The node's state in the Raft group that contains the cluster's catalog")
        .answers::<NodeStatus>("As it was last reported")
        .fails(&[Code::NotReady])
}
