//! Sessions whose calls may reach any gateway.
//!
//! Such a session has an id, and a key in the cluster while it has any state. The key holds its settings, with which
//! any gateway can continue it. Or else it says that the session is pinned: it has a transaction or temporary tables,
//! which only one gateway knows.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::{KeyReader, transact_own};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::kv::{self, Change, Compare, Expected, Expiry};
use raftduck_model::{Feature, PartitionId};
use raftduck_request::problem::Problem;
use raftduck_wire::http::Consistency;
use raftduck_wire::proto::store::KeyWithValue;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Session, TransactionStatus};
use crate::gateway::Gateway;

/// The key of an unused session expires. Many clients leave without closing theirs.
const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const RENEW_AFTER_SECONDS: i64 = 600;
/// The memory for one token's sessions in a partition, and what a key and its expiry take beside the value.
const TOKEN_BYTES: usize = 1 << 20;
const KEY_BYTES: usize = 640;
/// One in so many stores checks that limit, and removes up to so many keys.
const CHECK_ONE_IN: u32 = 16;
const MAX_EVICTED: usize = 64;

#[derive(Serialize, Deserialize)]
struct Record {
    /// `None` if the session is pinned.
    settings: Option<BTreeMap<String, String>>,
    /// In seconds since the Unix epoch.
    written: i64,
}

impl Gateway {
    /// Whether the stores accept the keys of sessions.
    pub fn has_portable_sessions(&self) -> bool {
        self.control.view().meta.has(Feature::MaterializedViews)
    }
}

impl Session {
    /// The settings that differ from their defaults, if they are all of the session's state. `None` if it is pinned.
    pub fn portable_settings(&self) -> Option<BTreeMap<String, String>> {
        let has_temporary = self.0.temporary.lock().is_created.load(Ordering::Relaxed);
        let is_pinned = has_temporary || self.transaction_status() != TransactionStatus::Idle;
        (!is_pinned).then(|| self.0.state.lock().settings().changed())
    }

    /// Has the effect of a SET for each.
    pub fn apply_settings(&self, settings: &BTreeMap<String, String>) -> Result<(), Problem> {
        let mut state = self.0.state.lock();
        settings.iter().try_for_each(|(name, value)| state.set(name, Some(value.as_str()), false))
    }

    /// What [`Self::store_settings`] was last given for this id and token. An unknown id has no settings.
    pub async fn stored_settings(&self, id: Uuid) -> Result<Option<BTreeMap<String, String>>, Problem> {
        let key = SessionKey::new(self, id)?;
        let (found, _) = Box::pin(key.reader().get_beside(&id.to_string(), key.key.clone())).await?;
        let Some(found) = found else { return Ok(Some(BTreeMap::new())) };
        let record: Record = serde_json::from_slice(&found.value).map_err(|error| Problem::internal(&error))?;
        if Timestamp::now().as_second().saturating_sub(record.written) > RENEW_AFTER_SECONDS {
            let unchanged = Compare { key: key.key.clone(), expected: Expected::Value(found.value) };
            // If this fails, the next call renews it.
            let _ = key.transact(vec![unchanged], key.replacement(record.settings.clone())?).await;
        }
        Ok(record.settings)
    }

    /// Tells all gateways the [`Self::portable_settings`] of the session with this id.
    pub async fn store_settings(&self, id: Uuid, settings: Option<BTreeMap<String, String>>) -> Result<(), Problem> {
        let key = SessionKey::new(self, id)?;
        if settings.as_ref().is_some_and(BTreeMap::is_empty) {
            return key.transact(Vec::new(), deletion(key.key.clone()).into()).await;
        }
        let mut changes = key.replacement(settings)?;
        if rand::random_ratio(1, CHECK_ONE_IN) {
            let listed = Box::pin(key.reader().own(key.partition, &kv::SESSIONS, key.of_token.clone())).await?;
            let others = listed.keys.into_iter().filter(|other| other.key.starts_with(&key.of_token));
            changes.extend(evicted(others.filter(|other| other.key != key.key).collect()).flat_map(deletion));
        }
        key.transact(Vec::new(), changes).await
    }
}

