//! The continuous archive, as plain DuckDB and the library read it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use arrow::array::AsArray;
use jiff::Timestamp;
use raftduck_backup::{Backup, Error, Manifest, Target, expire, find, list};
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_objects::Location;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::launch::TOKEN;
use raftduck_tests::volume;
use raftduck_tests::wait::until;
use raftduck_wire::client::{Client, KeyIs};
use raftduck_wire::http::{ArchiveStatus, OperationKind, OperationRequest, OperationState, SqlRequest};
use serde_json::{Value, json};

const OFTEN: &str = "--archive-interval=100ms";

async fn execute(client: &Client, script: &str) -> Result<()> {
    for sql in script.split(';') {
        let key = uuid::Uuid::new_v4().to_string();
        client.statement::<Value>(&SqlRequest::new(sql), Some(&key)).await.with_context(|| sql.to_owned())?;
    }
    Ok(())
}

async fn status(client: &Client, is_wanted: impl Fn(&ArchiveStatus) -> bool) -> Result<ArchiveStatus> {
    until("the archive's status", TIMEOUT, async || client.cluster().await.ok()?.archive.filter(&is_wanted)).await
}

/// Waits for a round that began after this call, and returns the newest point.
async fn archived(client: &Client, folder: &Path) -> Result<(Backup, Manifest)> {
    let mut last = ArchiveStatus { restorable_to: Some(format!("{:.9}", Timestamp::now())), ..Default::default() };
    for _ in 0..2 {
        last = status(client, |now| now.restorable_to > last.restorable_to).await?;
    }
    Ok(find(&Location::directory(folder), &Target { backup: last.backup, ..Target::default() }).await?)
}

fn open_script(folder: &Path) -> Result<PlainDuckDb> {
    let (plain, script) = (PlainDuckDb::open_in_memory(256 << 20, 1)?, fs::read_to_string(folder.join("read.sql"))?);
    plain.execute(&format!("SET VARIABLE backup = '{}'; {script}", folder.display()))?;
    Ok(plain)
}

/// Checks that plain DuckDB and the cluster have the same rows, and returns their number.
async fn compare(client: &Client, plain: &PlainDuckDb, relation: &str) -> Result<usize> {
    let sql = format!("SELECT concat(count(*), ' ', sum(hash(r))) FROM {relation} AS r");
    let archived = plain.query(&sql)?[0].column(0).as_string::<i32>().value(0).to_owned();
    assert_eq!(client.query(&SqlRequest::new(sql)).await?.rows[0][0], archived, "{relation}");
    Ok(archived.split(' ').next().unwrap_or_default().parse()?)
}

async fn check(client: &Client, folder: &Path) -> Result<(Backup, Manifest)> {
    let (backup, manifest) = archived(client, folder).await?;
    let plain = open_script(&folder.join(backup.id()))?;
    compare(client, &plain, "(SELECT key, value::VARCHAR AS value FROM raftduck.kv)").await?;
    for table in manifest.catalog.tables.values() {
        let mut rows = 0;
        for segment in manifest.segments(table.id) {
            let live = backup.live_rows(segment).await?;
            for file in &segment.files {
                rows += backup.rows(table, segment, &live, file).await?.iter().map(|it| it.num_rows()).sum::<usize>();
            }
        }
        assert_eq!(rows, compare(client, &plain, &table.qualified_name().sql()).await?, "{}", table.name);
    }
    Ok((backup, manifest))
}

fn names(manifest: &Manifest) -> BTreeSet<String> {
    manifest.files().map(|file| file.name.clone()).collect()
}

async fn start(workers: u16, flags: &[String]) -> Result<(Cluster, Client)> {
    let control_flags = flags.iter().map(|flag| &*flag.clone().leak()).collect::<Vec<_>>().leak();
    let config = ClusterConfig { workers, partitions: 4, control_flags, ..ClusterConfig::default() };
    Cluster::start_with(config).await?.with_client()
}

