//! Clients that pause, send slowly, or stop reading.

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::messages::{exchange, logged_in, message};
use super::{ENDLESS, connect, lines, start};

fn query(sql: &str) -> Vec<u8> {
    message(b'Q', format!("{sql}\0").as_bytes())
}

/// All that the gateway sends until it closes the connection.
async fn rest(stream: &mut TcpStream) -> Result<String> {
    let mut bytes = Vec::new();
    timeout(2 * TIMEOUT, stream.read_to_end(&mut bytes)).await??;
    Ok(bytes.escape_ascii().to_string())
}

/// A connection whose endless result has begun to arrive.
async fn not_reading(cluster: &Cluster) -> Result<TcpStream> {
    let mut stream = logged_in(cluster).await?;
    stream.write_all(&query(&format!("FROM {ENDLESS}"))).await?;
    assert_eq!(stream.read_u8().await?, b'T');
    Ok(stream)
}

async fn no_query_runs(cluster: &Cluster) -> Result<()> {
    let client = cluster.client(TIMEOUT)?;
    wait::until("no query runs", TIMEOUT, async || client.queries().await.ok()?.queries.is_empty().then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_session_that_is_idle_for_too_long_ends_and_writes_nothing() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    // The limit of a transaction does not apply outside of one.
    client.batch_execute("CREATE TABLE t (n INTEGER); SET idle_in_transaction_session_timeout = 1").await?;
    let limit = "SET idle_in_transaction_session_timeout = '20ms'";
    let copy = [query(&format!("{limit}; COPY t FROM STDIN")), message(b'd', b"2\n")].concat();
    for (sent, sqlstate) in [
        (query("SET idle_session_timeout = 20"), "C57P05"),
        (query(&format!("{limit}; BEGIN; INSERT INTO t VALUES (1)")), "C25P03"),
        (copy, "C25P03"),
    ] {
        let mut stream = logged_in(&cluster).await?;
        stream.write_all(&sent).await?;
        let received = rest(&mut stream).await?;
        assert!(received.contains("FATAL") && received.contains(sqlstate), "{received}");
    }
    assert_eq!(lines(&client, "SELECT count(*) FROM t").await?, ["0"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn slow_clients_delay_no_others() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    client.batch_execute("CREATE TABLE t (n INTEGER)").await?;
    let (unread, mut slow) = (not_reading(&cluster).await?, logged_in(&cluster).await?);
    let copy = [query("COPY t FROM STDIN"), message(b'd', b"100\n"), message(b'c', b"")].concat();
    // Another client is served after each byte.
    for byte in &copy {
        slow.write_all(&[*byte]).await?;
        client.batch_execute("INSERT INTO t VALUES (0)").await?;
    }
    assert_eq!(exchange(&mut slow, b"").await?, "GCZI");
    assert_eq!(lines(&client, "SELECT count(*), sum(n) FROM t").await?, [format!("{}|100", copy.len() + 1)]);
    drop(unread);
    no_query_runs(&cluster).await
}

/// Previously, the gateway waited for the Sync until its time to drain had passed, and gave no reason.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_client_that_has_only_prepared_a_statement_is_told_of_a_shutdown() -> Result<()> {
    let mut cluster = start().await?;
    let mut stream = logged_in(&cluster).await?;
    stream.write_all(&[message(b'P', b"\0SELECT 1\0\0\0"), message(b'H', b"")].concat()).await?;
    assert_eq!(stream.read_u8().await?, b'1');
    cluster.process(Role::Control(0))?.terminate()?;
    assert!(rest(&mut stream).await?.contains("C57P01"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_clients_that_stall_are_disconnected() -> Result<()> {
    let cluster = start().await?;
    let mut silent = TcpStream::connect(cluster.postgres_address(0)).await?;
    let mut halfway = logged_in(&cluster).await?;
    halfway.write_all(&query("SELECT 1")[..8]).await?;
    let mut unread = not_reading(&cluster).await?;
    assert_eq!(rest(&mut silent).await?, "");
    assert!(rest(&mut halfway).await?.contains("to arrive"));
    no_query_runs(&cluster).await?;
    // A connection that had stayed open would get rows or an error, and then wait for the next statement.
    rest(&mut unread).await.map(drop)
}
