//! The transaction of a load whose rows appear all at once.

use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{BeginRequest, SqlRequest};
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Transaction {
    client: Client,
    pub id: String,
    /// Stands for the table in the key of the commit.
    tag: String,
    /// Whether an earlier load of the same rows cannot have left any in the table.
    is_first: bool,
    /// The sum of the digests of all requests, whose order does not matter.
    digest: Mutex<u128>,
    _renewal: AbortOnDropHandle<()>,
}

/// What comes before the rows.
pub(super) enum Start {
    Create(String),
    Replace,
    Append,
}

impl Transaction {
    /// `table` is the table's name in SQL.
    pub(super) async fn begin(client: &Client, table: &str, start: Start) -> anyhow::Result<Self> {
        let (sql, is_first) = match start {
            Start::Create(sql) => (Some(sql), true),
            Start::Replace => (Some(format!("DELETE FROM {table}")), true),
            Start::Append => {
                (None, client.query(&SqlRequest::new(format!("SELECT 1 FROM {table} LIMIT 1"))).await?.rows.is_empty())
            }
        };
        let tag = format!("{:016x}", xxh3_64(table.to_ascii_lowercase().as_bytes()));
        let begun = client.begin(&BeginRequest { sql, key_tag: Some(tag.clone()) }).await;
        let id = begun.context("cannot begin a transaction")?.id;
        let (renewer, renewed) = (client.with_retries(0), id.clone());
        let renewal = tokio::spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                // The next may reach another gateway. If the transaction has ended, the load's own requests say so.
                let _ = tokio::time::timeout(RENEWAL_INTERVAL, renewer.renew(&renewed)).await;
            }
        });
        let (client, _renewal) = (client.clone(), AbortOnDropHandle::new(renewal));
        Ok(Self { client, id, tag, is_first, digest: Mutex::default(), _renewal })
    }

    /// Notes a request that has succeeded.
    pub(super) fn add(&self, key: &str, body: &[u8]) {
        let mut hash = Xxh3Default::new();
        hash.update(key.as_bytes());
        hash.update(body);
        let mut digest = self.digest.lock();
        *digest = digest.wrapping_add(hash.digest128());
    }

    /// Returns false, and changes nothing, if an earlier load has written the same rows.
    pub(super) async fn commit(&self) -> Result<bool, ClientError> {
        let key = format!("load-{{{}}}{:032x}", self.tag, *self.digest.lock());
        if !self.client.commit(&self.id, Some(&key)).await?.duplicate {
            return Ok(true);
        }
        if self.is_first {
            return self.client.commit(&self.id, None).await.map(|_| true);
        }
        self.roll_back().await;
        Ok(false)
    }

    /// Only saves time: without renewals, it is rolled back anyway.
    pub(super) async fn roll_back(&self) {
        let _ = self.client.with_retries(0).roll_back(&self.id).await;
    }
}
