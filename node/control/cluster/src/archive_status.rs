//! What a gateway knows about the continuous archive, whichever gateway writes it.

use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_request::config::ArchiveConfig;
use raftduck_wire::http::ArchiveStatus;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The archive is behind if a round is overdue by more than this.
const TOLERANCE: Duration = Duration::from_secs(60);

/// The archiver's state. It is stored in the cluster: add fields, and never rename or reuse one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveRecord {
    pub location: String,
    pub backup: Option<String>,
    pub gateway: Option<String>,
    /// The last point that is known to be committed, and those that were attempted since. An archive that ends in
    /// another point was continued by a copy of this cluster.
    pub committed: Option<Uuid>,
    pub attempted: Vec<Uuid>,
    pub restorable_from: Option<Timestamp>,
    pub restorable_to: Option<Timestamp>,
    pub error: Option<String>,
}

pub struct ArchiveView {
    pub config: Option<ArchiveConfig>,
    pub record: Mutex<ArchiveRecord>,
    started: Timestamp,
}

impl ArchiveView {
    pub(crate) fn new(config: Option<ArchiveConfig>) -> Self {
        Self { config, record: Mutex::default(), started: Timestamp::now() }
    }

    /// Where the cluster is archived, as the setting names it.
    pub fn target(&self) -> Option<&str> {
        self.config.as_ref().map(|config| config.target.as_str())
    }

    /// The age of the last restorable state. Before the first, that of this gateway.
    pub fn lag(&self) -> Duration {
        let last = self.record.lock().restorable_to.unwrap_or(self.started);
        Timestamp::now().duration_since(last).try_into().unwrap_or_default()
    }

    /// None if this gateway does not archive.
    pub fn status(&self) -> Option<ArchiveStatus> {
        let (config, record) = (self.config.as_ref()?, self.record.lock().clone());
        let state = match (&record.error, record.restorable_to) {
            (Some(_), _) => "failing",
            (None, None) => "starting",
            _ if self.lag() > config.interval + TOLERANCE => "behind",
            _ => "ok",
        };
        Some(ArchiveStatus {
            location: config.target.clone(),
            backup: record.backup,
            gateway: record.gateway,
            state: state.to_owned(),
            restorable_from: record.restorable_from.map(|time| format!("{time:.9}")),
            restorable_to: record.restorable_to.map(|time| format!("{time:.9}")),
            error: record.error,
        })
    }
}