async fn start_archiving(workers: u16, folder: &Path, timing: &[&str]) -> Result<(Cluster, Client)> {
    let location = format!("--location=b={}", folder.display());
    let flags = [&[location.as_str(), "--archive=b"], timing].concat();
    start(workers, &flags.into_iter().map(str::to_owned).collect::<Vec<_>>()).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_archive_follows_every_kind_of_change_and_copies_only_that() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let (mut cluster, client) = start_archiving(4, folder, &[OFTEN]).await?;
    let tables = "CREATE TABLE t (k INTEGER PRIMARY KEY, rowid INTEGER, s VARCHAR);
        INSERT INTO t SELECT i, i % 7, 's' || i FROM range(5000) AS r(i);
        CREATE SCHEMA s; CREATE TABLE s.small (n INTEGER) WITH (replicated); INSERT INTO s.small VALUES (1), (2)";
    execute(&client, tables).await?;
    client.put("a", "1", KeyIs::Anything).await?;
    client.put("b", "1", KeyIs::Anything).await?;
    let (backup, first) = check(&client, folder).await?;

    cluster.process(Role::Control(0))?.terminate()?;
    cluster.restart().await?;
    let changes = "DELETE FROM t WHERE k % 10 = 3; INSERT OR REPLACE INTO t VALUES (1, 1, 'new'), (-1, 1, 'new');
        ALTER TABLE t RENAME s TO was_s; ALTER TABLE t ADD s DATE; UPDATE t SET s = '2020-01-01' WHERE k = 2";
    execute(&client, changes).await?;
    client.delete("a", KeyIs::Anything).await?;
    client.put("b", "2", KeyIs::Anything).await?;
    let (_, second) = check(&client, folder).await?;
    let kept = first.files().filter(|file| names(&second).contains(&file.name));
    assert!(kept.map(|file| file.rows).sum::<u64>() >= 5_000, "rows were copied again");

    for changes in [
        "ALTER TABLE t ALTER rowid TYPE VARCHAR USING 'r' || rowid; ALTER TABLE s.small ADD d INTEGER DEFAULT 7",
        "ALTER TABLE t DROP was_s; DELETE FROM t WHERE k > 100; TRUNCATE s.small",
    ] {
        execute(&client, changes).await?;
        check(&client, folder).await?;
    }

    let (location, (_, last)) = (Location::directory(folder), archived(&client, folder).await?);
    let at = |manifest: &Manifest| Target { at: Some(manifest.point.ended), ..Target::default() };
    expire(&backup, second.point.ended).await?;
    assert!(matches!(find(&location, &at(&first)).await, Err(Error::NotFound(_))));
    assert_eq!(find(&location, &at(&second)).await?.1.point, second.point);
    assert!(backup.verify(&second).await?.is_empty());
    expire(&backup, last.point.ended).await?;
    assert!(backup.verify(&last).await?.is_empty());
    let unused = &(&names(&first) | &names(&second)) - &names(&last);
    assert!(!unused.is_empty() && unused.iter().all(|name| !folder.join(backup.id()).join(name).exists()));
    Ok(())
}

