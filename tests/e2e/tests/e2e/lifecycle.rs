//! The lifecycle of a cluster: create, scale, restart, stop, delete and restore.

use std::time::Instant;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::api::{ListParams, Patch};
use raftduck_e2e::database::Database;
use raftduck_e2e::operator;
use raftduck_e2e::wait::until;
use raftduck_wire::client::direct;
use serde_json::{Value, json};

async fn volumes(database: &Database) -> Result<Vec<PersistentVolumeClaim>> {
    Ok(database.api::<PersistentVolumeClaim>().list(&ListParams::default()).await?.items)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn a_cluster_is_made_asked_deleted_and_found_again() -> Result<()> {
    operator::install().await?;
    ensure!(operator::test().await?.contains("manages them"));
    let begun = Instant::now();
    let database = Database::create("e2e-make", json!({})).await?;
    database.wait_settled().await?;
    println!("ready {:.1} s after it was applied", begun.elapsed().as_secs_f64());
    let writers = database.load().await?;
    let rows = writers.check().await?;
    ensure!(database.ask("SELECT count(*) FROM load").await? == json!(rows));

    // The cluster runs without the operator, and its resource can be deleted, since it has no finalizer.
    operator::uninstall().await?;
    ensure!(database.ask("SELECT count(*) FROM load").await? == json!(rows));
    database.resources().delete("flights", &Default::default()).await?;
    database.wait_for_no_pods().await?;
    ensure!(volumes(&database).await?.len() == 3, "the volumes went with the resource");
    operator::install().await?;
    database.apply(json!({})).await?;
    database.wait_settled().await?;
    ensure!(database.ask("SELECT count(*) FROM load").await? == json!(rows), "rows are lost");

    // Now the resource is deleted before the chart is uninstalled.
    database.resources().delete("flights", &Default::default()).await?;
    database.wait_for_no_pods().await?;
    operator::uninstall().await?;
    ensure!(volumes(&database).await?.len() == 3, "the volumes went with the chart");
    database.apply(json!({})).await?;
    operator::install().await?;
    database.wait_settled().await?;
    ensure!(database.ask("SELECT count(*) FROM load").await? == json!(rows), "rows are lost");
    database.delete_namespace_and_wait().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn workers_come_and_go_under_load() -> Result<()> {
    let (database, writers) = Database::loaded("e2e-scale", json!({})).await?;
    for replicas in [5, 3] {
        let begun = Instant::now();
        database.scale(replicas).await?;
        database.wait_settled().await?;
        database.wait_spread_over(replicas as usize).await?;
        database.wait_settled().await?;
        println!("to {replicas} workers: {:.1} s", begun.elapsed().as_secs_f64());
        writers.wait_for_writes().await?;
    }
    // The number of workers is edited again before the first change is complete.
    database.edit(json!({"workers": {"replicas": 5}})).await?;
    database.wait_spread_over(5).await?;
    database.wait_settled().await?;
    // The first step of scaling in is to drain a worker.
    database.edit_until_changed(json!({"workers": {"replicas": 3}}), 1).await?;
    database.edit(json!({"workers": {"replicas": 5}})).await?;
    database.wait_settled().await?;

    // While it is paused, the operator changes nothing, and reports what it would change.
    database.edit(json!({"paused": true, "workers": {"replicas": 3}})).await?;
    until("it is paused", async || database.condition("Paused", true).await).await?;
    until("the status reports what is paused", async || {
        database.condition("Progressing", false).await.filter(|said| said.contains("Paused"))
    })
    .await?;
    writers.wait_for_writes().await?;
    ensure!(database.members().await.is_some_and(|members| members.len() == 5), "scaled while it is paused");
    database.edit(json!({"paused": false})).await?;
    database.wait_settled().await?;
    database.verify_and_delete(writers).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn a_roll_restarts_every_worker_and_a_broken_image_one() -> Result<()> {
    let (database, writers) = Database::loaded("e2e-roll", json!({})).await?;
    let before = database.pods("worker").await?;
    let begun = Instant::now();
    database.edit(json!({"workers": {"settings": {"threads": 1}}})).await?;
    database.wait_settled().await?;
    println!("three workers restarted: {:.1} s", begun.elapsed().as_secs_f64());
    let after = database.pods("worker").await?;
    ensure!(after.iter().all(|pod| !before.contains(pod)), "a pod was not made anew: {before:?} {after:?}");
    writers.wait_for_writes().await?;

    let (repository, tag) = operator::image()?;
    database.edit(json!({"image": format!("{repository}-is-not-there:{tag}")})).await?;
    let same = async || anyhow::Ok(database.pods("worker").await?.iter().filter(|pod| after.contains(pod)).count());
    until("the roll waits at a worker that was made anew", async || {
        let said = database.condition("Progressing", true).await?;
        (said.contains("is not ready") && same().await.ok()? == 2).then_some(())
    })
    .await?;
    writers.wait_for_writes().await?;
    ensure!(same().await? == 2, "more than one worker");
    database.edit(json!({"image": format!("{repository}:{tag}")})).await?;
    database.wait_settled().await?;
    database.verify_and_delete(writers).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn pods_are_lost_and_everything_is_stopped_and_started() -> Result<()> {
    let spec = json!({"workers": {"storage": {"whenDeleted": "Delete"}}});
    let (database, writers) = Database::loaded("e2e-lose", spec).await?;
    for component in ["worker", "control"] {
        let pods = database.pods(component).await?;
        database.delete_pods(&[&pods[0].0]).await?;
        database.wait_settled().await?;
        writers.wait_for_writes().await?;
    }
    let (workers, controls) = (database.pods("worker").await?, database.pods("control").await?);
    let all: Vec<&str> = workers.iter().chain(&controls).map(|pod| pod.0.as_str()).collect();
    database.delete_pods(&all).await?;
    database.wait_settled().await?;
    writers.wait_for_writes().await?;

    database.edit(json!({"desiredState": "Stopped"})).await?;
    database.wait_for_no_pods().await?;
    database.edit(json!({"desiredState": "Running"})).await?;
    database.wait_settled().await?;
    writers.wait_for_writes().await?;
    println!("{} rows there exactly once", writers.check().await?);

    // Now the volumes are deleted with the resource.
    database.resources().delete("flights", &Default::default()).await?;
    until("no volume is left", async || volumes(&database).await.ok()?.is_empty().then_some(())).await?;
    database.delete_namespace().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn a_token_is_rotated_without_a_restart() -> Result<()> {
    let database = Database::ready("e2e-token", json!({})).await?;
    let before = database.pods("control").await?;
    let secrets = database.api::<k8s_openapi::api::core::v1::Secret>();
    let old = database.client().await?;
    let patch: Value = json!({"stringData": {"tokens": "the-new-token-123456789 admin\n"}});
    secrets.patch("flights-tokens", &Default::default(), &kube::api::Patch::Merge(patch)).await?;
    let new = old.with_token(Some("the-new-token-123456789".to_owned()));
    until("the new token is taken", async || new.tables().await.ok().map(drop)).await?;
    until("the old one is refused", async || old.tables().await.is_err().then_some(())).await?;
    ensure!(database.pods("control").await? == before, "a control was restarted");
    database.delete_namespace().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn declared_users_and_connections_use_their_secrets() -> Result<()> {
    let roles =
        json!([{"name": "app", "inRoles": ["team"], "secretName": "app"}, {"name": "team", "oidcGroups": ["data"]}]);
    // The issuer is down, and the upstream is the cluster itself.
    let auth = json!({"roles": roles, "oidc": {"issuer": "https://127.0.0.1:1", "clientId": "raftduck"}});
    let spec =
        json!({"auth": auth, "control": {"postgres": true}, "connections": [{"name": "own", "secretName": "app"}]});
    let database = Database::ready("e2e-users", spec).await?;
    until("the roles are applied", async || database.condition("RolesApplied", true).await).await?;
    let (secrets, admin) = (database.api::<Secret>(), database.client().await?);
    let source = admin.ddl("CREATE SOURCE s FROM POSTGRES own (PUBLICATION 'p') INTO SCHEMA s").await;
    let logins = "SELECT count(*) > 0 FROM raftduck.audit_log WHERE user_name = 'app' AND outcome = 'ok'";
    until(&format!("it has logged in: {source:?}"), async || database.ask(logins).await.ok().filter(|it| it == true))
        .await?;

    let url = format!("{}/v1/user", database.service().await?);
    let user = async || direct().build().ok()?.get(&url).basic_auth("app", Some("it's new")).send().await.ok();
    secrets.patch("app", &Default::default(), &Patch::Merge(json!({"stringData": {"password": "it's new\n"}}))).await?;
    let answer = until("the password is taken", async || user().await?.error_for_status().ok()).await?;
    ensure!(answer.text().await?.contains("team"));
    database.edit(json!({"auth": {"roles": [{"name": "app", "ensure": "Absent"}]}})).await?;
    until("the user is dropped", async || user().await.filter(|answer| answer.status() == 401)).await?;
    database.delete_namespace().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn volumes_grow_under_pods_that_stay_on_testcluster() -> Result<()> {
    operator::require_test_cluster("its storage class that grows")?;
    let storage = |size: &str| json!({"workers": {"storage": {"size": size, "className": "growable"}}});
    let (database, writers) = Database::loaded("e2e-grow", storage("1Gi")).await?;
    let before = database.pods("worker").await?;
    database.edit(storage("2Gi")).await?;
    until("the volumes have grown", async || {
        let grown =
            |claim: &PersistentVolumeClaim| Some(claim.status.as_ref()?.capacity.as_ref()?["storage"].0 == "2Gi");
        volumes(&database).await.ok()?.iter().all(|claim| grown(claim) == Some(true)).then_some(())
    })
    .await?;
    database.wait_settled().await?;
    ensure!(database.pods("worker").await? == before, "a pod was made anew");
    database.verify_and_delete(writers).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn clients_outside_come_through_the_ingress_on_testcluster() -> Result<()> {
    operator::require_test_cluster("its Ingress controller")?;
    let ingress = json!({"control": {"ingress": {"host": "flights.example.com", "className": "standin"}}});
    let database = Database::ready("e2e-ingress", ingress).await?;
    let token = database.token("read").await?;
    let http = direct().build()?;
    let answer = until("the Ingress answers", async || {
        let request = http.post("http://10.90.0.1/v1/sql").header("Host", "flights.example.com").bearer_auth(&token);
        let request = request.header("Content-Type", "text/plain").body("SELECT 6 * 7");
        request.send().await.ok()?.error_for_status().ok()?.json::<Value>().await.ok()
    })
    .await?;
    ensure!(answer["rows"] == json!([[42]]), "{answer}");
    // The Ingress is deleted when it is removed from the spec.
    database.edit(json!({"control": {"ingress": null}})).await?;
    until("the Ingress is gone", async || {
        let ingresses = database.api::<k8s_openapi::api::networking::v1::Ingress>();
        ingresses.get_opt("flights-client").await.ok()?.is_none().then_some(())
    })
    .await?;
    database.delete_namespace().await
}
