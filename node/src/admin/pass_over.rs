//! `raftduck pass-over`: has every replica of a partition skip the same log entry.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use raftduck_model::PartitionId;
use raftduck_model::meta::{Partition, Replica};
use raftduck_terminal::TextTable;
use raftduck_wire::http::{EntryReport, PassOverRequest};

use crate::admin;
use crate::cli::admin::PassOverOptions;

/// The command `pass-over`.
///
/// # Errors
/// If a store with a replica does not answer, or has applied the entry. If the command ended half-way, repeating it
/// continues there.
pub(crate) async fn run(options: PassOverOptions) -> anyhow::Result<()> {
    let client = admin::client(&options.admin)?;
    let (id, entry) = (PartitionId(options.partition), options.entry);
    let meta = client.cluster(&options.admin.worker).await?;
    let partition = meta.partition(id);
    let partition = partition.with_context(|| format!("there is no partition {}", options.partition))?;
    let mut stores = Vec::new();
    for replica in replicas(partition) {
        let info = meta.stores.get(&replica.store).with_context(|| format!("store {} is gone", replica.store))?;
        let report = client.entry(&info.address, id, entry).await;
        // All stores have to answer, since one that is away now would later apply the entry, or stay blocked at it.
        let report = report.context("every store with a replica of the partition must run")?;
        stores.push((info.address.clone(), report));
    }
    // Stores that have the entry come first. If it must not be passed over, they refuse before another store skips it.
    stores.sort_by_key(|(_, report)| report.number.is_none());
    print_line!("{}\n", entry_table(&stores).table());
    if let Some((_, report)) = stores.iter().find(|(_, report)| !report.passed && report.applied >= options.entry) {
        bail!("nothing is changed: store {} has applied the entry, so it must not be passed over", report.store);
    }
    let numbers: BTreeSet<&str> = stores.iter().filter_map(|(_, report)| report.number.as_deref()).collect();
    let number = match numbers.iter().copied().collect::<Vec<_>>()[..] {
        [number] => number,
        [] => bail!("nothing is changed: none of them has that entry yet"),
        _ => bail!("nothing is changed: the stores hold {} different entries there", numbers.len()),
    };
    let Some(asked) = &options.apply else {
        print_line!(
            "Nothing is changed yet. If the entry is passed over, its content is lost for good, even if it was\n\
             acknowledged. To pass it over on all of these stores:\n\n  {}",
            command(&options, number)
        );
        return Ok(());
    };
    ensure!(asked == number, "nothing is changed: the entry's number is {number}, not {asked}");
    let request = PassOverRequest { number: number.to_owned() };
    for (address, report) in &stores {
        let done = client.pass_over(address, id, entry, &request).await;
        done.with_context(|| format!("store {} did not pass over the entry: retry the command", report.store))?;
    }
    print_line!("done: the partition continues after entry {}", options.entry);
    Ok(())
}

/// The partition's replicas, including one that is being added. It applies the same log, and the membership change
/// waits for it.
fn replicas(partition: &Partition) -> impl Iterator<Item = Replica> {
    partition.replicas.iter().copied().chain(partition.change.and_then(|change| change.add))
}

/// The command that passes over the entry with this number. It needs the same cluster token.
fn command(options: &PassOverOptions, number: &str) -> String {
    let PassOverOptions { partition, entry, admin, .. } = options;
    let (worker, secret) = (&admin.worker, admin.secret.flag());
    format!("raftduck pass-over --worker {worker}{secret} --partition {partition} --entry {entry} --apply {number}")
}

fn entry_table(stores: &[(String, EntryReport)]) -> TextTable {
    let row = |(address, report): &(String, EntryReport)| {
        let state = match (&report.blocked, report.passed) {
            (_, true) => "passed over",
            (Some(_), false) => "blocked",
            (None, false) => "running",
        };
        let says = if report.number.is_some() { report.says.clone() } else { "not there yet".to_owned() };
        vec![address.clone(), report.applied.to_string(), state.to_owned(), says]
    };
    let head = ["store", "applied", "replica", "the entry says"].map(str::to_owned);
    TextTable { head: head.to_vec(), rows: stores.iter().map(row).collect() }
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::{Change, PartitionState};
    use raftduck_model::{ReplicaId, StoreId};

    use super::*;
    use crate::cli::admin::AdminOptions;
    use crate::cli::secret::ClusterToken;

    /// Regression: the new replica was not told to skip the entry, so it stayed blocked, and the membership change
    /// never ended.
    #[test]
    fn a_replica_that_is_being_added_is_told_too() {
        let [old, new] =
            [1, 2].map(|id| Replica { id: ReplicaId(id), store: StoreId(uuid::Uuid::from_u128(id.into())) });
        let change = Some(Change { add: Some(new), remove: Some(old.id), cancelled: false });
        let partition = Partition { id: PartitionId(1), replicas: vec![old], state: PartitionState::Created, change };
        assert_eq!(replicas(&partition).collect::<Vec<_>>(), [old, new]);
    }

    #[test]
    fn the_command_that_is_shown_has_the_same_token_and_certificates() {
        let (cluster_token_file, cluster_tls) = (Some("/token".into()), Some("/tls".into()));
        let secret = ClusterToken { cluster_token_file, cluster_tls, ..ClusterToken::default() };
        let admin = AdminOptions { worker: "w:1".to_owned(), secret };
        let options = PassOverOptions { partition: 7, entry: 9, apply: None, admin };
        assert_eq!(
            command(&options, "3-1-5b"),
            "raftduck pass-over --worker w:1 --cluster-token-file /token --cluster-tls /tls --partition 7 --entry 9 \
             --apply 3-1-5b"
        );
    }
}
