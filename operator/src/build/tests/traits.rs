//! Properties that the objects of every cluster must have.

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::api::policy::v1::PodDisruptionBudgetSpec;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftduck_operator_api::ClaimPolicy;

use super::*;
use crate::names::SecretName;
use crate::validate::Tls;

fn built(text: &str) -> Objects {
    let (cluster, context) = read(text);
    objects(&cluster, &context)
}

fn worker(objects: &Objects) -> PodSpec {
    objects.stateful_set.spec.clone().unwrap().template.spec.unwrap()
}

fn control(objects: &Objects) -> PodSpec {
    objects.deployment.spec.clone().unwrap().template.spec.unwrap()
}

#[test]
fn everything_is_owned_and_labelled_but_the_identity_stays() {
    let objects = built(FULL);
    for value in &values(&objects)[1..] {
        let metadata = &value["metadata"];
        assert_eq!(metadata["ownerReferences"][0]["controller"], true, "{metadata}");
        assert_eq!(metadata["namespace"], "team", "{metadata}");
        assert_eq!(metadata["labels"]["app.kubernetes.io/instance"], "flights", "{metadata}");
        assert_eq!(metadata["labels"]["app.kubernetes.io/managed-by"], "raftduck-operator", "{metadata}");
    }
    assert_eq!(objects.identity.metadata.owner_references, None);
    assert_eq!(objects.identity.immutable, Some(true));
}

#[test]
fn tokens_stay_where_the_volumes_do() {
    let (mut cluster, context) = read(MINIMAL);
    for (policy, stays) in [(ClaimPolicy::Retain, true), (ClaimPolicy::Delete, false)] {
        cluster.workers.storage.when_deleted = policy;
        let tokens = secrets::tokens(&cluster, &context, || "token".to_owned());
        assert_eq!(tokens.metadata.owner_references.is_none(), stays, "{policy:?}");
        // Argo CD deletes nothing that has an owner.
        assert_eq!(tokens.metadata.annotations.is_some(), stays, "{policy:?}");
    }
}

#[test]
fn the_uuid_is_on_the_claims_and_in_the_identity() {
    let objects = built(MINIMAL);
    let uuid = "01890a5d-ac96-774b-bcce-b302099a8057";
    let claim = &objects.stateful_set.spec.unwrap().volume_claim_templates.unwrap()[0];
    assert_eq!(claim.metadata.labels.as_ref().unwrap()[labels::CLUSTER_UUID], uuid);
    assert_eq!(objects.identity.data.unwrap()["cluster-uuid"], uuid);
}

#[test]
fn claims_are_kept_by_the_stateful_set_whatever_the_policy() {
    for text in [MINIMAL, FULL] {
        let spec = built(text).stateful_set.spec.unwrap();
        let policy = spec.persistent_volume_claim_retention_policy.unwrap();
        assert_eq!((policy.when_deleted.as_deref(), policy.when_scaled.as_deref()), (Some("Retain"), Some("Retain")));
    }
}

#[test]
fn pods_meet_the_restricted_standard() {
    for pod in [worker(&built(FULL)), control(&built(FULL))] {
        let context = pod.security_context.unwrap();
        assert_eq!(context.run_as_non_root, Some(true));
        assert_eq!(context.seccomp_profile.unwrap().type_, "RuntimeDefault");
        assert_eq!((pod.automount_service_account_token, pod.enable_service_links), (Some(false), Some(false)));
        assert_eq!((pod.host_network, pod.host_pid, pod.host_ipc), (None, None, None));
        for container in pod.containers {
            let context = container.security_context.unwrap();
            assert_eq!(context.allow_privilege_escalation, Some(false));
            assert_eq!(context.capabilities.unwrap().drop.unwrap(), ["ALL"]);
            assert_eq!(context.read_only_root_filesystem, Some(true));
        }
    }
}

#[test]
fn a_store_may_take_hours_to_recover() {
    let pod = worker(&built(MINIMAL));
    let container = &pod.containers[0];
    let start = container.startup_probe.clone().unwrap();
    assert!(start.failure_threshold.unwrap() * start.period_seconds.unwrap() >= 6 * 3600);
    // Probes that can restart a store must depend on that store alone.
    for probe in [start, container.liveness_probe.clone().unwrap()] {
        assert_eq!(probe.http_get.unwrap().path.as_deref(), Some("/livez"));
    }
    assert_eq!(pod.termination_grace_period_seconds, Some(120));
}

