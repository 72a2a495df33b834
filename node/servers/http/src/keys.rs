//! `/v1/kv`: keys with values, and transactions on them.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use raftduck_control::caller::Target;
use raftduck_control::keys::{self, KeyTransaction};
use raftduck_control::{Code, Problem, Role, Session};
use raftduck_model::LogIndex;
use raftduck_model::kv::{self, Change, Compare, Expected, Expiry};
use raftduck_model::limits;
use raftduck_wire::http::header::{APPLIED, LEADER_HEARD_MS};
use raftduck_wire::http::{
    Consistency, KeyAnswer, KeyChange, KeyCondition, KeyInfo, KeysAnswer, TransactionAnswer, TransactionRequest,
};
use raftduck_wire::proto::store::Staleness;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::openapi::Operation;
use super::uri::{Names, query};
use super::{Answered, App, HttpError, bad, body, check_number, json, session, writer};

mod preconditions;

use preconditions::Preconditions;

const BYTES: &str = "application/octet-stream";
/// The default and the largest number of keys in an answer.
const DEFAULT_LIMIT: u32 = 1_000;
const MAX_LIMIT: u32 = 10_000;
/// The longest time until a value expires: a year.
const TTL_MS: u64 = 366 * 24 * 60 * 60 * 1_000;
/// How much larger than its values a transaction's body may be: values may be in base64, and text is escaped.
const ENCODING_FACTOR: usize = 6;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutOptions {
    /// The value is deleted after this many milliseconds.
    ttl_ms: Option<u64>,
    /// The value is deleted when the value of this key is.
    lease: Option<String>,
}

pub(super) async fn put(State(app): State<App>, Names(name): Names<String>, mut request: Request) -> Answered {
    let session = writer(&request)?;
    let PutOptions { ttl_ms, lease } = query(&request)?;
    // The session checks it too, but 403 comes before any 400.
    lease.iter().try_for_each(|lease| session.bearer().check(Target::Key(lease)))?;
    let (value, _reservation) = body::read(&app, &mut request, limits::KV_VALUE_BYTES).await?;
    let changes = with_expiry(Change { key: name.clone().into(), value: Some(value) }, ttl_ms, lease)?;
    change(&session, name, changes, request.headers()).await
}

pub(super) async fn delete(Names(name): Names<String>, request: Request) -> Answered {
    let session = writer(&request)?;
    let changes = with_expiry(Change { key: name.clone().into(), value: None }, None, None)?;
    change(&session, name, changes, request.headers()).await
}

/// The change, and the internal mark of a value that expires. When a key is deleted, so is its mark, which would
/// otherwise take memory until its time.
fn with_expiry(change: Change, ttl_ms: Option<u64>, lease: Option<String>) -> Result<Vec<Change>, Problem> {
    let mark = match (ttl_ms, lease) {
        (None, None) if change.value.is_none() => Change { key: Expiry::mark(&change.key), value: None },
        (None, None) => return Ok(vec![change]),
        (Some(ttl @ 1..=TTL_MS), None) if change.value.is_some() => {
            Expiry { key: change.key.clone(), after: Duration::from_millis(ttl) }.change()
        }
        (None, Some(lease)) if change.value.is_some() => kv::with_lease(&change.key, lease.as_bytes()),
        _ => return Err(bad(format!("a value that ends has a ttl_ms of 1 to {TTL_MS}, or a lease"))),
    };
    Ok(vec![change, mark])
}

async fn change(session: &Session, name: String, then: Vec<Change>, headers: &HeaderMap) -> Answered {
    let request_key = body::idempotency_key(headers)?;
    let preconditions = Preconditions::read(headers)?;
    let (expected, derived_from) = match preconditions.expected() {
        Some(expected) => (expected, None),
        None => {
            let revision = session.key(&name, Consistency::Linearizable).await?.0.map(|found| found.revision);
            let stated = serde_json::to_vec(&preconditions).map_err(|error| Problem::internal(&error))?;
            (preconditions.expected_after(revision), Some(stated))
        }
    };
    let compare = expected.into_iter().map(|expected| Compare { key: name.clone().into(), expected }).collect();
    let lease = then.iter().find_map(kv::lease_of).map(String::from_utf8_lossy);
    let or_lease = lease.map(|lease| format!(", or cannot have the lease {lease:?}")).unwrap_or_default();
    let wanted = KeyTransaction { compare, then, otherwise: Vec::new(), derived_from };
    let taken = session.change_keys(wanted, request_key.as_deref()).await?;
    if !taken.held {
        let detail = format!("key {name:?} does not meet the request's conditions{or_lease}");
        let problem = Problem::new(Code::ConditionFailed, detail);
        return Err(problem.hint("nothing was written: read it again before you retry").into());
    }
    let revision = taken.revision;
    Ok((etag(revision), json(&KeyAnswer { key: name, revision })).into_response())
}

