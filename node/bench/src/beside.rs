//! Measures one client's small requests, alone and beside each kind of heavy work on another table.

mod probes;
mod work;

use std::cell::Cell;
use std::time::Duration;

use anyhow::Context;
use futures::future::{join_all, try_join};
use raftduck_terminal::new_table;
use tokio::time::sleep;

use self::probes::Probe;
use self::work::Work;
use crate::measurement::Measurement;
use crate::{AddWorker, Bench, Target, data, print_goal, small};

/// Each kind of work lasts at least so many times `--seconds`, so that it includes several checkpoints.
const LENGTH: u32 = 4;
const MAX_SLOWDOWN: f64 = 20.0;
const MAX_P99: Duration = Duration::from_millis(500);
/// For queries of the table that is being written.
const MAX_P95: Duration = Duration::from_secs(2);

pub(crate) async fn run(bench: &Bench<'_>, target: &Target, add_worker: &mut AddWorker<'_>) -> anyhow::Result<()> {
    print_line!("\nsmall requests beside heavy work on another table, without retries");
    for table in [probes::QUIET, probes::WRITTEN] {
        bench.client.ddl(&data::CREATE.replacen("readings", table, 1)).await.context("CREATE TABLE")?;
        small::insert(&bench.client, table, 0, probes::ROWS).await?;
    }
    let create = data::create_wide().replacen("wide", work::TABLE, 1);
    bench.client.ddl(&format!("{create} PARTITIONED BY (c0)")).await.context("CREATE TABLE")?;

    let alone = measure(bench, target, Work::Nothing, None).await?;
    for work in Work::HEAVY {
        if matches!(work, Work::Copy) {
            add_worker()?;
        }
        let beside = measure(bench, target, work, Some(&alone)).await?;
        let each = || Probe::ALL.iter().zip(alone.iter().zip(&beside));
        let (own, others): (Vec<_>, Vec<_>) = each().partition(|(probe, _)| **probe == Probe::BusyTable);
        let is_spared = |(_, (alone, beside)): (_, (&Measurement, &Measurement))| {
            slowdown(alone, beside) <= MAX_SLOWDOWN && beside.quantile(0.99) < MAX_P99 && beside.failed == 0
        };
        let aim = format!("the others' medians within {MAX_SLOWDOWN} times, p99 under {MAX_P99:?}, none refused");
        print_goal(others.into_iter().all(is_spared), &aim)?;
        let is_prompt = own.iter().all(|(_, (_, beside))| beside.quantile(0.95) < MAX_P95 && beside.failed == 0);
        print_goal(is_prompt, &format!("p95 under {MAX_P95:?} for the busy table"))?;
    }
    Ok(())
}

/// Runs all probes until the work has ended, and prints their times.
async fn measure(
    bench: &Bench<'_>,
    target: &Target,
    work: Work,
    alone: Option<&[Measurement]>,
) -> anyhow::Result<Vec<Measurement>> {
    let (client, has_ended) = (bench.client.with_retries(0), Cell::new(false));
    let working = async {
        // The probes' first requests are then under way.
        sleep(probes::PAUSE).await;
        let summary = work.run(bench, target, LENGTH * bench.time).await;
        has_ended.set(true);
        summary
    };
    let probing = async {
        let measured = join_all(Probe::ALL.map(|probe| probe.repeat(&client, &has_ended))).await;
        measured.into_iter().collect::<anyhow::Result<Vec<Measurement>>>()
    };
    let (summary, measured) = try_join(working, probing).await?;

    print_line!("\n{summary}");
    let mut table = new_table(["", "requests", "refused", "p50", "times alone", "p95", "p99", "slowest"]);
    for (place, beside) in measured.iter().enumerate() {
        let ms = |at| format!("{:.1} ms", 1e3 * beside.quantile(at).as_secs_f64());
        let times = alone.and_then(|alone| alone.get(place)).map(|alone| format!("{:.1}", slowdown(alone, beside)));
        let [requests, refused] = [beside.times.len(), beside.failed].map(|count| count.to_string());
        let name = beside.name.to_owned();
        table.add_row([name, requests, refused, ms(0.5), times.unwrap_or_default(), ms(0.95), ms(0.99), ms(1.0)]);
    }
    print_line!("{table}");
    Ok(measured)
}

fn slowdown(alone: &Measurement, beside: &Measurement) -> f64 {
    beside.quantile(0.5).div_duration_f64(alone.quantile(0.5))
}
