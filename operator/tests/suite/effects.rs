//! The operator's effects on the simulated cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::apps::v1::StatefulSet as KubeStatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::core::{ApiResource, Status};
use raftduck_model::ClusterId;
use raftduck_model::meta::{Meta, MetaCommand, MetaError};
use raftduck_operator::apply::{Applied, Expected};
use raftduck_operator::backup::{BackupError, BackupStep, GatewayView};
use raftduck_operator::decide::Step;
use raftduck_operator::observe::{Observed, Pod, RecordedIdentity, StatefulSet, StoresView};
use raftduck_operator::reconcile::{Effects, StepError};
use raftduck_operator::validate::Cluster;
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::admin::{AdminError, Code};
use serde_json::{Value, json};

use crate::world::{OperatorEnded, RESOURCE, World};

/// Lets an operator read and change the simulation.
pub(crate) struct SimulatedEffects<'a> {
    pub world: &'a mut World,
    pub cluster: &'a Cluster,
}

impl From<OperatorEnded> for kube::Error {
    fn from(_: OperatorEnded) -> Self {
        Self::Service("the operator's process has ended".into())
    }
}

impl From<OperatorEnded> for StepError {
    fn from(ended: OperatorEnded) -> Self {
        Self::Kubernetes(ended.into())
    }
}

fn refusal(code: u16, message: &str) -> kube::Error {
    kube::Error::Api(Box::new(Status { code, message: message.to_owned(), ..Status::default() }))
}

/// The API server's response to an invalid object, which lists everything that is wrong with it.
fn invalid(causes: &[&str]) -> kube::Error {
    let each: Vec<Value> = causes.iter().map(|cause| json!({ "message": cause })).collect();
    let status = json!({"code": 422, "message": causes.join(", "), "details": {"causes": each}});
    kube::Error::Api(serde_json::from_value(status).unwrap())
}

fn refuses(code: Code) -> StepError {
    StepError::Stores(code.into())
}

