//! What the protocols of monitoring agents do with retries and invalid rows. `tests/drivers` has the real senders.

use anyhow::Result;
use futures::future::join_all;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_point_of_line_protocol_is_identified_by_its_tags_and_time() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 4, ..ClusterConfig::default() }).await?;
    let client = direct().build()?;
    let post = async |path: &str, body: String| {
        let request = client.post(format!("{}{path}", cluster.url())).bearer_auth(TOKEN).body(body);
        let response = request.header(CONTENT_TYPE, "text/plain").header(ACCEPT, "text/csv").send().await?;
        anyhow::Ok((response.status().as_u16(), response.text().await?.replace('\r', "")))
    };
    let write = async |lines: &str| {
        assert_eq!(post("/write", lines.to_owned()).await?, (204, String::new()), "{lines}");
        anyhow::Ok(())
    };
    let sql = async |text: &str| {
        let (status, body) = post("/v1/sql", text.to_owned()).await?;
        assert_eq!(status, 200, "{body}");
        anyhow::Ok(body.lines().skip(1).collect::<Vec<_>>().join(" "))
    };

    // A retry with more lines, more fields, a later tag, and a value that returns to an earlier one.
    write("air,room=a t=1,note=\"x\" 1000").await?;
    write("air,room=a t=1,note=\"x\" 1000\nair,room=b t=2 1000\nair t=3 1000").await?;
    write("air,room=a h=4 1000\nair,floor=1,room=a t=5 1000\nair,room=a,floor=1 h=6 1000").await?;
    for line in ["air t=7 1000", "air t=8 1000", "air t=7 1000"] {
        write(line).await?;
    }
    assert_eq!(
        sql("SELECT t, h, room, floor, note FROM air ORDER BY t").await?,
        "1.0,4.0,a,,x 2.0,,b,, 5.0,6.0,a,1, 7.0,,,,"
    );

    // Concurrent writers of one point.
    let lines: Vec<String> = (0..6).map(|field| format!("race,host=a f{field}={field}i 1000")).collect();
    write("race,host=b f0=0i,f1=0i,f2=0i,f3=0i,f4=0i,f5=0i 1000").await?;
    for written in join_all(lines.iter().map(|line| post("/write", line.clone()))).await {
        assert_eq!(written?, (204, String::new()));
    }
    assert_eq!(sql("SELECT * EXCLUDE time FROM race WHERE host = 'a'").await?, "a,0,1,2,3,4,5");

    // A table as an earlier release made it: without comments, and with a point several times.
    sql("CREATE TABLE old (time TIMESTAMP, host VARCHAR, state VARCHAR, v DOUBLE) WITH (evolve = 'true')").await?;
    for key in ["a", "b", "c", "d"] {
        let insert = "INSERT INTO old VALUES ('1970-01-01', 'a', 'up', 1)";
        let request = client.post(format!("{}/v1/sql", cluster.url())).bearer_auth(TOKEN).body(insert);
        request.header(CONTENT_TYPE, "text/plain").header("Idempotency-Key", key).send().await?.error_for_status()?;
    }
    write("old,host=a state=\"down\" 0\nold,host=b v=3 0").await?;
    write("old,host=a v=2 0").await?;
    assert_eq!(sql("SELECT host, state, v FROM old ORDER BY host").await?, "a,down,2.0 b,,3.0");

    // Nanoseconds tell points apart, whatever the table's type is.
    sql("CREATE TABLE keyed (time TIMESTAMP_NS PRIMARY KEY, v BIGINT, w BIGINT, s BIGINT AS (v + w))").await?;
    sql("CREATE TABLE coarse (time TIMESTAMP, v BIGINT CHECK (v < 10))").await?;
    for table in ["fine", "keyed", "coarse"] {
        write(&format!("{table} v=1i 5001\n{table} v=2i 5002\n{table} v=3i 5000")).await?;
    }
    write("fine w=4i 5002\nkeyed w=4i 5002").await?;
    assert_eq!(sql("SELECT epoch_us(time), _nanos, v, w FROM fine ORDER BY v").await?, "5,1,1, 5,2,2,4 5,,3,");
    assert_eq!(sql("SELECT epoch_ns(time), v, s FROM keyed ORDER BY v").await?, "5001,1, 5002,2,6 5000,3,");
    assert_eq!(sql("SELECT v FROM coarse ORDER BY v").await?, "1 2 3");

    // However many lines a constraint refuses, the others are stored.
    let lines = (1..=300).map(|second| format!("coarse v={}i {second}\n", second % 2 * 10));
    let (status, body) = post("/write?precision=s", lines.collect()).await?;
    assert!(status == 400 && body.contains("150 rejected"), "{body}");
    assert_eq!(sql("SELECT count(*) FROM coarse WHERE v = 0").await?, "150");
    Ok(())
}
