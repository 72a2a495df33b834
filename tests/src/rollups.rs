//! Materialized views over the tables of a [`Load`](crate::load::Load) and of [`Updates`](crate::load::Updates).

use std::time::Duration;

use anyhow::Result;
use raftduck_wire::client::Client;
use tokio::task::JoinSet;

/// Queries with the bounds of the load's progress, and of the updates'.
pub(crate) const OF_LOAD: &str = "SELECT sum(n), sum(total) FROM load_by_client";
pub(crate) const OF_UPDATES: &str = "SELECT sum(rows), sum(total) FROM updated_by_digit";

const PAUSE: Duration = Duration::from_millis(500);

/// A running client, which stores segments that updates soon make wrong. It ends when dropped.
#[derive(Debug)]
pub(crate) struct Rollups {
    _task: JoinSet<()>,
}

impl Rollups {
    pub(crate) async fn start(client: Client) -> Result<Self> {
        for view in [
            "load_by_client WITH (refresh = 'incremental') AS \
             SELECT client, count(*) AS n, sum(ordinal) AS total FROM load GROUP BY client",
            "updated_by_digit WITH (refresh = 'incremental') AS \
             SELECT id % 10, count(*) AS rows, sum(n) AS total FROM updated GROUP BY 1",
        ] {
            client.ddl(&format!("CREATE MATERIALIZED VIEW {view}")).await?;
        }
        Ok(Self { _task: JoinSet::from_iter([refresh(client)]) })
    }
}

async fn refresh(client: Client) {
    loop {
        // Faults interrupt it, which readers must not notice.
        let _ = client.ddl("REFRESH MATERIALIZED VIEW updated_by_digit").await;
        tokio::time::sleep(PAUSE).await;
    }
}
