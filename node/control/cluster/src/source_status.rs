//! Which gateway runs each task of a source, and how far it is. These are keys that no backup has.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::BoxFuture;
use jiff::Timestamp;
use raftduck_model::PartitionId;
use raftduck_model::kv::Change;
use raftduck_request::problem::Problem;
use raftduck_wire::http::Consistency;
use serde::{Deserialize, Serialize};

use crate::control::Control;
use crate::keys::KeyReader;
use crate::lease::Lease;

const PARTITION: PartitionId = PartitionId(1);
/// A key goes on with one of the three letters, and a name.
const PREFIX: &[u8] = b"\xffvI";
const GATEWAY: u8 = b'g';
const LEASE: u8 = b'l';
const STATUS: u8 = b's';

/// The id of a source, and the task's number.
pub type TaskId = (String, u32);

/// A source is in the last phase that one of its tasks has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Running,
    #[default]
    Starting,
    Copying,
    Retrying,
    Paused,
    Failed,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStatus {
    pub source: String,
    pub kind: String,
    pub target: String,
    pub gateway: String,
    pub epoch: u64,
    #[serde(rename = "state")]
    pub phase: Phase,
    pub error: Option<String>,
    /// That of a first copy.
    pub progress: Option<String>,
    /// All that the upstream had at this time is committed.
    pub complete_to: Option<Timestamp>,
    /// The records, bytes of WAL or files that are left.
    pub backlog: Option<u64>,
    pub records: u64,
    pub skipped: u64,
}

impl TaskStatus {
    pub fn lag_seconds(&self) -> Option<f64> {
        Some(Timestamp::now().duration_since(self.complete_to?).as_millis().max(0) as f64 / 1e3)
    }

    fn add(&mut self, other: &Self) {
        if other.phase > self.phase {
            (self.phase, self.error) = (other.phase, other.error.clone());
        }
        if !self.gateway.split(", ").any(|name| name == other.gateway) {
            self.gateway = format!("{}, {}", self.gateway, other.gateway);
        }
        self.complete_to = self.complete_to.min(other.complete_to);
        self.backlog = self.backlog.zip(other.backlog).map(|(own, other)| own + other);
        self.records += other.records;
        self.skipped += other.skipped;
    }
}

#[derive(Default)]
pub struct Board {
    /// The number of those that take tasks.
    pub gateways: usize,
    pub leased: BTreeSet<TaskId>,
    pub statuses: BTreeMap<TaskId, TaskStatus>,
}

impl Board {
    pub fn read(control: &Control) -> BoxFuture<'_, Result<Self, Problem>> {
        Box::pin(async move {
            let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: control.deadline() };
            let (mut board, mut after) = (Self::default(), Some(Bytes::new()));
            while let Some(from) = after {
                let page = reader.own(PARTITION, PREFIX, from).await?;
                after = page.keys.last().filter(|_| page.more).map(|last| last.key.clone());
                for found in page.keys {
                    let Some([kind, name @ ..]) = found.key.strip_prefix(PREFIX) else { continue };
                    match (*kind, serde_json::from_slice::<TaskId>(name).ok()) {
                        (GATEWAY, _) => board.gateways += 1,
                        (LEASE, id) => board.leased.extend(id),
                        (STATUS, id) => board.statuses.extend(id.zip(serde_json::from_slice(&found.value).ok())),
                        _ => {}
                    }
                }
            }
            Ok(board)
        })
    }

    /// The sum of each source's tasks.
    pub fn sources(&self) -> Vec<TaskStatus> {
        let mut sources = BTreeMap::<&str, TaskStatus>::new();
        for ((source, _), task) in &self.statuses {
            sources.entry(source).and_modify(|sum| sum.add(task)).or_insert_with(|| task.clone());
        }
        sources.into_values().collect()
    }
}

pub fn gateway_lease(control: &Control) -> Lease {
    Lease::new(control, PARTITION, key(GATEWAY, &rand::random::<u64>()))
}

pub fn task_lease(control: &Control, task: &TaskId) -> Lease {
    Lease::new(control, PARTITION, key(LEASE, task))
}

/// Stores or deletes a status. Returns whether that is known to have worked.
pub async fn publish(lease: &Lease, task: &TaskId, status: Option<&TaskStatus>) -> bool {
    let value = status.map(|status| serde_json::json!(status).to_string().into());
    lease.change(vec![Change { key: key(STATUS, task), value }]).await.unwrap_or(false)
}

fn key(kind: u8, name: &impl Serialize) -> Bytes {
    [PREFIX, &[kind], serde_json::json!(name).to_string().as_bytes()].concat().into()
}
