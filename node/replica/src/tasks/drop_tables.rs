//! Carries out DROP TABLE in the partitions. Each partition's leader writes it into the partition's log, so that all
//! replicas delete the rows at the same index.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftduck_consensus::Group;
use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::meta::Meta;
use raftduck_model::{Command, CommandBody};
use tokio::time::timeout;

use crate::checks;
use crate::member::Member;
use crate::rows::PartitionRows;
use crate::watch::Watch;

/// How often to look again: a write that was accepted just before this store learned of the drop may define the table
/// again.
const INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn run(member: Arc<Member>) {
    let mut watch = Watch::start(&member);
    loop {
        let now = watch.latest();
        for local in member.replicas() {
            let (Some(rows), Some(leadership)) = (&local.rows, local.leadership()) else { continue };
            // The tables of the partition are known only once its log is applied.
            if leadership.caught_up().await {
                propose_drops(&local.group, &**rows, &now).await;
            }
        }
        watch.changed(Some(INTERVAL)).await;
    }
}

async fn propose_drops(group: &Group, rows: &dyn PartitionRows, meta: &Meta) {
    let drops = checks::drop_table(rows.tables(), meta).map(|table| {
        let command = Command::new(rows.time(), CommandBody::DropTable(table));
        let mut proposal = group.propose(command.encode());
        async move {
            if let Err(error) = proposal.applied().await {
                tracing::debug!(group = %group.id(), %table, %error, "a dropped table was not deleted yet");
            }
        }
    });
    // Proposes all before waiting for the first, since there may be thousands.
    let drops: Vec<_> = drops.collect();
    if !drops.is_empty() {
        let _awaiting = ApplyWaiter::new(rows);
        // If this leader loses its term, the next one drops the rest. The timeout keeps other partitions from waiting
        // for this one's quorum.
        let _ = timeout(INTERVAL, join_all(drops)).await;
    }
}
