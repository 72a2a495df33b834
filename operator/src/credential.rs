//! What to do if the Secret with the credential that the cluster's processes share, or the one with the clients'
//! tokens, is missing.
//!
//! Running processes have read the credential and keep using it. A new random one would split the cluster into
//! processes that started before and after the change.

use uuid::Uuid;

use crate::build::labels::selector;
use crate::observe::{Observed, Pod};
use crate::validate::Cluster;

/// 244 random bits as text, from two UUIDs.
pub(crate) fn random() -> String {
    Uuid::new_v4().simple().to_string() + &Uuid::new_v4().simple().to_string()
}

/// Whether the pod's processes have read the credential. A pod without an address may still be waiting for the Secret.
pub(crate) fn has_read_it(pod: &Pod) -> bool {
    !pod.deleting && pod.ip.is_some()
}

/// The message that tells the user how to restore a missing credential.
pub(crate) fn restore_hint(cluster: &Cluster, observed: &Observed) -> String {
    let running = observed.pods.iter().filter(|(_, pod)| has_read_it(pod)).min_by_key(|(_, pod)| !pod.ready);
    let pod = cluster.name.worker(running.map_or(0, |(ordinal, _)| *ordinal));
    let (secret, namespace) = (cluster.name.credential(), &cluster.namespace);
    format!(
        "the Secret {secret} is gone or has no credential, and the workers that run need what was in it: the cluster \
         still serves, but nothing about it can be changed. Bring it back from a running worker: kubectl -n \
         {namespace} exec {pod} -- cat /etc/raftduck/credential/credential | kubectl -n {namespace} create secret \
         generic {secret} --from-file=credential=/dev/stdin --dry-run=client -o yaml | kubectl -n {namespace} apply \
         -f -"
    )
}

/// The message that tells the user how to restore the clients' tokens from `gateway`.
pub(crate) fn restore_tokens_hint(cluster: &Cluster, gateway: &str) -> String {
    let (secret, namespace) = (cluster.name.tokens(), &cluster.namespace);
    // Without them, the Secret would count as somebody else's.
    let labels = selector(&cluster.name, None).iter().map(|(key, value)| format!(" {key}={value}")).collect::<String>();
    format!(
        "the Secret {secret} is gone: the gateways that run still take the clients' tokens, but no other can start. Bring \
         it back from a running gateway: kubectl -n {namespace} exec {gateway} -- cat /etc/raftduck/tokens/tokens | \
         kubectl -n {namespace} create secret generic {secret} --from-file=tokens=/dev/stdin && kubectl -n {namespace} \
         label secret {secret}{labels}"
    )
}
