//! Removes dropped tables and temporary schemas from the catalog when they expire. If this store's volume runs short,
//! all dropped tables are given up at once.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::catalog::CatalogOp;
use raftduck_model::meta::MetaCommand;
use raftduck_model::{GroupId, TableId};
use raftduck_wire::http::Space;
use tokio::time::{Instant, sleep};

use crate::member::Member;

const INTERVAL: Duration = Duration::from_millis(250);
const ATTEMPT: Duration = Duration::from_secs(5);

pub(crate) async fn run(member: Arc<Member>) {
    let mut meta = member.meta.clone();
    while meta.wait_for(|meta| meta.next_expiry().is_some()).await.is_ok() {
        if let Some(op) = due(&member) {
            let command = MetaCommand::ChangeCatalog { ops: vec![op] };
            if let Err(error) = member.propose_meta(&command, Instant::now() + ATTEMPT).await {
                tracing::debug!(%error, "the catalog was not purged yet");
            }
        }
        sleep(INTERVAL).await;
    }
}

fn due(member: &Member) -> Option<CatalogOp> {
    let meta = member.meta.borrow().clone();
    let is_short = *member.space.borrow() > Space::Enough;
    let tables: Vec<TableId> = meta.dropped.iter().filter(|_| is_short).map(|dropped| dropped.table.id).collect();
    if !tables.is_empty() {
        tracing::warn!(tables = tables.len(), "the volume runs short, so dropped tables are deleted early");
        return Some(CatalogOp::Purge { tables, now: 0 });
    }
    let now = (member.config.wall_clock)();
    (meta.next_expiry()? <= now && member.group(GroupId::META)?.is_ready()).then_some(CatalogOp::Purge { tables, now })
}
