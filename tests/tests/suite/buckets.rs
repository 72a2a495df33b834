//! Buckets that are strict or unreliable, or have keys from other programs.

pub(crate) mod mock;

use std::fs;

use anyhow::{Context, Result};
use arrow::array::AsArray;
use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use raftduck_backup::{Backup, expire};
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_objects::{Error, Location, Locations, Purpose};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::moved::execute;
use raftduck_tests::wait::until;
use raftduck_wire::client::Client;
use raftduck_wire::http::{ArchiveStatus, SqlRequest};

use mock::{Fault, Mock};

fn open(mock: &Mock) -> Result<Location> {
    Ok(Locations::new(vec![mock.location.parse()?], false)?.resolve("b", Purpose::Backup)?)
}

/// It needs a multipart upload.
fn large() -> Bytes {
    [vec![1_u8; 8 << 20], vec![2; 100]].concat().into()
}

async fn start(mock: &Mock, flags: &[&'static str]) -> Result<(Cluster, Client)> {
    let location: &str = format!("--location={}", mock.location).leak();
    let control_flags = [&[location], flags].concat().leak();
    let config = ClusterConfig { workers: 1, partitions: 2, control_flags, ..ClusterConfig::default() };
    Cluster::start_with(config).await?.with_client()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn writes_have_checksums_only_where_they_are_required() -> Result<()> {
    let mock = Mock::start().await?;
    for needs_checksums in [false, true] {
        mock.state.lock().needs_checksums = needs_checksums;
        // Each is the first write of its client.
        open(&mock)?.create("created", "1".into()).await?;
        open(&mock)?.put("small", "2".into()).await?;
        let location = open(&mock)?;
        location.put("large", large()).await?;
        let objects = std::mem::take(&mut mock.state.lock().objects);
        assert!(objects["created"] == b"1" && objects["small"] == b"2" && objects["large"] == large());

        mock.state.lock().requests = 0;
        location.put("later", "3".into()).await?;
        assert_eq!(mock.state.lock().requests, 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_refusal_is_not_retried_and_names_its_cause() -> Result<()> {
    for (status, code) in
        [(400, "ExpiredToken"), (403, "AccessDenied"), (405, "MethodNotAllowed"), (501, "NotImplemented")]
    {
        let mock = Mock::start().await?;
        mock.state.lock().faults = vec![Fault::Error(status, code); 10];
        let location = open(&mock)?;
        for error in [
            location.size("x").await.err(),
            location.read("x", 1).await.err(),
            location.list("").try_next().await.err(),
            location.put("x", "1".into()).await.err(),
            location.put("x", large()).await.err(),
            location.delete("x").await.err(),
        ] {
            let error = error.context(code)?;
            assert!(
                error.is_refusal() && error.to_string().ends_with(&format!("{code}: the mock says so")),
                "{error:?}"
            );
        }
        // HEAD is repeated as GET, and after a 400, a write is repeated with a checksum.
        assert_eq!(mock.state.lock().requests, if status == 400 { 9 } else { 7 });
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn every_operation_outlasts_transient_failures() -> Result<()> {
    let mock = Mock::start().await?;
    let (slow_down, timeout) = (Fault::Error(503, "SlowDown"), Fault::Error(400, "RequestTimeout"));
    mock.state.lock().faults = vec![slow_down, Fault::Error(429, "TooManyRequests"), slow_down, Fault::Cut];
    mock.state.lock().objects.extend(["in/a", "in/b", "gone"].map(|key| (key.to_owned(), b"0123456789".to_vec())));
    let location = open(&mock)?;
    let (size, whole, listed, (), (), ()) = tokio::try_join!(
        location.size("in/a"),
        location.read("in/a", 10),
        location.list("in").map_ok(|object| object.path).try_collect::<Vec<_>>(),
        location.create("created", "1".into()),
        location.put("small", "2".into()),
        location.delete("gone"),
    )?;
    assert!(size == 10 && whole == "0123456789" && listed == ["in/a", "in/b"]);

    mock.state.lock().faults = vec![timeout, Fault::Cut];
    let (range, ()) = tokio::try_join!(location.get_range("in/b", 2..8), location.put("large", large()))?;
    let objects = mock.state.lock().objects.clone();
    assert_eq!(Vec::from_iter(objects.keys()), ["created", "in/a", "in/b", "large", "small"]);
    assert!(range == "234567" && objects["large"] == large());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn copy_ignores_strange_keys_or_names_them() -> Result<()> {
    let mock = Mock::start().await?;
    let strange = ["empty//x.txt", "dot/./x.txt", "dots/../x.txt", "control/\u{1}&.txt", "slash/a.csv/"];
    let keys = strange.iter().chain(&["a.csv", "b.csv", "/c.csv", "slash/a.csv"]);
    mock.state.lock().objects.extend(keys.map(|key| (format!("in/{key}"), b"n\n1\n".to_vec())));
    mock.state.lock().objects.extend(["out/", "in/marker/"].map(|key| (key.to_owned(), Vec::new())));
    assert_eq!(open(&mock)?.list_folders("in").await?, ["control", "dot", "dots", "empty", "marker", "slash"]);

    let (_cluster, client) = start(&mock, &[]).await?;
    execute(&client, "CREATE TABLE t (n INTEGER)").await?;
    execute(&client, "COPY t FROM 'b/in/*.csv'").await?;
    for key in strange {
        let folder = key.split('/').next().unwrap_or_default();
        let error = execute(&client, &format!("COPY t FROM 'b/in/{folder}/'")).await.err().context(key)?;
        assert!(format!("{error:#}").contains(&format!("{:?}", format!("in/{key}"))), "{error:#}");
    }
    assert_eq!(client.query(&SqlRequest::new("SELECT count(*) FROM t")).await?.rows[0][0], 2);
    execute(&client, "COPY (SELECT 1 AS k, 2 AS n) TO 'b/out' (FORMAT csv, PARTITION_BY (k))").await.map(drop)
}

/// Waits for a round that began after this call.
async fn archived(client: &Client) -> Result<String> {
    let mut last = ArchiveStatus { restorable_to: Some(format!("{:.9}", Timestamp::now())), ..Default::default() };
    for _ in 0..2 {
        let is_later = |now: &ArchiveStatus| now.restorable_to > last.restorable_to && now.error.is_none();
        let later = until("a round", TIMEOUT, async || client.cluster().await.ok()?.archive.filter(&is_later)).await?;
        last = later;
    }
    last.backup.context("no archive")
}

/// Downloads the bucket, and has plain DuckDB run a backup's `read.sql` and then a query with one text.
fn read_plainly(mock: &Mock, backup: &str, sql: &str) -> Result<String> {
    let (root, objects) = (tempfile::tempdir()?, mock.state.lock().objects.clone());
    for (key, content) in objects {
        let path = root.path().join(key);
        fs::create_dir_all(path.parent().context("no folder")?)?;
        fs::write(path, content)?;
    }
    let (plain, folder) = (PlainDuckDb::open_in_memory(256 << 20, 1)?, root.path().join(backup));
    plain.execute(&format!("SET VARIABLE backup = '{}'", folder.display()))?;
    plain.execute(&fs::read_to_string(folder.join("read.sql"))?)?;
    Ok(plain.query(sql)?[0].column(0).as_string::<i32>().value(0).to_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_archive_goes_on_where_nothing_can_be_replaced_or_deleted() -> Result<()> {
    let mock = Mock::start().await?;
    mock.state.lock().needs_checksums = true;
    let (_cluster, client) = start(&mock, &["--archive=b", "--archive-interval=100ms"]).await?;
    execute(&client, "CREATE TABLE t AS SELECT 'a' AS s").await?;
    let first = archived(&client).await?;

    // The first archive's `read.sql` has one point's views, so that archive has to end with this point.
    mock.state.lock().is_write_once = true;
    execute(&client, "INSERT INTO t VALUES ('b')").await?;
    let second = archived(&client).await?;
    let all = "SELECT string_agg(s, '' ORDER BY s) FROM t";
    assert_eq!([read_plainly(&mock, &first, all)?, read_plainly(&mock, &second, all)?], ["a", "ab"]);
    let location = open(&mock)?;
    assert_eq!(Backup::open(&location, &first)?.latest().await?.context("no point")?.point.rows, 1);

    let archive = Backup::open(&location, &second)?;
    execute(&client, "CREATE TABLE u AS SELECT 'c' AS s").await?;
    assert_eq!(archived(&client).await?, second);
    let expiry = expire(&archive, Timestamp::now()).await?;
    assert!(matches!(expiry.refusal, Some(Error::Denied(_))));
    assert_eq!(expiry.oldest, Some(archive.manifest(1).await?.point.ended));
    execute(&client, "DELETE FROM t WHERE s = 'a'").await?;
    assert_eq!(archived(&client).await?, second);
    let both = "SELECT t.s || u.s FROM t, u";
    assert_eq!(read_plainly(&mock, &second, both)?, "bc");

    // Once they may be deleted, the scripts of old points go with them.
    mock.state.lock().is_write_once = false;
    expire(&archive, Timestamp::now()).await?;
    assert_eq!(
        mock.state.lock().objects.keys().filter(|key| key.starts_with(&second) && key.ends_with("schema.sql")).count(),
        1
    );
    assert_eq!(read_plainly(&mock, &second, both)?, "bc");
    Ok(())
}
