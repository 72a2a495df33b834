//! The bodies of `/v1/kv`.
//!
//! Keys are text. Values are arbitrary bytes: in JSON, they are text if they are valid UTF-8, and base64 otherwise.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `PUT` and `DELETE /v1/kv/{key}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyAnswer {
    /// The key.
    pub key: String,
    /// The revision of the change. Among keys that are equal up to their first `/`, a higher revision is newer.
    pub revision: u64,
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyInfo {
    /// The key.
    pub key: String,
    /// The value, if it is text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64, if it is not text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The revision of the change that wrote the value.
    pub revision: u64,
    /// In lists: the value is deleted this many milliseconds after it was written, unless it is changed before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// In lists: the key of the value's lease, with which it is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// The response to `GET /v1/kv`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeysAnswer {
    /// The keys, sorted by their bytes.
    pub keys: Vec<KeyInfo>,
    /// Whether there are more keys. To get them, repeat the request with `after` set to the last key.
    pub more: bool,
    /// For a stale read: milliseconds since the replica that responded last heard from its leader, or since it started.
    /// 0 if it is a leader that a majority confirms. For several partitions, the longest of these times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_heard_ms: Option<u64>,
    /// If one partition was read: the result includes every change up to this revision, and a watch after it gets all
    /// others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
}

/// The body of `POST /v1/kv`: a transaction, which is applied atomically. All of its keys are equal up to their first
/// `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionRequest {
    /// The conditions.
    #[serde(default, rename = "if")]
    pub conditions: Vec<KeyCondition>,
    /// The changes to make if all conditions hold.
    #[serde(default)]
    pub then: Vec<KeyChange>,
    /// The changes to make if a condition does not hold.
    #[serde(default, rename = "else")]
    pub otherwise: Vec<KeyChange>,
}

/// One condition: the key and exactly one other field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyCondition {
    /// The key.
    pub key: String,
    /// The key has this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The key has this value, given in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The key's value has this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether the key has a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}

/// One change of a key. Without a value, the key is deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyChange {
    /// The key.
    pub key: String,
    /// The new value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The new value in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The value is deleted after this many milliseconds, unless it was changed before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The key of a lease. The value is deleted together with the lease, unless it was changed before. Only allowed
    /// under `then`, where it adds a condition: the key can have this lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// The body of `POST /v1/kv/watch`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyWatchRequest {
    /// The prefix of the watched keys, which includes their first `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The only key to watch, if there is no prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Only changes after this revision, without gaps. If absent, only changes from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}

/// The changes of one revision to the watched keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyChanges {
    /// The revision.
    pub revision: u64,
    /// The keys with their new values. Deleted keys have none.
    pub changes: Vec<KeyInfo>,
}

/// The response to a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TransactionAnswer {
    /// Whether all conditions held.
    pub held: bool,
    /// The revision of the transaction's changes.
    pub revision: u64,
}
