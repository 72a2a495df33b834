//! Locations, and the user's additions to pods.

use serde_json::json;

use super::*;

fn built(spec: Value) -> Objects {
    objects(&crate::validate::tests::read(spec).unwrap(), &read(MINIMAL).1)
}

#[test]
fn empty_additions_change_nothing() {
    assert_eq!(built(json!({"workers": {"pod": {}}, "control": {"pod": {"affinity": {}}}})), built(json!({})));
}

#[test]
fn additions_join_what_the_operator_sets() {
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let pod = json!({
        "labels": {"team": "data"},
        "annotations": {"mesh": "off"},
        "serviceAccountAnnotations": {"role": "backups"},
        "env": [{"name": "RAFTDUCK_APPLY_DELAY", "value": "1s"}],
        "envFrom": [{"secretRef": {"name": "proxy"}}],
        "affinity": {"podAntiAffinity": {required: [{"topologyKey": "rack"}]}},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}],
        "securityContext": {},
        "volumes": [{"name": "more", "emptyDir": {}}],
        "volumeMounts": [{"name": "more", "mountPath": "/more"}],
    });
    let all = built(json!({"workers": {"pod": pod, "spread": "Required", "settings": {"applyDelayMilliseconds": 5}}}));
    assert_eq!(all.deployment, built(json!({})).deployment);
    assert_eq!(json!(all.accounts.map(|account| account.metadata.annotations)), json!([{"role": "backups"}, null]));
    let set = json!(all.stateful_set.spec);
    assert_eq!(set["selector"], json!(built(json!({})).stateful_set.spec)["selector"]);
    for (path, expected) in [
        ("/metadata/labels/team", &json!("data")),
        ("/metadata/annotations/mesh", &json!("off")),
        ("/spec/containers/0/env/1", &pod["env"][0]),
        ("/spec/containers/0/envFrom", &pod["envFrom"]),
        ("/spec/containers/0/volumeMounts/3", &pod["volumeMounts"][0]),
        ("/spec/volumes/2", &pod["volumes"][0]),
        ("/spec/securityContext", &json!({})),
        ("/spec/topologySpreadConstraints/0/labelSelector", &set["selector"]),
    ] {
        assert_eq!(set["template"].pointer(path), Some(expected), "{path}");
    }
    assert_eq!(set["template"]["spec"]["affinity"]["podAntiAffinity"][required][1]["topologyKey"], "rack");
}

#[test]
fn only_gateways_get_locations_and_their_secrets() {
    let all = built(json!({"backup": {"location": "a/flights", "retention": "2d"}, "locations": [
        {"name": "a", "url": "s3://b/x,y", "region": "eu", "secretName": "keys", "caSecretName": "ca"},
        {"name": "c", "claimName": "files", "access": "Read"},
    ]}));
    assert_eq!(all.stateful_set, built(json!({})).stateful_set);
    let container = all.deployment.spec.unwrap().template.spec.unwrap().containers.remove(0);
    let values: Vec<_> = container.env.unwrap().into_iter().filter_map(|variable| variable.value).collect();
    let locations = "a=s3://b/x%2Cy?access=backup&credentials=/etc/raftduck/location-keys/a&region=eu\
                     &ca=/etc/raftduck/location-ca/a/location-ca-a,c=/var/lib/raftduck-locations/c?access=read";
    assert_eq!(values, [locations, "a/flights", "48h"]);
    let mounts = container.volume_mounts.unwrap();
    assert_eq!(mounts.iter().filter(|mount| locations.contains(&mount.mount_path)).count(), 3);
}

#[test]
fn workers_get_only_the_locations_for_moved_rows() {
    let all = built(json!({"locations": [
        {"name": "a", "url": "s3://a", "secretName": "backups"},
        {"name": "cold", "url": "s3://b", "secretName": "keys", "movedRows": true},
    ]}));
    let mut pod = all.stateful_set.spec.unwrap().template.spec.unwrap();
    let container = pod.containers.remove(0);
    let values: Vec<_> = container.env.unwrap().into_iter().filter_map(|variable| variable.value).collect();
    assert_eq!(values, ["cold=s3://b?access=backup&credentials=/etc/raftduck/location-keys/cold"]);
    assert!(container.volume_mounts.unwrap().iter().any(|mount| values[0].ends_with(&mount.mount_path)));
    let secrets = Vec::from_iter(pod.volumes.unwrap().into_iter().filter_map(|volume| volume.secret?.secret_name));
    assert!(secrets.contains(&"keys".to_owned()) && !secrets.contains(&"backups".to_owned()), "{secrets:?}");
}

