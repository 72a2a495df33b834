//! Sessions, locks and sizes under PostgreSQL's names, across gateways. tests/drivers compares them with PostgreSQL's.

use anyhow::Result;
use raftduck_tests::cluster::TIMEOUT;
use raftduck_tests::wait;
use tokio_postgres::Client;

use super::ddl::start;
use super::messages::{exchange, logged_in, message};
use super::transactions::{outcome, wait_for};
use super::{ENDLESS, connect};

async fn pid(client: &Client) -> String {
    outcome(client, "SELECT pg_backend_pid()").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_idle_blocker_is_found_and_terminated_from_another_gateway() -> Result<()> {
    let (cluster, holder, waiter) = start(1).await?;
    let (admin, held_by, waiting) = (connect(&cluster).await?, pid(&holder).await, pid(&waiter).await);
    holder.batch_execute("SET application_name = 'report'; BEGIN; LOCK TABLE t").await?;
    let unblock = async {
        let blocked = "SELECT pid, relation::regclass, pg_blocking_pids(pid) FROM pg_locks WHERE NOT granted";
        wait_for(&admin, blocked, &format!("{waiting}|t|{{{held_by}}}")).await?;
        let terminate = "SELECT pid, state, client_addr IS NOT NULL, pg_terminate_backend(pid) FROM pg_stat_activity
                         WHERE application_name = 'report' AND pid <> pg_backend_pid()";
        assert_eq!(outcome(&admin, terminate).await, format!("{held_by}|idle in transaction|t|t"));
        anyhow::Ok(())
    };
    let delete = async { anyhow::Ok(waiter.batch_execute("DELETE FROM t WHERE id = 1").await?) };
    tokio::try_join!(delete, unblock)?;
    wait::until("the holder is disconnected", TIMEOUT, async || holder.is_closed().then_some(())).await?;
    wait_for(&admin, &format!("SELECT pg_terminate_backend({held_by})"), "f").await?;

    let endless = format!("SELECT max(n) FROM {ENDLESS}");
    let cancel =
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'SELECT max%' AND state = 'active'";
    let (ended, cancelled) = tokio::join!(outcome(&waiter, &endless), wait_for(&admin, cancel, "t"));
    cancelled?;
    assert_eq!(ended, "57014");

    waiter.batch_execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements").await?;
    wait_for(&admin, "SELECT calls, rows FROM pg_stat_statements WHERE query LIKE 'DELETE FROM t %'", "1|1").await?;
    let sizes = "SELECT n_live_tup > 0, pg_total_relation_size(relid) = pg_database_size('raftduck')
                 FROM pg_stat_user_tables WHERE relname = 't'";
    wait_for(&admin, sizes, "t|t").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn each_table_and_materialized_view_has_its_own_size() -> Result<()> {
    let (_cluster, client, _) = start(1).await?;
    // Both kinds count their ids from the same number on.
    for name in ["u", "v"] {
        let create = format!("CREATE MATERIALIZED VIEW {name} WITH (refresh = 'manual') AS SELECT DISTINCT a FROM t");
        client.batch_execute(&create).await?;
    }
    let sizes = "SELECT relname, pg_total_relation_size(oid) > 0 FROM pg_class WHERE relkind IN ('r', 'm')
                 AND relname IN ('t', 'u', 'v') ORDER BY 1";
    wait_for(&client, sizes, "t|t u|t v|t").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn only_the_rows_of_an_executed_query_terminate_sessions() -> Result<()> {
    let cluster = super::start().await?;
    let (admin, target, mut stream) = (connect(&cluster).await?, connect(&cluster).await?, logged_in(&cluster).await?);
    let pid = pid(&target).await;
    let call = format!("pg_terminate_backend({pid})");
    let parse = message(b'P', format!("\0SELECT {call}\0\0\0").as_bytes());
    let described = [parse, message(b'D', b"S\0"), message(b'B', &[0; 8]), message(b'D', b"P\0"), message(b'S', b"")];
    assert_eq!(exchange(&mut stream, &described.concat()).await?, "1tT2TZI");
    for (sql, expected) in [
        (format!("SELECT {call} WHERE false"), ""),
        (format!("SELECT {call} LIMIT 0"), ""),
        (format!("SELECT count({call})"), "0A000"),
        (format!("SELECT 1 WHERE {call}"), "0A000"),
    ] {
        assert_eq!(outcome(&admin, &sql).await, expected, "{sql}");
    }
    assert_eq!(outcome(&target, "SELECT 1").await, "1");

    let row = admin.query_one("SELECT pg_terminate_backend($1)", &[&pid.parse::<i32>()?]).await?;
    assert!(row.get::<_, bool>(0));
    wait::until("the target is disconnected", TIMEOUT, async || target.is_closed().then_some(())).await?;
    let own = message(b'Q', b"SELECT pg_terminate_backend(pg_backend_pid())\0");
    assert_eq!(exchange(&mut stream, &own).await?, "E", "an error, and then the connection's end");
    Ok(())
}
