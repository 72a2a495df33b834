//! Sessions, their locks and their totals, as another gateway sees and ends them.

use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::launch::{self, TOKEN};
use raftduck_wire::client::direct;
use raftduck_wire::http::BeginRequest;
use tokio_postgres::{Client, NoTls};

use super::ddl::start;
use super::transactions::{outcome, wait_for};
use super::{connect, sqlstate};

const UPDATE: &str = "UPDATE t SET b = 0 WHERE id = 1";

/// Asks the first gateway, and returns the response's status.
async fn terminate(cluster: &Cluster, user: &str, password: &str, pid: &str) -> Result<u16> {
    let call = direct().build()?.delete(format!("{}/v1/sessions/{pid}", cluster.urls()[0]));
    Ok(call.basic_auth(user, Some(password)).send().await?.status().as_u16())
}

/// Names the session, and returns its pid.
async fn name(client: &Client, application: &str) -> Result<String> {
    client.batch_execute(&format!("SET application_name = '{application}'")).await?;
    Ok(outcome(client, &format!("SELECT pid FROM raftduck.sessions WHERE application = '{application}'")).await)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_blocked_update_names_its_blocker_on_another_gateway_and_terminating_that_frees_it() -> Result<()> {
    let (cluster, holder, waiter) = start(1).await?;
    let admin = connect(&cluster).await?;
    let (holding, waiting) = (name(&holder, "holder").await?, name(&waiter, "waiter").await?);
    holder.batch_execute("BEGIN; UPDATE t SET a = 'changed' WHERE id = 1").await?;
    let free = async {
        let sql =
            format!("SELECT sql, wait, blocked_by[1], client_address FROM raftduck.queries WHERE pid = {waiting}");
        wait_for(&admin, &sql, &format!("{UPDATE}|row|{holding}|127.0.0.1")).await?;
        let sql = format!("SELECT protocol, state, sql FROM raftduck.sessions WHERE pid = {holding}");
        assert_eq!(outcome(&admin, &sql).await, "postgres|idle in transaction|UPDATE t SET a = 'changed' WHERE id = 1");
        let sql = format!("SELECT kind, table_name, granted FROM raftduck.locks WHERE pid = {holding}");
        assert_eq!(outcome(&admin, &sql).await, "row|t|t");
        let sql = "SELECT pid, table_name, blocked_by[1] FROM raftduck.locks WHERE NOT granted";
        wait_for(&admin, sql, &format!("{waiting}|t|{holding}")).await?;
        let other_gateway = cluster.client_of(1, TIMEOUT)?;
        let (own, listed) = (other_gateway.queries().await?, other_gateway.all_queries().await?);
        assert!(own.queries.is_empty(), "{own:?}");
        assert!(listed.notes.is_empty() && listed.queries.iter().any(|query| query.sql == UPDATE), "{listed:?}");
        terminate(&cluster, "anyone", TOKEN, &holding).await
    };
    let (updated, status) = tokio::join!(waiter.batch_execute(UPDATE), free);
    assert_eq!(status?, 200);
    updated?;
    assert!(holder.batch_execute("COMMIT").await.is_err());
    assert_eq!(outcome(&admin, "SELECT a, b FROM t WHERE id = 1").await, "one|0");
    assert_eq!(terminate(&cluster, "anyone", TOKEN, &holding).await?, 404);
    wait_for(&admin, "SELECT count(*) FROM raftduck.locks", "0").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_transaction_of_the_http_api_is_terminated_like_a_session() -> Result<()> {
    let (cluster, _, admin) = start(1).await?;
    let http = cluster.client_of(1, TIMEOUT)?;
    let opened = http.begin(&BeginRequest { sql: Some("DELETE FROM t".to_owned()) }, "once").await?;
    // The request that has begun it may be listed for another moment.
    let sql = "SELECT DISTINCT pid FROM raftduck.sessions JOIN raftduck.locks USING (pid) \
               WHERE protocol = 'http' AND table_name = 't' AND query_id IS NULL";
    assert_eq!(terminate(&cluster, "anyone", TOKEN, &outcome(&admin, sql).await).await?, 200);
    assert!(http.commit(&opened.id, None).await.is_err());
    assert_eq!(admin.execute(UPDATE, &[]).await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_user_sees_and_ends_only_their_own() -> Result<()> {
    let (cluster, admin, _) = start(1).await?;
    admin.batch_execute("CREATE USER ann PASSWORD 'a-long-phrase'").await?;
    let sql = "SELECT count(*), count(*) FILTER (WHERE contains(sql, 'a-long-' || 'phrase')) FROM \
               (SELECT sql FROM raftduck.sessions UNION ALL SELECT sql FROM raftduck.statements) WHERE sql LIKE 'CREATE USER%'";
    assert_eq!(outcome(&connect(&cluster).await?, sql).await, "2|0");
    let mut clients = Vec::new();
    for gateway in [0, 1] {
        let url = format!("postgres://ann:a-long-phrase@{}/raftduck", cluster.postgres_address(gateway));
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        tokio::spawn(connection);
        client.batch_execute(&format!("SELECT {gateway} AS own")).await?;
        clients.push(client);
    }
    let (first, second) = (&clients[0], &clients[1]);
    let sql = "SELECT user_name, count(*) FROM raftduck.sessions GROUP BY 1";
    assert_eq!(outcome(first, sql).await, "ann|2");
    assert_eq!(outcome(first, "SELECT DISTINCT user_name FROM raftduck.statements").await, "ann");
    let sql = "SELECT sql, calls, errors FROM raftduck.statements WHERE sql LIKE '% AS own'";
    assert_eq!(outcome(first, sql).await, "SELECT ? AS own|2|0");
    let stored = "CREATE MATERIALIZED VIEW everybody WITH (refresh = 'manual') AS SELECT sql FROM raftduck.statements";
    assert_eq!(outcome(&admin, stored).await, "0A000");

    assert_eq!(terminate(&cluster, "ann", "a-long-phrase", &name(&admin, "admin").await?).await?, 403);
    assert_eq!(terminate(&cluster, "ann", "a-long-phrase", &name(second, "second").await?).await?, 200);
    assert!(second.batch_execute("SELECT 1").await.is_err());
    assert_eq!(sqlstate(admin.batch_execute("FROM missing").await)?, "42P01", "the admin's session goes on");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_gateway_that_does_not_answer_is_named() -> Result<()> {
    let (mut cluster, _, _) = start(1).await?;
    let http = cluster.client_of(0, TIMEOUT)?;
    cluster.process(Role::Control(1))?.freeze()?;
    let mut shells = Vec::new();
    for format in ["table", "csv"] {
        let mut shell = Command::new(launch::binary()?);
        shell.args(["sql", "FROM raftduck.sessions", "--format", format]).envs(cluster.client_environment());
        shells.push(shell.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?);
    }
    let listed = http.all_queries().await;
    for shell in shells {
        let printed = String::from_utf8(shell.wait_with_output()?.stderr)?;
        assert!(printed.contains("warning: the gateway"), "{printed}");
    }
    cluster.process(Role::Control(1))?.thaw()?;
    let note = listed?.notes.pop().context("no gateway is missed")?;
    assert!(note.contains("has not answered"), "{note}");
    Ok(())
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_statement_has_the_memory_of_its_query_process() -> Result<()> {
    let (_cluster, busy, admin) = start(1).await?;
    let pid = name(&busy, "busy").await?;
    let endless = format!("SELECT sum(n) FROM {}", super::ENDLESS);
    let sql = format!(
        "SELECT memory_bytes > 0, progress IS NULL FROM raftduck.queries WHERE pid = {pid} AND sql LIKE '%sum(%'"
    );
    tokio::select! {
        ended = busy.batch_execute(&endless) => anyhow::bail!("the query has ended: {ended:?}"),
        listed = wait_for(&admin, &sql, "t|t") => listed,
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_worker_reports_the_memory_of_an_exchange_until_it_ends() -> Result<()> {
    use raftduck_tests::wait;
    use raftduck_wire::credential::Credential;
    use raftduck_wire::proto::store::{ActivityRequest, ExchangeRequest};

    let (cluster, _, _) = start(1).await?;
    let store = raftduck_wire::rpc::store(&cluster.worker_addresses()[0], &Credential::new(launch::CLUSTER_TOKEN))?;
    let is_reported = async || {
        let parts = store.clone().activity(ActivityRequest {}).await.ok()?.into_inner().queries;
        Some(parts.iter().any(|part| part.statement == 7 && part.memory_bytes > 0))
    };
    let request = ExchangeRequest {
        exchange: "endless".to_owned(),
        sql: format!("SELECT sum(n) FROM {}", super::ENDLESS),
        timeout_ms: 600_000,
        statement: 7,
        ..ExchangeRequest::default()
    };
    let frames = store.clone().exchange(request).await?;
    wait::until("it is reported", TIMEOUT, async || is_reported().await?.then_some(())).await?;
    drop(frames);
    wait::until("it is no longer reported", TIMEOUT, async || (!is_reported().await?).then_some(())).await
}
