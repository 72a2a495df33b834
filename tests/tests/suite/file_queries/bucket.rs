//! What a query fetches from a bucket, and what it does if that changes or fails.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parquet::data_type::FixedLenByteArrayType;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use raftduck_tests::content::rows;
use raftduck_wire::http::{SqlRequest, media};
use serde_json::json;
use tokio::time::sleep;

use super::{Lake, fails, run};
use crate::buckets::mock::{Fault, Mock};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_needed_files_row_groups_and_columns_are_fetched() -> Result<()> {
    let mock = Mock::start().await?;
    let lake = Lake::start(&[&mock.location]).await?;
    let (days, mut all_bytes) = (20, 0);
    for day in 0..days {
        let query = format!("SELECT n, hash(n) AS h, sha256(n || ' {day}') AS text FROM range(20480) r(n)");
        lake.export(&query, "day.parquet", "ROW_GROUP_SIZE 2048")?;
        let file = fs::read(lake.folder.join("day.parquet"))?;
        all_bytes += file.len();
        mock.state.lock().objects.insert(format!("events/day={day}/a.parquet"), file);
    }
    let (file_bytes, footer_bytes) = (all_bytes / days, 16 << 10);
    for (select, condition, expected, most_bytes) in [
        ("count(text)", "h > 0", 409_580, all_bytes + (days + 1) * footer_bytes),
        ("count(*)", "true", 409_600, (days + 1) * footer_bytes),
        ("count(text)", "day = 7", 20_480, file_bytes + 2 * footer_bytes),
        ("count(h)", "day IN (7, 8)", 40_960, file_bytes / 4 + 3 * footer_bytes),
        ("count(text)", "day = 7 AND n BETWEEN 5000 AND 5009", 10, file_bytes / 10 + 2 * footer_bytes),
        ("count(text)", "day > 100", 0, footer_bytes),
    ] {
        mock.state.lock().served_bytes = 0;
        let sql = format!("SELECT {select} FROM 's3://b/events/**/*.parquet' WHERE {condition}");
        assert_eq!(rows(&lake.admin, &sql).await?, json!([[expected]]), "{sql}");
        let served = mock.state.lock().served_bytes;
        ensure!((1..=most_bytes).contains(&served), "{sql}: {served} bytes, more than {most_bytes}");
    }
    let plan = rows(&lake.admin, "EXPLAIN ANALYZE SELECT max(h) FROM 'b/events/*/*.parquet' WHERE day = 7").await?;
    assert!(plan.to_string().contains("bytes of 2 files"), "{plan}");

    let count = "SELECT count(h) FROM 'b/events/day=1/a.parquet'";
    mock.state.lock().faults = vec![Fault::Error(503, "SlowDown")];
    assert_eq!(rows(&lake.admin, count).await?, json!([[20480]]));
    mock.state.lock().faults = vec![Fault::Error(403, "AccessDenied"); 9];
    fails(&lake.admin, count, "AccessDenied").await
}

