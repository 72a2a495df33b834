//! Clients that upsert and read the same few rows of a table with a primary key. For the checker, each row is a key
//! with a value.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_wire::client::Client;
use raftduck_wire::http::{Partial, SqlRequest};
use rand::RngExt;

use super::keys::{RETRIES, claim};
use super::{Action, History, Outcome};

const CREATE: &str = "CREATE TABLE IF NOT EXISTS registers (k BIGINT PRIMARY KEY, v UINTEGER)";
/// Other numbers than the keys of `/v1/kv` have.
const KEYS: Range<i64> = 100..102;
/// The longest pause between two calls of a client.
const PAUSE: Duration = Duration::from_millis(200);

/// Runs one client until it is stopped.
pub(super) async fn change(client: u32, history: Arc<History>) {
    let control = history.controls[client as usize % history.controls.len()].clone().with_retries(RETRIES);
    while control.ddl(CREATE).await.is_err() && !history.is_stopped() {
        tokio::time::sleep(PAUSE).await;
    }
    let (mut random, mut seen) = (history.random(client), HashMap::new());
    while !history.is_stopped() {
        tokio::time::sleep(random.random_range(Duration::ZERO..=PAUSE)).await;
        let (key, row, call) = (random.random_range(KEYS), history.number(), Instant::now());
        let (last, into) = (seen.get(&key).copied().unwrap_or(0), format!("INTO registers VALUES ({key}, {row})"));
        // No row is deleted, so one that was seen still conflicts.
        let swap = Action::Swap { key, row, column: last };
        let (action, sql) = match random.random_range(0..100) {
            0..50 => {
                if let Some(value) = get(&control, key).await {
                    seen.insert(key, value);
                    history.record(client, call, Action::Get { key, rows: vec![value] }, Outcome::Done);
                }
                continue;
            }
            50..65 => (Action::Put { key, row }, format!("INSERT OR REPLACE {into}")),
            _ if last == 0 => (swap, format!("INSERT OR IGNORE {into}")),
            _ => (swap, format!("INSERT {into} ON CONFLICT DO UPDATE SET v = excluded.v WHERE v = {last}")),
        };
        let outcome = control.insert_sql(&SqlRequest::new(sql), None).await.map(|answer| match answer.rows {
            // The condition may have failed because of the first attempt.
            0 if answer.duplicate => Outcome::Unknown,
            0 => Outcome::Refused,
            _ => Outcome::Done,
        });
        if let Some((action, outcome)) = claim(&history, action, outcome) {
            history.record(client, call, action, outcome);
        }
    }
}

/// The row's value, or 0 without a row. Two rows read as a value that nobody has written.
async fn get(control: &Client, key: i64) -> Option<u32> {
    let sql =
        format!("SELECT if(count(*) > 1, {}, coalesce(max(v), 0))::UINTEGER FROM registers WHERE k = {key}", u32::MAX);
    let answer = control.query(&SqlRequest { partial: Some(Partial::Deny), ..SqlRequest::new(sql) }).await.ok()?;
    Some(answer.rows[0][0].as_u64().map_or(u32::MAX, |value| value as u32))
}
