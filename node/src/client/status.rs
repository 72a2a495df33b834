//! `raftduck status`, `stores` and `partitions`: the cluster's state as the gateway reports it.

use std::collections::HashMap;
use std::io::IsTerminal;
use std::time::Duration;

use comfy_table::Table;
use raftduck_terminal::{cells, new_table, print};
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{ArchiveStatus, ChangeStatus, ClusterAnswer, PartitionStatus, StoreStatus};
use serde::Serialize;

use crate::cli::{StatusOptions, StatusOutput};
use crate::client;

/// How often `--watch` reads the state.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Clears a terminal and moves the cursor to its first line.
const CLEAR_SCREEN: &str = "\x1b[2J\x1b[H";

/// Which part of the cluster is shown.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Section {
    Whole,
    Stores,
    Partitions,
}

pub(crate) async fn run(options: StatusOptions, section: Section) -> anyhow::Result<()> {
    let client = client::connect(&options.server).await?;
    if !options.watch {
        return print(render(&client, section, options.output).await?);
    }
    let clear = std::io::stdout().is_terminal() && options.output == StatusOutput::Table;
    let mut interval = tokio::time::interval(REFRESH_INTERVAL);
    loop {
        interval.tick().await;
        let text = render_watched(render(&client, section, options.output).await, options.output)?;
        print(format!("{}{text}", if clear { CLEAR_SCREEN } else { "" }))?;
    }
}

/// What `--watch` prints for one request. Temporary errors do not end the command, since an outage is often what the
/// user watches for.
fn render_watched(rendered: Result<String, ClientError>, output: StatusOutput) -> Result<String, ClientError> {
    match rendered {
        Err(error) if error.is_retryable() && output == StatusOutput::Json => {
            // Programs read standard output.
            eprint_line!("{error}");
            Ok(String::new())
        }
        Err(error) if error.is_retryable() => Ok(format!("{error}\n")),
        rendered => rendered,
    }
}

async fn render(client: &Client, section: Section, output: StatusOutput) -> Result<String, ClientError> {
    let cluster = client.cluster().await?;
    Ok(match (output, section) {
        (StatusOutput::Table, Section::Whole) => {
            format!("{}{}\n{}\n", summary_text(&cluster), stores(&cluster), partitions(&cluster))
        }
        (StatusOutput::Table, Section::Stores) => format!("{}\n", stores(&cluster)),
        (StatusOutput::Table, Section::Partitions) => format!("{}\n", partitions(&cluster)),
        (StatusOutput::Json, Section::Whole) => json(&cluster),
        (StatusOutput::Json, Section::Stores) => json(&cluster.stores),
        (StatusOutput::Json, Section::Partitions) => json(&cluster.partitions),
    })
}

/// One line of JSON, so that `--watch` prints one line a second.
fn json(value: &impl Serialize) -> String {
    // Strings and numbers can always be written as JSON.
    serde_json::to_string(value).unwrap_or_default() + "\n"
}

fn summary_text(cluster: &ClusterAnswer) -> String {
    let text = match &cluster.cluster {
        Some(id) => format!("cluster {id}, level {}, epoch {}\n", cluster.level, cluster.epoch),
        None => "no cluster yet: run raftduck bootstrap\n".to_owned(),
    };
    let behind = cluster.stores.iter().filter(|store| store.level <= cluster.level).count();
    let upgrade = match (behind, cluster.stores.len()) {
        (0, 1..) => {
            format!(
                "all stores run a release that knows level {}. Once all gateways do too, end the upgrade with \
                 `raftduck finalise`, or with spec.level on Kubernetes. This cannot be undone.\n",
                cluster.level + 1
            )
        }
        (behind, all) if behind < all => {
            format!("an upgrade is in progress: {behind} of {all} stores run the previous release\n")
        }
        _ => String::new(),
    };
    let archive = cluster.archive.as_ref().map(archive_line).unwrap_or_default();
    let resizing: String = cells(cluster.resizing.iter().cloned()).into_iter().map(|line| line + "\n").collect();
    text + &archive
        + &resizing
        + &upgrade
        + &leaderless_warning(cluster)
        + &full_volumes_warning(cluster)
        + &file_warnings(cluster)
}

fn file_warnings(cluster: &ClusterAnswer) -> String {
    let lines = cluster.file_errors.iter().map(|(file, error)| format!("FILE ERROR in this gateway's {file}: {error}"));
    cells(lines).into_iter().map(|line| line + "\n").collect()
}

