//! What the statements of each user and shape have cost since the gateway started.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_model::hash::body_digest;
use serde::{Deserialize, Serialize};

use super::report::{Selection, moment};

/// With more, the tenth that has taken the least time is forgotten.
const MOST_SHAPES: usize = 2_000;
/// How much of a shape is shown. Its id is that of all of it.
const TEXT_BYTES: usize = 2_000;

/// A statement that has ended.
pub(crate) struct Run<'a> {
    pub caller: Option<u64>,
    pub user_name: &'a str,
    pub shape: &'a str,
    pub has_failed: bool,
    pub elapsed_ms: f64,
    pub rows: u64,
    pub rows_read: u64,
}

/// A row of `raftduck.statements`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Total {
    /// It is no column.
    caller: Option<u64>,
    user_name: String,
    shape_id: i64,
    sql: String,
    #[serde(flatten)]
    sums: Sums,
    last_at: String,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Sums {
    calls: u64,
    errors: u64,
    total_ms: f64,
    min_ms: f64,
    max_ms: f64,
    mean_ms: f64,
    stddev_ms: f64,
    rows: u64,
    rows_read: u64,
}

impl Sums {
    fn add(&mut self, other: Self) {
        let (own, others) = (self.calls as f64, other.calls as f64);
        // Chan's formula. Sums of squares would lose the digits of times that differ little.
        let squares = self.stddev_ms.powi(2) * own
            + other.stddev_ms.powi(2) * others
            + (self.mean_ms - other.mean_ms).powi(2) * own * others / (own + others);
        *self = Self {
            calls: self.calls + other.calls,
            errors: self.errors + other.errors,
            total_ms: self.total_ms + other.total_ms,
            min_ms: self.min_ms.min(other.min_ms),
            max_ms: self.max_ms.max(other.max_ms),
            mean_ms: (self.total_ms + other.total_ms) / (own + others),
            stddev_ms: (squares / (own + others)).sqrt(),
            rows: self.rows.saturating_add(other.rows),
            rows_read: self.rows_read.saturating_add(other.rows_read),
        };
    }
}

/// The caller's number, and the id of the shape.
type Key = (Option<u64>, i64);

/// Each with the time of its last run, which is only written out when it is listed.
#[derive(Default)]
pub(crate) struct Totals(Mutex<HashMap<Key, (Total, Timestamp)>>);

impl Totals {
    pub(crate) fn add(&self, Run { caller, user_name, shape, has_failed, elapsed_ms, rows, rows_read }: Run<'_>) {
        let (shape_id, now) = (body_digest(shape.as_bytes()).0.cast_signed(), Timestamp::now());
        let sums = Sums {
            calls: 1,
            errors: has_failed.into(),
            total_ms: elapsed_ms,
            min_ms: elapsed_ms,
            max_ms: elapsed_ms,
            mean_ms: elapsed_ms,
            stddev_ms: 0.0,
            rows,
            rows_read,
        };
        let mut totals = self.0.lock();
        if let Some((total, last)) = totals.get_mut(&(caller, shape_id)) {
            total.sums.add(sums);
            *last = now;
            return;
        }
        if totals.len() >= MOST_SHAPES {
            let mut costs: Vec<_> = totals.iter().map(|(key, (total, _))| (*key, total.sums.total_ms)).collect();
            let (cheapest, ..) = costs.select_nth_unstable_by(MOST_SHAPES / 10, |a, b| a.1.total_cmp(&b.1));
            cheapest.iter().for_each(|(key, _)| _ = totals.remove(key));
        }
        let (user_name, sql) = (user_name.to_owned(), shape[..shape.floor_char_boundary(TEXT_BYTES)].to_owned());
        let total = Total { caller, user_name, shape_id, sql, sums, last_at: String::new() };
        totals.insert((caller, shape_id), (total, now));
    }

    pub(crate) fn list(&self, selection: Selection) -> Vec<Total> {
        let selected: Vec<_> =
            self.0.lock().values().filter(|(total, _)| selection.includes(total.caller, None)).cloned().collect();
        selected.into_iter().map(|(total, last)| Total { last_at: moment(last), ..total }).collect()
    }
}

/// Adds up those of several gateways.
pub(crate) fn merged(totals: impl Iterator<Item = Total>) -> Vec<Total> {
    let mut merged = HashMap::<Key, Total>::new();
    for total in totals {
        match merged.entry((total.caller, total.shape_id)) {
            Entry::Vacant(entry) => _ = entry.insert(total),
            Entry::Occupied(entry) => {
                let earlier = entry.into_mut();
                earlier.sums.add(total.sums);
                earlier.last_at = total.last_at.max(std::mem::take(&mut earlier.last_at));
            }
        }
    }
    merged.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(caller: u64, shape: &str, elapsed_ms: f64) -> Run<'_> {
        let has_failed = elapsed_ms > 8.0;
        Run { caller: Some(caller), user_name: "ann", shape, has_failed, elapsed_ms, rows: 1, rows_read: 10 }
    }

    #[test]
    fn the_totals_of_two_gateways_add_up_for_each_user() {
        let gateways = [[2.0, 4.0, 4.0, 9.0], [4.0, 5.0, 5.0, 7.0]].map(|times| {
            let totals = Totals::default();
            times.into_iter().for_each(|time| totals.add(run(1, "SELECT ?", time)));
            totals.add(run(2, "SELECT ?", 1.0));
            let sent = serde_json::to_vec(&totals.list(Selection::Caller(Some(1)))).unwrap();
            serde_json::from_slice::<Vec<Total>>(&sent).unwrap()
        });
        let all = merged(gateways.into_iter().flatten());
        let Sums { calls, errors, total_ms, min_ms, max_ms, mean_ms, stddev_ms, rows, rows_read } = all[0].sums;
        assert_eq!((all.len(), calls, errors, rows, rows_read), (1, 8, 1, 8, 80));
        assert_eq!((total_ms, min_ms, max_ms, mean_ms), (40.0, 2.0, 9.0, 5.0));
        assert!((stddev_ms - 2.0).abs() < 1e-9, "{stddev_ms}");
    }

    #[test]
    fn many_cheap_shapes_do_not_push_out_a_costly_one() {
        let totals = Totals::default();
        totals.add(run(1, "costly", 100.0));
        (0..2 * MOST_SHAPES).for_each(|number| totals.add(run(1, &number.to_string(), 1.0)));
        let all = totals.list(Selection::All);
        assert!(all.len() <= MOST_SHAPES && all.iter().any(|total| total.sql == "costly"));
    }
}
