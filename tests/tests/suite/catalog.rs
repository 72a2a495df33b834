//! Two gateways have one catalog: once one gateway has acknowledged a change, the other uses it, however far behind it
//! is.
#![allow(clippy::unwrap_used)]

use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::launch;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{DdlAnswer, SqlRequest, media};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Each round has seven catalog changes, made through one gateway while the other is frozen.
const ROUNDS: usize = 12;

struct TwoGateways {
    cluster: Cluster,
    first: Client,
    second: Client,
}

/// A request to the second gateway.
#[derive(Clone, Copy)]
enum Request<'a> {
    Sql(&'a str),
    Rows(&'a str, &'a str),
    Tables,
}

impl Request<'_> {
    /// An HTTP/1.0 request, whose response ends with the connection.
    fn bytes(self) -> String {
        let (line, kind, body) = match self {
            Self::Sql(sql) => ("POST /v1/sql".to_owned(), media::TEXT, sql),
            Self::Rows(table, rows) => (format!("POST /v1/tables/{table}/rows"), media::JSON, rows),
            Self::Tables => ("GET /v1/tables".to_owned(), media::JSON, ""),
        };
        let (token, length) = (launch::TOKEN, body.len());
        format!(
            "{line} HTTP/1.0\r\nauthorization: Bearer {token}\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\
             \r\n{body}"
        )
    }
}

impl TwoGateways {
    async fn start() -> Self {
        let config = ClusterConfig { partitions: 6, controls: 2, ..ClusterConfig::default() };
        let (cluster, first) = Cluster::start_with(config).await.unwrap().with_client().unwrap();
        let second = cluster.client_of(1, TIMEOUT).unwrap().with_retries(8);
        Self { cluster, first, second }
    }