#[test]
fn the_size_is_what_was_decided_and_moves_nothing_else() {
    let (cluster, context) = read(FULL);
    let before = objects(&cluster, &context);
    let after = objects(&cluster, &BuildContext { worker_pods: 4, ..context });
    let (mut before, after) = (before.stateful_set.spec.unwrap(), after.stateful_set.spec.unwrap());
    assert_eq!((before.replicas, after.replicas), (Some(5), Some(4)));
    before.replicas = after.replicas;
    assert_eq!(before, after);
}

#[test]
fn another_size_wanted_restarts_no_pod() {
    let three = built(FULL);
    let five = built(&FULL.replace("replicas: 5", "replicas: 7"));
    assert_eq!(worker(&three), worker(&five));
    assert_eq!(control(&three), control(&five));
}

#[test]
fn every_worker_is_a_seed_and_pods_of_an_older_template_are_built_as_before() {
    let (cluster, context) = read(MINIMAL);
    for (template, all) in [(1, false), (template::NEWEST, true)] {
        let built = objects(&cluster, &BuildContext { template, ..context.clone() });
        for pod in [worker(&built), control(&built)] {
            let args = pod.containers[0].args.clone().unwrap();
            assert_eq!(args.iter().any(|arg| arg.ends_with(",flights-workers.team.svc:8081")), all, "{args:?}");
        }
    }
}

#[test]
fn duckdb_gets_what_is_set_or_lets_the_process_ask_its_container() {
    let (mut cluster, context) = read(FULL);
    let flags = |cluster: &Cluster, template| {
        let built = objects(cluster, &BuildContext { template, ..context.clone() });
        [worker(&built), control(&built)].map(|pod| {
            let args = pod.containers[0].args.clone().unwrap();
            args.iter().find_map(|arg| arg.strip_prefix("--memory=")?.parse::<u64>().ok())
        })
    };
    assert_eq!(flags(&cluster, template::NEWEST), [Some(8 << 30), None]);
    cluster.workers.memory = None;
    assert_eq!(flags(&cluster, template::NEWEST), [None, None], "others may lower the container's limit");
    assert_eq!(flags(&cluster, 2), [Some(4 << 30), Some(512 << 20)]);
    cluster.control.resources.limits = Some([("memory".to_owned(), Quantity("100Mi".to_owned()))].into());
    assert_eq!(flags(&cluster, 2)[1], Some(32 << 20), "it would not start with less");
}

fn budgets(evictions: Evictions) -> [PodDisruptionBudgetSpec; 2] {
    let (cluster, context) = read(MINIMAL);
    objects(&cluster, &BuildContext { evictions, ..context }).budgets.map(|budget| budget.spec.unwrap())
}

#[test]
fn no_eviction_takes_a_worker_while_copies_are_missing() {
    let most = |evictions| budgets(evictions).map(|budget| budget.max_unavailable.unwrap());
    assert_eq!(most(Evictions::OneReady), [IntOrString::Int(1), IntOrString::Int(1)]);
    assert_eq!(most(Evictions::OnlyUnready), [IntOrString::Int(0), IntOrString::Int(1)]);
    assert_eq!(most(Evictions::Never), [IntOrString::Int(0), IntOrString::Int(1)]);
}

#[test]
fn an_unready_worker_may_be_evicted_unless_a_volume_would_go_with_its_pod() {
    let unready = |evictions| budgets(evictions).map(|budget| budget.unhealthy_pod_eviction_policy.unwrap());
    assert_eq!(unready(Evictions::OnlyUnready), ["AlwaysAllow", "AlwaysAllow"]);
    assert_eq!(unready(Evictions::Never), ["IfHealthyBudget", "AlwaysAllow"]);
}