async fn session(cluster: &Cluster) -> Result<tokio_postgres::Client> {
    let url = format!("postgres://anyone:{TOKEN}@{}/raftduck", cluster.postgres_address(0));
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn restore(client: &Client, id: &str, request: OperationRequest) -> Result<()> {
    client.start_operation(id, &request).await?;
    let ended = async || client.operation(id).await.ok().filter(|it| it.state != OperationState::Running);
    let restore = until("the restore", TIMEOUT, ended).await?;
    assert_eq!(restore.state, OperationState::Done, "{restore:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn points_that_are_taken_during_transfers_have_whole_transactions() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (cluster, client) = start_archiving(4, folder.path(), &[OFTEN]).await?;
    let accounts = "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER);
        INSERT INTO accounts SELECT i, 100 FROM range(20) AS r(i)";
    execute(&client, accounts).await?;
    let (backup, first) = archived(&client, folder.path()).await?;
    let (open, transfers) = (session(&cluster).await?, session(&cluster).await?);
    open.batch_execute("BEGIN; DELETE FROM accounts WHERE id = 19; INSERT INTO accounts VALUES (20, 1), (21, 2)")
        .await?;
    let (mut last, mut round) = (first.point.number, 0);
    while last < first.point.number + 12 {
        let (from, to) = (round % 19, round * 7 % 19);
        let transfer = format!(
            "BEGIN; UPDATE accounts SET balance = balance - {round} WHERE id = {from};
             UPDATE accounts SET balance = balance + {round} WHERE id = {to}; COMMIT"
        );
        transfers.batch_execute(&transfer).await?;
        (last, round) = (backup.latest().await?.context("no point")?.point.number, round + 1);
        assert!(round < 10_000, "the archive gets no points");
    }
    for number in first.point.number..=last {
        let (at, name) = (backup.manifest(number).await?.point.ended.to_string(), format!("at_{number}"));
        let mut request = OperationRequest::new(OperationKind::Restore, "b".to_owned());
        (request.at, request.table, request.new_name) = (Some(at), Some("accounts".to_owned()), Some(name.clone()));
        restore(&client, &name, request).await?;
        let sums = format!("SELECT count(*), max(id), sum(balance)::INTEGER FROM {name}");
        assert_eq!(rows(&client, &sums).await?, json!([[20, 19, 2_000]]), "{name}");
    }
    open.batch_execute("COMMIT").await?;
    check(&client, folder.path()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_late_commit_is_found_although_counts_stay_the_same_and_only_its_segments_are_copied() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (folder, (cluster, client)) = (folder.path(), start_archiving(1, folder.path(), &[OFTEN]).await?);
    let load = |from| format!("INSERT INTO t SELECT 1, i FROM range({from}, {from} + 1000) AS r(i)");
    execute(&client, &format!("CREATE TABLE t (k INTEGER, v INTEGER) PARTITIONED BY (k); {}", load(0))).await?;
    let (_, before) = check(&client, folder).await?;
    let (late, undone) = (session(&cluster).await?, session(&cluster).await?);
    late.batch_execute("BEGIN; INSERT INTO t VALUES (1, -1); SELECT count(*) FROM t").await?;
    execute(&client, "INSERT INTO t VALUES (1, -2), (1, -3)").await?;
    let (_, around) = check(&client, folder).await?;
    undone.batch_execute("BEGIN; DELETE FROM t WHERE v = 5; UPDATE t SET v = -4 WHERE v = 6").await?;
    execute(&client, &load(1_000)).await?;
    let (_, after) = check(&client, folder).await?;

    undone.batch_execute("ROLLBACK").await?;
    late.batch_execute("DELETE FROM t WHERE v = -2; COMMIT").await?;
    let (_, last) = check(&client, folder).await?;
    let loaded = &names(&before) | &(&names(&after) - &names(&around));
    assert_eq!((&loaded - &names(&last), last.point.rows), (BTreeSet::new(), 2_002));

    // The store's table has other columns than the committed one.
    execute(&client, &load(2_000)).await?;
    late.batch_execute("BEGIN; ALTER TABLE t ADD w INTEGER; ALTER TABLE t DROP v; INSERT INTO t VALUES (1, 1)").await?;
    late.batch_execute("CREATE TABLE u AS FROM t").await?;
    assert_eq!(check(&client, folder).await?.1.point.rows, 3_002);
    late.batch_execute("COMMIT").await?;
    assert_eq!(check(&client, folder).await?.1.point.rows, 2 * 3_003);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_archive_goes_on_when_the_level_is_raised_to_that_of_transactions() -> Result<()> {
    let (folder, data) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (folder, data) = (folder.path(), data.path().join("volume"));
    volume::unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/volume-level-8/volume"), &data)?;
    let control_flags = vec![&*format!("--location=b={}", folder.display()).leak(), "--archive=b", OFTEN].leak();
    let config = ClusterConfig { workers: 1, partitions: 2, control_flags, ..ClusterConfig::default() };
    let (cluster, client) = Cluster::reopen_with(&data, config).await?.with_client()?;
    let (backup, before) = archived(&client, folder).await?;
    cluster.finalise().await?;
    execute(&client, "UPDATE many SET word = 'new' WHERE n % 100 = 1; INSERT INTO many (n) FROM range(9)").await?;
    let (_, after) = archived(&client, folder).await?;
    compare(&client, &open_script(&folder.join(backup.id()))?, "many").await?;
    assert_eq!(after.point.rows, before.point.rows + 9);
    let rows_of = |table| before.segments(table).iter().flat_map(|segment| &segment.files);
    assert!(before.catalog.tables.keys().copied().flat_map(rows_of).all(|file| names(&after).contains(&file.name)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_cannot_be_written_says_so_and_one_that_is_gone_begins_anew() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let folder = parent.path().join("archive");
    let (_cluster, client) = start_archiving(1, &folder, &[OFTEN]).await?;
    execute(&client, "CREATE TABLE t AS SELECT 1 AS n").await?;
    let (backup, _) = archived(&client, &folder).await?;

    let (data, away) = (folder.join(backup.id()).join("data"), parent.path().join("away"));
    fs::rename(&data, &away)?;
    fs::write(&data, "no directory")?;
    execute(&client, "INSERT INTO t VALUES (2)").await?;
    let failing = status(&client, |now| now.error.as_ref().is_some_and(|it| it.contains(backup.id()))).await?;
    assert_eq!(failing.state, "failing");
    execute(&client, "INSERT INTO t VALUES (3)").await?;

    fs::rename(folder.join(backup.id()), parent.path().join("deleted"))?;
    let (new, manifest) = check(&client, &folder).await?;
    assert!(new.id() != backup.id() && manifest.point.rows == 3);
    assert_eq!(list(&Location::directory(&folder)).await?.backups.len(), 1);
    Ok(())
}

/// A cluster from copied volumes finds such an archive: that of the original, which may have been stopped for long.
#[tokio::test(flavor = "multi_thread")]
async fn retention_leaves_another_archive_with_the_same_cluster_id() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (folder, location) = (folder.path(), Location::directory(folder.path()));
    let (mut cluster, client) = start_archiving(1, folder, &[OFTEN, "--archive-retention=400ms"]).await?;
    execute(&client, "CREATE TABLE t AS SELECT 1 AS n").await?;
    let first = status(&client, |now| now.restorable_to.is_some()).await?.backup.context("no archive")?;
    cluster.process(Role::Control(0))?.terminate()?;
    fs::rename(folder.join(&first), folder.join("original"))?;
    cluster.restart().await?;

    let is_new = |now: &ArchiveStatus| now.restorable_from.is_some() && now.backup.as_ref() != Some(&first);
    let begun = status(&client, is_new).await?;
    execute(&client, "INSERT INTO t VALUES (2)").await?;
    status(&client, |now| now.restorable_from > begun.restorable_from).await?;
    let (original, manifest) =
        find(&location, &Target { backup: Some("original".to_owned()), ..Target::default() }).await?;
    assert!(original.verify(&manifest).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_is_stopped_adds_a_last_point() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut cluster, client) = start_archiving(1, folder.path(), &["--archive-interval=24h"]).await?;
    status(&client, |now| now.restorable_to.is_some()).await?;
    execute(&client, "CREATE TABLE t AS FROM range(3)").await?;
    cluster.process(Role::Control(0))?.terminate()?;
    assert_eq!(find(&Location::directory(folder.path()), &Target::default()).await?.1.point.rows, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_first_format_is_restored_and_read_by_plain_duckdb() -> Result<()> {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/backup-format-1");
    let (_cluster, client) = start(1, &[format!("--location=b={}", fixture.display())]).await?;
    restore(&client, "r", OperationRequest::new(OperationKind::Restore, "b".to_owned())).await?;

    let (expected, script) = (PlainDuckDb::open_in_memory(256 << 20, 1)?, open_script(&fixture.join("archive"))?);
    expected.execute(&fs::read_to_string(fixture.join("statements.sql"))?.replace(" WITH (replicated)", ""))?;
    for (table, rows) in [("shop.orders", 180), ("scalars", 3), ("nested", 3), ("\"it's empty\"", 0)] {
        assert_eq!((compare(&client, &expected, table).await?, compare(&client, &script, table).await?), (rows, rows));
    }
    compare(&client, &expected, "total").await?;
    let sql =
        "SELECT key, value, j.queue, schedule FROM raftduck.kv, raftduck.jobs AS j, raftduck.schedules GROUP BY ALL";
    assert_eq!(json!(client.query(&SqlRequest::new(sql)).await?.rows), json!([["b", "2", "mail", "digest"]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_archive_goes_on_after_splits_without_copying_rows_again() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (cluster, client) = start_archiving(1, folder.path(), &[OFTEN]).await?;
    execute(
        &client,
        "CREATE TABLE t (id BIGINT PRIMARY KEY, n BIGINT); INSERT INTO t SELECT range, 0 FROM range(5000)",
    )
    .await?;
    for key in 0..40 {
        client.put(&key.to_string(), "old", KeyIs::Anything).await?;
    }
    let (_, before) = check(&client, folder.path()).await?;
    cluster.resize(&["--partitions=6"]).await?;
    execute(&client, "UPDATE t SET n = 1 WHERE id % 7 = 0").await?;
    for key in 0..20 {
        client.delete(&key.to_string(), KeyIs::Anything).await?;
    }
    let (_, after) = check(&client, folder.path()).await?;
    let table = *before.catalog.tables.keys().next().context("no table")?;
    assert_eq!(before.segments(table)[0].files, after.segments(table)[0].files);
    Ok(())
}
