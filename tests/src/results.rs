//! Measures how fast a large result arrives as Arrow, over HTTP and through Flight SQL.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use arrow::buffer::Buffer;
use arrow::ipc::reader::StreamDecoder;
use arrow_flight::sql::client::FlightSqlServiceClient;
use futures::TryStreamExt;
use raftduck_wire::client::Client;
use raftduck_wire::http::{SqlRequest, media};
use tonic::transport::Channel;

use crate::cluster::Cluster;
use crate::launch::TOKEN;

const QUERY: &str = "FROM events";
const RUNS: usize = 5;
const MILLION: usize = 1_000_000;

/// Prints the median time of each protocol. Their runs alternate.
pub async fn measure(millions: usize) -> Result<()> {
    let (cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE events (id BIGINT, value DOUBLE, device VARCHAR)").await?;
    let insert = format!("INSERT INTO events SELECT i, i / 7, 'device-' || i % 1000 FROM range({MILLION}) r(i)");
    for _ in 0..millions {
        client.insert_sql(&SqlRequest::new(&insert), None).await?;
    }
    let channel = Channel::from_shared(format!("http://{}", cluster.flight_address(0)))?.connect().await?;
    let mut flight = FlightSqlServiceClient::new(channel);
    flight.set_token(TOKEN.to_owned());

    let (rows, mut times) = (millions * MILLION, [Vec::new(), Vec::new()]);
    for _ in 0..RUNS {
        times[0].push(timed(rows, read_http(&client)).await?);
        times[1].push(timed(rows, read_flight(&mut flight)).await?);
    }
    let [http, flight] = times.map(|mut times| times.select_nth_unstable(RUNS / 2).1.as_secs_f64());
    println!("{rows} rows: HTTP {http:.2} s, Flight SQL {flight:.2} s, at {:.2} of HTTP's rate", http / flight);
    Ok(())
}

async fn timed(expected: usize, read: impl Future<Output = Result<usize>>) -> Result<Duration> {
    let began = Instant::now();
    let rows = read.await?;
    ensure!(rows == expected, "{rows} of {expected} rows have arrived");
    Ok(began.elapsed())
}

async fn read_http(client: &Client) -> Result<usize> {
    let mut response = client.stream(&SqlRequest::new(QUERY), media::ARROW).await?;
    let (mut decoder, mut rows) = (StreamDecoder::new(), 0);
    while let Some(chunk) = response.chunk().await? {
        let mut buffer = Buffer::from(chunk);
        while let Some(batch) = decoder.decode(&mut buffer)? {
            rows += batch.num_rows();
        }
    }
    Ok(rows)
}

async fn read_flight(client: &mut FlightSqlServiceClient<Channel>) -> Result<usize> {
    let endpoint = client.execute(QUERY.to_owned(), None).await?.endpoint.pop();
    let batches = client.do_get(endpoint.and_then(|endpoint| endpoint.ticket).context("no ticket")?).await?;
    Ok(batches.try_fold(0, async |rows, batch| Ok(rows + batch.num_rows())).await?)
}