struct SessionKey<'a> {
    control: &'a Control,
    partition: PartitionId,
    /// The prefix of the keys of all sessions of the token.
    of_token: Bytes,
    key: Bytes,
}

impl<'a> SessionKey<'a> {
    fn new(session: &'a Session, id: Uuid) -> Result<Self, Problem> {
        let control: &Control = &session.gateway().control;
        let partitions = control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
        let token = session.bearer().caller.number().unwrap_or_default().to_be_bytes();
        let of_token = [kv::SESSIONS.as_slice(), token.as_slice()].concat();
        let key = [of_token.as_slice(), id.as_bytes().as_slice()].concat().into();
        Ok(Self { control, partition: kv::bucket_of(&id.to_string(), partitions), of_token: of_token.into(), key })
    }

    fn reader(&self) -> KeyReader<'a> {
        KeyReader { control: self.control, consistency: Consistency::Linearizable, deadline: self.control.deadline() }
    }

    fn replacement(&self, settings: Option<BTreeMap<String, String>>) -> Result<Vec<Change>, Problem> {
        let record = Record { settings, written: Timestamp::now().as_second() };
        let value = serde_json::to_vec(&record).map_err(|error| Problem::internal(&error))?;
        let expiry = Expiry { key: self.key.clone(), after: KEPT_FOR };
        Ok(vec![Change { key: self.key.clone(), value: Some(value.into()) }, expiry.change()])
    }

    async fn transact(&self, compare: Vec<Compare>, then: Vec<Change>) -> Result<(), Problem> {
        let done = transact_own(self.control, self.partition, compare, then, self.control.deadline()).await;
        done.map(drop).map_err(|error| {
            let problem = Problem::from(WriteError::Append { error, key: None, created: false });
            let detail = format!("the session's state cannot be stored: {problem}");
            problem.detail(detail)
        })
    }
}

fn deletion(key: Bytes) -> [Change; 2] {
    [Expiry::mark(&key), key].map(|key| Change { key, value: None })
}

/// The least recently written keys, as far as they exceed a token's memory.
fn evicted(mut keys: Vec<KeyWithValue>) -> impl Iterator<Item = Bytes> {
    keys.sort_unstable_by_key(|key| key.revision);
    let size = |key: &KeyWithValue| KEY_BYTES + key.value.len();
    let mut total: usize = keys.iter().map(size).sum();
    let excess = keys.into_iter().take_while(move |key| {
        let is_over = total > TOKEN_BYTES;
        total -= size(key);
        is_over
    });
    excess.take(MAX_EVICTED).map(|key| key.key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_sessions_beyond_a_tokens_memory_are_evicted() {
        let value = Bytes::from(vec![0; TOKEN_BYTES / 4 - KEY_BYTES]);
        let keys = |revisions: &[u8]| {
            let key = |&revision: &u8| KeyWithValue {
                key: vec![revision].into(),
                value: value.clone(),
                revision: revision.into(),
                ..KeyWithValue::default()
            };
            evicted(revisions.iter().map(key).collect()).flatten().collect::<Vec<u8>>()
        };
        assert!(keys(&[4, 3, 2, 1]).is_empty());
        assert_eq!(keys(&[6, 2, 5, 1, 4, 3]), [1, 2]);
    }

    #[test]
    fn a_stored_record_keeps_its_meaning() {
        let settings = |json: &str| serde_json::from_str::<Record>(json).unwrap().settings;
        assert_eq!(settings(r#"{"settings":null,"written":1}"#), None);
        let zone = BTreeMap::from([("TimeZone".to_owned(), "Asia/Tokyo".to_owned())]);
        assert_eq!(settings(r#"{"settings":{"TimeZone":"Asia/Tokyo"},"written":1}"#), Some(zone));
    }
}
