//! Applies objects to Kubernetes, if they belong to the cluster.
//!
//! This uses server-side apply with one field manager, so that fields of others stay unchanged. An object is only
//! written if it differs from the built one. A reconcile that finds no difference writes nothing.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::core::ApiResource;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::build::labels::{APPLIED, selector};
use crate::kubernetes::{FIELD_MANAGER, Kubernetes, ignore_gone_or_changed, is_gone_or_changed};
use crate::observe::read::is_owned;
use crate::quantity::are_equal;

/// The result of writing an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The object already was as built.
    Unchanged,
    /// The object was created, changed or deleted.
    Written,
    /// The object belongs to somebody else, and was not changed.
    Foreign,
    /// The object has changed since the decision.
    Conflict,
    /// The object, the resource itself, or an earlier resource that owns the object is being deleted.
    Terminating,
}

/// The condition for writing an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    Anything,
    /// The spec must have this generation; none if the object must not exist. Otherwise, a decision made for another
    /// size could remove pods whose stores were not drained.
    Generation(Option<i64>),
}

impl Kubernetes<'_> {
    pub(crate) async fn apply(&self, kind: &ApiResource, object: Value, expected: Expected) -> kube::Result<Applied> {
        let api = self.of_kind(kind);
        let name = object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default().to_owned();
        let mut object = with_hash(object);
        let (mut was, mut taken_back) = (None, None);
        let live = api.get_opt(&name).await?;
        let generation = live.as_ref().and_then(|live| live.metadata.generation);
        let has_owner = live.as_ref().is_some_and(|live| is_owned(&live.metadata, &self.owner.uid));
        if let Some(live) = live {
            if let Some(why) = self.ownership_conflict(&live.metadata) {
                return Ok(why);
            }
            was = live.resource_version();
            // The live object is compared as JSON, which works for every kind.
            let live = serde_json::to_value(&live).map_err(kube::Error::SerdeError)?;
            // Others add paths to an Ingress, for example cert-manager to answer a challenge.
            if covers(&live, &object, kind.kind == "Ingress") {
                return Ok(Applied::Unchanged);
            }
            taken_back = take_back(&kind.kind, &live, &object);
        }
        // Kubernetes would delete the object, and with a StatefulSet its pods.
        if !has_owner && !self.may_own().await? {
            return Ok(Applied::Terminating);
        }
        let guarded = expected != Expected::Anything || taken_back.is_some();
        if let Expected::Generation(seen) = expected {
            if seen != generation {
                return Ok(Applied::Conflict);
            }
            if let (Some(was), Some(metadata)) = (&was, object.get_mut("metadata").and_then(Value::as_object_mut)) {
                metadata.insert("resourceVersion".to_owned(), json!(was));
            }
        }
        let ours = PatchParams::apply(FIELD_MANAGER);
        let (parameters, patch) = match taken_back {
            // The next reconcile applies the rest.
            Some(patch) => (ours, Patch::Merge(patch)),
            None => (ours.force(), Patch::Apply(object)),
        };
        let now = match api.patch(&name, &parameters, &patch).await {
            Err(kube::Error::Api(status)) if status.code == 409 && guarded => return Ok(Applied::Conflict),
            answer => answer?,
        };
        // If the API server normalised the object to what it already had, nothing changed.
        Ok(if was.is_some() && now.resource_version() == was { Applied::Unchanged } else { Applied::Written })
    }

    /// Only reads the metadata, so the operator does not see a Secret's contents.
    pub(crate) async fn find(&self, kind: &ApiResource, name: &str) -> kube::Result<Option<Applied>> {
        let live = self.of_kind(kind).get_metadata_opt(name).await?;
        Ok(live.map(|live| self.ownership_conflict(&live.metadata).unwrap_or(Applied::Unchanged)))
    }

    pub(crate) async fn create(&self, kind: &ApiResource, object: Value) -> kube::Result<Applied> {
        let object: DynamicObject = serde_json::from_value(object).map_err(kube::Error::SerdeError)?;
        if let Some(found) = self.find(kind, &object.name_any()).await? {
            return Ok(found);
        }
        let parameters = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
        match self.of_kind(kind).create(&parameters, &object).await {
            Ok(_) => Ok(Applied::Written),
            // Another client created the object first. The next reconcile determines whose it is.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(Applied::Terminating),
            Err(error) => Err(error),
        }
    }

    /// Fails if the API server would refuse the object as a new one. It checks last whether the name is taken, so that
    /// error means success.
    pub(crate) async fn dry_run(&self, kind: &ApiResource, object: Value) -> kube::Result<()> {
        let object: DynamicObject = serde_json::from_value(object).map_err(kube::Error::SerdeError)?;
        let parameters = PostParams { dry_run: true, ..PostParams::default() };
        ignore_gone_or_changed(self.of_kind(kind).create(&parameters, &object).await)
    }

    pub(crate) async fn remove(&self, kind: &ApiResource, name: &str) -> kube::Result<Applied> {
        let api = self.of_kind(kind);
        let Some(live) = api.get_opt(name).await? else { return Ok(Applied::Unchanged) };
        // If we do not want an object of this name, it does not matter that somebody else has one.
        if self.ownership_conflict(&live.metadata).is_some() {
            return Ok(Applied::Unchanged);
        }
        match api.delete(name, &delete_by_uid(live.uid())).await {
            Ok(_) => Ok(Applied::Written),
            Err(error) if is_gone_or_changed(&error) => Ok(Applied::Unchanged),
            Err(error) => Err(error),
        }
    }

    /// Why the object must not be changed. None if it belongs to this cluster.
    fn ownership_conflict(&self, live: &ObjectMeta) -> Option<Applied> {
        if live.deletion_timestamp.is_some() {
            return Some(Applied::Terminating);
        }
        let name = &self.cluster.name;
        let owner = live.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        match owner {
            Some(owner) if owner.uid == self.owner.uid => None,
            Some(owner) if owner.kind == "AnalyticsCluster" && owner.name == name.as_str() => {
                Some(Applied::Terminating)
            }
            Some(_) => Some(Applied::Foreign),
            // The object outlives the resource, or was orphaned by a user. Its labels say which cluster it belongs to.
            None => {
                let label = |key: &str| live.labels.as_ref().and_then(|labels| labels.get(key));
                let is_ours = selector(name, None).iter().all(|(key, value)| label(key) == Some(value));
                (!is_ours).then_some(Applied::Foreign)
            }
        }
    }

    fn of_kind(&self, kind: &ApiResource) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.cluster.namespace.to_string(), kind)
    }
}