    /// Changes the catalog through the first gateway while the second is frozen, and sends requests to the second. It
    /// does not know of the changes when it reads the requests. Returns the status and body of each response.
    async fn ask_second_after<const N: usize>(
        &mut self,
        changes: &[&str],
        requests: [Request<'_>; N],
    ) -> [(u16, Value); N] {
        self.cluster.process(Role::Control(1)).unwrap().freeze().unwrap();
        for change in changes {
            self.first.ddl(change).await.unwrap();
        }
        let address = self.cluster.urls()[1].trim_start_matches("http://");
        let mut sockets = Vec::new();
        for request in requests {
            let mut socket = TcpStream::connect(address).await.unwrap();
            // The kernel accepts the data for the frozen gateway.
            socket.write_all(request.bytes().as_bytes()).await.unwrap();
            sockets.push(socket);
        }
        self.cluster.process(Role::Control(1)).unwrap().thaw().unwrap();
        let mut answers = Vec::new();
        for mut socket in sockets {
            let mut answer = String::new();
            socket.read_to_string(&mut answer).await.unwrap();
            let (head, body) = answer.split_once("\r\n\r\n").unwrap();
            let status = head.split(' ').nth(1).unwrap().parse().unwrap();
            answers.push((status, serde_json::from_str(body).unwrap()));
        }
        answers.try_into().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_that_are_sent_after_a_change_of_type_are_not_converted() {
    let mut gateways = TwoGateways::start().await;
    gateways.second.ddl("CREATE TABLE t (k INTEGER, v INTEGER) PARTITIONED BY (k)").await.unwrap();
    for _ in 0..ROUNDS {
        let requests = [
            Request::Rows("t", r#"[{"k": 1, "v": 0}, {"k": 2, "v": 0}]"#),
            Request::Sql("INSERT INTO t (k, v) VALUES (3, 0)"),
            Request::Sql("INSERT INTO t (k, v) SELECT 4, 0"),
        ];
        let answers = gateways.ask_second_after(&["ALTER TABLE t ALTER v TYPE INTEGER USING v + 1"], requests).await;
        assert!(answers.iter().all(|(status, _)| *status == 200), "{answers:?}");
        let new = gateways.second.query(&SqlRequest::new("SELECT k FROM t WHERE v = 0 ORDER BY k")).await.unwrap();
        assert_eq!(json!(new.rows), json!([[1], [2], [3], [4]]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_gateway_that_is_behind_never_uses_an_old_table() {
    let mut gateways = TwoGateways::start().await;
    gateways.first.ddl("CREATE TABLE t (k BIGINT)").await.unwrap();
    let sixty = serde_json::to_string(&(0..60).map(|k| json!({"k": k})).collect::<Vec<_>>()).unwrap();
    let (count, one) = (Request::Sql("SELECT count(*) FROM t"), Request::Rows("t", r#"[{"k": 1}]"#));
    for round in 0..ROUNDS {
        // The rows go to every partition. The table is replaced before the second gateway continues.
        let [(status, written)] = gateways.ask_second_after(&[], [Request::Rows("t", &sixty)]).await;
        assert_eq!((status, &written["rows"]), (200, &json!(60)), "round {round}: {written}");
        let [(status, read)] = gateways.ask_second_after(&["DROP TABLE t", "CREATE TABLE t (k BIGINT)"], [count]).await;
        assert_eq!((status, &read["rows"]), (200, &json!([[0]])), "round {round}: rows of a dropped table");

        let [(status, written)] =
            gateways.ask_second_after(&["DROP TABLE t", "CREATE TABLE t (k BIGINT)"], [one]).await;
        assert_eq!(status, 200, "round {round}: {written}");
        let read: Value = gateways.first.statement(&SqlRequest::new("SELECT count(*) FROM t"), None).await.unwrap();
        assert_eq!(read["rows"], json!([[1]]), "round {round}: a row was acknowledged into a dropped table");

        let new = Request::Rows("t", r#"[{"k": 2, "c": 8}]"#);
        let requests = [
            Request::Sql("SELECT * FROM t"),
            Request::Sql("INSERT INTO t VALUES (3)"),
            new,
            Request::Sql("DESCRIBE t"),
        ];
        let [all, narrow, new, described] =
            gateways.ask_second_after(&["ALTER TABLE t ADD COLUMN c BIGINT DEFAULT 7"], requests).await;
        assert_eq!(all.1["columns"].as_array().map(Vec::len), Some(2), "round {round}: {all:?}");
        assert!((400..500).contains(&narrow.0), "round {round}: one value was taken for two columns: {narrow:?}");
        assert_eq!((new.0, described.1["rows"].as_array().map(Vec::len)), (200, Some(2)), "{new:?} {described:?}");

        let [read, written, shown, listed] = gateways
            .ask_second_after(&["DROP TABLE t"], [count, one, Request::Sql("SHOW TABLES"), Request::Tables])
            .await;
        assert_eq!((read.0, written.0), (404, 404), "round {round}: {read:?} {written:?}");
        assert_eq!((&shown.1["rows"], &listed.1["tables"]), (&json!([]), &json!([])), "round {round}");

        let [read, described, listed] = gateways
            .ask_second_after(&["CREATE TABLE t (k BIGINT)"], [count, Request::Sql("DESCRIBE t"), Request::Tables])
            .await;
        assert_eq!((read.0, &read.1["rows"], described.0), (200, &json!([[0]]), 200), "round {round}: {described:?}");
        assert_eq!(listed.1["tables"].as_array().map(Vec::len), Some(1), "round {round}: {listed:?}");

        let word = Request::Rows("t", r#"[{"k": "word"}]"#);
        let [written] = gateways.ask_second_after(&["DROP TABLE t", "CREATE TABLE t (k VARCHAR)"], [word]).await;
        assert_eq!(written.0, 200, "round {round}: {written:?}");
        let [made] = gateways
            .ask_second_after(&["DROP TABLE t"], [Request::Sql("CREATE TABLE t AS SELECT 1::BIGINT AS k")])
            .await;
        assert_eq!((made.0, &made.1["rows"]), (200, &json!(1)), "round {round}: {made:?}");
    }
}

/// A client that lost a response sends its change again, possibly through another gateway.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_is_sent_again_under_its_key_is_made_once() {
    let gateways = TwoGateways::start().await;
    let change = async |client: &Client, key: &str, sql: &str| -> Result<Option<(u32, u32)>, ClientError> {
        let answer: DdlAnswer = client.statement(&SqlRequest::new(sql), Some(key)).await?;
        Ok(answer.table.map(|table| (table.id, table.version)))
    };
    let (create, drop, alter) = ("CREATE TABLE t (k BIGINT)", "DROP TABLE t", "ALTER TABLE t ADD COLUMN c BIGINT");
    let first = change(&gateways.first, "one", create).await.unwrap();
    assert!(first.is_some());
    assert_eq!(change(&gateways.second, "one", create).await.unwrap(), first);
    assert!(change(&gateways.second, "two", create).await.is_err(), "another request finds a table of the name");

    assert_eq!(change(&gateways.first, "three", drop).await.unwrap(), None);
    let second = change(&gateways.second, "four", create).await.unwrap();
    assert_ne!(second, first);
    assert_eq!(change(&gateways.second, "three", drop).await.unwrap(), None);
    assert_eq!(change(&gateways.first, "four", create).await.unwrap(), second, "it is there still");

    let altered = change(&gateways.first, "five", alter).await.unwrap();
    assert_eq!(change(&gateways.second, "five", alter).await.unwrap(), altered);
    assert!(change(&gateways.first, "six", alter).await.is_err(), "another request finds a column of the name");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_gateway_that_is_behind_never_reads_by_an_old_name_or_view() {
    let mut gateways = TwoGateways::start().await;
    let create = ["CREATE TABLE a (a BIGINT)", "CREATE TABLE b (b BIGINT)", "CREATE VIEW v AS SELECT -1"];
    gateways.ask_second_after(&create, [Request::Tables]).await;
    for round in 0..ROUNDS {
        let swap = ["ALTER TABLE a RENAME TO c", "ALTER TABLE b RENAME TO a", "ALTER TABLE c RENAME TO b"];
        let [(_, read)] = gateways.ask_second_after(&swap, [Request::Sql("FROM a")]).await;
        assert_eq!(read["columns"][0]["name"], ["b", "a"][round % 2], "round {round}: {read}");

        let replace = format!("CREATE OR REPLACE VIEW v AS SELECT {round}");
        let [(_, read)] = gateways.ask_second_after(&[&replace], [Request::Sql("FROM v")]).await;
        assert_eq!(read["rows"], json!([[round]]), "{read}");

        let create = [format!("CREATE SCHEMA s{round}"), format!("CREATE TABLE s{round}.t (k BIGINT)")];
        let query = format!("FROM s{round}.t");
        let [read] = gateways.ask_second_after(&[&create[0], &create[1]], [Request::Sql(&query)]).await;
        assert_eq!(read.0, 200, "{read:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn readers_see_the_old_table_or_its_replacement() {
    let gateways = TwoGateways::start().await;
    let replace = SqlRequest::new("CREATE OR REPLACE TABLE t PARTITIONED BY (k) AS SELECT range AS k FROM range(500)");
    gateways.first.insert_sql(&replace, None).await.unwrap();
    let writer = async {
        for _ in 0..ROUNDS {
            gateways.first.insert_sql(&replace, None).await.unwrap();
        }
    };
    let reader = async {
        loop {
            let read: Value =
                gateways.second.statement(&SqlRequest::new("SELECT count(*) FROM t"), None).await.unwrap();
            assert_eq!(read["rows"], json!([[500]]));
        }
    };
    tokio::select! {
        () = writer => {}
        () = reader => {}
    }
}
