//! Small inserts that arrive together share a transaction, and still have an outcome each.

use anyhow::{Result, ensure};
use futures::future::join_all;
use raftduck_tests::cluster::Cluster;
use raftduck_tests::content::rows;
use raftduck_wire::client::{Client, ClientError, Rows, RowsOptions};
use raftduck_wire::http::{RowsAnswer, media};
use serde_json::json;

const REQUESTS: u32 = 40;

/// Sends as many rows as the request's number says. All keys have the same home.
async fn insert(client: &Client, request: u32, value: u32) -> Result<RowsAnswer, ClientError> {
    let body = Vec::from_iter((0..request).map(|id| json!({"id": id, "request": request, "value": value})));
    let rows = Rows { body: json!(body).to_string().into(), content_type: media::JSON };
    client.insert("t", &rows, &RowsOptions { key: Some(format!("{{home}}{request}")), ..RowsOptions::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn each_request_of_a_group_takes_effect_once_whatever_the_others_are() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE t (id INTEGER, request INTEGER, value INTEGER) PARTITIONED BY (id)").await?;
    let (first, second) = (1..=REQUESTS, REQUESTS + 1..=2 * REQUESTS);
    for (request, answer) in first.clone().zip(join_all(first.clone().map(|it| insert(&client, it, 1))).await) {
        let answer = answer?;
        ensure!((answer.rows, answer.duplicate) == (request.into(), false), "{request}: {answer:?}");
    }
    let commits = "SELECT count(DISTINCT _position)::INTEGER FROM changes('t', since => now() - INTERVAL 10 MINUTE)";
    let commits = rows(&client, commits).await?;
    ensure!(commits[0][0].as_u64().is_some_and(|commits| commits < u64::from(REQUESTS)), "{commits} commits");

    // A retry, a key with other rows, and a new request that is sent twice.
    let mixed = first.zip(second).map(|(old, new)| {
        let sent = [(old, 1), (old, 2), (new, 1), (new, 1)].map(|(request, value)| insert(&client, request, value));
        async move { (old, new, join_all(sent).await) }
    });
    for (old, new, answers) in join_all(mixed).await {
        let [Ok(retry), Err(reused), Ok(one), Ok(other)] = answers.as_slice() else { panic!("{old}: {answers:?}") };
        ensure!(retry.duplicate && retry.rows == u64::from(old), "{old}: {retry:?}");
        ensure!(reused.code() == Some("idempotency_key_reused"), "{old}: {reused}");
        ensure!(
            one.duplicate != other.duplicate && [one.rows, other.rows] == [u64::from(new); 2],
            "{new}: {one:?}, {other:?}"
        );
    }
    let whole = "SELECT request FROM t GROUP BY request HAVING count(*) = request AND count(DISTINCT id) = request";
    let found = rows(&client, &format!("SELECT count(*)::INTEGER, (SELECT max(value) FROM t) FROM ({whole})")).await?;
    ensure!(found == json!([[2 * REQUESTS, 1]]), "{found}");
    Ok(())
}