impl Effects for SimulatedEffects<'_> {
    async fn objects(&mut self) -> kube::Result<Observed> {
        Ok(self.world.objects())
    }

    async fn credential(&mut self) -> kube::Result<Option<String>> {
        Ok(self.world.secret.clone())
    }

    async fn stores(&mut self, credential: &str, _: &BTreeMap<u8, Pod>, _: ClusterId) -> StoresView {
        self.world.view(credential)
    }

    async fn committed(&mut self) -> Result<Meta, AdminError> {
        if !self.world.stores.has_quorum() {
            return Err(Code::NoQuorum.into());
        }
        Ok(self.world.stores.meta.clone())
    }

    async fn find(&mut self, _: &ApiResource, name: &str) -> kube::Result<Option<Applied>> {
        if name != "flights-tokens" {
            return Ok(self.world.gateways.passwords.get(name).map(|_| Applied::Foreign));
        }
        Ok(self.world.tokens.as_ref().map(|_| Applied::Unchanged))
    }

    async fn create(&mut self, kind: &ApiResource, object: Value) -> kube::Result<Applied> {
        let world = &mut self.world;
        if world.quota_reached_for.is_some_and(|none| kind.kind == none) {
            return Err(refusal(403, "exceeded quota"));
        }
        if let Ok(Some(k8s_openapi::ByteString(password))) = serde_json::from_value(object["data"]["password"].clone())
        {
            world
                .gateways
                .passwords
                .insert(object["metadata"]["name"].as_str().unwrap().into(), String::from_utf8(password).unwrap());
        }
        if kind.kind == "ConfigMap" && world.identity.is_none() {
            world.change()?;
            let map: ConfigMap = serde_json::from_value(object).unwrap();
            let annotations = map.metadata.annotations.unwrap();
            world.identity = Some(RecordedIdentity {
                cluster: map.data.unwrap()["cluster-uuid"].parse().unwrap(),
                resource: Some(RESOURCE.into()),
                adopted: annotations["raftduck.io/adopted"] == "true",
                default_resources: annotations["raftduck.io/default-resources"] == "true",
                bootstrapped: false,
                is_restoring: annotations.contains_key("raftduck.io/restoring"),
                restored: None,
                owned: false,
            });
            return Ok(Applied::Written);
        }
        if kind.kind == "Secret" && object["metadata"]["name"] == "flights-credential" && world.secret.is_none() {
            world.change()?;
            let secret: Secret = serde_json::from_value(object).unwrap();
            world.secret = Some(String::from_utf8(secret.data.unwrap()["credential"].0.clone()).unwrap());
            return Ok(Applied::Written);
        }
        if kind.kind == "Secret" && object["metadata"]["name"] == "flights-tokens" {
            world.tokens = Some(object["data"]["tokens"].to_string());
            return Ok(Applied::Written);
        }
        Ok(Applied::Unchanged)
    }

    async fn apply(&mut self, kind: &ApiResource, object: Value, expected: Expected) -> kube::Result<Applied> {
        if kind.kind == "PodMonitor" {
            if object["metadata"]["labels"].as_object().unwrap().values().any(|label| label == "no label") {
                return Err(refusal(422, "metadata.labels: Invalid value"));
            }
            // The response of a Kubernetes cluster without Prometheus Operator, like most.
            return Err(refusal(404, "404 page not found"));
        }
        if self.world.webhook_fails_for.is_some_and(|unadmitted| kind.kind == unadmitted) {
            return Err(refusal(500, "failed calling webhook"));
        }
        if kind.kind != "StatefulSet" {
            return Ok(self.world.gateways.apply(object, expected));
        }
        let world = &mut self.world;
        let built: KubeStatefulSet = serde_json::from_value(object).unwrap();
        let spec = built.spec.unwrap();
        let claim = spec.volume_claim_templates.unwrap().remove(0).spec.unwrap();
        let size = claim.resources.unwrap().requests.unwrap()["storage"].0.parse().ok();
        let class = claim.storage_class_name;
        let replicas = spec.replicas.unwrap() as u8;
        let generation = world.set.as_ref().and_then(|set| set.generation);
        if expected != Expected::Generation(generation) {
            return Ok(Applied::Conflict);
        }
        if let (None, Some(why)) = (&world.set, world.denied) {
            return Err(refusal(403, why));
        }
        let mut causes = Vec::from_iter(world.invalid);
        if world.set.is_some() && world.class != class {
            causes.push("updates to statefulset spec for fields other than 'replicas' are forbidden");
        }
        // The message of newer releases of Kubernetes.
        if world.set.is_some() && world.size != size {
            causes.push("field is immutable");
        }
        if !causes.is_empty() {
            return Err(invalid(&causes));
        }
        if world.set.as_ref().is_some_and(|set| set.replicas == replicas) {
            return Ok(Applied::Unchanged);
        }
        world.change()?;
        (world.class, world.size) = (class, size);
        let (uid, revision) = (world.uid(), Some("1".to_owned()));
        let new = StatefulSet { uid, revision, ..StatefulSet::default() };
        let set = world.set.get_or_insert(new);
        (set.replicas, set.generation) = (replicas, Some(generation.unwrap_or_default() + 1));
        Ok(Applied::Written)
    }

    async fn dry_run(&mut self, _: &ApiResource, _: Value) -> kube::Result<()> {
        self.world.denied.map_or(Ok(()), |why| Err(refusal(403, why)))
    }

    async fn remove(&mut self, kind: &ApiResource, _: &str) -> kube::Result<Applied> {
        if self.world.undeletable.is_some_and(|kept| kind.kind == kept) {
            return Err(refusal(403, "a policy keeps it"));
        }
        Ok(Applied::Unchanged)
    }

    async fn backups(&mut self) -> kube::Result<Vec<AnalyticsBackup>> {
        let gateways = &self.world.gateways;
        if gateways.lacks_definition { Err(refusal(404, "404 page not found")) } else { Ok(gateways.backups.clone()) }
    }

    async fn gateway(&mut self, _: IpAddr) -> Result<GatewayView, String> {
        let gateways = &self.world.gateways;
        if gateways.is_silent { Err("no reply".to_owned()) } else { Ok(gateways.view.clone()) }
    }

    async fn password(&mut self, secret: &str) -> Result<String, String> {
        Ok(self.world.gateways.passwords[secret].clone())
    }

    async fn sql(&mut self, _: IpAddr, sql: &str) -> Result<Value, String> {
        let gateways = &mut self.world.gateways;
        gateways.statements.extend((!sql.starts_with("SELECT")).then(|| sql.to_owned()));
        if sql == "DROP ROLE landlord" {
            Err("it owns a table".to_owned())
        } else {
            Ok(json!({"rows": gateways.roles}))
        }
    }

    async fn act_on_backups(&mut self, step: &BackupStep) -> Result<(), BackupError> {
        self.world.change().map_err(kube::Error::from)?;
        self.world.gateways.act(step, self.world.identity.as_mut().unwrap())?;
        self.world.done.push(step.to_string());
        Ok(())
    }

    async fn act(&mut self, step: &Step) -> Result<(), StepError> {
        self.world.change()?;
        self.world.tried.push(step.to_string());
        self.step(step)?;
        self.world.done.push(step.to_string());
        Ok(())
    }
}