/// Deletes only the object with this UID, and not a new one with the same name.
pub(crate) fn delete_by_uid(uid: Option<String>) -> DeleteParams {
    DeleteParams { preconditions: Some(Preconditions { uid, resource_version: None }), ..DeleteParams::default() }
}

/// Adds a hash of the built object, so that [`covers`] also notices removed fields.
fn with_hash(mut object: Value) -> Value {
    let hash = xxh3_64(object.to_string().as_bytes());
    if let Some(metadata) = object.pointer_mut("/metadata").and_then(Value::as_object_mut) {
        let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
        annotations[APPLIED] = json!(format!("{hash:016x}"));
    }
    object
}

/// A merge patch that replaces a field of somebody else with ours, if Kubernetes refuses the two together. Server-side
/// apply would only add ours. Both change in one write: without a partition, but not yet `OnDelete`, Kubernetes would
/// restart workers itself.
fn take_back(kind: &str, live: &Value, wanted: &Value) -> Option<Value> {
    let spec = match kind {
        "PodDisruptionBudget" if live.pointer("/spec/minAvailable").is_some() => {
            json!({"minAvailable": null, "maxUnavailable": wanted.pointer("/spec/maxUnavailable")})
        }
        "StatefulSet" if live.pointer("/spec/updateStrategy/rollingUpdate").is_some() => {
            json!({"updateStrategy": {"rollingUpdate": null, "type": wanted.pointer("/spec/updateStrategy/type")}})
        }
        _ => return None,
    };
    Some(json!({"metadata": {"resourceVersion": live.pointer("/metadata/resourceVersion")}, "spec": spec}))
}

/// Whether `live` contains everything in `wanted`. It may have more fields, and more list items if `may_grow` is set.
fn covers(live: &Value, wanted: &Value, may_grow: bool) -> bool {
    match (live, wanted) {
        (Value::Object(live), Value::Object(wanted)) => wanted.iter().all(|(key, wanted)| match live.get(key) {
            Some(live) if matches!(key.as_str(), "limits" | "requests") => has_amounts(live, wanted),
            Some(live) => covers(live, wanted, may_grow),
            // The API server omits empty values.
            None => is_empty(wanted),
        }),
        (Value::Array(live), Value::Array(wanted)) if may_grow => {
            wanted.iter().all(|wanted| live.iter().any(|live| covers(live, wanted, may_grow)))
        }
        (Value::Array(live), Value::Array(wanted)) => {
            live.len() == wanted.len() && live.iter().zip(wanted).all(|(live, wanted)| covers(live, wanted, may_grow))
        }
        _ => live == wanted,
    }
}

