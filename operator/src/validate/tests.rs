use raftduck_operator_api::AnalyticsClusterSpec;
use serde_json::{Value, json};

use super::*;

/// The smallest valid resource, with `change` merged into its spec.
pub fn read(change: Value) -> Result<Cluster, InvalidResource> {
    let mut spec = json!({"image": "raftduck:1", "workers": {"storage": {"size": "10Gi"}}});
    json_patch::merge(&mut spec, &change);
    let spec: AnalyticsClusterSpec = serde_json::from_value(spec).unwrap();
    let mut resource = AnalyticsCluster::new("flights", spec);
    resource.metadata.namespace = Some("team".into());
    Cluster::read(&resource)
}

#[track_caller]
fn refused_for(change: Value, parts: &[&str]) {
    let error = read(change).unwrap_err().to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{parts:?} not in {error:?}");
}

#[test]
fn the_least_resource_is_a_cluster_of_three() {
    let cluster = read(json!({})).unwrap();
    assert_eq!((cluster.workers.replicas, cluster.partitions, cluster.replication_factor), (3, 12, 3));
    assert_eq!(Some(cluster.workers.volume_size), "10Gi".parse::<Bytes>().ok());
    assert_eq!(cluster.origin, Origin::ExistingOrNew);
    assert_eq!(cluster.token_secret(), (cluster.name.tokens(), "tokens"));
}

#[test]
fn numbers_out_of_bounds_are_refused_with_the_bounds() {
    refused_for(json!({"workers": {"replicas": 65}}), &["spec.workers.replicas", "65", "1 to 64"]);
    refused_for(json!({"control": {"replicas": 0}}), &["spec.control.replicas", "0", "1 to 64"]);
    refused_for(json!({"partitions": 4097}), &["spec.partitions", "4097", "4096"]);
    refused_for(json!({"workers": {"settings": {"threads": -1}}}), &["threads", "-1"]);
}

#[test]
fn copies_need_workers() {
    refused_for(json!({"replicationFactor": 2}), &["spec.replicationFactor is 2", "1, 3 or 5"]);
    refused_for(json!({"workers": {"replicas": 2}}), &["spec.replicationFactor is 3", "spec.workers.replicas is 2"]);
    assert_eq!(read(json!({"replicationFactor": 1, "workers": {"replicas": 1}})).unwrap().replication_factor, 1);
}

#[test]
fn amounts_and_texts_of_the_wrong_form_say_where_and_what_instead() {
    refused_for(json!({"workers": {"storage": {"size": "10GB"}}}), &["spec.workers.storage.size", "100Gi"]);
    refused_for(json!({"workers": {"settings": {"spill": "much"}}}), &["spec.workers.settings.spill", "much"]);
    let requests = json!({"resources": {"requests": {"memory": "16GB"}}});
    refused_for(json!({ "workers": requests }), &["spec.workers.resources", "memory: 16GB", "16Gi"]);
    refused_for(json!({ "control": requests }), &["spec.control.resources", "memory: 16GB", "16Gi"]);
    refused_for(json!({"workers": {"settings": {"replaceAfter": "10"}}}), &["replaceAfter", "10m"]);
    refused_for(json!({"workers": {"settings": {"applyDelayMilliseconds": -1}}}), &["applyDelayMilliseconds", "10000"]);
    refused_for(json!({"control": {"busyWaitMilliseconds": 5}}), &["spec.control.busyWaitMilliseconds", "100"]);
    refused_for(json!({"image": "a b"}), &["spec.image", "raftduck:0.1.0"]);
    refused_for(json!({"control": {"ingress": {"host": "Rows"}}}), &["spec.control.ingress.host", "rows.example.com"]);
    let exports = |claim: &str, folder: &str| json!({"control": {"exports": {"claimName": claim, "subPath": folder}}});
    refused_for(exports("Files", "a"), &["spec.control.exports.claimName", "PersistentVolumeClaim", "lower-case"]);
    for folder in ["", "/a", "../a", "a/../../b"] {
        refused_for(exports("files", folder), &["spec.control.exports.subPath", "below the volume's top"]);
    }
    refused_for(json!({"control": {"tls": {"secretName": "T"}}}), &["spec.control.tls.secretName", "lower-case"]);
    refused_for(json!({"tls": {"secretName": "T"}}), &["spec.tls.secretName", "lower-case"]);
    refused_for(json!({"auth": {"tokenSecret": {"name": "T"}}}), &["spec.auth.tokenSecret.name", "lower-case"]);
    refused_for(json!({"auth": {"tokenSecret": {"name": "t", "key": "a/b"}}}), &["tokenSecret.key"]);
    let connection = json!({"name": "a", "secretName": "s", "secretKeys": {"uri": "a/b"}});
    refused_for(json!({"connections": [connection]}), &["spec.connections[].secretKeys"]);
    refused_for(json!({"monitoring": {"scraperNamespace": "A"}}), &["scraperNamespace"]);
}

