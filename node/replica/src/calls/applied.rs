//! The call Applied: tells a leader how far its partitions are applied here, and what time it is.

use std::time::Duration;

use futures::future::join_all;
use raftduck_model::GroupId;
use raftduck_wire::proto::store::{AppliedRequest, AppliedResponse, PartitionBound};
use tokio::time::timeout;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::splits;

/// How long a hurried store may take to apply what it has held back.
const APPLY_TIME: Duration = Duration::from_millis(10);

pub(crate) async fn applied(
    member: &Member,
    AppliedRequest { partitions, hurry, cut }: AppliedRequest,
) -> AppliedResponse {
    if cut > 0 {
        splits::expect_cut(member, cut).await;
    }
    let held: Vec<LocalReplica> = partitions.into_iter().filter_map(|id| member.group(GroupId(id))).collect();
    if hurry {
        let committed =
            held.iter().filter_map(|local| Some(local.group.wait_applied(local.rows.as_ref()?.position()?)));
        let _ = timeout(APPLY_TIME, join_all(committed)).await;
    }
    let bound =
        |local: &LocalReplica| Some(PartitionBound { partition: local.id().0, least_index: local.group.applied()?.0 });
    let wall_clock = Some((member.config.wall_clock)());
    AppliedResponse { applied: held.iter().filter_map(bound).collect(), wall_clock }
}
