//! The rows of the large tables.

use std::ops::Range;

pub(super) const TENANTS: u64 = 10_000;
pub(super) const ROWS_PER_DAY: u64 = 1_000_000;

/// The time before which it lies. It divides the rows of a request.
pub(super) fn older_half(rows: u64) -> u64 {
    micros(rows / 2 + ROWS_PER_DAY / 7)
}

pub(super) fn micros(row: u64) -> u64 {
    row * (86_400_000_000 / ROWS_PER_DAY)
}

/// A UUID for each number, in no order. [`UUID`] is the same in SQL, from the `bits` of [`numbers`].
pub(super) fn uuid(number: u64) -> String {
    let bits = i128::from(number).wrapping_mul(SPREAD) % MODULUS;
    format!("{bits:016x}{bits:016x}")
}

/// Coprime, and small enough that their products fit a HUGEINT.
pub(super) const SPREAD: i128 = 0x4f1b_bcdc_bfa5_3e0b;
pub(super) const MODULUS: i128 = i64::MAX as i128;
const UUID: &str = "printf('%016x%016x', bits, bits)::UUID";

pub(super) fn traces(Range { start, end }: Range<u64>) -> String {
    format!(
        "SELECT make_timestamp(i * {}) AS ts, (hash(i) % {TENANTS})::INTEGER AS tenant, {UUID} AS trace_id,
                ['view', 'click', 'cart', 'buy'][1 + (hash(i) >> 62)::INTEGER] AS kind, (hash(3 * i) % 10000)::BIGINT AS amount
         FROM {}",
        micros(1),
        numbers(start, end)
    )
}

pub(super) fn accounts(Range { start, end }: Range<u64>) -> String {
    format!("SELECT {UUID} AS id, i AS balance FROM {}", numbers(start, end))
}

fn numbers(start: u64, end: u64) -> String {
    format!("(SELECT i, (i::HUGEINT * {SPREAD} % {MODULUS})::BIGINT AS bits FROM range({start}, {end}) AS numbers(i))")
}

pub(super) fn documents(Range { start, end }: Range<u64>) -> String {
    format!(
        "SELECT i AS id, json_object('plan', ['free', 'pro', 'team'][1 + i % 3], 'ms', hash(i) % 1000, 'user', 'u' || hash(-i),
                'os', 'linux', 'version', i % 9, 'country', 'c' || hash(i) % 50, 'page', '/p/' || i % 997) AS props
         FROM range({start}, {end}) AS numbers(i)"
    )
}
