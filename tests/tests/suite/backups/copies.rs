//! A cluster that was restored from a backup, or loaded from a dump, behaves like the original: after a random history,
//! all three get the same further statements. `COPY_SEEDS=FIRST..END` tries other seeds.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role};
use raftduck_tests::launch;
use raftduck_tests::types::literal;
use raftduck_wire::client::{Client, KeyIs};
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, from_str, json};

use super::generator::{Generator, Objects};
use super::{Shell, fill_types};

const SEEDS: &str = "1..3";
const HISTORY: usize = 120;
/// Too few for a gateway to reserve a sequence's values in advance, which it does by the clock.
const FURTHER: usize = 50;

/// What the catalog says of its objects, apart from their ids.
const LISTINGS: [&str; 8] = [
    "SELECT schema_name, comment FROM duckdb_schemas()",
    "FROM information_schema.tables",
    "FROM information_schema.columns SEMI JOIN (FROM information_schema.tables WHERE table_type = 'BASE TABLE') \
     USING (table_schema, table_name)",
    "SELECT schema_name, table_name, constraint_type, constraint_column_names FROM duckdb_constraints()",
    "SELECT schema_name, sequence_name, comment, min_value, max_value, increment_by, cycle FROM duckdb_sequences()",
    "SELECT schema_name, function_name, function_type, parameters, comment FROM raftduck.macros",
    "FROM raftduck.types",
    "SELECT schema_name, view_name, refresh, keep_history FROM raftduck.materialized_views",
];
/// What only a backup has.
const KEYS_AND_QUEUES: [&str; 2] = ["SELECT key, value FROM raftduck.kv", "FROM raftduck.schedules"];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn copies_of_a_random_cluster_behave_like_it() -> Result<()> {
    let seeds = env::var("COPY_SEEDS").unwrap_or_else(|_| SEEDS.to_owned());
    let (first, end) = seeds.split_once("..").context("COPY_SEEDS is FIRST..END")?;
    for seed in first.parse()?..end.parse()? {
        let mut script = Vec::new();
        let checked = check(seed, &mut script).await;
        checked.with_context(|| format!("seed {seed}, whose statements were:\n{};", script.join(";\n")))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_dump_keeps_the_extreme_values_of_all_types() -> Result<()> {
    let ((source, old), (target, new)) = tokio::try_join!(start(3), start(2))?;
    fill_types(&old).await?;
    load_dump(&source, &target, tempfile::tempdir()?.path())?;
    compare(&[&old, &new]).await
}

/// Copies leave out dropped tables, whose sequences would keep their names from new ones.
async fn start(partitions: u32) -> Result<(Cluster, Client)> {
    let control_flags = &["--backup-anywhere", "--keep-dropped=0s"];
    Cluster::start_with(ClusterConfig { workers: 1, partitions, control_flags, ..Default::default() })
        .await?
        .with_client()
}

/// `script` gets the statements that succeed.
async fn check(seed: u64, script: &mut Vec<String>) -> Result<()> {
    let ((mut source, original), (backup_target, restored), (dump_target, dumped)) =
        tokio::try_join!(start(4), start(3), start(2))?;
    let (mut generator, folder) = (Generator::new(seed), tempfile::tempdir()?);
    for sql in Generator::schemas() {
        original.ddl(&sql).await?;
    }
    run_random(&mut generator, HISTORY, &[&original], script).await?;
    original.put("a/key", seed.to_string(), KeyIs::Absent).await?;
    original.schedule("yearly", "report", &from_str(r#"{"cron": "0 0 1 1 *", "job": {"payload": 1}}"#)?).await?;

    Shell(&source, folder.path()).succeeds("backup create --to ./backups", "wrote backup")?;
    Shell(&backup_target, folder.path()).succeeds("restore --from ./backups", "")?;
    // The gateway gives up the values that it has reserved, which the copies skip.
    source.process(Role::Control(0))?.terminate()?;
    source.restart().await?;
    compare(&[&original, &restored]).await.context("right after the restore")?;
    for sql in KEYS_AND_QUEUES {
        ensure!(run(&[&original, &restored], sql).await?.is_some_and(|rows| rows != json!([])), "{sql}");
    }

    prepare_for_dump(&[&original, &restored], script).await?;
    load_dump(&source, &dump_target, folder.path())?;
    let all = [&original, &restored, &dumped];
    compare(&all).await.context("right after the dump")?;
    run_random(&mut generator, FURTHER, &all, script).await?;
    compare(&all).await.context("at the end")
}

async fn run_random(generator: &mut Generator, count: usize, all: &[&Client], script: &mut Vec<String>) -> Result<()> {
    let before = script.len();
    for _ in 0..count {
        let sql = generator.statement(Objects::read(all[0]).await?);
        if run(all, &sql).await?.is_some() {
            script.push(sql);
        }
    }
    ensure!(script.len() - before > count / 3, "only {} of {count} statements succeed", script.len() - before);
    Ok(())
}

/// Runs a statement on each cluster, and fails unless all do the same. Returns its rows if it succeeds.
async fn run(all: &[&Client], sql: &str) -> Result<Option<Value>> {
    let outcomes = try_join_all(all.iter().map(|client| outcome(client, sql))).await?;
    ensure!(outcomes.iter().all(|other| *other == outcomes[0]), "{sql}\noriginal, restored, dumped: {outcomes:#?}");
    Ok(outcomes[0].as_ref().ok().and_then(|rows| from_str(rows).ok()))
}

/// The sorted rows of a result or the number of those written, as JSON; or the error's code.
async fn outcome(client: &Client, sql: &str) -> Result<Result<String, String>> {
    match client.statement::<Value>(&SqlRequest::new(sql), None).await {
        Ok(mut result) => {
            let mut rows = result["rows"].take();
            rows.as_array_mut().into_iter().for_each(|rows| rows.sort_by_key(Value::to_string));
            Ok(Ok(rows.to_string()))
        }
        Err(error) => match error.code() {
            Some(code) if code != "internal" => Ok(Err(code.to_owned())),
            _ => bail!("{sql}: {error}"),
        },
    }
}

/// For each view and macro, a query that uses it and the statement that drops it.
fn uses(objects: &Objects) -> Vec<(String, String)> {
    let views = objects.views.iter().map(|name| (format!("FROM {name}"), format!("DROP VIEW {name}")));
    let macros = objects.macros.iter().map(|name| (format!("SELECT {name}(1)"), format!("DROP MACRO {name}")));
    let tables =
        objects.table_macros.iter().map(|name| (format!("FROM {name}(1)"), format!("DROP MACRO TABLE {name}")));
    views.chain(macros).chain(tables).collect()
}

async fn compare(all: &[&Client]) -> Result<()> {
    let objects = Objects::read(all[0]).await?;
    let rows = objects.tables.iter().map(|(name, _)| format!("SELECT COLUMNS(*)::VARCHAR FROM {name}"));
    for sql in LISTINGS.map(str::to_owned).into_iter().chain(rows) {
        ensure!(run(all, &sql).await?.is_some(), "{sql} fails");
    }
    let next_values = objects.sequences.iter().map(|name| format!("SELECT nextval({})", literal(name)));
    for sql in uses(&objects).into_iter().map(|(query, _)| query).chain(next_values) {
        run(all, &sql).await?;
    }
    // This has the tables' options and partition keys, which no listing does.
    let schemas = try_join_all(all.iter().map(|client| client.schema())).await?;
    let tables = |index: usize| {
        let mut statements: Vec<&str> = schemas[index].tables.split(";\n").collect();
        statements.sort_unstable();
        statements
    };
    (1..all.len()).try_for_each(|copy| {
        ensure!(tables(copy) == tables(0), "{}\nis not\n{}", schemas[copy].tables, schemas[0].tables);
        Ok(())
    })
}

/// Loading a dump computes materialized views anew, and cannot create what reads a table that is gone. So this refreshes
/// the former and drops the latter, until that changes no result.
async fn prepare_for_dump(all: &[&Client], script: &mut Vec<String>) -> Result<()> {
    let mut before = None;
    loop {
        let (objects, mut results) = (Objects::read(all[0]).await?, Vec::new());
        let stored = "SELECT schema_name, view_name FROM raftduck.materialized_views";
        for [schema, name] in serde_json::from_value::<Vec<[String; 2]>>(run(all, stored).await?.context(stored)?)? {
            let view = format!("MATERIALIZED VIEW \"{schema}\".\"{name}\"");
            let (refresh, drop) = (format!("REFRESH {view}"), format!("DROP {view}"));
            let is_refreshed = try_join_all(all.iter().map(|client| outcome(client, &refresh))).await?[0].is_ok();
            script.push(if is_refreshed { refresh } else { run(all, &drop).await.map(|_| drop)? });
        }
        for (query, drop) in uses(&objects) {
            let result = run(all, &query).await?;
            if result.is_none() && run(all, &drop).await?.is_some() {
                script.push(drop);
            }
            results.push(result);
        }
        if before.replace(results.clone()) == Some(results) {
            return Ok(());
        }
    }
}

fn load_dump(source: &Cluster, target: &Cluster, folder: &Path) -> Result<()> {
    let dump = || Shell(source, folder).succeeds("dump dump", "restore.sh");
    // Right after a very wide table is created, its store ends slow queries to get smaller row groups.
    if let Err(error) = dump() {
        ensure!(error.to_string().contains("the store ran short of it"), error);
        fs::remove_dir_all(folder.join("dump"))?;
        dump()?;
    }
    let programs = launch::binary()?.parent().context("the program has no folder")?.to_owned();
    let path = env::join_paths([programs].into_iter().chain(env::split_paths(&env::var("PATH")?)))?;
    let environment = target.client_environment();
    let output = Command::new("sh").arg(folder.join("dump/restore.sh")).env("PATH", path).envs(environment).output()?;
    let views = fs::read_to_string(folder.join("dump/views.sql")).unwrap_or_default();
    ensure!(output.status.success(), "restore.sh: {}\n{views}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