fn archive_line(
    ArchiveStatus { location, state, restorable_from, restorable_to, error, .. }: &ArchiveStatus,
) -> String {
    let range = match (restorable_from, restorable_to) {
        (Some(from), Some(to)) => format!("restorable from {from} to {to}"),
        _ => "no restore point yet".to_owned(),
    };
    let line = match error {
        Some(error) => format!("ARCHIVE FAILING at {location}, {range}: {error}"),
        None if state == "behind" => format!("ARCHIVE BEHIND at {location}, {range}"),
        None => format!("archive at {location}, {range}"),
    };
    cells([&line]).concat() + "\n"
}

/// A warning that names volumes that are nearly full, and what to do. Empty if all have room.
fn full_volumes_warning(cluster: &ClusterAnswer) -> String {
    let full = cluster.stores.iter().filter(|store| store.nearly_full);
    let full = cells(full.map(|store| &store.address)).join(", ");
    if full.is_empty() {
        return full;
    }
    format!(
        "VOLUME NEARLY FULL at {full}. Once all stores of a partition are, it refuses rows: enlarge the volume, add \
         stores, or drop tables that are not needed.\n"
    )
}

/// A warning that names partitions without a leader, which take no rows, and what to do. Empty if all have leaders.
fn leaderless_warning(cluster: &ClusterAnswer) -> String {
    let groups: Vec<_> = groups(cluster).filter(|group| group.leader.is_none()).collect();
    // A cluster that is not bootstrapped yet has no leaders.
    if groups.is_empty() || cluster.cluster.is_none() {
        return String::new();
    }
    let holds = |id: &str| groups.iter().any(|group| group.replicas.iter().any(|replica| replica.store == id));
    let away = cluster.stores.iter().filter(|store| !store.connected && holds(&store.id));
    let next = recovery_steps(cluster, away);
    let names = groups.iter().map(|group| name(group)).collect::<Vec<_>>().join(", ");
    format!("NO LEADER in partition {names}. Nothing can be written there until most of the copies respond. {next}\n")
}

/// What to do about stores that do not answer. If another store has taken the address of one, starting the worker there
/// again does not bring the old one back.
fn recovery_steps<'a>(cluster: &ClusterAnswer, away: impl Iterator<Item = &'a StoreStatus>) -> String {
    let is_replaced = |old: &StoreStatus| cluster.stores.iter().any(|new| new.connected && new.address == old.address);
    let (replaced, stopped): (Vec<_>, Vec<_>) = away.partition(|store| is_replaced(store));
    let mut steps = Vec::new();
    if !stopped.is_empty() {
        steps.push(format!("Start {} again.", cells(stopped.iter().map(|store| &store.address)).join(", ")));
    }
    steps.extend(cells(replaced.iter().map(|StoreStatus { id, address, .. }| {
        format!("Another store runs at {address} now: if the volume of {id} is lost, run raftduck store retire {id}.")
    })));
    if !replaced.is_empty() {
        steps.push("If most copies of a partition are lost, see docs/operating/recovery.md.".to_owned());
    }
    if steps.is_empty() {
        steps.push("All of their stores respond: if this lasts, see their logs.".to_owned());
    }
    steps.join(" ")
}

/// The meta group, followed by the partitions.
fn groups(cluster: &ClusterAnswer) -> impl Iterator<Item = &PartitionStatus> {
    std::iter::once(&cluster.meta).chain(&cluster.partitions)
}

fn name(group: &PartitionStatus) -> String {
    if group.id == 0 { "meta".to_owned() } else { group.id.to_string() }
}

fn stores(cluster: &ClusterAnswer) -> Table {
    let mut table = new_table(["store", "address", "state", "leads", "replicas"]);
    for store in &cluster.stores {
        let (leads, groups) = (store.leads.to_string(), store.groups.to_string());
        table.add_row(cells([&store.id, &store.address, state(store), &leads, &groups]));
    }
    table
}

fn state(store: &StoreStatus) -> &'static str {
    match (store.connected, store.draining, store.groups) {
        (false, _, _) => "AWAY",
        (true, true, 0) => "drained",
        (true, true, _) => "draining",
        (true, false, _) => "up",
    }
}

