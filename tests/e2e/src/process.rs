//! The processes of pods, on a cluster whose nodes share this machine's kernel.

use std::fs;

use anyhow::{Context, Result};

use crate::shell::run;

/// The ids of Raftduck's processes in the cgroup of the pod with this UID. Its other process only holds the network
/// namespace.
pub fn of_pod(uid: &str) -> Result<Vec<u32>> {
    let ids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let is_ours = |id: &u32| {
        let read = |what: &str| fs::read_to_string(format!("/proc/{id}/{what}")).unwrap_or_default();
        read("cgroup").contains(&format!("pod{uid}")) && read("comm").starts_with("raftduck")
    };
    Ok(ids.filter(is_ours).collect())
}

/// Kills a pod's container, as a power failure would.
pub async fn kill(uid: &str) -> Result<()> {
    let is_init = |id: &u32| {
        let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
        status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))
    };
    let id = of_pod(uid)?.into_iter().find(is_init).context("the pod has no process")?;
    run("kill", &["-9", &id.to_string()]).await.map(drop)
}
