//! What the pods of workers and gateways have in common.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, ContainerPort, EmptyDirVolumeSource, EnvVar, HTTPGetAction, KeyToPath,
    LocalObjectReference, PersistentVolumeClaimVolumeSource, PodAffinityTerm, PodAntiAffinity, PodSecurityContext,
    PodSpec, PodTemplateSpec, Probe, ResourceRequirements, SeccompProfile, SecretVolumeSource, SecurityContext,
    ServicePort, Volume, VolumeMount, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftduck_operator_api::{PullPolicy, Spread};

use super::Builder;
use super::labels::{Component, EXPENDABLE_VOLUMES, NODE, TEMPLATE, ZONE};
use crate::names::SecretName;
use crate::quantity::Bytes;
use crate::validate::Placement;

/// The name of a worker's port.
pub(crate) const STORE: &str = "store";
/// The port on which gateways serve clients.
pub(crate) const HTTP_PORT: u16 = 8080;
pub(crate) const HTTP: &str = "http";
/// The port on which gateways serve metrics without a token.
pub(crate) const METRICS_PORT: u16 = 9090;
pub(crate) const METRICS: &str = "metrics";

/// The user ID, which must equal the one in the Dockerfile.
const USER: i64 = 10_001;
/// The number of workers used as seeds. Gateways find the stores through the seeds, and an empty store finds its
/// cluster. These pods are removed last. The list does not depend on the cluster's size, since every change would
/// restart all pods. Names without a pod are ignored.
const SEEDS: u8 = 3;
/// The folder in which the cluster's credential is mounted.
const CREDENTIAL_DIR: &str = "/etc/raftduck/credential";
/// The credential's key in its Secret, and its file name.
pub(crate) const CREDENTIAL: &str = "credential";
/// The volume with the certificate for traffic between processes, and the folder in which it is mounted.
pub(crate) const CLUSTER_TLS: &str = "cluster-tls";
const CLUSTER_TLS_DIR: &str = "/etc/raftduck/cluster-tls";
/// The name of the volume of /tmp.
const TMP: &str = "tmp";
/// The annotation that gives a service account an identity in Azure, and the label without which its pods get no token.
const AZURE_CLIENT_ID: &str = "azure.workload.identity/client-id";
const AZURE_IDENTITY: &str = "azure.workload.identity/use";