/// Whether `live` has the amounts of `wanted`, which the API server may have written differently.
fn has_amounts(live: &Value, wanted: &Value) -> bool {
    let Value::Object(amounts) = wanted else { return live == wanted };
    amounts.iter().all(|(key, wanted)| match (live.get(key).and_then(Value::as_str), wanted.as_str()) {
        (Some(live), Some(wanted)) => are_equal(live, wanted),
        _ => false,
    })
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(fields) => fields.values().all(is_empty),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use k8s_openapi::api::apps::v1::StatefulSet;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
    use kube::Client;
    use kube::client::Body;
    use tower::service_fn;

    use super::*;
    use crate::observe::read::tests::answer;
    use crate::validate::tests::read;

    /// The result of applying an orphaned StatefulSet, if `resource` is what the API server has now.
    async fn adopted(resource: Option<Value>) -> Applied {
        let service = service_fn(move |request: Request<Body>| {
            let resource = resource.clone();
            async move {
                let labels = json!({"app.kubernetes.io/name": "raftduck", "app.kubernetes.io/instance": "flights"});
                let is_resource = request.uri().path().ends_with("/analyticsclusters/flights");
                answer(if is_resource { resource } else { Some(json!({"metadata": {"labels": labels}})) })
            }
        });
        let (client, cluster) = (Client::new(service, "team"), read(json!({})).unwrap());
        let owner = OwnerReference { uid: "ours".to_owned(), ..OwnerReference::default() };
        let kubernetes = Kubernetes { client: &client, cluster: &cluster, owner: &owner };
        let built = json!({"metadata": {"name": "flights-workers", "ownerReferences": [owner]}});
        kubernetes.apply(&ApiResource::erase::<StatefulSet>(&()), built, Expected::Anything).await.unwrap()
    }

    #[tokio::test]
    async fn what_was_orphaned_gets_no_owner_that_is_gone_or_goes() {
        let resource = |uid: &str, deleted: Option<&str>| {
            Some(json!({"metadata": {"name": "flights", "uid": uid, "deletionTimestamp": deleted}}))
        };
        assert_eq!(adopted(resource("ours", None)).await, Applied::Written);
        for gone in [None, resource("another", None), resource("ours", Some("2026-01-01T09:00:00Z"))] {
            assert_eq!(adopted(gone).await, Applied::Terminating);
        }
    }

    #[test]
    fn what_the_api_server_adds_is_no_difference_and_what_others_change_is() {
        let wanted = json!({"spec": {"replicas": 3, "list": [{"name": "a"}], "resources": {}}});
        let live = json!({"spec": {"replicas": 3, "list": [{"name": "a", "added": 1}], "other": true}, "status": {}});
        assert!(covers(&live, &wanted, false));
        for (at, value) in [("/spec/replicas", json!(4)), ("/spec/list/0/name", json!("b")), ("/spec/list", json!([]))]
        {
            let mut changed = live.clone();
            *changed.pointer_mut(at).unwrap_or(&mut Value::Null) = value;
            assert!(!covers(&changed, &wanted, false), "{at}");
        }
    }

    #[test]
    fn a_field_that_excludes_ours_goes_in_the_write_that_brings_ours() {
        let patched = |kind: &str, mut live: Value, wanted: Value| {
            let patch = take_back(kind, &live, &json!({ "spec": wanted }))?;
            json_patch::merge(&mut live, &patch);
            Some(live)
        };
        let object = |spec: Value| json!({"metadata": {"resourceVersion": "7"}, "spec": spec});
        let (ours, other) = (json!({"maxUnavailable": 0}), json!({"minAvailable": 1}));
        assert_eq!(patched("PodDisruptionBudget", object(other), ours.clone()), Some(object(ours.clone())));
        assert_eq!(patched("PodDisruptionBudget", object(json!({"maxUnavailable": 1})), ours), None);
        let strategy = |strategy: Value| json!({"replicas": 3, "updateStrategy": strategy});
        let (ours, other) = (json!({"type": "OnDelete"}), json!({"type": "RollingUpdate", "rollingUpdate": {}}));
        let mended = patched("StatefulSet", object(strategy(other)), strategy(ours.clone()));
        assert_eq!(mended, Some(object(strategy(ours))));
    }

    #[test]
    fn an_amount_in_the_api_servers_words_is_no_difference() {
        let resources = |cpu: &str, memory: &str| json!({"resources": {"limits": {"cpu": cpu, "memory": memory}}});
        let live = resources("1500m", "1Gi");
        assert!(covers(&live, &resources("1.5", "1024Mi"), false));
        assert!(!covers(&live, &resources("2", "1Gi"), false));
        assert!(!covers(&json!({"resources": {"limits": {"cpu": "1500m"}}}), &live, false));
    }

    #[test]
    fn a_path_that_others_add_stays_and_ours_comes_back() {
        let rules = |paths: &[&str]| json!({"rules": [{"host": "a", "http": {"paths": paths}}]});
        let (ours, both) = (rules(&["/"]), rules(&["/.well-known/acme-challenge/x", "/"]));
        assert!(covers(&both, &ours, true) && !covers(&both, &ours, false));
        assert!(!covers(&rules(&["/.well-known/acme-challenge/x"]), &ours, true));
    }

    #[test]
    fn a_field_that_is_to_go_changes_the_hash() {
        let hash = |object: Value| with_hash(object).pointer("/metadata/annotations").cloned();
        let with = json!({"metadata": {"name": "a"}, "spec": {"x": 1}});
        let without = json!({"metadata": {"name": "a"}, "spec": {}});
        assert_ne!(hash(with.clone()), hash(without));
        assert_eq!(hash(with.clone()), hash(with));
    }
}