#[test]
fn a_stopped_cluster_has_no_control() {
    let (mut cluster, context) = read(MINIMAL);
    cluster.desired_state = raftduck_operator_api::DesiredState::Stopped;
    assert_eq!(objects(&cluster, &context).deployment.spec.unwrap().replicas, Some(0));
}

#[test]
fn selectors_pick_what_the_templates_make() {
    let objects = built(FULL);
    let workers = objects.stateful_set.spec.unwrap();
    let control = objects.deployment.spec.unwrap();
    let of = |selector: &k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector| selector.match_labels.clone();
    for (selector, template) in [(of(&workers.selector), workers.template), (of(&control.selector), control.template)] {
        let labels = template.metadata.unwrap().labels.unwrap();
        assert!(selector.unwrap().iter().all(|(key, value)| labels.get(key) == Some(value)));
    }
}

#[test]
fn a_certificate_is_for_the_gateways_port_and_those_who_use_it() {
    let (mut cluster, context) = read(FULL);
    let before = objects(&cluster, &context);
    cluster.control.tls = Some(SecretName::new("rows-tls").unwrap());
    let built = objects(&cluster, &context);
    assert_eq!(worker(&built), worker(&before));
    let pod = control(&built);
    let volume = pod.volumes.unwrap().into_iter().find(|volume| volume.name == "tls").unwrap();
    assert_eq!(volume.secret.unwrap().secret_name.as_deref(), Some("rows-tls"));
    let args = pod.containers[0].args.clone().unwrap();
    for (flag, field) in [
        ("--tls-cert=/etc/raftduck/tls/tls.crt", "pub tls_cert:"),
        ("--tls-key=/etc/raftduck/tls/tls.key", "pub tls_key:"),
    ] {
        assert!(args.iter().any(|arg| arg == flag) && source("node/src/cli/tls.rs").contains(field), "{flag}");
    }
    assert_eq!(endpoint(&cluster), "https://flights-client.team.svc:8080");
    // The Service also reaches pods that were made before.
    let port = built.client_service.spec.unwrap().ports.unwrap().remove(0);
    assert_eq!((port.name.as_deref(), port.target_port), (Some("https"), Some(IntOrString::String("http".to_owned()))));
    let ingress = serde_json::to_value(&built.ingress).unwrap();
    assert_eq!(ingress.pointer("/spec/rules/0/http/paths/0/backend/service/port/name"), Some(&"https".into()));
    assert_eq!(ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/backend-protocol"], "HTTPS");
}

#[test]
fn all_pods_get_the_certificate_and_none_requires_tls_before_that() {
    let (mut cluster, context) = read(FULL);
    let source = source("node/src/cli/secret.rs");
    for (optional, lacks_tls) in [(false, false), (false, true), (true, false)] {
        cluster.tls = Some(Tls { secret: SecretName::new("flights-tls").unwrap(), optional });
        let built = objects(&cluster, &BuildContext { lacks_tls, ..context.clone() });
        for pod in [worker(&built), control(&built)] {
            let (mounts, env) = (pod.containers[0].volume_mounts.as_ref(), pod.containers[0].env.as_ref().unwrap());
            let mount = mounts.unwrap().iter().find(|mount| mount.name == CLUSTER_TLS).unwrap();
            let value = |name: &str| {
                assert!(source.contains(&format!("env = \"{name}\"")), "{name}");
                env.iter().find(|set| set.name == name).and_then(|set| set.value.as_deref())
            };
            assert_eq!(value("RAFTDUCK_CLUSTER_TLS"), Some(&*mount.mount_path));
            let flag = format!("--cluster-tls={}", mount.mount_path);
            assert!(source.contains("pub cluster_tls:") && pod.containers[0].args.as_ref().unwrap().contains(&flag));
            assert_eq!(value("RAFTDUCK_CLUSTER_TLS_OPTIONAL"), (optional || lacks_tls).then_some("true"));
            assert!(pod.volumes.unwrap().iter().any(|volume| volume.name == CLUSTER_TLS));
        }
    }
}

/// Reads a file of the repository. Cargo runs tests in the folder of their package.
fn source(path: &str) -> String {
    std::fs::read_to_string(format!("../{path}")).unwrap()
}

#[test]
fn every_flag_and_variable_is_one_that_the_processes_take() {
    // These sources are read as text, since depending on their crate would compile DuckDB. clap makes a flag of each
    // field in them.
    let taken = ["cli/roles.rs", "cli/secret.rs", "logs.rs"].map(|file| source(&format!("node/src/{file}"))).concat();
    for pod in [worker(&built(FULL)), control(&built(FULL))] {
        let args = pod.containers[0].args.clone().unwrap();
        assert!(args.len() > 6 && ["worker", "control"].contains(&args[0].as_str()), "{args:?}");
        for arg in &args[1..] {
            let flag = arg.strip_prefix("--").and_then(|arg| arg.split_once('=')).unwrap().0;
            assert!(taken.contains(&format!("    pub {}: ", flag.replace('-', "_"))), "{arg}");
        }
        for name in pod.containers[0].env.iter().flatten().map(|set| &set.name).filter(|name| *name != "POD_NAME") {
            assert!(taken.contains(&format!("env = \"{name}\"")), "{name}");
        }
    }
}

#[test]
fn pods_run_as_the_images_user() {
    let user = worker(&built(MINIMAL)).security_context.unwrap().run_as_user.unwrap();
    assert!(source("Dockerfile").contains(&format!("USER {user}\n")), "{user}");
}

/// As variables, which older images ignore. They would refuse the flags.
#[test]
fn the_times_of_the_write_path_reach_their_processes() {
    let (mut cluster, context) = read(MINIMAL);
    (cluster.workers.apply_delay_ms, cluster.control.busy_wait_ms) = (Some(0), Some(30_000));
    let built = objects(&cluster, &context);
    let pods = [built.stateful_set.spec.unwrap().template, built.deployment.spec.unwrap().template];
    let wanted = [("RAFTDUCK_APPLY_DELAY", "0ms"), ("RAFTDUCK_BUSY_WAIT", "30000ms")];
    for (pod, (name, value)) in pods.into_iter().zip(wanted) {
        let env = pod.spec.unwrap().containers.remove(0).env.unwrap();
        assert!(env.contains(&pod::env_var(name, value.to_owned())), "{env:?}");
    }
}

#[test]
fn only_clusters_that_were_created_with_default_limits_have_them() {
    let (cluster, context) = read(MINIMAL);
    let limits = |default_resources| {
        let built = objects(&cluster, &BuildContext { default_resources, ..context.clone() });
        [worker(&built), control(&built)]
            .map(|pod| Some(pod.containers[0].resources.clone()?.limits?["memory"].0.clone()))
    };
    assert_eq!(limits(true), [Some("4096Mi".to_owned()), Some("2048Mi".to_owned())]);
    assert_eq!(limits(false), [None, None]);
}

#[test]
fn sql_protocols_are_reachable_and_leave_the_workers_alone() {
    let (mut cluster, context) = read(MINIMAL);
    (cluster.control.postgres, cluster.control.flight_sql) = (true, true);
    let with = objects(&cluster, &context);
    assert_eq!(worker(&with), worker(&built(MINIMAL)));
    let container = control(&with).containers.remove(0);
    let served = with.client_service.spec.unwrap().ports.unwrap();
    let allowed = serde_json::to_string(&with.policies[1]).unwrap();
    for (name, port, flag) in [("postgres", 5432, "postgres"), ("flight-sql", 32010, "flight")] {
        assert!(container.args.as_ref().unwrap().contains(&format!("--{flag}-listen=0.0.0.0:{port}")));
        assert!(container.ports.as_ref().unwrap().contains(&pod::port(name, port)));
        assert!(served.contains(&pod::service_port(name, port)));
        assert!(allowed.contains(&format!("\"port\":{port}")), "{allowed}");
    }
}

#[test]
fn only_gateways_that_may_not_forward_cancel_requests_keep_their_clients() {
    let affinity = |template| {
        let (mut cluster, context) = read(MINIMAL);
        cluster.control.postgres = true;
        objects(&cluster, &BuildContext { template, ..context }).client_service.spec.unwrap().session_affinity
    };
    assert_eq!([template::NEWEST, 3].map(affinity), [None, Some("ClientIP".to_owned())]);
}