fn etag(revision: u64) -> [(HeaderName, String); 1] {
    [(header::ETAG, format!("\"{revision}\""))]
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GetOptions {
    #[serde(default)]
    consistency: Consistency,
}

pub(super) async fn get(Names(name): Names<String>, request: Request) -> Answered {
    let GetOptions { consistency } = query(&request)?;
    let (found, staleness) = session(&request)?.key(&name, consistency).await?;
    let recency = [LEADER_HEARD_MS, APPLIED].into_iter().zip(recency(consistency, staleness));
    let headers: HeaderMap =
        recency.filter_map(|(name, value)| Some((HeaderName::from_static(name), HeaderValue::from(value?)))).collect();
    let Some(found) = found else {
        let problem = Problem::new(Code::NoSuchKey, format!("there is no key {name:?}"))
            .hint("GET /v1/kv?prefix= lists the existing keys");
        return Ok((headers, HttpError(problem)).into_response());
    };
    // A read changes nothing, so it ignores malformed conditions.
    let preconditions = Preconditions::read(request.headers()).unwrap_or_default();
    if !preconditions.if_match_holds(Some(found.revision)) {
        let problem = Problem::new(Code::ConditionFailed, format!("key {name:?} has no revision that If-Match names"));
        return Ok((headers, HttpError(problem)).into_response());
    }
    if !preconditions.if_none_match_holds(Some(found.revision)) {
        return Ok((StatusCode::NOT_MODIFIED, headers, etag(found.revision)).into_response());
    }
    // The type keeps browsers from rendering the value as a page.
    let kind = [(header::CONTENT_TYPE, HeaderValue::from_static(BYTES))];
    Ok((headers, etag(found.revision), kind, found.value).into_response())
}

/// The fields `leader_heard_ms`, which only stale reads have, and `applied`.
fn recency(consistency: Consistency, staleness: Option<Staleness>) -> [Option<u64>; 2] {
    let heard = staleness.filter(|_| consistency == Consistency::Stale).map(|staleness| staleness.leader_heard_ms);
    [heard, staleness.and_then(|staleness| staleness.applied)]
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ListOptions {
    prefix: String,
    after: String,
    limit: Option<u32>,
    keys_only: bool,
    consistency: Consistency,
}

pub(super) async fn list(request: Request) -> Answered {
    let ListOptions { prefix, after, limit, keys_only, consistency } = query(&request)?;
    let session = session(&request)?;
    // The session checks it too, but 403 comes before any 400.
    session.bearer().check(Target::Prefix(&prefix))?;
    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    check_number("limit", limit, MAX_LIMIT)?;
    let found = session.keys(&prefix, &after, limit, keys_only, consistency).await?;
    let [leader_heard_ms, applied] = recency(consistency, found.staleness);
    let mut keys: Vec<KeyInfo> = found.keys.into_iter().map(keys::info).collect();
    if keys_only {
        keys.iter_mut().for_each(|found| (found.value, found.base64) = (None, None));
    }
    Ok(json(&KeysAnswer { keys, more: found.more, leader_heard_ms, applied }))
}

/// A transaction's parts without their content, so that they take no memory.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Parts {
    r#if: Vec<IgnoredAny>,
    then: Vec<IgnoredAny>,
    r#else: Vec<IgnoredAny>,
}

/// Parses a transaction, after its parts were counted. A body of 9 MiB can contain so many parts that they would take
/// 100 MiB, and also hours, since each change is compared with all before it.
fn parsed(body: &[u8]) -> Result<TransactionRequest, Problem> {
    const EXAMPLE: &str =
        r#"{"if": [{"key": "lock", "exists": false}], "then": [{"key": "lock", "value": "me"}], "else": []}"#;
    let parts: Parts = body::parsed(body, EXAMPLE)?;
    if parts.r#if.len() + parts.then.len() + parts.r#else.len() > limits::TRANSACTION_PARTS {
        return Err(keys::too_many_parts());
    }
    body::parsed(body, EXAMPLE)
}

pub(super) async fn transact(State(app): State<App>, mut request: Request) -> Answered {
    let session = writer(&request)?;
    let (body, _reservation) = body::read(&app, &mut request, ENCODING_FACTOR * limits::TRANSACTION_BYTES).await?;
    let asked = parsed(&body)?;
    if asked.otherwise.iter().any(|change| change.lease.is_some()) {
        return Err(bad("only what is under then has a lease: that it can is one more condition").into());
    }
    let wanted = KeyTransaction {
        compare: asked.conditions.into_iter().map(condition).collect::<Result<_, _>>()?,
        then: changed(asked.then)?,
        otherwise: changed(asked.otherwise)?,
        derived_from: None,
    };
    let request_key = body::idempotency_key(request.headers())?;
    Ok(json(&session.change_keys(wanted, request_key.as_deref()).await?))
}

fn condition(KeyCondition { key, value, base64, revision, exists }: KeyCondition) -> Result<Compare, Problem> {
    let stated = [value.is_some(), base64.is_some(), revision.is_some(), exists.is_some()];
    let expected = match (bytes(&key, value, base64)?, revision, exists) {
        _ if stated.into_iter().filter(|stated| *stated).count() != 1 => {
            return Err(bad(format!("the condition on key {key:?} needs one of value, base64, revision and exists")));
        }
        (Some(value), _, _) => Expected::Value(value),
        (_, Some(revision), _) => Expected::Revision(LogIndex(revision)),
        (_, _, Some(true)) => Expected::Present,
        (_, _, _) => Expected::Absent,
    };
    Ok(Compare { key: key.into(), expected })
}

