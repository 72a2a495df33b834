//! Tables whose old rows are in files. Each is compared with a twin that keeps its rows.

mod buckets;
mod fixture;
mod newest;
mod time_zones;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use arrow::array::AsArray;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::moved::{Twins, config, execute, parquet_files, settle};
use raftduck_tests::types::AllTypes;
use raftduck_tests::wait::until;
use raftduck_wire::client::{Rows, RowsOptions};
use raftduck_wire::http::{OperationKind, OperationRequest, SqlRequest, media};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

const MOVE: &str = "move_after = '30 days', move_to = 'cold'";

fn in_directory(folder: &Path, workers: u16) -> ClusterConfig {
    let locations = ["cold", "colder"].map(|name| format!("{name}={}/{name}", folder.display()));
    ClusterConfig { workers, partitions: 2, ..config(&locations.join(",")) }
}

async fn refusal(cluster: &Cluster, sql: &str) -> Result<String> {
    Ok(execute(&cluster.client(TIMEOUT)?, sql)
        .await
        .err()
        .with_context(|| format!("no error: {sql}"))?
        .root_cause()
        .to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_rows_become_plain_parquet_and_return() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (_cluster, client) = Cluster::start_with(in_directory(folder.path(), 1)).await?.with_client()?;
    let twins = Twins::create(&client, 5_000).await?;
    execute(&client, &format!("ALTER TABLE moved SET ({MOVE})")).await?;
    let old = rows(&client, "SELECT count(*)::INTEGER FROM kept WHERE ts < now() - INTERVAL 30 DAY").await?;
    assert_eq!(json!([[settle(&client, "moved").await?.rows]]), old);
    twins.compare().await?;

    let files = parquet_files(folder.path())?;
    let foreign = format!("SELECT count(DISTINCT n) || ' ' || sum(n) FROM read_parquet({files:?})").replace('"', "'");
    let own = "SELECT count(*) || ' ' || sum(n) FROM kept WHERE ts < now() - INTERVAL 30 DAY";
    let found = PlainDuckDb::open_in_memory(256 << 20, 1)?.query(&foreign)?;
    assert_eq!(json!([[found[0].column(0).as_string::<i32>().value(0)]]), rows(&client, own).await?);
    let sizes = "SELECT table_name, moved_bytes > 0 FROM raftduck.table_sizes ORDER BY 1";
    assert_eq!(rows(&client, sizes).await?, json!([["kept", false], ["moved", true]]));

    execute(&client, "ALTER TABLE moved RESET (move_after)").await?;
    assert_eq!(settle(&client, "moved").await?.rows, 0);
    twins.compare().await?;
    until("no file is left", TIMEOUT, async || parquet_files(folder.path()).ok().filter(Vec::is_empty)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_move_is_refused_with_its_cause() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (cluster, client) = Cluster::start_with(in_directory(folder.path(), 1)).await?.with_client()?;
    execute(&client, &format!("CREATE TABLE t (n INTEGER, ts TIMESTAMP) WITH ({MOVE})")).await?;
    for (sql, cause) in [
        (format!("CREATE TABLE u (n INTEGER PRIMARY KEY, ts DATE) WITH ({MOVE})"), "primary or unique key"),
        (format!("CREATE TABLE u (n INTEGER) WITH ({MOVE})"), "move_column"),
        ("CREATE TABLE u (ts DATE) WITH (move_after = '1 day')".to_owned(), "set both"),
        ("ALTER TABLE t SET (move_to = 'elsewhere')".to_owned(), "cold, colder"),
        ("ALTER TABLE t SET (move_after = 'soon')".to_owned(), "move_after"),
        ("ALTER TABLE t ADD UNIQUE (n)".to_owned(), "primary or unique key"),
        ("ALTER TABLE t ADD PRIMARY KEY (n)".to_owned(), "table \"t\" cannot have both"),
        ("ALTER TABLE t DROP ts".to_owned(), "move"),
    ] {
        let refusal = refusal(&cluster, &sql).await?;
        assert!(refusal.contains(cause), "{sql}: {refusal}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn values_of_every_type_stay_the_same() -> Result<()> {
    keeps_values("?").await?;
    keeps_values("{'l': [?, NULL]}").await
}

/// `within` is an expression in which `?` stands for each type's value.
async fn keeps_values(within: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (_cluster, client) = Cluster::start_with(in_directory(folder.path(), 1)).await?.with_client()?;
    let select = AllTypes::read(&client).await?.select("line, DATE '2001-01-01' AS day", within);
    let body = Rows { body: client.bytes(&SqlRequest::new(select), media::ARROW).await?, content_type: media::ARROW };
    for table in ["kept", "moved"] {
        client.insert(table, &body, &RowsOptions { create: true, ..RowsOptions::default() }).await?;
    }
    let compare = async || {
        let [kept, moved] =
            ["kept", "moved"].map(|table| format!("SELECT COLUMNS(*)::VARCHAR FROM {table} ORDER BY line"));
        assert_eq!(rows(&client, &moved).await?, rows(&client, &kept).await?);
        anyhow::Ok(())
    };
    execute(&client, &format!("ALTER TABLE moved SET ({MOVE}, move_column = 'day')")).await?;
    assert_eq!(settle(&client, "moved").await?.rows, 3);
    compare().await?;
    // Files are skipped by their statistics, which structs do not have.
    let columns = rows(&client, "SELECT column_name FROM (DESCRIBE kept) WHERE column_type NOT LIKE 'STRUCT%'").await?;
    for column in columns.as_array().context("no columns")?.iter().filter_map(|row| row[0].as_str()) {
        let constants = format!("SELECT \"{column}\"::VARCHAR FROM kept WHERE \"{column}\" IS NOT NULL");
        for constant in
            rows(&client, &constants).await?.as_array().into_iter().flatten().filter_map(|row| row[0].as_str())
        {
            let literal = raftduck_tests::types::literal(constant);
            let counts = |table| {
                let count = |test| format!("(SELECT count(*) FROM {table} WHERE \"{column}\" {test} {literal})");
                format!("SELECT {}", ["=", "<", ">="].map(count).join(", "))
            };
            let (moved, kept) = (rows(&client, &counts("moved")).await, rows(&client, &counts("kept")).await);
            assert_eq!(moved.ok(), kept.ok(), "{column} and {constant}");
        }
    }
    for change in ["SET (move_to = 'colder')", "RESET (move_after)"] {
        execute(&client, &format!("ALTER TABLE moved {change}")).await?;
        settle(&client, "moved").await?;
        compare().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn conditions_that_convert_the_time_find_the_same_rows() -> Result<()> {
    let (folder, mut random) = (tempfile::tempdir()?, StdRng::seed_from_u64(1));
    let (_cluster, client) = Cluster::start_with(in_directory(folder.path(), 1)).await?.with_client()?;
    let twins = Twins::create(&client, 1).await?;
    // Samoa has skipped 2011-12-30, and Kwajalein has repeated most of 1969-09-30.
    let days = ["2011-12-30", "1969-09-30", "2021-10-31"];
    for kind in ["DATE", "TIMESTAMP", "TIMESTAMP_NS", "TIMESTAMPTZ"] {
        let times = format!("unnest({days:?}::TIMESTAMP[]) + to_hours(range)").replace('"', "'");
        twins
            .change(&format!("CREATE OR REPLACE TABLE $t AS SELECT ({times})::{kind} AS ts FROM range(-120, 120)"))
            .await?;
        execute(&client, &format!("ALTER TABLE moved SET ({MOVE})")).await?;
        settle(&client, "moved").await?;
        for _ in 0..60 {
            let hours = random.random_range(-30..50);
            let mut pick = |choices: &[&'static str]| choices.choose(&mut random).copied().unwrap_or_default();
            let zone = pick(&["UTC", "Pacific/Apia", "Pacific/Kwajalein", "Europe/Berlin"]);
            let value = pick(&["ts", "ts::DATE", "ts::TIMESTAMP", "ts::TIMESTAMPTZ"]);
            let limit = format!(
                "(TIMESTAMP '{}' + INTERVAL ({hours}) HOUR)::{}",
                pick(&days),
                pick(&["DATE", "TIMESTAMP", "TIMESTAMPTZ"])
            );
            let limit = if hours % 9 == 0 {
                pick(&["'infinity'", "DATE '5000000-01-01'", "NULL", "'2011-12-30 23:00+14'"])
            } else {
                &limit
            };
            let sql = format!(
                "SET TimeZone = '{zone}'; SELECT count(*) FROM $t WHERE {value} {} {limit}",
                pick(&["<", "<=", "=", ">", ">="])
            );
            if execute(&client, &sql.replace("$t", "kept")).await.is_ok() {
                twins.compare_on(&sql).await?;
            }
        }
    }
    Ok(())
}

/// A statement for both twins, in which `$t` stands for the table.
fn random_change(random: &mut StdRng, step: usize) -> String {
    let (n, days) = (random.random_range(0..20_000), random.random_range(0..100));
    let before = format!("ts < current_date - {days}");
    let changes = [
        format!("DELETE FROM $t WHERE n = {n}"),
        format!("DELETE FROM $t WHERE n BETWEEN {n} AND {n} + 900"),
        format!("DELETE FROM $t WHERE n % 41 = {days} % 41"),
        format!("DELETE FROM $t WHERE ts < current_date - {}", 85 + days / 7),
        format!("UPDATE $t SET v = v + 1 WHERE n % 97 = {days}"),
        format!("UPDATE $t SET ts = ts + INTERVAL 40 DAY WHERE n % 89 = {days}"),
        format!("UPDATE $t SET n = n + 1, label = 'changed' WHERE {before} AND n % 7 = 0"),
        format!("MERGE INTO $t USING range({n}, {n} + 9) ON n = range WHEN MATCHED THEN UPDATE SET v = 0"),
        format!(
            "INSERT INTO $t (n, ts, v, label) SELECT n + 7, ts - INTERVAL 3 DAY, v, label FROM $t WHERE n % 13 = {days} % 13"
        ),
        format!("BEGIN; DELETE FROM $t WHERE {before}; UPDATE $t SET v = -1 WHERE n % 5 = 0; ROLLBACK"),
        format!("ALTER TABLE $t ADD COLUMN c{step} INTEGER DEFAULT {n}"),
        format!("ALTER TABLE $t ALTER v TYPE {} USING v + 2", ["BIGINT", "DECIMAL(18, 2)"][days % 2]),
        format!("ALTER TABLE $t RENAME label TO l{step}; ALTER TABLE $t ADD COLUMN label VARCHAR DEFAULT 'x'"),
        "ALTER TABLE $t DROP label; ALTER TABLE $t ADD COLUMN label VARCHAR".to_owned(),
        format!("CREATE INDEX $t_{step} ON $t (n)"),
    ];
    changes.choose(random).cloned().unwrap_or_default()
}

/// `MOVED_SEED` tries another one.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn random_changes_splits_and_a_restore_give_the_same_rows() -> Result<()> {
    let mut random = StdRng::seed_from_u64(std::env::var("MOVED_SEED").map_or(Ok(1), |seed| seed.parse())?);
    let folder = tempfile::tempdir()?;
    let (mut cluster, client) = Cluster::start_with(in_directory(folder.path(), 4)).await?.with_client()?;
    let twins = Twins::create(&client, 20_000).await?;
    twins
        .change("CREATE MATERIALIZED VIEW $t_days AS SELECT ts::DATE AS day, count(*), sum(n) FROM $t GROUP BY 1")
        .await?;
    execute(&client, &format!("ALTER TABLE moved SET ({MOVE})")).await?;
    ensure!(settle(&client, "moved").await?.rows > 0, "nothing has moved");
    for step in 0..20 {
        let change = random_change(&mut random, step);
        println!("{change}");
        twins.change(&change).await?;
        let options = ["move_after = '60 days'", "move_after = '10 days'", "move_to = 'colder'", MOVE];
        match step % 10 {
            3 | 6 => {
                _ = execute(&client, &format!("ALTER TABLE moved SET ({})", options[random.random_range(0..4)])).await?
            }
            8 => _ = cluster.resize(&[&format!("--partitions={}", 3 + step / 10)]).await?,
            _ => {}
        }
        if random.random_bool(0.5) {
            settle(&client, "moved").await?;
        }
        twins.compare().await?;
        twins.compare_on("FROM $t_days ORDER BY ALL").await?;
    }
    twins
        .compare_on(
            "SELECT sum(if(_change_type = 'insert', n, -n)) FROM changes('$t', since => now() - INTERVAL 9 MINUTE)",
        )
        .await?;

    let expected = rows(&client, &Twins::DIGEST.replace("$t", "kept")).await?;
    let request = |kind| OperationRequest::new(kind, "colder/backups".to_owned());
    client.run_operation("backup", &request(OperationKind::Backup), &|_| {}).await?;
    let (_restored, other) = Cluster::start_with(in_directory(folder.path(), 1)).await?.with_client()?;
    other.run_operation("restore", &request(OperationKind::Restore), &|_| {}).await?;
    ensure!(settle(&other, "moved").await?.rows > 0, "the restored table keeps its rows");
    assert_eq!(rows(&other, &Twins::DIGEST.replace("$t", "moved")).await?, expected);

    let files = parquet_files(folder.path())?.len();
    execute(&other, "DROP TABLE moved CASCADE").await?;
    until("its files go", TIMEOUT, async || parquet_files(folder.path()).ok().filter(|it| it.len() < files)).await?;
    cluster.kill_all()?;
    cluster.restart().await?;
    twins.compare().await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_cluster_from_a_copied_volume_deletes_no_file_of_the_original() -> Result<()> {
    let (folder, copy) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let config = in_directory(folder.path(), 1);
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    let twins = Twins::create(&client, 2_000).await?;
    execute(&client, &format!("ALTER TABLE moved SET ({MOVE})")).await?;
    settle(&client, "moved").await?;
    let files = parquet_files(folder.path())?;
    let claims = files[0].ancestors().nth(2).context("no folder")?.join("claims");
    let has_all =
        |claim: &str| files.iter().filter_map(|file| file.file_name()?.to_str()).all(|name| claim.contains(name));
    let is_claimed =
        async || fs::read_to_string(fs::read_dir(&claims).ok()?.next()?.ok()?.path()).ok().filter(|it| has_all(it));
    until("the files are claimed", TIMEOUT, is_claimed).await?;
    cluster.kill_all()?;
    raftduck_tests::volume::pack(&cluster.data_folder(0), &copy.path().join("packed"))?;
    raftduck_tests::volume::unpack(&copy.path().join("packed"), &copy.path().join("volume"))?;

    let (_copied, other) = Cluster::reopen_with(&copy.path().join("volume"), config).await?.with_client()?;
    execute(&other, "UPDATE moved SET v = 0").await?;
    settle(&other, "moved").await?;
    ensure!(parquet_files(folder.path())?.len() > files.len(), "the copy has no files of its own");
    execute(&other, "DROP TABLE moved").await?;
    let are_left =
        async || parquet_files(folder.path()).ok().filter(|left| left.iter().all(|file| files.contains(file)));
    assert_eq!(until("the copy's files go", TIMEOUT, are_left).await?, files);
    cluster.restart().await?;
    twins.compare().await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_damaged_or_missing_file_ends_only_its_query() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = ClusterConfig { partitions: 1, ..in_directory(folder.path(), 1) };
    let config = ClusterConfig {
        worker_flags: [config.worker_flags, &["--cache-size=0", "--answer-cache=0"]].concat().leak(),
        ..config
    };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    let twins = Twins::create(&client, 2_000).await?;
    execute(&client, &format!("ALTER TABLE moved SET ({MOVE})")).await?;
    settle(&client, "moved").await?;
    let (file, ids) = (parquet_files(folder.path())?.remove(0), cluster.process_ids());
    let (content, name) = (fs::read(&file)?, file.file_name().context("no name")?.to_string_lossy());
    let flipped = Vec::from_iter(content.iter().enumerate().map(|(place, byte)| byte ^ u8::from(place % 50 == 9)));
    for damaged in [Some(flipped), Some(content[..content.len() / 2].to_vec()), None] {
        damaged.map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content))?;
        let refusal = refusal(&cluster, &Twins::DIGEST.replace("$t", "moved")).await?;
        assert!(refusal.contains(&*name), "{refusal}");
        twins.compare_on(Twins::RECENT).await?;
    }
    fs::write(&file, content)?;
    assert_eq!(cluster.process_ids(), ids);
    twins.compare().await
}
