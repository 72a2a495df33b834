//! Tables with a primary key under concurrent writers, and large changes that are interrupted.

use anyhow::{Result, ensure};
use raftduck_tests::check;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::load::LargeUpdates;
use raftduck_wire::client::{Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};
use serde_json::json;
use tokio::task::JoinSet;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn contended_upserts_lose_no_update_and_replicas_decide_alike() -> Result<()> {
    const WRITERS: usize = 4;
    const ROUNDS: usize = 5;
    // The replicas divide the same entries among different transactions.
    let config =
        ClusterConfig { controls: 2, apply_settings: ClusterConfig::MIXED_APPLY_SETTINGS, ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE t (k INTEGER PRIMARY KEY, n INTEGER)").await?;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cluster.client_of(writer % 2, TIMEOUT)?.with_retries(20);
        writers.spawn(async move {
            let mut inserted = 0;
            for round in 0..ROUNDS {
                let add = "INSERT INTO t VALUES (1, 1), (2, 1), (3, 1) ON CONFLICT DO UPDATE SET n = n + excluded.n";
                client.insert_sql(&SqlRequest::new(add), None).await?;
                for (mode, key) in [("replace", 10), ("ignore", 20 + round)] {
                    let body = json!([{"k": key, "n": -1}, {"k": key, "n": writer}]).to_string().into();
                    let options = RowsOptions { on_conflict: Some(mode.to_owned()), ..RowsOptions::default() };
                    inserted += client.insert("t", &Rows { body, content_type: media::JSON }, &options).await?.rows;
                }
                let insert = SqlRequest::new(format!("INSERT INTO t VALUES (30 + {round}, {writer})"));
                match client.insert_sql(&insert, None).await {
                    Err(error) if error.code() == Some("duplicate_key") => {}
                    answer => inserted += answer?.rows,
                }
            }
            anyhow::Ok(inserted as usize)
        });
    }
    let inserted: usize = writers.join_all().await.into_iter().sum::<Result<_>>()?;
    let all = WRITERS * ROUNDS;
    ensure!(inserted == all + 2 * ROUNDS, "{inserted} rows: a new key has to have one winner");
    let summary = "SELECT count(*)::INTEGER, list(n) FILTER (k < 10), count_if(n = -1)::INTEGER FROM t";
    for replays in [false, true] {
        if replays {
            cluster.kill_all()?;
            cluster.restart().await?;
        }
        let found = rows(&client, summary).await?;
        ensure!(found == json!([[4 + 2 * ROUNDS, [all, all, all], ROUNDS]]), "{found}");
        check::replicas_are_equal(&cluster, "t").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_retry_completes_a_large_update_whose_gateway_was_killed() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let mut updates = LargeUpdates::create(&cluster, 20_000).await?;
    // An update may end before the kill.
    for _ in 0..10 {
        updates.begin().await?;
        cluster.process(Role::Control(0))?.kill()?;
        cluster.restart_ended()?;
        cluster.wait_ready().await?;
        updates.complete().await?;
        if updates.resumed > 0 {
            break;
        }
    }
    ensure!(updates.resumed > 0, "no update was interrupted");
    check::replicas_are_equal(&cluster, "large").await
}
