//! Heavy queries must not cause elections or stop writes, and those of one client must not keep out those of others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::load::Load;
use raftduck_tests::machine::StallMonitor;
use raftduck_tests::network::loopback;
use raftduck_tests::probe::Probe;
use raftduck_tests::process::Process;
use raftduck_tests::{check, content, launch, port, wait};
use raftduck_wire::client::{Client, ClientConfig, ClientError, direct};
use raftduck_wire::http::{SqlRequest, StoresAnswer};

const QUERIES: usize = 8;
/// How long the queries run. Set it to 60 by hand. In CI, all tests of this crate together may take eight minutes.
const SECONDS: &str = "RAFTDUCK_HEAVY_SECONDS";
/// Joins each row with all others of the same client and ordinal class. The quadratic cost keeps every thread busy.
const HEAVY: &str = "SELECT count(*), sum(a.value % 1000 + b.value % 1000) FROM load a JOIN load b \
                     ON a.client = b.client AND a.ordinal % 50 = b.ordinal % 50 WHERE a.id < b.id";

/// Repeats the query until the task is aborted.
async fn ask(client: Client, number: usize, ended: Arc<AtomicU64>) -> Result<()> {
    loop {
        // The text differs each time, since equal queries share a result. Such a query may well run out of time or
        // memory.
        let sql = format!("{HEAVY} -- {number}, {}", ended.load(Ordering::Relaxed));
        let answer = client.query(&SqlRequest { timeout_ms: Some(10_000), ..SqlRequest::new(sql) }).await;
        let is_refused = answer.as_ref().err().and_then(ClientError::code) == Some("bad_statement");
        ensure!(!is_refused, "the heavy query is invalid: {answer:?}");
        ended.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_eight_heavy_queries_cause_no_election_and_writes_go_on() -> Result<()> {
    let _turn = crate::turn().await;
    let duration = Duration::from_secs(std::env::var(SECONDS).ok().and_then(|text| text.parse().ok()).unwrap_or(15));
    let (cluster, client) = Cluster::start().await?.with_client()?;
    let mut probe = Probe::new(&cluster).await?;
    let load = Load::start_with_table(&cluster, 1).await?;
    load.wait_for_rows(200_000, "there is something to query", TIMEOUT).await?;
    // Balancing the leaders starts new terms too, so it has to be over before elections are counted.
    cluster.wait_for_balanced_leaders().await?;

    // Flush what earlier tests have written, which would slow down this one.
    tokio::task::spawn_blocking(rustix::fs::sync).await?;
    let elections = cluster.elections().await?;
    let rows = load.rows();
    let impatient = cluster.client(Duration::from_secs(30))?;
    let ended = Arc::new(AtomicU64::new(0));
    let queries = (0..QUERIES).map(|number| tokio::spawn(ask(impatient.clone(), number, ended.clone())));
    let queries: Vec<_> = queries.collect();
    let stalls = StallMonitor::begin()?;
    let start = Instant::now();
    probe.resume();
    // Waits for a time, since writes during this period are what is tested.
    tokio::time::sleep(duration).await;
    probe.written_since("every partition still takes writes", Instant::now()).await?;
    let all: Vec<u32> = (1..=cluster.partitions()).collect();
    let worst = probe.gaps(&all, start).into_iter().max().unwrap_or_default();
    probe.pause();
    let written = load.rows() - rows;
    let after = cluster.elections().await?;
    let (processor, disk) = stalls.end();
    for query in queries {
        query.abort();
        // A query that was aborted has no result.
        if let Ok(refused) = query.await {
            refused?;
        }
    }
    println!(
        "{QUERIES} heavy queries for {} s: {} ended, {written} rows written beside them, worst pause {} ms, \
         {} elections; the machine kept a thread waiting for {processor:?}, a sync for {disk:?}",
        duration.as_secs(),
        ended.load(Ordering::Relaxed),
        worst.as_millis(),
        after - elections
    );
    ensure!(written > 0, "no row was acknowledged");
    ensure!(after == elections, "{} elections under heavy queries", after - elections);
    let checked = check::exactly_once(&client, &load.stop().await?).await?;
    ensure!(checked.unknown == 0, "{} batches have an unknown outcome", checked.unknown);
    probe.check(&client).await?;
    Ok(())
}

/// Runs for hours on one store.
const ENDLESS: &str =
    "SELECT count(*) FROM load a, load b, load c, load d WHERE a.ordinal + b.ordinal > c.ordinal + d.ordinal";

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn heavy_queries_of_one_token_leave_a_place_on_each_store_to_others() -> Result<()> {
    const OTHER_TOKEN: &str = "another-token";
    let _turn = crate::turn().await;
    let (cluster, client) = Cluster::start().await?.with_client()?;
    content::load(&client, 3_000).await?;
    // A second gateway, since each has a single token.
    let listen = loopback(port::free_block(1)?);
    let mut line = launch::control(Role::Control(1), &listen, cluster.worker_addresses(), "512MiB", cluster.folder())?;
    line.environment.retain(|(name, _)| name != "RAFTDUCK_TOKEN");
    line.environment.push(("RAFTDUCK_TOKEN".to_owned(), OTHER_TOKEN.to_owned()));
    let _gateway = Process::start(line, cluster.folder())?;
    let config = ClientConfig { token: Some(OTHER_TOKEN.to_owned()), ..ClientConfig::default() };
    let other = Client::new(&format!("http://{listen}"), config)?;
    wait::until("the second gateway is ready", TIMEOUT, async || other.ready().await.then_some(())).await?;

    let heavy: Vec<_> = (0..24)
        .map(|number| {
            let (client, sql) = (client.with_retries(0), format!("{ENDLESS} -- {number}"));
            tokio::spawn(async move { client.query(&SqlRequest::new(sql)).await })
        })
        .collect();
    let http = direct().build()?;
    wait::until("each store runs as many queries of one token as it may", TIMEOUT, async || {
        let call = http.get(format!("{}/v1/stores", cluster.url())).bearer_auth(launch::TOKEN);
        let stores = call.send().await.ok()?.json::<StoresAnswer>().await.ok()?.stores;
        (stores.len() == 3 && stores.iter().all(|store| store.queries >= 4)).then_some(())
    })
    .await?;
    other.query(&SqlRequest::new("SELECT sum(value) FROM load")).await?;
    let running = heavy.iter().filter(|query| !query.is_finished()).count();
    ensure!(running >= 12, "only {running} heavy queries still ran when the small one was answered");
    heavy.iter().for_each(|query| query.abort());
    Ok(())
}
