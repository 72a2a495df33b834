//! The processes that store the rows.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, ObjectFieldSelector, PersistentVolumeClaim, PersistentVolumeClaimSpec, PodSpec,
    Service, ServiceSpec, VolumeMount, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::labels::Component;
use super::pod::{self, ProbeTimings, STORE};
use super::{Builder, locations};
use crate::names::DATA_VOLUME;
use crate::validate::STORE_PORT;

/// The volume's mount, and the store's folder in it. The store cannot use the top folder, because it contains
/// `lost+found`.
const MOUNT: &str = "/var/lib/raftduck";
const FOLDER: &str = "/var/lib/raftduck/store";
/// The time for transferring leaderships and closing the volume.
const TERMINATION_S: i64 = 120;
/// A day. A store may do long work before it responds, such as opening a large volume, and must not be killed for it.
const START: ProbeTimings = ProbeTimings { period: 1, timeout: 5, failures: 86_400 };
/// Five minutes without any response. The probe only depends on this store, so problems of other stores do not restart
/// it.
const LIVE: ProbeTimings = ProbeTimings { period: 10, timeout: 5, failures: 30 };
const READY: ProbeTimings = ProbeTimings { period: 2, timeout: 2, failures: 3 };

/// Gives each worker a host name, even if it is not ready. The stores have to find each other before they can become
/// ready.
pub(crate) fn service(builder: &Builder) -> Service {
    Service {
        metadata: builder.component_metadata(Component::Worker),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(super::labels::selector(&builder.cluster.name, Some(Component::Worker))),
            ports: Some(vec![pod::service_port(STORE, STORE_PORT)]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// All pods start at the same time. A pod is replaced only after it was deleted, which the operator does under a
/// restart permit. Kubernetes' own rolling update would wait forever for a worker that is not ready.
pub(crate) fn stateful_set(builder: &Builder) -> StatefulSet {
    let keep = || Some("Retain".to_owned());
    StatefulSet {
        metadata: builder.component_metadata(Component::Worker),
        spec: Some(StatefulSetSpec {
            service_name: Some(builder.cluster.name.workers()),
            replicas: Some(i32::from(builder.context.worker_pods)),
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            // This does not depend on the spec's policy, since the operator itself deletes a claim once its store is
            // retired.
            persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: keep(),
                when_scaled: keep(),
            }),
            selector: builder.pod_selector(Some(Component::Worker)),
            template: builder.pod_template(Component::Worker, pod_spec(builder)),
            volume_claim_templates: Some(vec![claim(builder)]),
            ..StatefulSetSpec::default()
        }),
        status: None,
    }
}

fn claim(builder: &Builder) -> PersistentVolumeClaim {
    let storage = &builder.cluster.workers.storage;
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(DATA_VOLUME.to_owned()),
            labels: Some(builder.labels_with_uuid(Some(Component::Worker))),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".to_owned(), Quantity(storage.size.clone()))])),
                limits: None,
            }),
            storage_class_name: storage.class_name.clone(),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

fn pod_spec(builder: &Builder) -> PodSpec {
    let workers = &builder.cluster.workers;
    let (tmp_volume, tmp_mount) = pod::tmp_volume();
    let others = builder.cluster_tls().into_iter().chain(locations::of_workers(builder).flat_map(locations::volumes));
    let (others, other_mounts): (Vec<_>, Vec<_>) = others.unzip();
    let locations = locations::variable(locations::of_workers(builder));
    let watch_history = workers.watch_history.map(|bytes| pod::env_var("RAFTDUCK_WATCH_HISTORY", bytes.to_string()));
    let apply_delay = workers.apply_delay_ms.map(|ms| pod::env_var("RAFTDUCK_APPLY_DELAY", format!("{ms}ms")));
    let env = [Some(pod_name()), watch_history, apply_delay, locations]
        .into_iter()
        .flatten()
        .chain(builder.cluster_tls_env());
    let data = VolumeMount { name: DATA_VOLUME.to_owned(), mount_path: MOUNT.to_owned(), ..VolumeMount::default() };
    PodSpec {
        service_account_name: Some(builder.cluster.name.workers()),
        termination_grace_period_seconds: Some(TERMINATION_S),
        priority_class_name: workers.priority_class.clone(),
        containers: vec![Container {
            name: Component::Worker.text().to_owned(),
            image: Some(builder.cluster.image.name.clone()),
            image_pull_policy: builder.pull_policy(),
            args: Some(args(builder)),
            env: Some(env.collect()),
            ports: Some(vec![pod::port(STORE, STORE_PORT)]),
            resources: Some(builder.resources(Component::Worker)),
            startup_probe: Some(pod::probe("/livez", STORE, START)),
            liveness_probe: Some(pod::probe("/livez", STORE, LIVE)),
            readiness_probe: Some(pod::probe("/readyz", STORE, READY)),
            security_context: Some(pod::restricted_security_context()),
            termination_message_policy: builder.termination_message_policy(),
            volume_mounts: Some([data, pod::credential_mount(), tmp_mount].into_iter().chain(other_mounts).collect()),
            ..Container::default()
        }],
        volumes: Some([builder.credential_volume(), tmp_volume].into_iter().chain(others).collect()),
        ..builder.base_pod_spec(Component::Worker, &workers.placement)
    }
}

/// The arguments of `raftduck worker`.
fn args(builder: &Builder) -> Vec<String> {
    let workers = &builder.cluster.workers;
    let mut args = vec![
        Component::Worker.text().to_owned(),
        format!("--data={FOLDER}"),
        format!("--listen=0.0.0.0:{STORE_PORT}"),
        format!("--advertise={}", builder.cluster.store_address("$(POD_NAME)")),
        format!("--join={}", builder.seeds()),
        pod::credential_flag(),
        "--log-format=json".to_owned(),
    ];
    args.extend(builder.cluster_tls_flag());
    args.extend(builder.memory_flag(workers.memory, &workers.resources));
    args.extend(workers.threads.map(|threads| format!("--threads={threads}")));
    args.extend(workers.spill.map(|bytes| format!("--spill={bytes}")));
    args.extend(workers.log_size.map(|bytes| format!("--log-size={bytes}")));
    args.extend(workers.replace_after.as_ref().map(|time| format!("--replace-after={time}")));
    args
}

fn pod_name() -> EnvVar {
    let field_ref = ObjectFieldSelector { field_path: "metadata.name".to_owned(), api_version: None };
    EnvVar {
        name: "POD_NAME".to_owned(),
        value: None,
        value_from: Some(EnvVarSource { field_ref: Some(field_ref), ..EnvVarSource::default() }),
    }
}
