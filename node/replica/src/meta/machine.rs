//! The meta group's state machine: [`Meta`] in memory, rebuilt from its last saved state and its log.
//!
//! The group's log is purged only up to a state that was saved here, so nothing has to be written for each command.

use std::error::Error;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot, StateMachine};
use raftduck_model::meta::{Meta, MetaCommand, MetaError, MetaReply};
use raftduck_model::{LogId, Payload};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::records::VolumeRecords;

const FORMAT: u32 = 1;
/// The only file of a snapshot.
const SNAPSHOT_FILE: &str = "meta.json";

/// The outcome of a meta command, which the log returns to the proposer as JSON.
pub type MetaOutcome = Result<MetaReply, MetaError>;

/// This store's replica of the meta group's state.
pub struct MetaMachine {
    records: Arc<dyn VolumeRecords>,
    state: Mutex<State>,
    /// Held while the state is saved, so that no older one replaces a newer one.
    writing: Mutex<()>,
    published: watch::Sender<Arc<Meta>>,
    /// The newest cluster level that this release supports.
    level: u32,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct State {
    format: u32,
    last: Option<LogId>,
    /// In the encoding of the consensus crate.
    membership: Vec<u8>,
    meta: Meta,
}

impl MetaMachine {
    /// Loads the last saved state, if there is one, and publishes every state from then on. Once the cluster's level is
    /// above `level`, commands are refused.
    pub fn open(records: Arc<dyn VolumeRecords>, published: watch::Sender<Arc<Meta>>, level: u32) -> io::Result<Self> {
        let state = match records.meta_state()? {
            Some(text) => read_state(&text)?,
            None => State { format: FORMAT, ..State::default() },
        };
        publish(&published, &state.meta);
        Ok(Self { records, state: Mutex::new(state), writing: Mutex::new(()), published, level })
    }

    /// Saves the state. Returns the last entry that the log no longer needs to keep for it.
    pub fn checkpoint(&self) -> io::Result<Option<LogId>> {
        let _writing = self.writing.lock();
        let state = self.state.lock().clone();
        self.records.set_meta_state(&serde_json::to_vec(&state)?)?;
        Ok(state.last)
    }

    /// The cluster's state, as of the last applied entry.
    pub fn state(&self) -> Meta {
        self.state.lock().meta.clone()
    }

    /// The last applied entry and the membership.
    pub fn applied_now(&self) -> AppliedState {
        let state = self.state.lock();
        AppliedState { last: state.last, membership: state.membership.clone().into() }
    }

    /// Applies the next entries.
    ///
    /// # Errors
    /// If an entry cannot be parsed, because it is from a newer release.
    pub fn apply_now(&self, entries: Vec<CommittedEntry>) -> io::Result<()> {
        let mut state = self.state.lock();
        let mut answers = Vec::new();
        let applied: io::Result<()> = entries.into_iter().try_for_each(|CommittedEntry { id, payload, done }| {
            let reply = match payload {
                Payload::Blank => Bytes::new(),
                Payload::Membership(membership) => {
                    state.membership = membership.to_vec();
                    Bytes::new()
                }
                Payload::Command(command) => {
                    self.check_level(&state.meta)?;
                    // An unknown command halts the replica: skipping it would make replicas differ.
                    let command = MetaCommand::from_json(&command).map_err(invalid)?;
                    serde_json::to_vec(&state.meta.apply(command))?.into()
                }
            };
            state.last = Some(id);
            answers.extend(done.map(|done| (done, reply)));
            Ok(())
        });
        publish(&self.published, &state.meta);
        // Answered after publishing, so that callers find the effect in the state that this store sends.
        answers.into_iter().for_each(|(done, reply)| done(reply));
        applied
    }