fn partitions(cluster: &ClusterAnswer) -> Table {
    let addresses: HashMap<&str, &str> =
        cluster.stores.iter().map(|store| (store.id.as_str(), store.address.as_str())).collect();
    // Retired stores have no address, so their id is shown.
    let place = |store| addresses.get(store).copied().unwrap_or(store);
    let mut table = new_table(["partition", "term", "leader", "replicas (applied)", "moving"]);
    for partition in groups(cluster) {
        let coming = partition.change.as_ref().and_then(|change| change.add.as_deref());
        let replicas = partition.replicas.iter().map(|replica| {
            let applied = replica.applied.map_or_else(|| "?".to_owned(), |applied| applied.to_string());
            // A replica that is being added has no vote at first. Any other learner has stopped, although its store is
            // up.
            let votes = replica.role != "learner" || coming == Some(replica.store.as_str());
            let copied = replica.copied_bytes.map(|bytes| format!(", {} MiB copied", bytes >> 20)).unwrap_or_default();
            format!("{} ({applied}{copied}{})", place(&replica.store), if votes { "" } else { ", does not vote" })
        });
        let replicas = replicas.collect::<Vec<_>>().join(", ");
        let leader = partition.leader.as_deref().map_or("none", place);
        let moving = partition.change.as_ref().map(|change| moving(change, &place)).unwrap_or_default();
        table.add_row(cells([&name(partition), &partition.term.to_string(), leader, &replicas, &moving]));
    }
    table
}

fn moving<'a>(change: &'a ChangeStatus, place: &impl Fn(&'a str) -> &'a str) -> String {
    let back = if change.cancelled { " (cancelled)" } else { "" };
    match (change.remove.as_deref(), change.add.as_deref()) {
        (Some(from), Some(to)) => format!("{} to {}{back}", place(from), place(to)),
        (None, Some(to)) => format!("new replica on {}{back}", place(to)),
        (Some(from), None) => format!("removed from {}{back}", place(from)),
        (None, None) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use raftduck_wire::http::Problem;
    use serde_json::json;

    use super::*;

    #[test]
    fn partitions_without_a_leader_are_named_with_the_stores_that_they_wait_for() {
        let group = |id: u32, leader: Option<&str>| {
            let replicas = ["a", "b"].map(|store| json!({"id": 1, "store": store, "role": "follower"}));
            json!({"id": id, "term": 1, "leader": leader, "replicas": replicas})
        };
        let seen = |connected: bool, leader: Option<&str>| -> ClusterAnswer {
            let store = |id: &str, connected: bool| {
                let address = format!("{id}:8081");
                json!({"id": id, "address": address, "connected": connected, "leads": 0})
            };
            serde_json::from_value(json!({
                "cluster": "c", "level": 7, "epoch": 1, "catalog_version": 1,
                "stores": [store("a", true), store("b", connected), store("other", false)],
                "meta": group(0, Some("a")),
                "partitions": [group(1, Some("a")), group(2, leader), group(3, leader)],
            }))
            .unwrap()
        };
        assert_eq!(leaderless_warning(&seen(true, Some("a"))), "");
        let text = summary_text(&seen(false, None));
        assert!(text.contains("NO LEADER in partition 2, 3. ") && text.contains("Start b:8081 again"), "{text}");
        assert!(leaderless_warning(&seen(true, None)).contains("see their logs"));

        let mut full = seen(true, Some("a"));
        assert_eq!(full_volumes_warning(&full), "");
        full.stores[1].nearly_full = true;
        assert!(summary_text(&full).contains("VOLUME NEARLY FULL at b:8081"));

        let mut replaced = seen(false, None);
        replaced.stores[2] = StoreStatus { id: "new".to_owned(), connected: true, ..replaced.stores[1].clone() };
        let text = leaderless_warning(&replaced);
        assert!(text.contains("raftduck store retire b.") && !text.contains("Start"), "{text}");
    }

    #[test]
    fn stopped_replicas_are_marked_and_new_ones_show_their_progress() {
        let replica = |store: &str, role: &str| json!({"id": 1, "store": store, "role": role, "applied": 7});
        let mut replicas = [replica("a", "leader"), replica("b", "learner"), replica("c", "learner")];
        replicas[2]["copied_bytes"] = json!(5 << 20);
        let change = json!({"add": "c", "remove": null, "cancelled": false});
        let cluster: ClusterAnswer = serde_json::from_value(json!({
            "cluster": "c", "level": 7, "epoch": 1, "catalog_version": 1, "stores": [],
            "meta": {"id": 0, "term": 1, "leader": "a", "replicas": replicas, "change": change},
            "partitions": [],
        }))
        .unwrap();
        let text = partitions(&cluster).to_string();
        assert!(text.contains("a (7), b (7, does not vote), c (7, 5 MiB copied)"), "{text}");
    }

    #[test]
    fn errors_are_not_printed_into_the_json_of_a_watch() {
        let away = || Err(ClientError::Problem(Box::new(Problem { status: 503, ..Problem::default() })));
        assert_eq!(render_watched(away(), StatusOutput::Json).unwrap(), "");
        assert!(render_watched(away(), StatusOutput::Table).unwrap().contains("503"));
    }
}