impl SimulatedEffects<'_> {
    fn step(&mut self, step: &Step) -> Result<(), StepError> {
        let cluster = self.cluster;
        let world = &mut self.world;
        let ordinal_of = |name: &dyn std::fmt::Display| {
            name.to_string().strip_prefix("data-").and_then(|pod| cluster.name.ordinal(pod)).unwrap()
        };
        match step {
            Step::Bootstrap { request, .. } => {
                world.stores.bootstrap(request, |address| cluster.ordinal_at(address).unwrap());
                world.change()?;
                world.identity.as_mut().unwrap().bootstrapped = true;
            }
            Step::MarkBootstrapped => world.identity.as_mut().unwrap().bootstrapped = true,
            Step::Drain(store) => self.tell(MetaCommand::DrainStore { store: *store, draining: true })?,
            Step::Undrain(store) => self.tell(MetaCommand::DrainStore { store: *store, draining: false })?,
            Step::RetireEmptied(store) => {
                assert_eq!(world.stores.replica_count(*store), 0, "retired a store that has copies");
                self.tell(MetaCommand::RetireStore { store: *store })?;
            }
            Step::RetireLost(store) => {
                assert!(
                    !world.stores.is_needed(*store),
                    "retired a store that a group needs for its quorum: {:?}",
                    world.done
                );
                self.tell(MetaCommand::RetireStore { store: *store })?;
            }
            Step::Locate(store, location) => {
                self.tell(MetaCommand::LocateStore { store: *store, location: location.clone() })?;
            }
            Step::Restart { ordinal, store, serving, only_copy, .. } => {
                assert_eq!(world.stores.store_on(*ordinal), Some(*store));
                if world.stores.has_quorum_without(*store) {
                    self.tell(MetaCommand::PermitRestart { store: *store, now: 0, until: 10 })?;
                } else if !only_copy && (*serving || world.stores.has_quorum()) {
                    return Err(refuses(Code::QuorumNeeded));
                }
                self.world.change()?;
                self.world.end_pod(*ordinal);
            }
            Step::DeletePod { ordinal, .. } => {
                assert!(!world.pods[ordinal].ready || world.stores.meta.cluster.is_none(), "deleted a pod that serves");
                world.end_pod(*ordinal);
            }
            Step::EndRestart(store) => self.tell(MetaCommand::EndRestart { store: *store })?,
            Step::Finalise(level) => self.tell(MetaCommand::RaiseLevel { to: *level, at: None })?,
            Step::Resize(to) => {
                self.tell(MetaCommand::Resize { partitions: to.partitions, replication: to.replication })?
            }
            Step::Grow(claim, size) => {
                if !world.grows {
                    return Err(refusal(403, "the storageclass that provisions the pvc must support resize").into());
                }
                world.claims.get_mut(&ordinal_of(claim)).unwrap().requested = Some(*size);
            }
            Step::RecreateStatefulSet { .. } => world.set = None,
            Step::SetRetired { claim, retired } => world.claims.get_mut(&ordinal_of(claim)).unwrap().retired = *retired,
            Step::SetOwned { claim, owned } => world.claims.get_mut(&ordinal_of(claim)).unwrap().owned = *owned,
            Step::Protect(claim) => world.claims.get_mut(&ordinal_of(claim)).unwrap().protected = true,
            Step::SetIdentityOwned(owned) => world.identity.as_mut().unwrap().owned = *owned,
            Step::DeleteClaim { claim, .. } => {
                let ordinal = ordinal_of(claim);
                assert!(
                    !world.pods.get(&ordinal).is_some_and(|pod| pod.ready),
                    "deleted the volume of a pod that serves"
                );
                let held = world.stores.store_on(ordinal).map_or(0, |store| world.stores.replica_count(store));
                assert_eq!(held, 0, "deleted a volume that has copies: {:?}", world.done);
                world.claims.get_mut(&ordinal).unwrap().deleting = true;
            }
            Step::ReplaceLostClaim { claim, store, .. } => {
                let ordinal = ordinal_of(claim);
                // By now, the volume may have a new store that was not registered yet.
                let needed =
                    world.stores.store_on(ordinal).into_iter().chain([*store]).any(|one| world.stores.is_needed(one));
                assert!(!needed, "replaced a volume that a group needs for its quorum: {:?}", world.done);
                if !world.stores.has_quorum_without(*store) {
                    return Err(refuses(Code::QuorumNeeded));
                }
                self.tell(MetaCommand::PermitRestart { store: *store, now: 0, until: 10 })?;
                self.world.change()?;
                self.world.claims.get_mut(&ordinal).unwrap().deleting = true;
            }
        }
        Ok(())
    }

    fn tell(&mut self, command: MetaCommand) -> Result<(), StepError> {
        match self.world.stores.command(command) {
            Some(Ok(_)) => Ok(()),
            Some(Err(MetaError::TooFewStores { .. })) => Err(refuses(Code::TooFewStores)),
            Some(Err(MetaError::RestartTaken { .. })) => Err(refuses(Code::RestartTaken)),
            // The operator acted on outdated state.
            Some(Err(MetaError::NoSuchStore { .. })) => Err(refuses(Code::NoSuchStore)),
            Some(Err(error)) => panic!("{error}"),
            None => Err(refuses(Code::NoQuorum)),
        }
    }
}
