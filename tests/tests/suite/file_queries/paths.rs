//! Which files a path names, and what their directories mean.

use std::os::unix::fs::symlink;

use anyhow::Result;
use raftduck_tests::content::rows;
use serde_json::json;

use super::{Lake, fails, run};

#[tokio::test(flavor = "multi_thread")]
async fn links_and_odd_names_are_read_as_by_duckdb() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    for (n, path) in (1..).zip(["archive/day=1/a", "t/day=2/a", "r[2]", "1", "01"]) {
        lake.export(&format!("SELECT {n} AS n"), &format!("{path}.parquet"), "")?;
    }
    symlink("../archive/day=1", lake.folder.join("t/day=1"))?;
    symlink("..", lake.folder.join("t/day=2/cycle"))?;
    let numbered = "CREATE MACRO numbered(n) AS TABLE FROM read_parquet('lake/' || n || '.parquet')";
    run(&lake.admin, numbered).await?;
    lake.plain.execute_batch(&lake.local(numbered))?;
    for from in ["'lake/t/*/*.parquet'", "'lake/t/**/*.parquet'", "'lake/r[2].parquet'", "numbered(01)"] {
        lake.judge(&format!("FROM {from}")).await?;
    }
    let outside = tempfile::tempdir()?;
    for unrelated in [".venv", "docs"] {
        symlink(outside.path(), lake.folder.join("t").join(unrelated))?;
    }
    lake.judge("FROM 'lake/t/day=*/*.parquet'").await?;
    std::fs::copy(lake.folder.join("1.parquet"), outside.path().join("a.parquet"))?;
    symlink(outside.path().join("a.parquet"), lake.folder.join("t/day=2/b.parquet"))?;
    symlink(outside.path(), lake.folder.join("archive/day=3"))?;
    for from in ["'lake/t/**/*.parquet'", "'lake/archive/*/*.parquet'"] {
        fails(&lake.admin, &format!("FROM {from}"), "leads out of the location").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_names_are_left_out_unless_they_are_partitions() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    for path in ["_day=1/a.parquet", "._day=1.tmp/a.parquet", "_day=1/.part=0.parquet", "_day=1/_part=0.parquet"] {
        lake.export("SELECT 7 AS n", &format!("t/{path}"), "")?;
    }
    assert_eq!(rows(&lake.admin, "FROM read_parquet('lake/t')").await?, json!([[7, 1]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn times_in_directories_are_compared_as_times() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    for (n, (day, time)) in (1..).zip([("2024-1-5", "02"), ("2024-2-1", "12"), ("2024-10-01", "14")]) {
        lake.export(&format!("SELECT {n} AS n"), &format!("t/day={day}/ts=2026-03-01T{time}:00:00Z/a.parquet"), "")?;
    }
    for operator in ["<", "=", ">="] {
        for condition in [format!("day {operator} '2024-02-01'"), format!("ts {operator} '2026-03-01 12:00:00'")] {
            lake.judge(&format!("SELECT n, day, epoch(ts) FROM 'lake/t/*/*/*.parquet' WHERE {condition}")).await?;
        }
    }
    for (n, time) in (1..).zip(["141500Z", "020000", "14-15"]) {
        lake.export("SELECT 1 AS n", &format!("runs{n}/run=2026-03-01T{time}/a.parquet"), "")?;
        lake.judge(&format!("FROM 'lake/runs{n}/*/*.parquet'")).await?;
    }
    Ok(())
}