#[test]
fn what_is_reserved_is_refused() {
    refused_for(json!({"bootstrap": {"recover": {}}}), &["spec.bootstrap.recover"]);
}

#[test]
fn a_cluster_begins_in_one_way() {
    let uuid = "01890a5d-ac96-774b-bcce-b302099a8057";
    let adopt = json!({"adopt": {"clusterUuid": uuid}});
    assert_eq!(read(json!({"bootstrap": adopt})).unwrap().origin, Origin::Adopt(uuid.parse().unwrap()));
    assert_eq!(read(json!({"bootstrap": {"new": {}}})).unwrap().origin, Origin::New);
    refused_for(json!({"bootstrap": {}}), &["names 0 ways"]);
    refused_for(json!({"bootstrap": {"new": {}, "adopt": {"clusterUuid": uuid}}}), &["names 2 ways"]);
    refused_for(json!({"bootstrap": {"adopt": {"clusterUuid": "mine"}}}), &["clusterUuid", "mine"]);
}

#[test]
fn a_resource_without_a_namespace_was_never_stored() {
    let spec = json!({"image": "raftduck:1", "workers": {"storage": {"size": "10Gi"}}});
    let resource = AnalyticsCluster::new("flights", serde_json::from_value(spec).unwrap());
    assert_eq!(Cluster::read(&resource).unwrap_err(), InvalidResource::NotStored("namespace"));
}

#[test]
fn backups_need_a_location_and_times_that_exist() {
    let locations = json!([{"name": "b", "claimName": "b"}, {"name": "r", "claimName": "r", "access": "Read"}]);
    let backup = |backup: Value| json!({"locations": locations, "backup": backup});
    refused_for(backup(json!({"location": "bb"})), &["spec.backup.location", "spec.locations"]);
    refused_for(backup(json!({"location": "r/x"})), &["spec.backup.location", "Read"]);
    refused_for(backup(json!({"location": "b", "retention": "0d"})), &["spec.backup.retention"]);
    for (schedule, zone) in [("nightly", "UTC"), ("@daily", "Mars"), ("0 0 30 2 *", "UTC")] {
        refused_for(backup(json!({"location": "b", "schedule": schedule, "timeZone": zone})), &["backup.schedule"]);
    }
    let restore = json!({"restore": {"location": "r", "at": "2026-03-01 09:30"}});
    refused_for(json!({"locations": locations, "bootstrap": restore}), &["restore.at", "offset"]);
    let read_only = json!({"name": "b", "claimName": "b", "access": "Read", "movedRows": true});
    refused_for(json!({"locations": [read_only]}), &["movedRows", "Backup or Write"]);
    refused_for(json!({"locations": [{"name": "b", "url": "s3://b"}]}), &["secretName and identity"]);
}

#[test]
fn additions_to_pods_are_checked_and_leave_what_the_operator_needs() {
    for (pod, cause) in [
        (json!({"env": [{"name": "A", "valueFrom": {"secretRef": {}}}]}), "no field env[0].valueFrom.secretRef"),
        (json!({"securityContext": {"runAsUser": "me"}}), "securityContext: invalid type"),
        (json!({"labels": {"app.kubernetes.io/instance": "other"}}), "the operator sets"),
        (json!({"volumes": [{"name": "data", "emptyDir": {}}]}), "a volume called data"),
    ] {
        refused_for(json!({"workers": {"pod": pod}}), &["spec.workers.pod", cause]);
    }
}
