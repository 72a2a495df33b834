//! Many heavy queries of one user at once: whether a small one passes them, and whether all of them end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::join_all;
use raftduck_wire::client::Client;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::queries::Query;
use super::tables::{self, LOADED};
use super::{Heavy, restarts, time};
use crate::compare::{answer, error_code, ms};
use crate::measurement::Measurement;
use crate::writer::write_steadily;
use crate::{data, median, print_goal, small};

const BESIDE_QUERIES: usize = 16;
const MAX_SMALL_TIME: Duration = Duration::from_secs(1);
/// The pause before each small query. The first one lets the heavy ones arrive.
const PAUSE: Duration = Duration::from_millis(100);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(60);

const CROWD_QUERIES: usize = 32;
/// The load has so many rows a second.
const LOAD_ROWS: u32 = 50_000;

/// Counts failures by their reason.
#[derive(Default)]
struct Failures(RefCell<BTreeMap<String, usize>>);

impl Failures {
    fn add(&self, why: String) {
        *self.0.borrow_mut().entry(why).or_default() += 1;
    }

    /// Returns their number.
    fn print(self, kind: &str) -> anyhow::Result<usize> {
        let counts = self.0.into_inner();
        for (why, count) in &counts {
            print_line!("  {count} {kind} queries FAILED: {why}");
        }
        Ok(counts.values().sum())
    }
}

impl Heavy<'_> {
    /// Repeats a small query while heavy ones run, and cancels these. Returns whether no query failed.
    pub(super) async fn beside(&self) -> anyhow::Result<bool> {
        print_line!("\na query of 1,000 rows beside {BESIDE_QUERIES} heavy ones");
        let expected = self.plain.query(&self.sql(Query::Small))?;
        let (id, small_failures, heavy_failures) =
            (Uuid::new_v4().to_string(), Failures::default(), Failures::default());
        let (client, mut times) = (self.client.with_retries(0).with_request_id(id.as_str()), Vec::new());
        let repeat_small = async {
            let began = Instant::now();
            while began.elapsed().as_secs() < u64::from(self.options.seconds) {
                sleep(PAUSE).await;
                match time(&self.client, &self.sql(Query::Small), &expected).await {
                    Ok(time) => times.push(time),
                    Err(why) => small_failures.add(why),
                }
            }
        };
        let heavy = Query::HEAVY.into_iter().cycle().take(BESIDE_QUERIES);
        // Dropping the heavy queries closes their connections, which cancels them.
        tokio::select! {
            _ = join_all(heavy.map(|query| self.repeat(&client, query, &heavy_failures))) => {}
            () = repeat_small => {}
        }

        let slowest = times.iter().copied().max();
        if let Some((&first, slowest)) = times.first().zip(slowest) {
            let (count, median) = (times.len(), ms(median(times)));
            print_line!("  {count} times: the first {}, median {median}, slowest {}", ms(first), ms(slowest));
        }
        let began = Instant::now();
        timeout(CANCEL_TIMEOUT, self.wait_for_end(&id)).await.context("cancelled queries go on running")??;
        print_line!("  the heavy ones were cancelled in {}", ms(began.elapsed()));
        let (small_failures, heavy_failures) = (small_failures.print("small")?, heavy_failures.print("heavy")?);
        let is_met = small_failures == 0 && slowest.is_some_and(|slowest| slowest <= MAX_SMALL_TIME);
        print_goal(is_met, &format!("each within {MAX_SMALL_TIME:?}"))?;
        Ok(small_failures + heavy_failures == 0)
    }

    /// Never ends.
    async fn repeat(&self, client: &Client, query: Query, failures: &Failures) {
        loop {
            if let Err(error) = answer(client, &self.sql(query)).await {
                failures.add(error_code(&error));
                sleep(PAUSE).await;
            }
        }
    }

    async fn wait_for_end(&self, id: &str) -> anyhow::Result<()> {
        while self.client.all_queries().await?.queries.iter().any(|query| query.id == id) {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Sends heavy queries at once, beside a load. Returns whether nothing failed, and no process ended.
    pub(super) async fn crowd(&self) -> anyhow::Result<bool> {
        print_line!("\n{CROWD_QUERIES} heavy queries at once, beside a load of {LOAD_ROWS} rows a second");
        let (mut kinds, mut single) = (Vec::new(), Duration::ZERO);
        for query in Query::HEAVY {
            let began = Instant::now();
            let expected = self.plain.query(&self.sql(query))?;
            kinds.push((query, expected, began.elapsed()));
        }
        tables::remove(&self.client, LOADED).await?;
        self.client.ddl(&data::CREATE.replacen("readings", LOADED, 1)).await.context("CREATE TABLE")?;

        let (ended, writes) = (CancellationToken::new(), RefCell::new(Measurement::new("writes")?));
        let (mut queries, failures) = (Vec::new(), Failures::default());
        for (query, expected, alone) in kinds.iter().cycle().take(CROWD_QUERIES) {
            let (client, sql) = (&self.client, self.sql(*query));
            queries.push(async move { time(client, &sql, expected).await });
            single += *alone;
        }
        let querying = async {
            let began = Instant::now();
            let outcomes = join_all(queries).await;
            ended.cancel();
            (outcomes, began.elapsed())
        };
        let write =
            async |number: u64| small::insert(&self.client, LOADED, number * u64::from(LOAD_ROWS), LOAD_ROWS).await;
        let loading = write_steadily(Duration::from_secs(1), &ended, &writes, write);
        let (restarted, (outcomes, took), ()) = tokio::join!(restarts::watch(&self.client, &ended), querying, loading);

        let right = outcomes.iter().flatten().count();
        print_line!(
            "  {right} of {CROWD_QUERIES} have the right result, in {:.1} s; one DuckDB would take {:.1} s in turn",
            took.as_secs_f64(),
            single.as_secs_f64()
        );
        outcomes.into_iter().filter_map(Result::err).for_each(|why| failures.add(why));
        failures.print("heavy")?;
        let (writes, restarted) = (writes.into_inner(), restarted?);
        let (sent, p99) = (writes.times.len(), ms(writes.quantile(0.99)));
        print_line!("  the load: {sent} requests with a p99 of {p99}, and {} that failed", writes.failed);
        let names = if restarted.is_empty() { "none".to_owned() } else { restarted.join(", ") };
        print_line!("  processes that have ended or restarted: {names}");
        let is_met = right == CROWD_QUERIES && writes.failed == 0 && restarted.is_empty();
        print_goal(is_met, "all end with their result, and no process dies")?;
        tables::remove(&self.client, LOADED).await?;
        Ok(is_met)
    }
}