#[tokio::test(flavor = "multi_thread")]
async fn decimals_that_are_stored_as_bytes_skip_row_groups_if_their_writer_sorts_them_right() -> Result<()> {
    let mock = Mock::start().await?;
    let lake = Lake::start(&[&mock.location]).await?;
    let schema = Arc::new(parse_message_type("message m { required fixed_len_byte_array(6) d (DECIMAL(12, 2)); }")?);
    for (writer, skips) in [("parquet-cpp-arrow version 21.0.0", true), ("parquet-cpp version 1.5.1-SNAPSHOT", false)] {
        let properties = WriterProperties::builder().set_created_by(writer.to_owned()).build();
        let mut file = SerializedFileWriter::new(Vec::new(), Arc::clone(&schema), Arc::new(properties))?;
        for first in (-50_000..50_000_i64).step_by(5_000) {
            let values = Vec::from_iter((first..first + 5_000).map(|cents| cents.to_be_bytes()[2..].to_vec().into()));
            let mut group = file.next_row_group()?;
            let mut column = group.next_column()?.context("no column")?;
            column.typed::<FixedLenByteArrayType>().write_batch(&values, None, None)?;
            column.close()?;
            group.close()?;
        }
        let bytes = file.into_inner()?;
        let size = bytes.len();
        mock.state.lock().objects.insert("cents.parquet".to_owned(), bytes);
        for (condition, count) in [("d = -1.25", 1), ("d BETWEEN -0.01 AND 1.28", 130), ("d < -499.9", 10)] {
            mock.state.lock().served_bytes = 0;
            let sql = format!("SELECT count(*) FROM 'b/cents.parquet' WHERE {condition}");
            assert_eq!(rows(&lake.admin, &sql).await?, json!([[count]]), "{sql}");
            assert_eq!(mock.state.lock().served_bytes < size / 4, skips, "{writer}: {sql}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_file_that_is_replaced_during_a_query_ends_it() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    // It is larger than all buffers on the way, and each column chunk has several blocks.
    let query = "SELECT sha256(n::VARCHAR) AS text FROM range(1500000) r(n)";
    lake.export(query, "large.parquet", "COMPRESSION uncompressed, ROW_GROUP_SIZE 150000")?;
    lake.judge("SELECT count(*), bit_xor(hash(text)) FROM 'lake/large.parquet'").await?;
    let mut response = lake.admin.stream(&SqlRequest::new("FROM 'lake/large.parquet'"), media::NDJSON).await?;
    fs::copy(lake.folder.join("large.parquet"), lake.folder.join("same size"))?;
    fs::rename(lake.folder.join("same size"), lake.folder.join("large.parquet"))?;
    let mut last = Default::default();
    loop {
        match response.chunk().await {
            Ok(Some(chunk)) => last = chunk,
            Ok(None) => break ensure!(String::from_utf8_lossy(&last).contains("changed while it was read")),
            Err(_) => break,
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_refresh_takes_columns_and_rows_from_the_same_files_whenever_they_change() -> Result<()> {
    let mock = Mock::start().await?;
    let lake = Lake::start(&[&mock.location]).await?;
    let only = |key: &str, text: &str| BTreeMap::from([(key.to_owned(), text.as_bytes().to_vec())]);
    let (old, new) = (only("d/old.csv", "a,b\n1,2\n"), only("d/new.csv", "b,a\n2,1.5\n"));
    mock.state.lock().objects = old.clone();
    run(&lake.admin, "CREATE MATERIALIZED VIEW m AS FROM 'b/d/*.csv'").await?;
    for after in 0.. {
        {
            let mut state = mock.state.lock();
            (state.objects, state.requests, state.replacement) = (old.clone(), 0, Some((after, new.clone())));
        }
        let refreshed = run(&lake.admin, "REFRESH MATERIALIZED VIEW m").await;
        let is_unchanged = mock.state.lock().replacement.take().is_some();
        let found = rows(&lake.admin, "SELECT a || ' ' || b FROM m").await?;
        ensure!(found == json!([["1 2"]]) || found == json!([["1.5 2"]]), "after {after} requests: {found}");
        if is_unchanged {
            ensure!(after > 1 && found == json!([["1 2"]]), "{after}: {found}");
            return refreshed;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_refresh_has_the_columns_of_a_table_that_is_altered_meanwhile() -> Result<()> {
    let mock = Mock::start().await?;
    let lake = Lake::start(&[&mock.location]).await?;
    mock.state.lock().objects.insert("d/one.csv".to_owned(), b"n\n1\n".to_vec());
    run(&lake.admin, "CREATE TABLE prices AS SELECT 1 AS price").await?;
    run(&lake.admin, "CREATE MATERIALIZED VIEW m AS SELECT price FROM prices, 'b/d/*.csv'").await?;
    {
        let mut state = mock.state.lock();
        (state.requests, state.read_time) = (0, Duration::from_secs(2));
    }
    let alter = async {
        // The refresh has its catalog by now, and waits for the file.
        while mock.state.lock().requests == 0 {
            sleep(Duration::from_millis(10)).await;
        }
        run(&lake.admin, "ALTER TABLE prices ALTER price TYPE DOUBLE USING 1.5").await?;
        mock.state.lock().read_time = Duration::ZERO;
        Ok(())
    };
    tokio::try_join!(run(&lake.admin, "REFRESH MATERIALIZED VIEW m"), alter)?;
    let found = rows(&lake.admin, "SELECT price::VARCHAR FROM m").await?;
    ensure!(found == json!([["1.5"]]) || found == json!([["1"]]), "{found}");
    Ok(())
}
