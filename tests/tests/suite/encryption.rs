//! TLS between a cluster's processes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::Cluster;
use raftduck_tests::content::rows;
use raftduck_tests::launch::CLUSTER_TOKEN;
use raftduck_tests::wait;
use raftduck_wire::admin::AdminClient;
use raftduck_wire::client::{direct, direct_to_workers};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::SqlRequest;
use raftduck_wire::tls::{ClusterTls, FILES};
use serde_json::json;

/// Two certificates with their keys. Each is its own authority.
const OURS: &str = include_str!("../../../node/wire/src/certificate/first.pem");
const STRANGE: &str = include_str!("../../../node/wire/src/certificate/second.pem");

/// What a worker answers to a call with these certificates, or to one without TLS.
async fn call(worker: &str, certificates: Option<&Path>) -> Result<String> {
    let tls = certificates.map(|folder| ClusterTls::load(folder, false)).transpose()?;
    let credential = Credential::new(CLUSTER_TOKEN).with_tls(tls);
    let client = AdminClient::new(direct_to_workers(&credential).build()?, credential);
    let answer = client.identity(worker).await;
    Ok(answer.map_or_else(|error| error.to_string(), |_| "served".to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_cluster_begins_to_use_tls_while_it_serves() -> Result<()> {
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    let [ours, strange] = ["ours", "strange"].map(|name| cluster.folder().join(name));
    for (folder, text) in [(&ours, OURS), (&strange, STRANGE)] {
        fs::create_dir(folder)?;
        FILES.iter().try_for_each(|file| fs::write(folder.join(file), text))?;
    }
    client.ddl("CREATE TABLE restarts (number BIGINT) PARTITIONED BY (number)").await?;
    let mut restarts = 0;
    for (optional, without_tls) in [("true", "served"), ("false", "this worker requires TLS")] {
        for role in cluster.roles() {
            let process = cluster.process(role)?;
            process.set_variable("RAFTDUCK_CLUSTER_TLS", ours.to_str().context("a directory's name")?);
            process.set_variable("RAFTDUCK_CLUSTER_TLS_OPTIONAL", optional);
            process.terminate()?;
            process.restart()?;
            cluster.wait_ready().await?;
            restarts += 1;
            client.insert_sql(&SqlRequest::new(format!("INSERT INTO restarts VALUES ({restarts})")), None).await?;
            ensure!(rows(&client, "SELECT count(*) FROM restarts").await? == json!([[restarts]]));
        }
        for worker in cluster.worker_addresses() {
            // Probes have no certificate. On a busy machine, the last worker may still be catching up.
            let probe = direct().build()?.get(format!("http://{worker}/readyz"));
            let probe = async || probe.try_clone()?.send().await.ok()?.error_for_status().ok();
            wait::until("the worker is ready", Duration::from_secs(60), probe).await?;
            for (certificates, expected) in
                [(None, without_tls), (Some(&*ours), "served"), (Some(&*strange), "an authority in ca.crt")]
            {
                let answer = call(worker, certificates).await?;
                ensure!(answer.contains(expected), "{answer}, and not {expected}");
            }
        }
    }
    Ok(())
}
