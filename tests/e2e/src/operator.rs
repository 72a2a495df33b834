//! The operator, installed as a platform team would do it.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams};
use kube::{Client, ResourceExt};

use crate::shell::run;

pub(crate) const NAMESPACE: &str = "raftduck-system";

/// The repository and the tag of the image under test.
pub fn image() -> Result<(String, String)> {
    let image = std::env::var("IMAGE").context("IMAGE names the image to test: use tests/e2e/run")?;
    let (repository, tag) = image.rsplit_once(':').context("IMAGE names no tag")?;
    Ok((repository.to_owned(), tag.to_owned()))
}

/// The kind of cluster that `tests/e2e/run` created.
fn kind() -> String {
    std::env::var("E2E_CLUSTER").unwrap_or_default()
}

/// Installs or upgrades the chart, and waits until the operator runs.
pub async fn install() -> Result<()> {
    let (repository, tag) = image()?;
    install_release(&repository, &tag).await
}

/// Installs another release of the operator, which may be older.
pub async fn install_release(repository: &str, tag: &str) -> Result<()> {
    let (repository, tag) = (format!("image.repository={repository}"), format!("image.tag={tag}"));
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/raftduck");
    let mut line = vec!["upgrade", "--install", "raftduck", chart, "--namespace", NAMESPACE, "--create-namespace"];
    line.extend(["--set", &repository, "--set", &tag, "--wait", "--timeout", "120s"]);
    if kind() == "testcluster" {
        // The node that no test cuts off. Kubernetes replaces an operator on a lost node only after five minutes.
        line.extend(["--set", "nodeSelector.kubernetes\\.io/hostname=node1"]);
    }
    run("helm", &line).await.map(drop)
}

/// Runs the chart's own test.
pub async fn test() -> Result<String> {
    run("helm", &["test", "raftduck", "--namespace", NAMESPACE, "--logs", "--timeout", "120s"]).await
}

/// Uninstalls the chart.
pub async fn uninstall() -> Result<()> {
    run("helm", &["uninstall", "raftduck", "--namespace", NAMESPACE, "--wait"]).await.map(drop)
}

/// The name and the UID of the operator's pod.
async fn pod(kube: &Client) -> Result<(String, String)> {
    let pods = Api::<Pod>::namespaced(kube.clone(), NAMESPACE);
    let listed = ListParams::default().labels("app.kubernetes.io/name=raftduck-operator");
    let found = pods.list(&listed).await?.items.into_iter().find(|pod| pod.metadata.deletion_timestamp.is_none());
    let pod = found.context("no operator runs")?;
    Ok((pod.name_any(), pod.uid().unwrap_or_default()))
}

/// The number of objects written and steps done since the operator started.
pub async fn changes(kube: &Client) -> Result<u64> {
    let (name, _) = pod(kube).await?;
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}:8080/proxy/metrics");
    let text = kube.request_text(http::Request::get(path).body(Vec::new())?).await?;
    let counted = |line: &&str| {
        line.starts_with("raftduck_operator_objects_written_total{")
            || line.starts_with("raftduck_operator_steps_total{")
    };
    let counts = text.lines().filter(counted).filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok());
    Ok(counts.sum())
}

/// Kills the operator's process, as a power failure would, and deletes its pod, so that the next one starts without a
/// backoff.
pub async fn kill(kube: &Client) -> Result<()> {
    let (name, uid) = pod(kube).await?;
    crate::process::kill(&uid).await?;
    Api::<Pod>::namespaced(kube.clone(), NAMESPACE).delete(&name, &DeleteParams::default()).await?;
    Ok(())
}

/// Fails unless testcluster has created the cluster. The names of tests that call this end in `_on_testcluster`, by
/// which `tests/e2e/run` leaves them out elsewhere.
pub fn require_test_cluster(what: &str) -> Result<()> {
    anyhow::ensure!(kind() == "testcluster", "this test needs the cluster that testcluster makes, for {what}");
    Ok(())
}
