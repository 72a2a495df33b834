//! What happens to the cluster. After each event, it has to settle by itself.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, DeleteParams, PostParams};
use raftduck_e2e::database::{Database, NAME};
use raftduck_e2e::shell::run;
use raftduck_e2e::wait::until;
use raftduck_e2e::{operator, process};
use serde_json::json;

use super::load::{self, SteadyLoad};
use crate::backups;
use crate::faults::wait_for_node;

const RESTORED: &str = "e2e-soak-restored";

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Split,
    KillWorker,
    ScaleOut,
    KillGateway,
    ScaleIn,
    LoseNode,
    Upgrade,
    Restore,
}

impl Event {
    pub(super) const ALL: [Self; 8] = [
        Self::Split,
        Self::KillWorker,
        Self::ScaleOut,
        Self::KillGateway,
        Self::ScaleIn,
        Self::LoseNode,
        Self::Upgrade,
        Self::Restore,
    ];

    pub(super) async fn run(self, database: &Database, load: &SteadyLoad, round: usize) -> Result<()> {
        match self {
            Self::Split => {
                let (spec, count) =
                    if round == 0 { (json!({"autoSplit": true}), 6) } else { (json!({"partitions": 24}), 24) };
                database.edit(spec).await?;
                wait_for_partitions(database, count).await?;
            }
            Self::KillWorker => kill(database, "worker", round).await?,
            Self::KillGateway => kill(database, "control", round).await?,
            Self::ScaleOut => {
                database.scale(5).await?;
                // The cluster wants two for each worker, and doubles them.
                wait_for_partitions(database, if round == 0 { 12 } else { 24 }).await?;
                database.edit(json!({"replicationFactor": ([5, 3][round % 2])})).await?;
                database.wait_spread_over(5).await?;
            }
            Self::ScaleIn => database.edit(json!({"workers": {"replicas": 3}, "replicationFactor": 3})).await?,
            Self::LoseNode => {
                let node = ["node2", "node3"][round % 2];
                run("testcluster", &["cut", node]).await?;
                wait_for_node(database, node, "Unknown").await?;
                load.wait_for_writes().await?;
                run("testcluster", &["join", node]).await?;
                wait_for_node(database, node, "True").await?;
            }
            Self::Upgrade => {
                let (repository, tag) = operator::image()?;
                database.edit(json!({"image": format!("{repository}:{tag}{}", ["-next", ""][round % 2])})).await?;
            }
            Self::Restore => restore(database, load.batches()).await?,
        }
        database.wait_settled().await?;
        load.wait_for_writes().await
    }
}

async fn wait_for_partitions(database: &Database, count: usize) -> Result<()> {
    let client = database.client().await?;
    until("the partitions split", async || (client.cluster().await.ok()?.partitions.len() == count).then_some(())).await
}

async fn kill(database: &Database, component: &str, round: usize) -> Result<()> {
    let (pods, before) = (database.pods(component).await?, database.restarts().await?);
    process::kill(&pods.iter().cycle().nth(round).context("there is no pod")?.1).await?;
    until("it starts again", async || (database.restarts().await.ok()? > before).then_some(())).await
}

/// Restores the archive into a second cluster, which has to have the `acknowledged` batches.
async fn restore(database: &Database, acknowledged: u64) -> Result<()> {
    let spec = backups::spec_to_restore(database).await?;
    // A volume has only one claim, so the second cluster gets another with the same directory.
    let volumes = Api::<PersistentVolume>::all(database.kube.clone());
    let claim = database.api::<PersistentVolumeClaim>().get(backups::CLAIM).await?;
    let original =
        volumes.get(&claim.spec.and_then(|spec| spec.volume_name).context("the claim has no volume")?).await?;
    let mut twin = json!({"metadata": {"name": RESTORED}, "spec": original.spec});
    json_patch::merge(&mut twin, &json!({"spec": {"claimRef": null, "persistentVolumeReclaimPolicy": "Retain"}}));
    volumes.create(&PostParams::default(), &serde_json::from_value(twin)?).await?;

    let small = json!({"workers": {"replicas": 1}, "replicationFactor": 1, "partitions": 2, "bootstrap": spec});
    let second = backups::create(RESTORED, small, Some(RESTORED)).await?;
    let restored = load::stored_batches(&second.client().await?).await?;
    ensure!(restored.end >= acknowledged, "{NAME} had {acknowledged} batches, and {restored:?} are restored");
    second.delete_namespace_and_wait().await?;
    volumes.delete(RESTORED, &DeleteParams::default()).await?;
    Ok(())
}
