//! Rows that are converted as they are read, in other time zones than UTC. Plain DuckDB makes the same changes in UTC.

use anyhow::{Context, Result, ensure};
use duckdb::Connection;
use raftduck_tests::moved::{execute, settle};
use serde_json::json;

use super::MOVE;
use super::buckets::start;
use crate::buckets::mock::Mock;

/// Some of the times are from before standard zones, whose offsets have seconds.
const CREATE: &str = r#"CREATE OR REPLACE TABLE t (n BIGINT, ts DATE, z TIMESTAMPTZ, plain TIMESTAMP, "a 'text'" VARCHAR,
        r STRUCT(times TIMESTAMPTZ[], label VARCHAR, docs JSON[]));
    INSERT INTO t SELECT n, if(n % 3 = 0, DATE '2999-01-01', DATE '2001-01-01'),
        if(n % 7 = 0, NULL, TIMESTAMPTZ '1800-01-01 23:00:00+00' + to_hours(n * 701)) AS z, z::TIMESTAMP AS plain,
        plain::VARCHAR, {times: [z, NULL], label: ['NULL', ' ', '\''}', NULL][n % 4 + 1],
            docs: ['{"a":  0.12345678901234567890120}', NULL]::JSON[]} FROM range(4000) r(n)"#;
const DIGEST: &str = "SELECT sum(hash(t))::VARCHAR FROM t";
const CHANGES: [&[&str]; 9] = [
    &["ADD added TIMESTAMPTZ DEFAULT '2020-01-01 00:00'", "ADD day DATE DEFAULT TIMESTAMPTZ '2020-01-01 12:00+00'"],
    &["ALTER z TYPE TIMESTAMP", "ALTER plain TYPE TIMESTAMPTZ"],
    &["ALTER z TYPE VARCHAR", "ALTER \"a 'text'\" TYPE TIMESTAMPTZ"],
    &["ALTER r TYPE STRUCT(times DATE[], label VARCHAR, docs JSON[])"],
    &["ALTER plain TYPE BIGINT USING coalesce(hour(z), -n)", "DROP z"],
    &["ALTER z TYPE DATE", "RENAME z TO day", "ALTER plain TYPE BIGINT USING dayofyear(day) + n"],
    &["ADD added TIMESTAMPTZ DEFAULT '2020-01-01 00:00'", "ALTER plain TYPE VARCHAR USING added || r.label"],
    &["ALTER plain TYPE DOUBLE USING epoch(time_bucket(INTERVAL 1 DAY, plain, if(n > 0, 'Europe/Berlin', 'UTC')))"],
    &["ALTER n TYPE DOUBLE USING n * 10"],
];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_conversion_gives_the_same_values_in_any_zone() -> Result<()> {
    let (mock, plain) = (Mock::start().await?, Connection::open_in_memory()?);
    let (_cluster, client) = start(&mock).await?;
    for (changes, zone) in CHANGES.iter().zip(["Asia/Tokyo", "America/Los_Angeles", "Pacific/Apia"].iter().cycle()) {
        mock.state.lock().is_read_only = false;
        execute(&client, &format!("{CREATE}; ALTER TABLE t SET ({MOVE}, move_column = 'ts')")).await?;
        ensure!(settle(&client, "t").await?.rows > 2_000);
        // So the files keep their types.
        mock.state.lock().is_read_only = true;

        let changes = String::from_iter(changes.iter().map(|change| format!("ALTER TABLE t {change}; ")));
        plain.execute_batch(&format!("SET TimeZone = 'UTC'; {CREATE}; {changes}")).context(changes.clone())?;
        let expected = json!([[plain.query_row(DIGEST, [], |row| row.get::<_, String>(0))?]]);
        let in_zone = format!("SET TimeZone = '{zone}'");
        for script in [
            format!("BEGIN; {changes} {in_zone}; CREATE OR REPLACE TABLE seen AS {DIGEST}; COMMIT; FROM seen"),
            format!("{in_zone}; {DIGEST}"),
            format!("{in_zone}; UPDATE t SET ts = ts WHERE n < 100; {DIGEST}"),
            DIGEST.to_owned(),
        ] {
            ensure!(execute(&client, &script).await? == expected, "after {changes}: {script}");
        }
    }
    Ok(())
}
