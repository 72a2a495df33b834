//! A client that updates all rows of two tables, again and again.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use tokio::task::JoinSet;

use super::{Progress, Totals};

/// Queries whose results have the bounds of [`Updates::progress`]. The second joins a table on its partition key. In
/// the third, all rows of the replicated table have the same `n`, so two rows in a result come from two of its states.
pub(crate) const OF_UPDATES: [&str; 3] = [
    "SELECT count(*), sum(n) FROM updated",
    "SELECT count(*), sum(a.n) FROM updated a JOIN updated b ON a.id = b.id",
    "SELECT count(*), sum(u.n) FROM updated u JOIN everywhere e ON u.id = e.id GROUP BY e.n",
];
/// Enough for every partition to have some.
const ROWS: u64 = 100;
/// The pause between two updates, which leaves the processors to others.
const PAUSE: Duration = Duration::from_millis(100);

/// A running client. It ends when dropped.
#[derive(Debug)]
pub struct Updates {
    /// The rows of the table `updated`, and the sum of their numbers `n`.
    pub progress: Arc<Progress>,
    _task: JoinSet<()>,
}

impl Updates {
    /// Creates the tables with their rows, and starts the client.
    pub async fn start(client: Client) -> Result<Self> {
        for table in ["updated PARTITIONED BY (id)", "everywhere WITH (replicated)"] {
            let create = format!("CREATE TABLE {table} AS SELECT i AS id, 0 AS n FROM range({ROWS}) r(i)");
            client.insert_sql(&SqlRequest::new(create), None).await?;
        }
        let totals = || Mutex::new(Totals { rows: ROWS, ordinals: 0 });
        let progress = Arc::new(Progress { acknowledged: totals(), sent: totals(), ..Progress::default() });
        Ok(Self { _task: JoinSet::from_iter([update(client, progress.clone())]), progress })
    }
}

async fn update(client: Client, progress: Arc<Progress>) {
    loop {
        progress.sent.lock().ordinals += ROWS;
        // After an error, some of the rows may have been updated.
        if client.insert_sql(&SqlRequest::new("UPDATE updated SET n = n + 1"), None).await.is_ok() {
            progress.acknowledged.lock().ordinals += ROWS;
        }
        let _ = client.insert_sql(&SqlRequest::new("UPDATE everywhere SET n = n + 1"), None).await;
        tokio::time::sleep(PAUSE).await;
    }
}
