//! `cargo xtask soak`: a steady load for a given time. Its first half has faults and operations. The second has none,
//! since restarts would hide leaks.

mod events;
mod load;
mod page;
mod usage;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftduck_e2e::operator;
use serde_json::json;

use self::events::Event;
use self::load::SteadyLoad;
use self::usage::Usage;
use crate::backups;

/// In a shorter time, caches and the tables' history are still filling up.
const SHORTEST_TO_LEVEL_OFF: Duration = Duration::from_secs(30 * 60);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: cargo xtask soak"]
async fn nothing_is_lost_and_nothing_grows() -> Result<()> {
    operator::require_test_cluster("nodes and processes that can be reached from outside")?;
    let time = Duration::from_secs(60 * std::env::var("SOAK_MINUTES")?.parse::<u64>().context("the minutes")?);
    let path = std::env::var("SOAK_PAGE")?;
    operator::install().await?;
    // The gateway is on the node that is never cut off, since its volume cannot move.
    let control = json!({"nodeSelector": {"kubernetes.io/hostname": "node1"}});
    let spec = json!({"partitions": 3, "backup": {"location": "safe"}, "control": control});
    let database = backups::create("e2e-soak", spec, None).await?;
    let (load, began) = (SteadyLoad::start(database.client().await?).await?, Instant::now());
    let (mut usage, mut timeline, mut calm) = (Usage::default(), Vec::new(), Duration::ZERO);
    let disturb = async {
        for (number, event) in Event::ALL.into_iter().cycle().enumerate() {
            let round = number / Event::ALL.len();
            if round > 0 && began.elapsed() > time / 2 {
                break;
            }
            println!("{:>5} s: {event:?}", began.elapsed().as_secs());
            timeline.push((began.elapsed(), event));
            event.run(&database, &load, round).await.with_context(|| format!("{event:?}"))?;
        }
        calm = began.elapsed();
        tokio::time::sleep(time / 2).await;
        anyhow::Ok(())
    };
    let outcome = tokio::select! {
        outcome = disturb => outcome,
        never = usage.record(&database, &load, began) => match never {},
    };
    let outcome = load.stop().await.and_then(|checked| {
        outcome?;
        if time < SHORTEST_TO_LEVEL_OFF {
            return Ok(format!("{checked} NOT CHECKED in so short a run: whether memory, files and logs level off."));
        }
        let growing = usage.growing(&(calm..calm + time / 2));
        ensure!(growing.is_empty(), "these do not level off: {}. {checked}", growing.join("; "));
        Ok(format!("{checked} Memory, files and logs have levelled off."))
    });
    let verdict = outcome.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), Clone::clone);
    std::fs::write(&path, page::render(&verdict, &usage, &timeline, began.elapsed())?)?;
    println!("{verdict}\nplots: {path}");
    outcome?;
    database.delete_namespace().await
}
