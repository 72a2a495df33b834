//! The groups below TimescaleDB's gap filling are made by the stores.

use std::collections::BTreeMap;

use raftduck_duckdb::Scratch;
use raftduck_model::catalog::SearchPath;

use super::catalog;
use super::cluster::Cluster;
use crate::prepare::resolved;

#[test]
fn stores_aggregate_before_gaps_are_filled() {
    let (scratch, cluster) = (Scratch::open().unwrap(), Cluster::of(catalog(), &BTreeMap::new()));
    cluster.fill("INSERT INTO t SELECT i * i, nullif(i % 7, 3), 'x' || (i % 3) FROM range(30) r(i)");
    for sql in [
        "SELECT b, first(a, k), last(a, k), last(k, a + k) FILTER (WHERE k < 500) FROM t GROUP BY b ORDER BY b",
        "SELECT time_bucket(100, k, 7) AS k, count(*) FROM t GROUP BY 1 ORDER BY 1",
        "SELECT time_bucket_gapfill(50, k) AS k, count(*), interpolate(max(a)) FROM t WHERE k BETWEEN 0 AND 999 GROUP BY 1",
        "SELECT time_bucket_gapfill(50, k, 0, 900) AS bucket, b, locf(last(a, k), treat_null_as_missing => true)
         FROM t GROUP BY bucket, b HAVING count(*) < 3",
        "SELECT time_bucket_gapfill('1 hour', make_timestamp(k * 60000000), '1970-01-01', '1970-01-02') AS hour,
         upper(b) AS name, sum(count(*)) OVER (PARTITION BY upper(b) ORDER BY hour) FROM t GROUP BY hour, name",
    ] {
        let mut json = scratch.parse(sql).unwrap();
        resolved(&scratch, &mut json, &catalog(), &SearchPath::default()).unwrap();
        assert_eq!(cluster.compare(&scratch.unparse(&json).unwrap()), Some(true), "{sql}");
    }
}
