//! The locks that sessions hold and wait for, under the names of PostgreSQL's modes that exclude the same.

use std::collections::{BTreeSet, HashMap};

use futures::future::BoxFuture;
use raftduck_model::ledger::TxnId;
use raftduck_model::meta::Meta;
use raftduck_model::{Feature, TableId};
use serde::Serialize;
use tokio::time::Instant;

use super::survey::Survey;
use crate::control::Control;
use crate::running::report::{PATIENCE, SessionInfo, Wanted};

const TO_WRITE: &str = "RowExclusiveLock";
/// No lock keeps readers out.
const EXCLUSIVE: &str = "ExclusiveLock";
const SHARED: &str = "ShareLock";

/// A row of `raftduck.locks`.
#[derive(Serialize)]
pub struct LockInfo {
    pid: i32,
    gateway: String,
    user_name: Option<String>,
    kind: &'static str,
    table_id: Option<u32>,
    schema_name: Option<String>,
    table_name: Option<String>,
    mode: &'static str,
    granted: bool,
    waiting_since: Option<String>,
    blocked_by: Vec<i32>,
    advisory_key: Option<String>,
}

impl LockInfo {
    /// One that is granted. None for the kinds that are not listed.
    fn new(session: &SessionInfo, wanted: &Wanted, visible: &Meta) -> Option<Self> {
        let (kind, id, advisory_key, mode) = match wanted {
            Wanted::Rows(table) => ("row", *table, None, TO_WRITE),
            Wanted::TableToWrite(table) => ("table", Some(*table), None, TO_WRITE),
            Wanted::WholeTable(table) => ("table", Some(*table), None, EXCLUSIVE),
            Wanted::Advisory(lock) => {
                ("advisory", None, Some(lock.key_text()), if lock.is_shared { SHARED } else { EXCLUSIVE })
            }
            Wanted::Other => return None,
        };
        let table = id.and_then(|id| visible.tables.get(&id));
        Some(Self {
            pid: session.pid,
            gateway: session.gateway.clone(),
            user_name: session.user_name.clone(),
            kind,
            table_id: id.map(|id| id.0),
            schema_name: table.map(|table| table.schema.to_string()),
            table_name: table.map(|table| table.name.clone()),
            mode,
            granted: true,
            waiting_since: None,
            blocked_by: Vec::new(),
            advisory_key,
        })
    }
}

impl Survey {
    /// The locks of its sessions. Only the tables in the catalog `visible` are named.
    pub fn locks<'a>(&'a mut self, control: &'a Control, visible: &'a Meta) -> BoxFuture<'a, Vec<LockInfo>> {
        Box::pin(async move {
            let meta = control.outside().view().meta.clone();
            let mut written = HashMap::<TxnId, BTreeSet<TableId>>::new();
            if meta.has(Feature::Transactions) {
                let intents = control.router.intents(Instant::now() + PATIENCE).await.unwrap_or_else(|_| {
                    self.gaps.push("granted row locks are missing: a partition's leader has not answered".to_owned());
                    Vec::new()
                });
                for (_, intent) in intents.into_iter().filter(|(_, intent)| !intent.is_aborted) {
                    written.entry(intent.txn).or_default().extend(intent.tables);
                }
            }
            let mut held = HashMap::<TxnId, Vec<Wanted>>::new();
            for (txn, tables) in written {
                held.insert(txn, tables.into_iter().map(|table| Wanted::Rows(Some(table))).collect());
            }
            for (txn, table) in meta.tables.keys().filter_map(|table| Some((meta.holder(*table)?, *table))) {
                held.entry(txn).or_default().push(Wanted::WholeTable(table));
            }
            let mut locks = Vec::new();
            for session in &self.sessions {
                let own = session.transactions.iter().filter_map(|txn| held.get(txn)).flatten();
                locks.extend(own.filter_map(|lock| LockInfo::new(session, lock, visible)));
                let advisory = session.advisory_locks.iter().cloned().map(Wanted::Advisory);
                locks.extend(advisory.filter_map(|lock| LockInfo::new(session, &lock, visible)));
                locks.extend(session.waits.iter().filter_map(|wait| {
                    Some(LockInfo {
                        granted: false,
                        waiting_since: Some(wait.since.clone()),
                        blocked_by: vec![self.pid_of(wait.holder)],
                        ..LockInfo::new(session, &wait.wanted, visible)?
                    })
                }));
            }
            locks
        })
    }
}
