//! Backups that outlive their namespace.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use raftduck_e2e::database::{Database, NAME};
use raftduck_e2e::operator;
use raftduck_e2e::wait::until;
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::client::KeyIs;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};

pub(crate) const CLAIM: &str = "backups";
const RESTORED: &str = "e2e-restore";
const TOTALS: &str = "SELECT totals FROM summary";

/// A cluster with the location `safe`, whose pods run as a user that the image does not know, as on OpenShift.
pub(crate) async fn create(namespace: &str, spec: Value, volume: Option<&str>) -> Result<Database> {
    let pod = json!({"labels": {"team": "data"}, "securityContext": {
        "runAsNonRoot": true, "runAsUser": 23456, "fsGroup": 23456, "seccompProfile": {"type": "RuntimeDefault"},
    }});
    let mut common = json!({
        "locations": [{"name": "safe", "claimName": CLAIM}],
        "workers": {"pod": pod},
        "control": {"replicas": 1, "autoscaled": true, "pod": pod},
    });
    json_patch::merge(&mut common, &spec);
    let database = Database::create(namespace, common).await?;
    let claim = json!({"metadata": {"name": CLAIM}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": volume,
    }});
    database.api::<PersistentVolumeClaim>().create(&PostParams::default(), &serde_json::from_value(claim)?).await?;
    database.wait_settled().await?;
    // The nodes learn of the Service's endpoints a moment later.
    until("the Service answers", async || database.ask("SELECT 1").await.ok()).await?;
    Ok(database)
}

/// Waits until the archive has all that was written so far. Returns the `spec.bootstrap` that restores it.
pub(crate) async fn spec_to_restore(database: &Database) -> Result<Value> {
    let client = database.client().await?;
    // A round that ends after the writes may have begun before them, but the one after it has not.
    let mut passed = Timestamp::now();
    for round in 0..2 {
        client.put("round", round.to_string(), KeyIs::Anything).await?;
        passed = until("the archive has another restore point", async || {
            let last: Timestamp = client.cluster().await.ok()?.archive?.restorable_to?.parse().ok()?;
            (last > passed).then_some(last)
        })
        .await?;
    }
    let archive = database.resources().get(NAME).await?.status.and_then(|status| status.backup?.archive);
    let restore = json!({"location": "safe", "backup": archive.context("the status names no archive")?});
    Ok(json!({"restore": restore}))
}

/// Deletes the namespace, and reserves the volume with the backups for a claim in [`RESTORED`]. Returns its name.
async fn lose_all_but_the_backups(database: Database) -> Result<String> {
    let claim = database.api::<PersistentVolumeClaim>().get(CLAIM).await?;
    let name = claim.spec.and_then(|spec| spec.volume_name).context("the claim has no volume")?;
    let volumes = Api::<PersistentVolume>::all(database.kube.clone());
    let edit =
        async |spec: Value| volumes.patch(&name, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await;
    edit(json!({"persistentVolumeReclaimPolicy": "Retain"})).await?;
    database.delete_namespace_and_wait().await?;
    edit(json!({"claimRef": {"namespace": RESTORED, "uid": null, "resourceVersion": null}})).await?;
    Ok(name)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn a_deleted_namespace_is_restored_into_a_larger_cluster() -> Result<()> {
    operator::install().await?;
    let backup = json!({"location": "safe", "intervalSeconds": 1, "schedule": "@yearly"});
    let small = json!({"workers": {"replicas": 1}, "replicationFactor": 1, "partitions": 2, "backup": backup});
    let database = create("e2e-backup", small, None).await?;
    until("the first scheduled backup is complete", async || {
        let backups = database.api::<AnalyticsBackup>().list(&ListParams::default()).await.ok()?;
        backups.into_iter().find_map(|backup| backup.status?.time)
    })
    .await?;
    until("the cluster is restorable", async || database.condition("Restorable", true).await).await?;

    let client = database.client().await?;
    client.ddl("CREATE TABLE trips (id BIGINT PRIMARY KEY, city VARCHAR)").await?;
    client
        .ddl("CREATE VIEW summary AS SELECT concat(count(*), ' ', sum(id), ' ', max(city)) AS totals FROM trips")
        .await?;
    client.put("owner", "data", KeyIs::Anything).await?;
    let insert = "INSERT INTO trips SELECT i, 'city' || i % 7 FROM range(5000) AS t(i)";
    client.insert_sql(&SqlRequest::new(insert.to_owned()), None).await?;
    let totals = database.ask(TOTALS).await?;
    ensure!(totals == "5000 12497500 city6", "{totals}");

    let bootstrap = spec_to_restore(&database).await?;
    let volume = lose_all_but_the_backups(database).await?;

    let database = create(RESTORED, json!({"partitions": 5, "bootstrap": bootstrap}), Some(&volume)).await?;
    println!("{}", database.condition("Restored", true).await.context("it serves, and is not restored")?);
    ensure!(database.ask(TOTALS).await? == totals, "the rows differ");
    ensure!(database.client().await?.value("owner").await?.is_some_and(|(value, _)| value == "data"), "a key is lost");
    database.delete_namespace().await?;
    Api::<PersistentVolume>::all(database.kube.clone()).delete(&volume, &Default::default()).await?;
    Ok(())
}