impl Builder<'_> {
    /// The settings of every pod, including those of Kubernetes' restricted security standard.
    pub(crate) fn base_pod_spec(&self, component: Component, placement: &Placement) -> PodSpec {
        let pull_secrets = &self.cluster.image.pull_secrets;
        let reference = |secret: &SecretName| LocalObjectReference { name: secret.to_string() };
        PodSpec {
            automount_service_account_token: Some(false),
            // Otherwise, Kubernetes would set variables called RAFTDUCK_… for a Service with such a name, and the
            // processes would read them as settings.
            enable_service_links: Some(false),
            image_pull_secrets: (!pull_secrets.is_empty()).then(|| pull_secrets.iter().map(reference).collect()),
            node_selector: (!placement.node_selector.is_empty()).then(|| placement.node_selector.clone()),
            tolerations: (!placement.tolerations.is_empty()).then(|| placement.tolerations.clone()),
            security_context: Some(PodSecurityContext {
                run_as_non_root: Some(true),
                run_as_user: Some(USER),
                run_as_group: Some(USER),
                fs_group: Some(USER),
                // Otherwise, every file of a large volume would be changed at each start.
                fs_group_change_policy: Some("OnRootMismatch".to_owned()),
                seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
                ..PodSecurityContext::default()
            }),
            affinity: Some(Affinity { pod_anti_affinity: Some(self.anti_affinity(component)), ..Affinity::default() }),
            ..PodSpec::default()
        }
    }

    /// The pod template of a component's StatefulSet or Deployment.
    pub(crate) fn pod_template(&self, component: Component, spec: PodSpec) -> PodTemplateSpec {
        let mut annotations = BTreeMap::from([(TEMPLATE.to_owned(), self.context.template.to_string())]);
        if self.context.template > 2 {
            annotations.insert(EXPENDABLE_VOLUMES.to_owned(), TMP.to_owned());
        }
        let (options, mut labels) = (self.pod_options(component), self.labels(Some(component)));
        if self.context.template > 3 && options.account_annotations.contains_key(AZURE_CLIENT_ID) {
            labels.insert(AZURE_IDENTITY.to_owned(), true.to_string());
        }
        labels.extend(options.labels.clone());
        annotations.extend(options.annotations.clone());
        let metadata = ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
        PodTemplateSpec { metadata: Some(metadata), spec: Some(self.with_options(component, spec)) }
    }

    /// Spreads pods over nodes, then over zones. Topology spread constraints would not work: Kubernetes ignores all
    /// optional ones on a node that lacks the label of any, and many clusters have no zones.
    fn anti_affinity(&self, component: Component) -> PodAntiAffinity {
        let term = |key: &str| PodAffinityTerm {
            topology_key: key.to_owned(),
            label_selector: Some(self.pod_selector(Some(component))),
            ..PodAffinityTerm::default()
        };
        let wish = |weight, key| WeightedPodAffinityTerm { weight, pod_affinity_term: term(key) };
        let never = component == Component::Worker && self.cluster.workers.spread == Spread::Required;
        PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: never.then(|| vec![term(NODE)]),
            preferred_during_scheduling_ignored_during_execution: Some(vec![wish(100, NODE), wish(50, ZONE)]),
        }
    }

    /// The image's pull policy, as text for a container.
    pub(crate) fn pull_policy(&self) -> Option<String> {
        let policy = match self.cluster.image.pull? {
            PullPolicy::Always => "Always",
            PullPolicy::IfNotPresent => "IfNotPresent",
            PullPolicy::Never => "Never",
        };
        Some(policy.to_owned())
    }

    /// Has Kubernetes keep the last output of a process, so that the resource's status can say why it does not start.
    pub(crate) fn termination_message_policy(&self) -> Option<String> {
        (self.context.template > 1).then(|| "FallbackToLogsOnError".to_owned())
    }

    /// The flag for DuckDB's memory, if the spec sets it. Otherwise, a process takes a quarter of its container's
    /// limit, which can be lower than the one in the spec, for example with a VerticalPodAutoscaler. The first
    /// templates had a quarter of the latter.
    pub(crate) fn memory_flag(&self, set: Option<Bytes>, resources: &ResourceRequirements) -> Option<String> {
        let limit = resources.limits.as_ref().filter(|_| self.context.template < 3);
        let share = || Some(limit?.get("memory")?.0.parse::<Bytes>().ok()?.duckdb_share());
        set.or_else(share).map(|bytes| format!("--memory={bytes}"))
    }

    /// The seeds' addresses, and the one that resolves to all workers. After a manual recovery, it is possible that
    /// only workers that are not seeds know the cluster.
    pub(crate) fn seeds(&self) -> String {
        let all = (self.context.template > 1).then(|| self.cluster.workers_address());
        (0..SEEDS).map(|ordinal| self.cluster.worker_address(ordinal)).chain(all).collect::<Vec<_>>().join(",")
    }

    /// The volume with the certificate for traffic between processes, and its mount.
    pub(crate) fn cluster_tls(&self) -> Option<(Volume, VolumeMount)> {
        self.cluster.tls.as_ref().map(|tls| whole_secret(CLUSTER_TLS, &tls.secret, CLUSTER_TLS_DIR))
    }

    /// The flag for it. An older release does not start with it, so the rollout stops at the first pod.
    pub(crate) fn cluster_tls_flag(&self) -> Option<String> {
        self.cluster.tls.as_ref().map(|_| format!("--cluster-tls={CLUSTER_TLS_DIR}"))
    }

    /// The variables for it, which also hold for commands that are run in the pod.
    pub(crate) fn cluster_tls_env(&self) -> impl Iterator<Item = EnvVar> {
        let tls = self.cluster.tls.as_ref();
        let is_optional = tls.is_some_and(|tls| tls.optional || self.context.lacks_tls);
        let folder = tls.map(|_| env_var("RAFTDUCK_CLUSTER_TLS", CLUSTER_TLS_DIR.to_owned()));
        let optional = is_optional.then(|| env_var("RAFTDUCK_CLUSTER_TLS_OPTIONAL", true.to_string()));
        folder.into_iter().chain(optional)
    }

    pub(crate) fn credential_volume(&self) -> Volume {
        secret_volume(CREDENTIAL, &self.cluster.name.credential(), CREDENTIAL)
    }
}