    /// Refuses what a newer release has written. This release may interpret it differently, and would save it without
    /// the unknown parts. A newer release that is started here later would continue from that.
    fn check_level(&self, meta: &Meta) -> io::Result<()> {
        if meta.level <= self.level {
            return Ok(());
        }
        Err(invalid(MetaError::WrongLevel { level: self.level, cluster: meta.level }))
    }
}

/// Publishes a cluster state, unless a newer one is known. A replica that lags applies old states, and other stores may
/// have sent newer ones.
pub fn publish(published: &watch::Sender<Arc<Meta>>, meta: &Meta) {
    published.send_if_modified(|current| {
        let newer = (meta.epoch, meta.catalog_version) > (current.epoch, current.catalog_version);
        if newer {
            *current = Arc::new(meta.clone());
        }
        newer
    });
}

/// Encodes a command for the meta group's log.
pub fn encode_command(command: &MetaCommand) -> io::Result<Bytes> {
    Ok(command.to_json()?.into())
}

fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn read_state(text: &[u8]) -> io::Result<State> {
    let state: State = serde_json::from_slice(text).map_err(invalid)?;
    match state.format {
        FORMAT => Ok(state),
        other => {
            Err(invalid(format!("the meta state has format {other}, this build knows {FORMAT}: run a newer release")))
        }
    }
}

impl StateMachine for MetaMachine {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        let applied = self.applied_now();
        Box::pin(async move { Ok(applied) })
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        let applied = self.apply_now(entries);
        Box::pin(async move { applied })
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        Box::pin(async move {
            let state = self.state.lock().clone();
            let folder = self.records.snapshot_folder()?;
            fs::write(folder.join(SNAPSHOT_FILE), serde_json::to_vec(&state)?)?;
            Ok(Snapshot::new(state.last, state.membership.into(), folder))
        })
    }

    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut installed = read_state(&fs::read(snapshot.folder().join(SNAPSHOT_FILE))?)?;
            self.check_level(&installed.meta).inspect_err(|_| publish(&self.published, &installed.meta))?;
            installed.last = snapshot.last;
            installed.membership = snapshot.membership.to_vec();
            let _writing = self.writing.lock();
            self.records.set_meta_state(&serde_json::to_vec(&installed)?)?;
            let mut state = self.state.lock();
            *state = installed;
            publish(&self.published, &state.meta);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::{LEVEL, Replica, StoreInfo};
    use raftduck_model::{ClusterId, ReplicaId, StoreId};
    use uuid::Uuid;

    use super::*;
    use crate::testing::MemoryRecords;

    fn machine(level: u32) -> (MetaMachine, watch::Receiver<Arc<Meta>>) {
        let (publish, published) = watch::channel(Arc::default());
        (MetaMachine::open(Arc::new(MemoryRecords::default()), publish, level).unwrap(), published)
    }

    /// The log of a cluster of one store that is raised to the next level, and then changed.
    fn log() -> Vec<CommittedEntry> {
        let (store, info) = (StoreId(Uuid::from_u128(1)), StoreInfo::at("a:1"));
        let commands = [
            MetaCommand::Bootstrap {
                cluster: ClusterId(Uuid::from_u128(9)),
                stores: vec![(store, info.clone())],
                replicas: vec![Replica { id: ReplicaId(1), store }],
                partitions: 1,
                replication: 1,
                placement: Default::default(),
            },
            MetaCommand::RegisterStore { store, info: StoreInfo { level: LEVEL + 1, ..info } },
            MetaCommand::RaiseLevel { to: LEVEL + 1, at: None },
            MetaCommand::DrainStore { store, draining: true },
        ];
        let committed = |(index, command): (u64, &MetaCommand)| CommittedEntry {
            id: LogId { term: 1, leader: ReplicaId(1), index },
            payload: Payload::Command(encode_command(command).unwrap()),
            done: None,
        };
        (1..).zip(&commands).map(committed).collect()
    }

    #[tokio::test]
    async fn a_release_that_missed_the_end_of_an_upgrade_takes_up_nothing_behind_it() {
        let (newer, _) = machine(LEVEL + 1);
        newer.apply_now(log()).unwrap();
        let (older, published) = machine(LEVEL);
        assert!(older.apply_now(log()).is_err());
        // The store learns of the new level, and ends.
        assert_eq!((older.applied_now().last.unwrap().index, published.borrow().level), (3, LEVEL + 1));

        let folder = std::env::temp_dir().join(Uuid::new_v4().to_string());
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join(SNAPSHOT_FILE), serde_json::to_vec(&*newer.state.lock()).unwrap()).unwrap();
        let snapshot = Snapshot::new(newer.applied_now().last, Bytes::new(), folder);
        let (older, published) = machine(LEVEL);
        assert!(older.install(&snapshot).await.is_err());
        assert_eq!((older.applied_now().last, published.borrow().level), (None, LEVEL + 1));
    }
}
