//! What the protocols of monitoring agents do with retries and invalid rows. `tests/drivers` has the real senders.

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use raftduck_tests::launch::TOKEN;
use raftduck_wire::client::direct;
use reqwest::header::{ACCEPT, CONTENT_TYPE};

#[tokio::test(flavor = "multi_thread")]
async fn the_valid_rows_of_a_retried_request_are_stored_once() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() }).await?;
    let client = direct().build()?;
    let post = async |path: &str, kind: &str, body: &'static str| {
        let request = client.post(format!("{}{path}", cluster.url())).bearer_auth(TOKEN).body(body);
        let response = request.header(CONTENT_TYPE, kind).header(ACCEPT, "text/csv").send().await?;
        anyhow::Ok(format!("{} {}", response.status().as_u16(), response.text().await?.replace('\r', "")))
    };
    let sql = async |text: &'static str| post("/v1/sql", "text/plain", text).await;
    sql("CREATE TABLE fixed (time TIMESTAMP, n TINYINT)").await?;
    let lines = "air,room=a t=1i 1\nair t=2.5 2\nair t=true 3\nfixed n=1i 1\nfixed n=300i 2\nfixed other=1 3";
    let spans = r#"{"resourceSpans": [{"scopeSpans": [{"spans": [
        {"name": "kept", "traceId": "0000000000000000000000000000000A", "spanId": "000000000000000B"}, {}]}]}]}"#;
    for _ in 0..2 {
        let answer = post("/write?precision=s", "text/plain", lines).await?;
        assert!(answer.starts_with("400") && answer.contains("3 rejected") && answer.contains("line 3"), "{answer}");
        // Without a time, an equal line is another point. It also alters the table between the attempts.
        assert_eq!(post("/api/v2/write", "text/plain", "AIR open=t").await?, "204 ");
        let answer = post("/v1/traces", "application/json", spans).await?;
        assert!(answer.starts_with("200") && answer.contains(r#""rejectedSpans":"1""#), "{answer}");
    }
    let air = sql("SELECT * EXCLUDE time FROM air ORDER BY time").await?;
    assert_eq!(air, "200 room,t,open\na,1.0,\n,2.5,\n,,true\n,,true\n");
    assert_eq!(sql("SELECT n, name FROM fixed, otel_spans").await?, "200 n,name\n1,kept\n");
    Ok(())
}
