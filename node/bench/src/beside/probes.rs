//! The small requests whose times are measured.

use std::cell::Cell;
use std::time::{Duration, Instant};

use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use tokio::time::sleep;
use uuid::Uuid;

use super::work;
use crate::measurement::Measurement;
use crate::{small, with_comment};

/// Two tables with so many rows. The second gets another one before each query.
pub(super) const QUIET: &str = "quiet";
pub(super) const WRITTEN: &str = "written";
pub(super) const ROWS: u32 = 10_000;
/// The pause after each request, so that the probes are no load themselves.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
const VALUE_BYTES: usize = 256;
/// Keys and queues have so many prefixes, which are in different partitions.
const PREFIXES: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    Query,
    InsertAndQuery,
    Put,
    Get,
    Job,
    BusyTable,
}

impl Probe {
    pub(super) const ALL: [Self; 6] =
        [Self::Query, Self::InsertAndQuery, Self::Put, Self::Get, Self::Job, Self::BusyTable];

    fn name(self) -> &'static str {
        match self {
            Self::Query => "a query of 10,000 rows",
            Self::InsertAndQuery => "insert a row, then such a query",
            Self::Put => "put of a key",
            Self::Get => "get of a key",
            Self::Job => "add, lease and complete a job",
            Self::BusyTable => "one row of the busy table",
        }
    }

    pub(super) async fn repeat(self, client: &Client, has_ended: &Cell<bool>) -> anyhow::Result<Measurement> {
        let mut measured = Measurement::new(self.name())?;
        for number in (0..).take_while(|_| !has_ended.get()) {
            let sent = Instant::now();
            let outcome = self.send(client, number).await;
            measured.add(outcome.is_ok(), sent.elapsed());
            sleep(PAUSE).await;
        }
        Ok(measured)
    }

    async fn send(self, client: &Client, number: u64) -> anyhow::Result<()> {
        let query = async |sql: String| {
            client.query(&SqlRequest::new(with_comment(&sql, Uuid::new_v4()))).await?;
            anyhow::Ok(())
        };
        let prefix = number % PREFIXES;
        match self {
            Self::Query => query(small::aggregate_query(QUIET)).await,
            Self::InsertAndQuery => {
                small::insert(client, WRITTEN, u64::from(ROWS) + number, 1).await?;
                query(small::aggregate_query(WRITTEN)).await
            }
            Self::Put => small::put(client, prefix, 0, VALUE_BYTES).await,
            Self::Get => Ok(client.value(&small::key(prefix, 0)).await.map(drop)?),
            Self::Job => {
                small::add_job(client, prefix, VALUE_BYTES).await?;
                small::do_jobs(client, prefix).await
            }
            Self::BusyTable => query(format!("SELECT c0, c1 FROM {} LIMIT 1", work::TABLE)).await,
        }
    }
}
