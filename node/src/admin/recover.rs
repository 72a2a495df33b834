//! `raftduck recover`: recovers a cluster that lost a majority of its stores from the remaining ones.

use std::path::Path;

use anyhow::{Context, bail};
use jiff::Timestamp;
use raftduck_model::meta::LEVEL;
use raftduck_model::{GroupId, LogId};
use raftduck_terminal::{TextTable, print};
use raftduck_worker::recover::{
    GroupPlan, Incomplete, OfflineVolume, RecoveryPlan, Report, StoreProbe, VolumeError, plan, probe_stores,
};

use crate::cli::admin::RecoverOptions;

pub(crate) async fn run(options: RecoverOptions) -> anyhow::Result<()> {
    let volume = match OfflineVolume::open(&options.data, LEVEL) {
        Err(VolumeError::InUse(path)) => bail!("a worker has {} open: end it first", path.display()),
        opened => opened?,
    };
    if let Some(begun) = volume.begun()? {
        return resume(&volume, &begun, &options);
    }
    if let Some(asked) = &options.apply
        && let Some(done) = volume.done(asked)?
    {
        return print(format!("nothing is changed, since this plan was applied here before: {}\n", next_steps(&done)));
    }
    let report = volume.survey()?;
    if let Some(file) = &options.report {
        std::fs::write(file, report.encode()?).with_context(|| format!("cannot write {}", file.display()))?;
        print(format!("what store {} holds is in {}\n", report.store, file.display()))?;
        if options.with.is_empty() && options.apply.is_none() {
            // A plan for this store alone would give up the other remaining ones. Applied on each of them, such plans
            // would create several clusters with one store.
            return print(
                "Do the same on every other store that is left. Then make one plan: on each, give all reports with \
                 --with.\n",
            );
        }
    }
    let mut reports = vec![report];
    for file in &options.with {
        add_report(&mut reports, file)?;
    }
    for report in &reports {
        for replica in &report.replicas {
            if let Some(reason) = &replica.unusable {
                print(format!(
                    "store {} has nothing usable of {}: {reason}\n",
                    report.store,
                    group_name(replica.group)
                ))?;
            }
        }
    }
    let plan = match plan(&reports) {
        Ok(plan) => plan,
        // The report was written for the other stores, whose reports may still be missing here.
        Err(error) if options.report.is_some() && options.apply.is_none() => {
            return print(format!("no plan with the reports of {} stores yet: {error}\n", reports.len()));
        }
        Err(error) => return Err(error.into()),
    };
    // Ask the stores that stay, too. One that answers runs on another copy of its volume, or was started too early.
    let stores = [plan.seeds.as_slice(), &plan.given_up].concat();
    let probes = probe_stores(&stores, &options.secret.credential(true)?).await;
    print(describe(&plan, &probes))?;
    let Some(asked) = &options.apply else {
        let command = command(&options, &plan.id);
        return print(format!(
            "\nNothing is changed yet. If the volume of a store given up still exists, add its report first.\n\
             To apply the plan, run this on each store that stays, with the same --with:\n\n  {command}\n"
        ));
    };
    if *asked != plan.id {
        // Do not print this plan's id. A user who forgot a report would repeat the command with it, and give up a store
        // that is left.
        bail!(
            "nothing is changed: this is not plan {asked}. Give the same --with as for that one, or make a new plan \
             for all stores that are left"
        );
    }
    let alive = probes.iter().filter(|probe| **probe != StoreProbe::NotFound).count();
    if alive > 0 {
        bail!("nothing is changed: {alive} of these stores respond; end them first, and recover with those not lost");
    }
    volume.apply(&plan)?;
    print(format!("\ndone: {}\n", next_steps(&plan)))
}

/// The command that applies the plan, with the same reports as this one. With fewer reports, it would make another
/// plan.
fn command(options: &RecoverOptions, plan: &str) -> String {
    let with: String = options.with.iter().map(|file| format!(" --with {}", file.display())).collect();
    let (data, secret) = (options.data.display(), options.secret.flag());
    format!("raftduck recover --data {data}{with}{secret} --apply {plan}")
}

/// Continues a plan that was begun. Nothing else is possible with this volume.
fn resume(volume: &OfflineVolume, begun: &RecoveryPlan, options: &RecoverOptions) -> anyhow::Result<()> {
    if options.apply.as_ref() != Some(&begun.id) {
        bail!("recovery {} was begun here and not finished: finish it with --apply {}", begun.id, begun.id);
    }
    volume.apply(begun)?;
    print(format!("finished what was begun before: {}\n", next_steps(begun)))
}

fn add_report(reports: &mut Vec<Report>, file: &Path) -> anyhow::Result<()> {
    let text = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let report = Report::decode(&text).with_context(|| format!("{} cannot be used", file.display()))?;
    match reports.iter().find(|known| known.store == report.store) {
        // The same report twice is accepted, so that every store can be given the same files.
        Some(known) if *known == report => {}
        // A new plan for some stores and the old one for others would create two clusters.
        Some(_) => bail!(
            "{} is of store {}, which has changed since. If a plan was applied there, apply the same one on the \
             others, with --apply; if not, make all reports again",
            file.display(),
            report.store
        ),
        None => reports.push(report),
    }
    Ok(())
}

