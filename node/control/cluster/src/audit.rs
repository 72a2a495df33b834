//! The entries of the audit log, until this gateway has written them to its table.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_request::caller::{Bearer, Peer};
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// With more unwritten entries, further ones are only counted. Changes may take as much again.
const PENDING_BYTES: usize = 8 << 20;
/// How long a change waits for its entry.
const PATIENCE: Duration = Duration::from_secs(2);
/// The first words of the actions that are always logged.
#[rustfmt::skip]
const CHANGES: [&str; 12] = [
    "ALTER", "BACKUP", "COMMENT", "CREATE", "DROP", "GRANT", "REASSIGN", "RESTORE", "REVOKE", "SCHEDULE",
    "TRUNCATE", "UNDROP",
];

/// Those of [`AuditEntry`], as in a CREATE TABLE. A column without a type is VARCHAR.
pub const COLUMNS: &str = "logged_at TIMESTAMP, user_name, role_name, credential, address, forwarded_for, \
    protocol, gateway, session, action, objects VARCHAR[], statement, outcome, error, row_count BIGINT";

#[derive(Default, Serialize)]
pub struct AuditEntry {
    pub logged_at: String,
    pub user_name: Option<String>,
    pub role_name: Option<String>,
    pub credential: Option<String>,
    pub address: Option<IpAddr>,
    pub forwarded_for: Option<String>,
    pub protocol: String,
    pub gateway: String,
    pub session: Option<String>,
    pub action: String,
    pub objects: BTreeSet<String>,
    pub statement: Option<String>,
    pub outcome: String,
    pub error: Option<String>,
    pub row_count: Option<u64>,
}

impl AuditEntry {
    pub fn from_peer(peer: &Peer, gateway: &str, protocol: &str, action: &str) -> Self {
        Self {
            address: peer.address,
            forwarded_for: peer.forwarded_for.as_deref().map(str::to_owned),
            gateway: gateway.to_owned(),
            protocol: protocol.to_owned(),
            action: action.to_owned(),
            ..Self::default()
        }
    }

    pub fn of(bearer: &Bearer, gateway: &str, protocol: &str, action: &str) -> Self {
        let role = bearer.acting.as_ref().map_or(bearer.name(), |acting| &acting.rights.user);
        Self {
            user_name: Some(bearer.name().to_owned()),
            role_name: Some(role.to_owned()),
            credential: Some(bearer.credential()),
            ..Self::from_peer(&bearer.peer, gateway, protocol, action)
        }
    }
}

pub fn is_change(action: &str) -> bool {
    action.split(' ').next().is_some_and(|verb| CHANGES.contains(&verb))
}

/// Collects the names that a statement uses, if it may be audited.
#[derive(Clone, Default)]
pub struct UsedObjects(pub(crate) Option<Arc<Mutex<BTreeSet<String>>>>);

impl UsedObjects {
    pub fn add(&self, name: &impl ToString) {
        self.0.iter().for_each(|all| _ = all.lock().insert(name.to_string()));
    }
}

#[derive(Default)]
pub struct AuditQueue {
    pending: Mutex<Pending>,
    /// Someone waits for the pending entries.
    pub urgent: Notify,
    /// How many entries are written, or known to be lost.
    written: watch::Sender<u64>,
}

#[derive(Default)]
pub struct Pending {
    /// Lines of JSON.
    pub lines: Vec<u8>,
    /// The number of all entries up to the last of these.
    count: u64,
    lost: u64,
}

impl Pending {
    fn add(&mut self, entry: AuditEntry) {
        let entry = AuditEntry { logged_at: format!("{:.6}", Timestamp::now()), ..entry };
        self.lines.extend(serde_json::to_vec(&entry).unwrap_or_default());
        self.lines.push(b'\n');
    }
}

impl AuditQueue {
    pub fn push(&self, entry: AuditEntry) {
        let mut pending = self.pending.lock();
        pending.count += 1;
        if pending.lines.len() < PENDING_BYTES << u32::from(is_change(&entry.action) && entry.error.is_none()) {
            pending.add(entry);
        } else {
            pending.lost += 1;
        }
    }

    /// A gap gets an entry of its own.
    pub fn take(&self, gateway: &str) -> Pending {
        let mut pending = self.pending.lock();
        if let lost @ 1.. = pending.lost {
            tracing::error!(lost, "entries of the audit log are lost: they could not be written in time");
            pending.add(AuditEntry {
                row_count: Some(lost),
                ..AuditEntry::from_peer(&Peer::default(), gateway, "", "LOST")
            });
        }
        let count = pending.count;
        std::mem::replace(&mut pending, Pending { count, ..Pending::default() })
    }

    pub fn confirm(&self, taken: &Pending) {
        self.written.send_replace(taken.count);
    }

    /// Waits until the entries so far are durable. If that takes long, they are written later.
    pub fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let count = self.pending.lock().count;
            if *self.written.borrow() < count {
                self.urgent.notify_one();
                let _ = timeout(PATIENCE, self.written.subscribe().wait_for(|written| *written >= count)).await;
            }
        })
    }
}
