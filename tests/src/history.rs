//! The history of a table and of some keys: what clients called, when, and what the response was. A checker that knows
//! nothing of Raftduck verifies it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use raftduck_wire::client::Client;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio::task::JoinHandle;

use crate::content::mix;

mod checker;
mod keys;
mod table;
mod upserts;

pub use checker::{check_reads, porcupine};
pub use table::Flaw;
use table::TableClient;

/// How many clients change and read keys of `/v1/kv`.
const KEY_CLIENTS: u32 = 4;

/// One call, as its client saw it. Each retry is a call of its own. Left out are calls whose response proves nothing:
/// writes that certainly did not happen, and reads without a complete result.
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
pub struct Operation {
    pub client: u32,
    /// When the call began, in microseconds since the history began.
    pub call: u64,
    #[serde(rename = "return")]
    pub end: u64,
    #[serde(flatten)]
    pub action: Action,
    pub outcome: Outcome,
}

#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Action {
    /// Inserts one row, with a number that no other row has.
    Append { key: i64, row: u32, column: Option<u32> },
    /// Reads all rows of a partition key, by their numbers.
    Read { key: i64, rows: Vec<u32> },
    /// Reads the names of the added columns, in their order.
    Columns { columns: Vec<u32> },
    /// CREATE TABLE.
    Create,
    /// DROP TABLE.
    Drop,
    /// Gives a key of `/v1/kv` a value that no other call writes.
    Put { key: i64, row: u32 },
    /// Reads a key's value, or also that of the key whose lease it is, at one moment: 0 for a key without a value.
    Get { key: i64, rows: Vec<u32> },
    /// Deletes a key, and with it the one whose lease it is.
    Delete { key: i64 },
    /// The value expired, or was replaced before.
    Expire { key: i64, row: u32 },
    /// Gives both keys this value if the current one is `column`.
    Swap { key: i64, row: u32, column: u32 },
    /// Gives only the other key a value, which needs the lease.
    Lease { key: i64, row: u32 },
    /// ALTER TABLE … ADD COLUMN, each with a number that no other column has.
    AddColumn { column: u32 },
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    /// An earlier attempt had already inserted the row.
    Duplicate,
    /// No response, or one that leaves the outcome open.
    Unknown,
    /// The key had another value, or the lease had ended.
    Refused,
    NoSuchTable,
    NoSuchColumn,
    Exists,
}

#[derive(Clone, Copy, Debug)]
pub struct HistoryConfig {
    pub seed: u64,
    /// How many clients insert and read rows.
    pub clients: u32,
    /// How many clients change the table: they add columns, drop it and create it again. Without such clients, a "no
    /// such table" response is ignored.
    pub schema_clients: u32,
    /// How many clients upsert and read rows of a table with a primary key.
    pub upsert_clients: u32,
    /// An error that is injected on purpose.
    pub flaw: Option<Flaw>,
}

impl Default for HistoryConfig {
    fn default() -> Self {
        Self { seed: 1, clients: 6, schema_clients: 2, upsert_clients: 0, flaw: None }
    }
}

/// Clients whose calls are recorded. Some insert rows, retry and read, while others change the table.
#[derive(Debug)]
pub struct Recorder {
    history: Arc<History>,
    tasks: Vec<JoinHandle<()>>,
}

/// What the clients share.
#[derive(Debug)]
struct History {
    config: HistoryConfig,
    /// One client for each gateway, which are used in turn.
    controls: Vec<Client>,
    began: Instant,
    operations: Mutex<Vec<Operation>>,
    /// Responses that are wrong regardless of all other calls.
    violations: Mutex<Vec<String>>,
    stopped: AtomicBool,
    /// The number of the next row or column.
    next: AtomicU32,
    /// A column that was added recently.
    column: AtomicU32,
}

impl Recorder {
    /// Creates the table and starts the clients. Each call goes to the next gateway.
    pub async fn start(controls: &[Client], config: HistoryConfig) -> Self {
        let history = Arc::new(History {
            config,
            controls: controls.to_vec(),
            began: Instant::now(),
            operations: Mutex::default(),
            violations: Mutex::default(),
            stopped: AtomicBool::new(false),
            next: AtomicU32::new(1),
            column: AtomicU32::new(0),
        });
        let table_client = |client| TableClient::new(client, history.clone());
        table_client(0).create().await;
        let writers = (1..=config.clients).map(|client| tokio::spawn(table_client(client).write_and_read()));
        let schema_clients = config.clients + 1..=config.clients + config.schema_clients;
        let schema_clients = schema_clients.map(|client| tokio::spawn(table_client(client).change_schema()));
        let first = config.clients + config.schema_clients + 1;
        let key_clients = first..first + KEY_CLIENTS;
        let key_clients = key_clients.map(|client| tokio::spawn(keys::change(client, history.clone())));
        let upsert_clients = (first + KEY_CLIENTS..).take(config.upsert_clients as usize);
        let upsert_clients = upsert_clients.map(|client| tokio::spawn(upserts::change(client, history.clone())));
        let tasks = writers.chain(schema_clients).chain(key_clients).chain(upsert_clients).collect();
        Self { history, tasks }
    }

    /// The number of calls so far.
    pub fn calls(&self) -> usize {
        self.history.operations.lock().len()
    }

    /// Stops the clients. Each completes its current call first. Returns the history, and the responses that are wrong
    /// regardless of all other calls.
    pub async fn stop(self) -> Result<(Vec<Operation>, Vec<String>)> {
        self.history.stopped.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.context("a client of the history panicked")?;
        }
        let operations = std::mem::take(&mut *self.history.operations.lock());
        let violations = std::mem::take(&mut *self.history.violations.lock());
        Ok((operations, violations))
    }
}

impl History {
    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// A number that no other row or column has.
    fn number(&self) -> u32 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    fn random(&self, client: u32) -> StdRng {
        StdRng::seed_from_u64(mix(self.config.seed ^ u64::from(client)))
    }

    /// Records a call that began at `call` and ends now.
    fn record(&self, client: u32, call: Instant, action: Action, outcome: Outcome) {
        let since = |moment: Instant| moment.saturating_duration_since(self.began).as_micros() as u64;
        let operation = Operation { client, call: since(call), end: since(Instant::now()), action, outcome };
        self.operations.lock().push(operation);
    }

    fn violation(&self, what: String) {
        self.violations.lock().push(what);
    }
}
