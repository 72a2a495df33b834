//! Clients that change and read the same few keys of `/v1/kv`. Each is the lease of another key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_wire::client::{Client, ClientError, KeyIs};
use raftduck_wire::http::{KeyChange, KeyCondition, TransactionRequest};
use rand::RngExt;

use super::{Action, History, Outcome};

/// Few leases, so that clients often use the same one, but in several partitions.
const KEYS: i64 = 4;
/// The longest pause between two calls of a client.
const PAUSE: Duration = Duration::from_millis(20);
/// The lifetime of values that expire.
const VALUE_TTL: Duration = Duration::from_millis(200);
/// Enough for most elections. Unknown outcomes make the checker's search longer.
pub(super) const RETRIES: usize = 8;

/// Runs one client until it is stopped. Retries belong to the same recorded call, since they have the same idempotency
/// key.
pub(super) async fn change(client: u32, history: Arc<History>) {
    let control = history.controls[client as usize % history.controls.len()].clone().with_retries(RETRIES);
    let mut random = history.random(client);
    let mut last = 0;
    while !history.is_stopped() {
        tokio::time::sleep(random.random_range(Duration::ZERO..=PAUSE)).await;
        let key = random.random_range(0..KEYS);
        let ([lease, leased], row) = (names(key), history.number());
        let call = Instant::now();
        let done = match random.random_range(0..100) {
            0..20 => get(&control, key).await.map(|row| {
                last = row;
                (Action::Get { key, rows: vec![row] }, Outcome::Done)
            }),
            20..40 => get_both(&control, key).await.map(|rows| (Action::Get { key, rows }, Outcome::Done)),
            40..60 => {
                let put = control.put(&lease, row.to_string(), KeyIs::Anything).await;
                claim(&history, Action::Put { key, row }, put.map(|_| Outcome::Done))
            }
            60..65 => {
                put_expiring(client, &control, &history, (key, row)).await;
                continue;
            }
            65..72 => {
                let deleted = control.delete(&lease, KeyIs::Anything).await;
                claim(&history, Action::Delete { key }, deleted.map(|_| Outcome::Done))
            }
            72..80 => {
                let put = control.put_with_lease(&leased, row.to_string(), &lease, KeyIs::Anything).await;
                let is_over = put.as_ref().is_err_and(|error| error.code() == Some("condition_failed"));
                let put = if is_over { Ok(Outcome::Refused) } else { put.map(|_| Outcome::Done) };
                claim(&history, Action::Lease { key, row }, put)
            }
            _ => {
                let swapped = control.transact(&swap(key, last, row)).await;
                let swapped = swapped.map(|answer| if answer.held { Outcome::Done } else { Outcome::Refused });
                claim(&history, Action::Swap { key, row, column: last }, swapped)
            }
        };
        if let Some((action, outcome)) = done {
            history.record(client, call, action, outcome);
        }
    }
}

/// The names of a lease and of its key.
fn names(key: i64) -> [String; 2] {
    ["lease", "leased"].map(|name| format!("history-{key}/{name}"))
}

/// Gives a lease an expiring value, and reads it until the value has changed.
async fn put_expiring(client: u32, control: &Client, history: &History, (key, row): (i64, u32)) {
    let ([lease, _], call) = (names(key), Instant::now());
    let put = control.put_with_ttl(&lease, row.to_string(), VALUE_TTL, KeyIs::Anything).await.map(|_| Outcome::Done);
    let Some((put, outcome)) = claim(history, Action::Put { key, row }, put) else { return };
    history.record(client, call, put, outcome);
    let is_over = loop {
        if history.is_stopped() {
            break false;
        }
        tokio::time::sleep(PAUSE).await;
        let asked = Instant::now();
        if let Some(found) = get(control, key).await {
            history.record(client, asked, Action::Get { key, rows: vec![found] }, Outcome::Done);
            if found != row {
                break true;
            }
        }
    };
    history.record(client, call, Action::Expire { key, row }, if is_over { outcome } else { Outcome::Unknown });
}

async fn get(control: &Client, key: i64) -> Option<u32> {
    let found = control.value(&names(key)[0]).await.ok()?;
    Some(found.map_or(0, |(value, _)| number(std::str::from_utf8(&value).ok())))
}

async fn get_both(control: &Client, key: i64) -> Option<Vec<u32>> {
    let found = control.keys(&format!("history-{key}/"), "", 10).await.ok()?.keys;
    let value =
        |name: String| found.iter().find(|found| found.key == name).map_or(0, |found| number(found.value.as_deref()));
    Some(names(key).map(value).into())
}

/// Nothing else writes to these keys, so a value that is no number is corrupt.
fn number(value: Option<&str>) -> u32 {
    value.and_then(|text| text.parse().ok()).unwrap_or(u32::MAX)
}

fn swap(key: i64, from: u32, to: u32) -> TransactionRequest {
    let [lease, leased] = names(key);
    let condition = match from {
        0 => KeyCondition { key: lease.clone(), exists: Some(false), ..KeyCondition::default() },
        from => KeyCondition { key: lease.clone(), value: Some(from.to_string()), ..KeyCondition::default() },
    };
    let set = |key, lease| KeyChange { key, value: Some(to.to_string()), lease, ..KeyChange::default() };
    let then = vec![set(lease.clone(), None), set(leased, Some(lease))];
    TransactionRequest { conditions: vec![condition], then, otherwise: Vec::new() }
}

/// What a response proves. After a temporary error, the outcome is unknown, because one of the attempts may have
/// succeeded.
pub(super) fn claim(
    history: &History,
    action: Action,
    answer: Result<Outcome, ClientError>,
) -> Option<(Action, Outcome)> {
    match answer {
        Ok(outcome) => Some((action, outcome)),
        Err(error) if error.is_retryable() => Some((action, Outcome::Unknown)),
        Err(error) => {
            history.violation(format!("{action:?} was refused: {error}"));
            None
        }
    }
}
