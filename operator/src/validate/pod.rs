//! Parses what users add to pods. The API server has not checked the parts that have Kubernetes' own types.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, EnvFromSource, EnvVar, PodSecurityContext, SecurityContext, TopologySpreadConstraint, Volume, VolumeMount,
};
use raftduck_operator_api as api;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::InvalidResource;
use crate::names::DATA_VOLUME;

/// The labels by which the operator finds its pods and their revisions.
const OWN_LABELS: [&str; 5] = [
    "app.kubernetes.io/name",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/component",
    "app.kubernetes.io/managed-by",
    "controller-revision-hash",
];
const OWN_VOLUMES: [&str; 7] = [DATA_VOLUME, "cluster-tls", "credential", "exports", "tls", "tmp", "tokens"];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodOptions {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub account_annotations: BTreeMap<String, String>,
    pub env: Vec<EnvVar>,
    pub env_from: Vec<EnvFromSource>,
    pub affinity: Option<Affinity>,
    pub spread: Vec<TopologySpreadConstraint>,
    pub security_context: Option<PodSecurityContext>,
    pub container_security_context: Option<SecurityContext>,
    pub volumes: Vec<Volume>,
    pub mounts: Vec<VolumeMount>,
}

pub(super) fn options(field: &'static str, spec: Option<&api::PodOptions>) -> Result<PodOptions, InvalidResource> {
    spec.map_or_else(|| Ok(PodOptions::default()), read).map_err(|why| InvalidResource::Other { field, why })
}

fn read(spec: &api::PodOptions) -> Result<PodOptions, String> {
    let options = PodOptions {
        labels: spec.labels.clone(),
        annotations: spec.annotations.clone(),
        account_annotations: spec.service_account_annotations.clone(),
        env: typed("env", json!(spec.env))?,
        env_from: typed("envFrom", json!(spec.env_from))?,
        affinity: typed("affinity", json!(spec.affinity))?,
        spread: typed("topologySpreadConstraints", json!(spec.topology_spread_constraints))?,
        security_context: typed("securityContext", json!(spec.security_context))?,
        container_security_context: typed("containerSecurityContext", json!(spec.container_security_context))?,
        volumes: typed("volumes", json!(spec.volumes))?,
        mounts: typed("volumeMounts", json!(spec.volume_mounts))?,
    };
    let mut keys = options.labels.keys().chain(options.annotations.keys());
    if let Some(key) = keys.find(|key| OWN_LABELS.contains(&key.as_str()) || key.starts_with("raftduck.io/")) {
        return Err(format!("the operator sets {key}: leave it out"));
    }
    if let Some(volume) = options.volumes.iter().find(|volume| OWN_VOLUMES.contains(&volume.name.as_str())) {
        return Err(format!("the operator has a volume called {}: choose another name", volume.name));
    }
    Ok(options)
}

/// Kubernetes' types ignore unknown fields. A misspelt one is found by its absence after a round trip.
fn typed<T: DeserializeOwned + Serialize>(name: &str, given: Value) -> Result<T, String> {
    let parsed = T::deserialize(&given).map_err(|error| format!("{name}: {error}"))?;
    let kept = serde_json::to_value(&parsed).map_err(|error| error.to_string())?;
    lost_field(&given, &kept).map_or(Ok(parsed), |path| Err(format!("there is no field {name}{path}")))
}

fn lost_field(given: &Value, kept: &Value) -> Option<String> {
    match given {
        Value::Null => None,
        _ if kept.is_null() => Some(String::new()),
        Value::Object(fields) => {
            fields.iter().find_map(|(key, value)| Some(format!(".{key}{}", lost_field(value, &kept[key])?)))
        }
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(at, item)| Some(format!("[{at}]{}", lost_field(item, &kept[at])?)))
        }
        _ => None,
    }
}