/// Describes the plan with everything that a user has to know before applying it.
fn describe(plan: &RecoveryPlan, probes: &[StoreProbe]) -> String {
    let mut text = format!("cluster {}, as these stores know it:\n\n", plan.cluster);
    let stays = plan.seeds.iter().map(|store| ("stays   ", store));
    let stores = stays.chain(plan.given_up.iter().map(|store| ("given up", store)));
    for ((what, (store, address)), probe) in stores.zip(probes) {
        let says = match probe {
            StoreProbe::NotFound => "",
            StoreProbe::Running => "  RESPONDS: its worker runs, perhaps on another copy of its volume",
            StoreProbe::Unauthorized => {
                "  something RESPONDS there, and refuses the cluster token or TLS (--cluster-token-file, --cluster-tls)"
            }
        };
        text += &format!("  {what}  {store}  {address}{says}\n");
    }
    let head = ["group", "from", "last entry", "perhaps not committed", "was"].map(str::to_owned);
    let rows = plan.groups.iter().map(|group| group_row(plan, group)).collect();
    text += &format!("\n{}\n\n", TextTable { head: head.to_vec(), rows }.table());
    for line in consequences(plan) {
        text += &format!("- {line}\n");
    }
    text
}

fn group_name(group: GroupId) -> String {
    group.partition().map_or("meta".to_owned(), |partition| format!("partition {partition}"))
}

fn group_row(plan: &RecoveryPlan, group: &GroupPlan) -> Vec<String> {
    let name = group_name(group.group);
    let place = plan.seeds.iter().find(|(store, _)| *store == group.replica.store);
    let from = place.map_or(group.replica.store.to_string(), |(_, address)| address.clone());
    let count = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    let open = count(group.last).saturating_sub(count(group.committed));
    let Some(last) = group.last else {
        let was = if group.is_lost() { "LOST, begins empty" } else { "not created yet" };
        return vec![name, from, "none".to_owned(), String::new(), was.to_owned()];
    };
    let quorum = if group.lost_quorum { "without quorum" } else { "whole" };
    let vote = if group.voted { "" } else { ", a copy without a vote: PERHAPS FAR BEHIND" };
    vec![name, from, format!("{} of term {}", last.index, last.term), open.to_string(), format!("{quorum}{vote}")]
}

/// Lists what is lost, what may be lost, and what the user has to do or avoid.
fn consequences(plan: &RecoveryPlan) -> Vec<String> {
    let count = |wanted: fn(&GroupPlan) -> bool| plan.groups.iter().filter(|group| wanted(group)).count();
    let (lost, without) = (count(GroupPlan::is_lost), count(|group| group.lost_quorum && !group.is_lost()));
    let mut lines = Vec::new();
    if lost > 0 {
        lines.push(format!("ALL ROWS OF {lost} PARTITIONS ARE LOST: no store that stays has anything of them."));
    }
    lines.push(if lost + without > 0 {
        format!(
            "{without} groups have no majority left. Rows and table changes that the stores given up\n  \
             acknowledged after the last entry above are lost. Their number cannot be determined."
        )
    } else {
        "Some of these volumes lack the newest entries of others. If the workers crashed, or all volumes were\n  \
         copied at the same time, nothing is lost: start the workers, and do not apply this plan. Apply it if\n  \
         these are snapshots of different times, or if only some volumes were recovered: each group then\n  \
         continues from its newest copy. Without the plan, the workers would lose rows."
            .to_owned()
    });
    lines.push(
        "Entries that are perhaps not committed are kept. Clients with an unknown outcome, or with rows that\n  \
         may be lost, should send them again with their Idempotency-Key: nothing is written twice."
            .to_owned(),
    );
    lines.extend(plan.incomplete.as_ref().map(incomplete));
    for table in &plan.recovery.tables {
        lines.push(format!("Table {:?} is taken from the partitions: the catalog that is left is older.", table.name));
    }
    if !plan.given_up.is_empty() {
        lines.push(
            "If a store that is given up starts again, it sets its data aside once it reaches one that stays.\n  \
             Several that reach only each other would continue as the old cluster: do not start them."
                .to_owned(),
        );
    }
    lines
}

fn incomplete(Incomplete { after, tables }: &Incomplete) -> String {
    let tables = tables.join(", ");
    match after.and_then(|stamp| Timestamp::from_microsecond(stamp.unix_micros().try_into().ok()?).ok()) {
        Some(time) => format!(
            "Transactions that committed after {time} MAY BE INCOMPLETE. Check these tables:\n  {tables}.\n  \
             While their history lasts, AT (TIMESTAMP => '{time}') shows whole transactions only."
        ),
        None => format!("Any transaction MAY BE INCOMPLETE. Check these tables:\n  {tables}."),
    }
}

fn next_steps(plan: &RecoveryPlan) -> String {
    let first = match plan.seeds.len() {
        0 | 1 => "start this store's worker",
        _ => "do the same on every other store that stays, then start their workers",
    };
    format!(
        "{first},\nthen start empty ones with --join, until there are enough for all copies.\n\
         Gateways can keep running, unless volumes were restored from snapshots: then end them first."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::secret::ClusterToken;

    #[test]
    fn the_command_that_is_shown_makes_the_same_plan() {
        let options = RecoverOptions {
            data: "/data".into(),
            report: None,
            with: vec!["d.json".into(), "e.json".into()],
            apply: None,
            secret: ClusterToken { cluster_token_file: Some("/token".into()), ..ClusterToken::default() },
        };
        assert_eq!(
            command(&options, "5b1f"),
            "raftduck recover --data /data --with d.json --with e.json --cluster-token-file /token --apply 5b1f"
        );
    }
}