fn changed(changes: Vec<KeyChange>) -> Result<Vec<Change>, Problem> {
    let mut changed = Vec::with_capacity(changes.len());
    for KeyChange { key, value, base64, ttl_ms, lease } in changes {
        let value = bytes(&key, value, base64)?;
        // Only the last change of a key counts.
        changed.retain(|earlier: &Change| earlier.key != Expiry::mark(key.as_bytes()));
        changed.extend(with_expiry(Change { key: key.into(), value }, ttl_ms, lease)?);
    }
    Ok(changed)
}

/// A value that is sent either as text or in base64.
fn bytes(key: &str, value: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, Problem> {
    match (value, base64) {
        (Some(_), Some(_)) => Err(bad(format!("key {key:?} has both value and base64"))),
        (None, Some(text)) => match BASE64.decode(text) {
            Ok(value) => Ok(Some(value.into())),
            Err(error) => Err(bad(format!("the base64 of key {key:?}: {error}"))),
        },
        (text, None) => Ok(text.map(Bytes::from)),
    }
}

fn of_key(operation: Operation) -> Operation {
    operation.name("key", "locks/import", "The key, which may have slashes")
}

pub(super) fn about_put() -> Operation {
    of_key(Operation::of(Role::Write, "Sets the value of a key"))
        .query("ttl_ms", "integer", "The value is deleted after this many milliseconds, unless it was changed before")
        .query("lease", "string", "The value is deleted when this key's is, unless it was changed before")
        .if_match()
        .takes_as(BYTES)
        .repeatable()
        .answers::<KeyAnswer>("The value is on a quorum of volumes")
        .changes_values()
        .fails(&[Code::KeyReused, Code::TooLarge, Code::ConditionFailed])
}

pub(super) fn about_delete() -> Operation {
    of_key(Operation::of(Role::Write, "Deletes a key"))
        .if_match()
        .repeatable()
        .answers::<KeyAnswer>("The key has no value, whether or not it had one")
        .changes_values()
        .fails(&[Code::KeyReused, Code::TooLarge, Code::ConditionFailed])
}

const CONSISTENCY: &str =
    "`linearizable`, or `stale` to read from any replica; the response says how outdated the data may be";

pub(super) fn about_get() -> Operation {
    of_key(Operation::of(Role::Read, "A key's value"))
        .query("consistency", "string", CONSISTENCY)
        .answers_as(
            BYTES,
            "The value; its revision is the `ETag`. `x-raftduck-applied` and, for a stale one, \
             `x-raftduck-leader-heard-ms` are as the fields of a listing",
        )
        .if_match()
        .answers_nothing(304, "The value has a revision that `If-None-Match` names")
        .fails(&[Code::NoSuchKey, Code::ConditionFailed, Code::NotReady, Code::NoLeader])
}

pub(super) fn about_list() -> Operation {
    Operation::of(Role::Read, "Keys with their values, in order")
        .query("prefix", "string", "The prefix of the keys")
        .query("after", "string", "Only keys after this one")
        .query("limit", "integer", "The most keys to return; 1000 by default")
        .query("keys_only", "boolean", "Leaves out the values")
        .query("consistency", "string", CONSISTENCY)
        .answers::<KeysAnswer>("The keys")
        .fails(&[Code::NotReady, Code::NoLeader])
}

pub(super) fn about_transact() -> Operation {
    Operation::of(Role::Write, "Changes keys atomically if all conditions are met")
        .takes::<TransactionRequest>()
        .repeatable()
        .answers::<TransactionAnswer>("The transaction was decided")
        .changes_values()
        .fails(&[Code::KeyReused, Code::TooLarge])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_counted_before_they_are_read() {
        let read = |count: usize| {
            // The changes are invalid, since they have no key.
            let then = vec!["{}"; count].join(",");
            parsed(format!(r#"{{"if": [{{"key": "a"}}], "then": [{then}]}}"#).as_bytes()).unwrap_err().code()
        };
        assert_eq!(read(limits::TRANSACTION_PARTS), Code::BadRequest);
        assert_eq!(read(limits::TRANSACTION_PARTS - 1), Code::BadBody);
    }

    #[test]
    fn what_a_transaction_deletes_takes_its_mark_along() {
        let delete = || KeyChange { key: "a/b".to_owned(), ..KeyChange::default() };
        let put = || KeyChange { value: Some("1".to_owned()), ttl_ms: Some(60_000), ..delete() };
        let cases = [(vec![delete()], false), (vec![put(), delete()], false), (vec![delete(), put()], true)];
        for (changes, is_marked) in cases {
            let changed = changed(changes).unwrap();
            let marks: Vec<_> = changed.iter().filter(|change| change.key == Expiry::mark(b"a/b")).collect();
            assert_eq!(marks.len(), 1);
            assert_eq!(marks[0].value.is_some(), is_marked);
        }
    }
}
