//! Does single steps. Steps that delete an object identify it by its UID.

use std::fmt::Debug;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PropagationPolicy};
use kube::{Resource, ResourceExt};
use raftduck_wire::admin::{Code, Order};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::apply::delete_by_uid;
use crate::build::labels::{ARGO_CD, BOOTSTRAPPED, KEEP, RETIRED, of_workers};
use crate::dataplane::DataPlane;
use crate::decide::Step;
use crate::kubernetes::{FIELD_MANAGER, Kubernetes, ignore_gone_or_changed};
use crate::names::ClaimName;
use crate::observe;
use crate::observe::read::read_pod;
use crate::reconcile::StepError;

mod backups;

impl Kubernetes<'_> {
    pub(crate) async fn act(&self, plane: &DataPlane, step: &Step) -> Result<(), StepError> {
        let name = &self.cluster.name;
        match step {
            Step::Bootstrap { through, request } => {
                plane.bootstrap(*through, request).await?;
                self.mark_bootstrapped().await?;
            }
            Step::MarkBootstrapped => self.mark_bootstrapped().await?,
            Step::Drain(store) => plane.order(&Order::Drain(*store)).await?,
            Step::Undrain(store) => plane.order(&Order::Keep(*store)).await?,
            Step::RetireEmptied(store) | Step::RetireLost(store) => plane.order(&Order::Retire(*store)).await?,
            Step::Locate(store, location) => plane.order(&Order::Locate(*store, location.clone())).await?,
            Step::Restart { ordinal, pod, store, serving, only_copy } => {
                if let Err(error) = plane.order(&Order::PermitRestart(*store)).await {
                    // Without a quorum, clients are not served anyway, and the quorum may need this pod.
                    let goes = match error.code() {
                        // Stores also return this code if there is no quorum even with this store.
                        Some(Code::QuorumNeeded) => *only_copy || (!serving && plane.has_no_quorum().await),
                        Some(Code::NoQuorum) => !serving,
                        _ => !serving && error.may_ask_another_store(),
                    };
                    if !goes {
                        return Err(error.into());
                    }
                }
                if *serving && let Some(other) = self.other_ending_worker(*ordinal).await? {
                    return Err(StepError::OtherWorkerEnding(other));
                }
                self.delete_pod(*ordinal, pod).await?;
            }
            Step::DeletePod { ordinal, pod } => self.delete_pod(*ordinal, pod).await?,
            Step::EndRestart(store) => plane.order(&Order::EndRestart(*store)).await?,
            Step::Resize(request) => plane.order(&Order::Resize(*request)).await?,
            Step::Finalise(level) => plane.order(&Order::Finalise(*level)).await?,
            Step::Grow(claim, size) => {
                let size = size.to_quantity();
                let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
                self.merge_patch::<PersistentVolumeClaim>(&claim.to_string(), &patch).await?;
            }
            Step::RecreateStatefulSet { uid } => {
                let orphan = DeleteParams {
                    propagation_policy: Some(PropagationPolicy::Orphan),
                    ..delete_by_uid(Some(uid.clone()))
                };
                ignore_gone_or_changed(self.api::<StatefulSet>().delete(&name.workers(), &orphan).await)?;
            }
            Step::SetRetired { claim, retired } => {
                let mark = if *retired { json!("true") } else { Value::Null };
                let patch = json!({"metadata": {"annotations": {RETIRED: mark}}});
                self.merge_patch::<PersistentVolumeClaim>(&claim.to_string(), &patch).await?;
            }
            Step::Protect(claim) => {
                let patch = json!({"metadata": {"annotations": {ARGO_CD: KEEP}}});
                self.merge_patch::<PersistentVolumeClaim>(&claim.to_string(), &patch).await?;
            }
            Step::SetOwned { claim, owned } => {
                let patch = self.owner_patch(*owned).await?;
                self.merge_patch::<PersistentVolumeClaim>(&claim.to_string(), &patch).await?;
            }
            Step::SetIdentityOwned(owned) => {
                let patch = self.owner_patch(*owned).await?;
                self.merge_patch::<ConfigMap>(&name.identity(), &patch).await?;
            }
            Step::DeleteClaim { claim, uid } => self.delete_claim(claim, uid).await?,
            Step::ReplaceLostClaim { claim, uid, store } => {
                // Same as for a restart: one at a time, and only while every group keeps an up-to-date quorum.
                plane.order(&Order::PermitRestart(*store)).await?;
                self.delete_claim(claim, uid).await?;
            }
        }
        Ok(())
    }

    async fn delete_claim(&self, claim: &ClaimName, uid: &str) -> kube::Result<()> {
        let claims = self.api::<PersistentVolumeClaim>();
        ignore_gone_or_changed(claims.delete(&claim.to_string(), &delete_by_uid(Some(uid.to_owned()))).await)
    }

    async fn mark_bootstrapped(&self) -> kube::Result<()> {
        let patch = json!({"metadata": {"annotations": {BOOTSTRAPPED: "true"}}});
        self.merge_patch::<ConfigMap>(&self.cluster.name.identity(), &patch).await
    }

    /// Another worker whose pod is terminating. Its store may still have answered when the permit was granted.
    async fn other_ending_worker(&self, ordinal: u8) -> kube::Result<Option<u8>> {
        let name = &self.cluster.name;
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&of_workers(name))).await?;
        // A pod on a lost node remains in this state, but is not ready.
        let ending =
            pods.items.iter().filter(|pod| matches!(read_pod(pod), observe::Pod { deleting: true, ready: true, .. }));
        Ok(ending.filter_map(|pod| name.ordinal(&pod.name_any())).find(|other| *other != ordinal))
    }

    async fn delete_pod(&self, ordinal: u8, uid: &str) -> kube::Result<()> {
        let pod = self.cluster.name.worker(ordinal);
        ignore_gone_or_changed(self.api::<Pod>().delete(&pod, &delete_by_uid(Some(uid.to_owned()))).await)
    }

    async fn owner_patch(&self, owned: bool) -> Result<Value, StepError> {
        if owned && !self.may_own().await? {
            return Err(StepError::ResourceDeleted);
        }
        // This must not become the controller, which is the claim's StatefulSet, if any.
        let owner = OwnerReference { controller: None, block_owner_deletion: None, ..self.owner.clone() };
        Ok(json!({"metadata": {"ownerReferences": if owned { json!([owner]) } else { json!([]) }}}))
    }

    async fn merge_patch<K>(&self, name: &str, patch: &Value) -> kube::Result<()>
    where
        K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.api::<K>().patch(name, &parameters, &Patch::Merge(patch)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use axum::response::{IntoResponse, Response};
    use axum::routing::{get, post};
    use axum::{Json, Router};
    use http::Request;
    use kube::Client;
    use kube::client::Body;
    use raftduck_model::StoreId;
    use raftduck_model::meta::Meta;
    use raftduck_wire::admin::path;
    use tower::service_fn;
    use uuid::Uuid;

    use super::*;
    use crate::dataplane::tests::serving;
    use crate::observe::read::tests::answer;
    use crate::validate::tests::read;

    fn refuses(code: Code) -> Response {
        (code.status(), Json(code.problem(""))).into_response()
    }

    /// Whether the pod of an unready worker is deleted although the stores say that a group needs it.
    async fn ends(has_quorum: bool) -> bool {
        let committed = move || async move {
            if has_quorum { Json(Meta::default()).into_response() } else { refuses(Code::NoQuorum) }
        };
        let router = Router::new()
            .route(path::RESTART_PERMIT, post(|| async { refuses(Code::QuorumNeeded) }))
            .route(path::COMMITTED, get(committed));
        let mut plane = serving(router).await;
        plane.set_members(vec![Ipv4Addr::LOCALHOST.into()]);

        let deleted = service_fn(|_: Request<Body>| async {
            let pod = Body::from(b"{}".to_vec());
            Ok::<_, std::io::Error>(http::Response::new(pod))
        });
        let (client, cluster) = (Client::new(deleted, "team"), read(json!({})).unwrap());
        let kubernetes = Kubernetes { client: &client, cluster: &cluster, owner: &OwnerReference::default() };
        let (pod, store) = ("uid".to_owned(), StoreId(Uuid::nil()));
        let step = Step::Restart { ordinal: 0, pod, store, serving: false, only_copy: false };
        kubernetes.act(&plane, &step).await.is_ok()
    }

    #[tokio::test]
    async fn an_unready_worker_that_a_group_needs_is_restarted_only_where_there_is_no_quorum_anyway() {
        assert!(ends(false).await && !ends(true).await);
    }

    #[tokio::test]
    async fn a_volume_does_not_go_with_a_resource_that_is_gone_already() {
        let service = service_fn(|request: Request<Body>| async move {
            let is_claim = request.uri().path().contains("/persistentvolumeclaims/");
            answer(is_claim.then(|| json!({"metadata": {}})))
        });
        let (client, cluster) = (Client::new(service, "team"), read(json!({})).unwrap());
        let kubernetes = Kubernetes { client: &client, cluster: &cluster, owner: &OwnerReference::default() };
        let plane = serving(Router::new()).await;
        let own = |owned| Step::SetOwned { claim: cluster.name.claim(0), owned };
        assert!(kubernetes.act(&plane, &own(false)).await.is_ok());
        assert!(matches!(kubernetes.act(&plane, &own(true)).await, Err(StepError::ResourceDeleted)));
    }
}
