//! `GET /v1/cluster`: stores, partition map, leaders.

use axum::extract::State;
use axum::response::Response;
use raftduck_control::caller::Role;
use raftduck_control::view::status;
use raftduck_wire::http::ClusterAnswer;

use super::openapi::Operation;
use super::{App, json};

pub(super) async fn cluster(State(app): State<App>) -> Response {
    json(&ClusterAnswer { archive: app.control.archive.status(), ..status::cluster(&app.control.view()) })
}

pub(super) fn about() -> Operation {
    Operation::of(Role::Read, "Shows the stores, and the partitions with their replicas, leaders and moves")
        .answers::<ClusterAnswer>("As this gateway knows it")
}