pub(crate) fn credential_flag() -> String {
    format!("--cluster-token-file={CREDENTIAL_DIR}/{CREDENTIAL}")
}

pub(crate) fn credential_mount() -> VolumeMount {
    secret_mount(CREDENTIAL, CREDENTIAL_DIR)
}

/// Mounts one key of a Secret as a file with the volume's name.
pub(crate) fn secret_volume(name: &str, secret: &impl ToString, key: &str) -> Volume {
    Volume {
        name: name.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.to_string()),
            items: Some(vec![KeyToPath { key: key.to_owned(), path: name.to_owned(), mode: None }]),
            default_mode: Some(0o440),
            optional: None,
        }),
        ..Volume::default()
    }
}

/// The volume of a claim that belongs to the user, and its mount.
pub(crate) fn claim(name: &str, claim: &str, folder: &str) -> (Volume, VolumeMount) {
    let source = PersistentVolumeClaimVolumeSource { claim_name: claim.to_owned(), read_only: None };
    (
        Volume { name: name.to_owned(), persistent_volume_claim: Some(source), ..Volume::default() },
        VolumeMount { name: name.to_owned(), mount_path: folder.to_owned(), ..VolumeMount::default() },
    )
}

/// The volume with all keys of a Secret, and its mount.
pub(crate) fn whole_secret(name: &str, secret: &impl ToString, folder: &str) -> (Volume, VolumeMount) {
    let source = SecretVolumeSource {
        secret_name: Some(secret.to_string()),
        default_mode: Some(0o440),
        ..SecretVolumeSource::default()
    };
    (Volume { name: name.to_owned(), secret: Some(source), ..Volume::default() }, secret_mount(name, folder))
}

/// Mounts the whole folder, since a single mounted file would not be updated with its Secret.
pub(crate) fn secret_mount(name: &str, folder: &str) -> VolumeMount {
    VolumeMount {
        name: name.to_owned(),
        mount_path: folder.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

/// The volume and mount of /tmp, the only other writable folder.
pub(crate) fn tmp_volume() -> (Volume, VolumeMount) {
    let name = TMP.to_owned();
    let empty_dir = Some(EmptyDirVolumeSource::default());
    (
        Volume { name: name.clone(), empty_dir, ..Volume::default() },
        VolumeMount { name, mount_path: "/tmp".to_owned(), ..VolumeMount::default() },
    )
}

/// A setting that older releases do not have, as an environment variable, which they ignore. An unknown flag would keep
/// them from starting, so the image could not be rolled back.
pub(crate) fn env_var(name: &str, value: String) -> EnvVar {
    EnvVar { name: name.to_owned(), value: Some(value), value_from: None }
}

/// Removes all privileges, since no container of a cluster needs any.
pub(crate) fn restricted_security_context() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".to_owned()]) }),
        read_only_root_filesystem: Some(true),
        ..SecurityContext::default()
    }
}

/// A port's protocol. It must be set although it is the default, because server-side apply identifies a port by number
/// and protocol.
pub(crate) const TCP: &str = "TCP";

pub(crate) fn port(name: &str, number: u16) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: i32::from(number),
        protocol: Some(TCP.to_owned()),
        ..ContainerPort::default()
    }
}

pub(crate) fn service_port(name: &str, number: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(number),
        protocol: Some(TCP.to_owned()),
        target_port: Some(IntOrString::String(name.to_owned())),
        ..ServicePort::default()
    }
}

/// The timing of a probe, in seconds.
pub(crate) struct ProbeTimings {
    /// The time between two probes.
    pub period: i32,
    /// The time limit of one probe.
    pub timeout: i32,
    /// The number of consecutive failures after which Kubernetes acts.
    pub failures: i32,
}

pub(crate) fn probe(path: &str, port: &str, timings: ProbeTimings) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String(port.to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(timings.period),
        timeout_seconds: Some(timings.timeout),
        failure_threshold: Some(timings.failures),
        ..Probe::default()
    }
}
