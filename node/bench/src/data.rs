//! The benchmarks' rows: readings of devices, which are the same in every run.

use std::sync::Arc;

use anyhow::Context;
use arrow::array::{Float64Array, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};

pub(crate) const CREATE: &str =
    "CREATE TABLE readings (device INTEGER, id BIGINT, ts TIMESTAMP, celsius DOUBLE, state VARCHAR)";

const DEVICES: u64 = 10_000;
const STATES: [&str; 4] = ["idle", "running", "alarm", "off"];
/// How many columns the wide table has.
const WIDE: usize = 16;
/// 2026-01-01T00:00:00Z, in microseconds.
const START: i64 = 1_767_225_600_000_000;

/// The rows `from` to `from + rows`.
pub(crate) fn batch(from: u64, rows: u32) -> anyhow::Result<RecordBatch> {
    let ids = || from..from + u64::from(rows);
    let schema = Schema::new(vec![
        Field::new("device", DataType::Int32, true),
        Field::new("id", DataType::Int64, true),
        Field::new("ts", DataType::Timestamp(TimeUnit::Microsecond, None), true),
        Field::new("celsius", DataType::Float64, true),
        Field::new("state", DataType::Utf8, true),
    ]);
    let state = |id: u64| STATES.get(pseudo_random(id) as usize >> 13 & 3).copied().unwrap_or_default();
    let batch = RecordBatch::try_new(
        Arc::new(schema),
        vec![
            Arc::new(Int32Array::from_iter_values(ids().map(|id| (pseudo_random(id) % DEVICES) as i32))),
            Arc::new(Int64Array::from_iter_values(ids().map(|id| id as i64))),
            Arc::new(TimestampMicrosecondArray::from_iter_values(ids().map(|id| START + id as i64 * 1_000))),
            // Sums of quarters are exact in any order, so the sums of two engines can be compared.
            Arc::new(Float64Array::from_iter_values(ids().map(|id| (pseudo_random(id ^ 1) % 200) as f64 / 4.0 - 10.0))),
            Arc::new(StringArray::from_iter_values(ids().map(state))),
        ],
    );
    batch.context("a batch that does not hold together")
}

/// The statement that creates the wide table.
pub(crate) fn create_wide() -> String {
    let kinds = ["INTEGER", "BIGINT", "TIMESTAMP", "DOUBLE", "VARCHAR"].into_iter().cycle();
    let columns: Vec<String> = (0..WIDE).zip(kinds).map(|(column, kind)| format!("c{column} {kind}")).collect();
    format!("CREATE TABLE wide ({})", columns.join(", "))
}

/// The same rows for the wide table, which repeats the columns.
pub(crate) fn wide_batch(from: u64, rows: u32) -> anyhow::Result<RecordBatch> {
    let batch = batch(from, rows)?;
    let columns = (0..WIDE).zip(batch.columns().iter().cycle());
    let columns = columns.map(|(column, values)| (format!("c{column}"), Arc::clone(values), true));
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

pub(crate) fn json(id: u64) -> String {
    let (device, celsius) = (pseudo_random(id) % DEVICES, pseudo_random(id ^ 1) % 200);
    format!(
        r#"[{{"device": {device}, "id": {id}, "ts": "2026-01-01T00:00:00Z", "celsius": {celsius}, "state": "idle"}}]"#
    )
}

/// A pseudo-random number that depends only on `id` (splitmix64's finaliser, Steele, Lea and Flood, 2014).
pub(crate) fn pseudo_random(id: u64) -> u64 {
    let mut z = id.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