#[test]
fn a_connection_names_the_files_of_its_secrets() {
    let all = built(json!({"connections": [
        {"name": "a", "secretName": "app", "caSecretName": "ca"},
        {"name": "b", "url": "kafka://$me@k?sasl=plain", "secretName": "me"},
    ]}));
    assert_eq!(all.stateful_set, built(json!({})).stateful_set);
    let container = all.deployment.spec.unwrap().template.spec.unwrap().containers.remove(0);
    let mounts = container.volume_mounts.unwrap();
    let [uri, ca, password] = ["uri-a", "ca-crt-a", "password-b"].map(|end| {
        let mount = mounts.iter().find(|mount| mount.name.ends_with(end)).unwrap();
        format!("{}/{}", mount.mount_path, mount.name)
    });
    let values: Vec<_> = container.env.unwrap().into_iter().filter_map(|variable| variable.value).collect();
    assert_eq!(values, [format!("a={uri}?sslrootcert={ca} b=kafka://$$me@k?sasl=plain&password_file={password}")]);
}

#[test]
fn a_connection_reads_other_keys_into_the_same_files() {
    let pod = |keys: Value| {
        let all = built(json!({"connections": [
            {"name": "a", "secretName": "app", "secretKeys": keys},
            {"name": "b", "url": "kafka://k", "secretName": "me", "caSecretName": "ca", "certificateSecretName": "me",
                "secretKeys": keys},
        ]}));
        let pod = all.deployment.spec.unwrap().template.spec.unwrap();
        let volumes = pod.volumes.unwrap().into_iter().filter(|volume| volume.name.starts_with("connection-"));
        (pod.containers, Vec::from_iter(volumes.map(|volume| volume.secret.unwrap().items.unwrap().remove(0).key)))
    };
    let (containers, keys) = pod(Value::Null);
    assert_eq!(keys, ["uri", "password", "ca.crt", "tls.crt", "tls.key"]);
    let (_, keys) = pod(json!({"certificate": "user.crt", "privateKey": "user.key"}));
    assert_eq!(keys, ["uri", "password", "ca.crt", "user.crt", "user.key"]);
    let (same, keys) = pod(json!({"uri": "fqdn-uri", "password": "DB_PASSWORD", "ca": "root.pem"}));
    assert_eq!(keys, ["fqdn-uri", "DB_PASSWORD", "root.pem", "tls.crt", "tls.key"]);
    assert_eq!(same, containers);
}

#[test]
fn a_gateway_starts_without_the_secret_of_a_connection_once_the_spec_has_changed() {
    let cluster = crate::validate::tests::read(json!({"connections": [{"name": "a", "secretName": "app"}]})).unwrap();
    let is_optional = |template| {
        let all = objects(&cluster, &BuildContext { template, ..read(MINIMAL).1 });
        let mut volumes = all.deployment.spec.unwrap().template.spec.unwrap().volumes.unwrap().into_iter();
        volumes.find(|volume| volume.name.starts_with("connection-")).unwrap().secret.unwrap().optional
    };
    assert_eq!([4, template::NEWEST].map(is_optional), [None, Some(true)]);
}

#[test]
fn an_identity_in_azure_labels_its_pods_once_the_spec_has_changed() {
    let pod = json!({"serviceAccountAnnotations": {"azure.workload.identity/client-id": "1"}});
    let cluster = crate::validate::tests::read(json!({"control": {"pod": pod}})).unwrap();
    let labels = |template| {
        let all = objects(&cluster, &BuildContext { template, ..read(MINIMAL).1 });
        let specs = [json!(all.deployment.spec), json!(all.stateful_set.spec)];
        json!(specs.map(|spec| spec["template"]["metadata"]["labels"]["azure.workload.identity/use"].clone()))
    };
    assert_eq!(labels(template::NEWEST), json!(["true", null]));
    assert_eq!(labels(3), json!([null, null]));
}
