//! Sequences of messages that tokio-postgres does not send.

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::launch::TOKEN;
use raftduck_tests::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::{Config, NoTls};

use super::{connect, lines, refusal, sqlstate, start};

pub(super) async fn logged_in(cluster: &Cluster) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(cluster.postgres_address(0)).await?;
    drop(Config::new().user("anyone").password(TOKEN).connect_raw(&mut stream, NoTls).await?);
    Ok(stream)
}

pub(super) fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

/// Parse, Bind and Execute for each statement, and then one Sync.
fn pipeline(statements: &[&str]) -> Vec<u8> {
    let messages =
        |sql| [message(b'P', format!("\0{sql}\0\0\0").as_bytes()), message(b'B', &[0; 8]), message(b'E', &[0; 5])];
    statements.iter().flat_map(messages).chain([message(b'S', b"")]).flatten().collect()
}

/// The types of the responses, up to ReadyForQuery with its status, or to the end of the connection.
pub(super) async fn exchange(stream: &mut TcpStream, bytes: &[u8]) -> Result<String> {
    stream.write_all(bytes).await?;
    let mut kinds = Vec::new();
    while let Ok(kind) = timeout(TIMEOUT, stream.read_u8()).await? {
        let mut body = vec![0; stream.read_u32().await? as usize - 4];
        stream.read_exact(&mut body).await?;
        kinds.push(kind);
        if kind == b'Z' {
            kinds.extend(body);
            break;
        }
    }
    Ok(String::from_utf8(kinds)?)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_error_drops_the_rows_and_the_rest_of_its_pipeline() -> Result<()> {
    let cluster = start().await?;
    let (client, mut stream) = (connect(&cluster).await?, logged_in(&cluster).await?);
    client.batch_execute("CREATE TABLE t (n INTEGER)").await?;
    for (sent, responses) in [
        (pipeline(&["INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)"]), "12C12CZI"),
        (pipeline(&["INSERT INTO t VALUES (3)", "INSERT INTO t VALUES ('x')", "INSERT INTO t VALUES (4)"]), "12C12EZI"),
        (message(b'Q', b"INSERT INTO t VALUES (5); FETCH nothing; SELECT 1\0"), "CEZI"),
        ([message(b'Q', b"COPY t FROM STDIN\0"), message(b'd', b"6\n"), message(b'f', b"no\0")].concat(), "GEZI"),
        (pipeline(&["BEGIN", "INSERT INTO t VALUES (7)", ""]), "12C12C12IZT"),
        (message(b'Q', b"SELECT '\xff'\0"), "EZE"),
        (pipeline(&["COMMIT"]), "12CZI"),
        (pipeline(&["SELECT 1; SELECT 2"]), "EZI"),
        (pipeline(&["SELECT $1"]), "1EZI"),
    ] {
        assert_eq!(exchange(&mut stream, &sent).await?, responses, "{}", sent.escape_ascii());
    }
    assert_eq!(lines(&client, "FROM t ORDER BY n").await?, ["1", "2"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_malformed_message_ends_only_its_connection() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    let (too_short, too_long) = (b"Q\0\0\0\x03".to_vec(), b"Q\x7f\0\0\0".to_vec());
    for sent in [too_short, too_long, message(b'?', b""), message(b'Q', b"x"), message(b'B', b"\0\0\xff\xff")] {
        assert_eq!(exchange(&mut logged_in(&cluster).await?, &sent).await?, "E", "{}", sent.escape_ascii());
    }
    let mut stranger = TcpStream::connect(cluster.postgres_address(0)).await?;
    assert_eq!(exchange(&mut stranger, b"GET / HTTP/1.1\r\n\r\n").await?, "");
    assert_eq!(lines(&client, "SELECT 1").await?, ["1"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_message_that_is_too_large_is_refused_with_its_limit() -> Result<()> {
    let cluster = start().await?;
    let (client, large) = (connect(&cluster).await?, "x".repeat(65 << 20));
    let error = refusal(client.query("SELECT length($1::TEXT)", &[&large]).await)?;
    assert!(error.code().code() == "54000" && error.message().contains("64 MiB"), "{error}");
    assert_eq!(lines(&client, "SELECT 1").await?, ["1"]);

    let mut stream = logged_in(&cluster).await?;
    assert_eq!(exchange(&mut stream, &message(b'Q', large.as_bytes())).await?, "EZI");
    for kind in *b"PDEC" {
        let sent = [message(kind, large.as_bytes()), pipeline(&["BEGIN"])].concat();
        assert_eq!(exchange(&mut stream, &sent).await?, "EZI", "{}", char::from(kind));
    }
    // No client could go on after this one, but it may finish sending it.
    assert_eq!(exchange(&mut stream, &message(b'S', large.as_bytes())).await?, "E");

    let url =
        format!("postgres://anyone:{TOKEN}@{}?application_name={}", cluster.postgres_address(0), &large[..20_000]);
    let error = refusal(tokio_postgres::connect(&url, NoTls).await)?;
    assert!(error.message().starts_with("a startup message has at most 10000 bytes"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_gateway_with_a_certificate_offers_and_requires_tls() -> Result<()> {
    let mut cluster = start().await?;
    let mut idle = logged_in(&cluster).await?;
    let pair = cluster.folder().join("pair.pem");
    std::fs::write(&pair, include_str!("../../../../node/wire/src/certificate/first.pem"))?;
    let gateway = cluster.process(Role::Control(0))?;
    for variable in ["RAFTDUCK_TLS_CERT", "RAFTDUCK_TLS_KEY"] {
        gateway.set_variable(variable, &pair.to_string_lossy());
    }
    gateway.terminate()?;
    gateway.restart()?;
    assert_eq!(exchange(&mut idle, b"").await?, "E", "an idle client is told of the shutdown");

    let refused = wait::until("the gateway answers", TIMEOUT, async || sqlstate(connect(&cluster).await).ok());
    assert_eq!(refused.await?, "28000");
    let mut stream = TcpStream::connect(cluster.postgres_address(0)).await?;
    let ssl_request = [8_u32, 80_877_103].map(u32::to_be_bytes);
    stream.write_all(ssl_request.as_flattened()).await?;
    assert_eq!(stream.read_u8().await?, b'S');
    Ok(())
}
