//! Flight SQL's sessions and tickets, when clients share connections and each call may reach another gateway.

use anyhow::{Context, Result};
use arrow::util::display::array_value_to_string;
use arrow_flight::sql::client::FlightSqlServiceClient;
use futures::TryStreamExt;
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use raftduck_tests::launch::TOKEN;
use tonic::transport::Channel;

/// One client, whose calls a proxy can send over its connection to either gateway.
struct Proxied(Vec<FlightSqlServiceClient<Channel>>);

impl Proxied {
    fn with_token(channels: &[Channel], token: &str) -> Self {
        let client = |channel: &Channel| {
            let mut client = FlightSqlServiceClient::new(channel.clone());
            client.set_token(token.to_owned());
            client.set_header("x-forwarded-proto", "http");
            client
        };
        Self(channels.iter().map(client).collect())
    }

    async fn log_in(channels: &[Channel]) -> Result<Self> {
        let mut client = FlightSqlServiceClient::new(channels[0].clone());
        client.handshake("anyone", TOKEN).await?;
        Ok(Self::with_token(channels, client.token().context("no token")?))
    }

    /// Runs a statement on one gateway, and fetches the first column of its result from the other.
    async fn run(&mut self, gateway: usize, sql: &str) -> Result<Vec<String>> {
        let mut values = Vec::new();
        for endpoint in self.0[gateway].execute(sql.to_owned(), None).await?.endpoint {
            let mut batches = self.0[1 - gateway].do_get(endpoint.ticket.context("no ticket")?).await?;
            while let Some(batch) = batches.try_next().await? {
                for row in 0..batch.num_rows() {
                    values.push(array_value_to_string(batch.column(0), row)?);
                }
            }
        }
        Ok(values)
    }

    async fn refuses(&mut self, gateway: usize, sql: &str, reason: &str) {
        let outcome = self.run(gateway, sql).await.map_err(|error| format!("{error:#}"));
        assert!(outcome.as_ref().is_err_and(|error| error.contains(reason)), "{sql}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_session_belongs_to_its_client_on_any_connection() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, controls: 2, ..ClusterConfig::default() }).await?;
    let mut channels = Vec::new();
    for gateway in 0..2 {
        channels.push(Channel::from_shared(format!("http://{}", cluster.flight_address(gateway)))?.connect().await?);
    }
    let (mut ann, mut bob) = (Proxied::log_in(&channels).await?, Proxied::log_in(&channels).await?);
    let mut unnamed = Proxied::with_token(&channels, TOKEN);

    ann.run(0, "CREATE TABLE t (n INTEGER); BEGIN; INSERT INTO t VALUES (1)").await?;
    bob.run(0, "INSERT INTO t VALUES (2)").await?;
    unnamed.run(0, "BEGIN; INSERT INTO t VALUES (3); COMMIT").await?;
    ann.refuses(1, "INSERT INTO t VALUES (4)", "on another gateway").await;
    ann.run(0, "ROLLBACK").await?;
    for sql in ["BEGIN; DELETE FROM t", "SET TimeZone = 'Asia/Tokyo'; DELETE FROM t", "CREATE TEMP TABLE t (n INT)"] {
        unnamed.refuses(0, sql, "need a session").await;
    }
    assert_eq!(ann.run(1, "FROM t ORDER BY n").await?, ["2", "3"]);

    // The result is too large for its ticket.
    let hours = "SELECT hour(TIMESTAMPTZ '2026-01-01 12:00+00') FROM range(20000)";
    ann.run(0, "SET TimeZone = 'Asia/Tokyo'").await?;
    assert_eq!(ann.run(1, hours).await?, vec!["21"; 20_000]);
    assert_eq!(bob.run(0, hours).await?, vec!["12"; 20_000]);
    ann.run(1, "RESET TimeZone").await?;
    assert_eq!(ann.run(0, "SHOW TimeZone").await?, ["UTC"]);

    bob.run(1, "CREATE TEMP TABLE t (n INTEGER)").await?;
    assert_eq!(bob.run(1, "INSERT INTO t VALUES (5) RETURNING n").await?, ["5"]);
    bob.refuses(0, "DELETE FROM t", "on another gateway").await;
    bob.refuses(1, "SELECT n FROM t, range(100000)", "on the gateway that has run its statement").await;
    assert_eq!(unnamed.run(1, "FROM t ORDER BY n").await?, ["2", "3"]);
    Ok(())
}
