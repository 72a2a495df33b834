//! The transaction of a load whose rows appear all at once.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{BeginRequest, SqlRequest};
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::Xxh3Default;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Transaction {
    client: Client,
    pub id: String,
    key: String,
    /// Whether an earlier load of the same files cannot have left any rows in the table.
    is_first: bool,
    _renewal: AbortOnDropHandle<()>,
}

/// What comes before the rows.
pub(super) struct Start {
    /// The statement that creates the table. It fails if another load does that first.
    pub create: Option<String>,
    pub replaces: bool,
}

/// The idempotency key of a whole load. A pipe counts only by the load's name.
pub(super) fn key(table: &str, load: Option<&str>, files: &[PathBuf]) -> anyhow::Result<String> {
    let mut hash = Xxh3Default::new();
    hash.update(format!("{:?}", (table.to_ascii_lowercase(), load)).as_bytes());
    for path in files {
        if path.is_file() {
            hash.update(&digest(path).with_context(|| path.display().to_string())?.to_le_bytes());
        } else if load.is_none() {
            hash.update(uuid::Uuid::new_v4().as_bytes());
        }
    }
    Ok(format!("load-{:032x}", hash.digest128()))
}

fn digest(path: &Path) -> io::Result<u128> {
    let (mut file, mut hash, mut buffer) = (File::open(path)?, Xxh3Default::new(), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hash.digest128()),
            length => hash.update(&buffer[..length]),
        }
    }
}

impl Transaction {
    /// `table` is the table's name in SQL. None if an earlier load under the key has written the rows.
    pub(super) async fn begin(client: &Client, table: &str, key: &str, start: Start) -> anyhow::Result<Option<Self>> {
        let Start { create, replaces } = start;
        let is_empty = replaces
            || create.is_some()
            || client.query(&SqlRequest::new(format!("SELECT 1 FROM {table} LIMIT 1"))).await?.rows.is_empty();
        let deletion = replaces.then(|| format!("TRUNCATE {table}"));
        let sql = create.into_iter().chain(deletion).reduce(|first, next| format!("{first}; {next}"));
        let begun = client.begin(&BeginRequest { sql }, key).await.context("cannot begin a transaction")?;
        // A load that takes the key from now on leaves its rows in the table.
        let is_first = replaces || is_empty && begun.duplicate;
        let (renewer, id) = (client.with_retries(0), begun.id.clone());
        let renewal = tokio::spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                // The next may reach another gateway. If the transaction has ended, the load's own requests say so.
                let _ = tokio::time::timeout(RENEWAL_INTERVAL, renewer.renew(&id)).await;
            }
        });
        let (client, key, _renewal) = (client.clone(), key.to_owned(), AbortOnDropHandle::new(renewal));
        let transaction = Self { client, id: begun.id, key, is_first, _renewal };
        if begun.duplicate && !is_first {
            transaction.roll_back().await;
            return Ok(None);
        }
        Ok(Some(transaction))
    }

    /// Returns false, and changes nothing, if another load has written the same rows meanwhile.
    pub(super) async fn commit(&self) -> Result<bool, ClientError> {
        if !self.client.commit(&self.id, Some(&self.key)).await?.duplicate {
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
