//! A simulation of Kubernetes and of a cluster's stores, as the operator sees them. Its assertions fail if the operator
//! does something that must never happen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use futures::FutureExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use raftduck_model::meta::Meta;
use raftduck_operator::names::Namespace;
use raftduck_operator::observe::{Claim, Observed, Pod, RecordedIdentity, StatefulSet, StoresView};
use raftduck_operator::quantity::Bytes;
use raftduck_operator::reconcile::{ORDER_TIME_LIMIT, ReconcileRequest, Reconciled, reconcile};
use raftduck_operator::state::ReconcileState;
use raftduck_operator::status::{Refused, Report, status};
use raftduck_operator::validate::Cluster;
use raftduck_operator_api::{AnalyticsCluster, AnalyticsClusterSpec, AnalyticsClusterStatus};
use serde_json::{Value, json};

use crate::effects::SimulatedEffects;
use crate::gateways::Gateways;
use crate::stores::Stores;

pub(crate) const RESOURCE: &str = "7d5f8f3c-0000-4000-8000-000000000001";

/// The smallest cluster, which has three workers, with `change` merged into its spec.
pub(crate) fn cluster(change: Value) -> Cluster {
    let mut spec = json!({"image": "raftduck:1", "workers": {"storage": {"size": "10Gi"}}});
    json_patch::merge(&mut spec, &change);
    let spec: AnalyticsClusterSpec = serde_json::from_value(spec).unwrap();
    let mut resource = AnalyticsCluster::new("flights", spec);
    resource.metadata.namespace = Some("team".into());
    Cluster::read(&resource).unwrap()
}

/// Whether a condition is true, its reason and its message.
pub(crate) fn condition(status: &AnalyticsClusterStatus, kind: &str) -> (bool, String, String) {
    let found = status.conditions.iter().find(|one| one.type_ == kind).unwrap();
    (found.status == "True", found.reason.clone(), found.message.clone())
}

pub(crate) fn sized(workers: u8) -> Cluster {
    cluster(json!({"workers": {"replicas": workers}, "partitions": 6}))
}

/// The instant at which the time of all simulations starts.
static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The simulated Kubernetes objects and stores of one cluster.
#[derive(Default)]
pub(crate) struct World {
    pub stores: Stores,
    pub gateways: Gateways,
    /// The outdated cluster state that stores report. None if they know the newest.
    pub stale_meta: Option<Meta>,
    /// Workers that only the operator cannot reach.
    pub unreachable: BTreeSet<u8>,
    /// Whether a single order to the stores takes as long as a reconcile may spend on all of them.
    pub is_slow: bool,
    pub identity: Option<RecordedIdentity>,
    /// Objects that Kubernetes will delete with an earlier resource of the same name.
    pub pending_deletion: Vec<String>,
    /// The credential in its Secret.
    pub secret: Option<String>,
    /// The clients' tokens in their Secret.
    pub tokens: Option<String>,
    /// The tokens that the running gateway has read.
    pub gateway_tokens: Option<String>,
    /// The credential that each running pod's process has read.
    pub known_credentials: BTreeMap<u8, String>,
    pub claims: BTreeMap<u8, Claim>,
    pub pods: BTreeMap<u8, Pod>,
    pub set: Option<StatefulSet>,
    /// The storage class in the StatefulSet's template for claims.
    pub class: Option<String>,
    /// The volume size in that template.
    pub size: Option<Bytes>,
    /// The error for every new StatefulSet.
    pub invalid: Option<&'static str>,
    /// The message of a policy that refuses new StatefulSets, but not existing ones.
    pub denied: Option<&'static str>,
    /// The kind of objects whose admission webhook does not answer.
    pub webhook_fails_for: Option<&'static str>,
    /// Whether volumes can be enlarged.
    pub grows: bool,
    /// The kind of objects whose quota is used up.
    pub quota_reached_for: Option<&'static str>,
    /// The kind of objects that a policy protects from deletion.
    pub undeletable: Option<&'static str>,
    made: u32,
    /// The operator ends after this many further changes, in the middle of its work.
    pub ends_after: Option<usize>,
    /// Steps that were attempted.
    pub tried: Vec<String>,
    /// Steps that were done.
    pub done: Vec<String>,
    /// What the running operator remembers.
    pub operator_state: ReconcileState,
    /// The simulation's current time, since it started.
    pub now: Duration,
    /// The result of the last reconcile.
    pub report: Option<Report>,
    pub refused: Option<Refused>,
}

pub struct OperatorEnded;

impl World {
    pub(crate) fn new() -> Self {
        Self { stores: Stores::new(), grows: true, ..Self::default() }
    }

    /// Creates a cluster, and runs the simulation until it is as specified. Returns both.
    pub(crate) fn settled(cluster: Cluster) -> (Self, Cluster) {
        let mut world = Self::new();
        world.settle(&cluster);
        (world, cluster)
    }

    pub(crate) fn wall_time(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH + self.now
    }

    pub(crate) fn uid(&mut self) -> String {
        self.made += 1;
        format!("uid-{}", self.made)
    }

    /// Counts a change. Fails if the operator ends instead of making it.
    pub(crate) fn change(&mut self) -> Result<(), OperatorEnded> {
        if let Some(left) = &mut self.ends_after {
            *left = left.checked_sub(1).ok_or(OperatorEnded)?;
        }
        Ok(())
    }

    /// The current state, including what the stores report to a client with the credential in the Secret.
    pub(crate) fn observed(&self) -> Observed {
        Observed { stores: self.view(self.secret.as_deref().unwrap_or_default()), ..self.objects() }
    }

    pub(crate) fn objects(&self) -> Observed {
        Observed {
            identity: self.identity.clone(),
            pending_deletion: self.pending_deletion.clone(),
            claims: self.claims.clone(),
            pods: self.pods.clone(),
            stateful_set: self.set.clone(),
            control: self.gateways.status(self.stores.meta.cluster.is_some()),
            lacks_tls: false,
            gateway_with_tokens: self.gateway_tokens.as_ref().map(|_| "flights-control-a".to_owned()),
            stores: StoresView::default(),
        }
    }

    pub(crate) fn view(&self, credential: &str) -> StoresView {
        let identity = |(ordinal, pod): (&u8, &Pod)| {
            let heard = !self.unreachable.contains(ordinal)
                && self.known_credentials.get(ordinal).is_some_and(|one| one == credential);
            pod.ip.filter(|_| heard).and_then(|_| self.stores.identity(*ordinal))
        };
        let identities: BTreeMap<u8, _> = self.pods.iter().filter_map(|pod| Some((*pod.0, identity(pod)?))).collect();
        let knows = identities.values().any(|identity| identity.cluster.is_some());
        let meta = self.stale_meta.as_ref().unwrap_or(&self.stores.meta);
        StoresView {
            identities,
            foreign_volumes: BTreeMap::new(),
            meta: (knows && meta.cluster.is_some()).then(|| meta.clone()),
        }
    }

    /// Runs one reconcile, in the order of the real operator.
    pub(crate) fn reconcile(&mut self, cluster: &Cluster) -> Result<(), OperatorEnded> {
        let owner = OwnerReference { uid: RESOURCE.into(), ..OwnerReference::default() };
        let operator_namespace = &Namespace::new("operators").unwrap();
        let (now, order_time_limit) = (*BEGIN + self.now, if self.is_slow { Duration::ZERO } else { ORDER_TIME_LIMIT });
        let wall_time = self.wall_time();
        let request = ReconcileRequest {
            cluster,
            owner: &owner,
            template: 1,
            operator_namespace,
            now,
            wall_time,
            order_time_limit,
        };
        let mut operator_state = std::mem::take(&mut self.operator_state);
        let done =
            reconcile(&request, &mut operator_state, &mut SimulatedEffects { world: self, cluster }).now_or_never();
        (self.report, self.refused) = (None, None);
        match done.unwrap() {
            Ok(Reconciled::Done(report)) => self.report = Some(*report),
            Ok(Reconciled::Refused(refused)) => self.refused = Some(refused),
            // What the operator remembered is lost with its process.
            Err(_) => return Err(OperatorEnded),
        }
        self.operator_state = operator_state;
        Ok(())
    }

    /// How many steps were done whose description starts with these words.
    pub(crate) fn times(&self, words: &str) -> usize {
        self.done.iter().filter(|step| step.starts_with(words)).count()
    }

    #[track_caller]
    pub(crate) fn reconcile_times(&mut self, cluster: &Cluster, times: usize) {
        for _ in 0..times {
            assert!(self.reconcile(cluster).is_ok());
            self.advance(cluster);
        }
    }

    /// The status that results from the last reconcile.
    pub(crate) fn published(&self) -> AnalyticsClusterStatus {
        status(self.report.as_ref().unwrap(), Some(1), None)
    }

    /// Asserts that the status reports a problem with this reason first, and all of these words in the message.
    #[track_caller]
    pub(crate) fn assert_degraded(&self, reason: &str, words: &[&str]) {
        let (holds, found, message) = condition(&self.published(), "Degraded");
        let is_said = holds && found == reason && words.iter().all(|part| message.contains(part));
        assert!(is_said, "{reason}, {words:?}: {found}: {message}");
    }

    /// Deletes the resource, with its pods and its StatefulSet.
    pub(crate) fn delete(&mut self) {
        let pods: Vec<u8> = self.pods.keys().copied().collect();
        pods.into_iter().for_each(|ordinal| self.end_pod(ordinal));
        (self.set, self.gateway_tokens) = (None, None);
    }

    pub(crate) fn end_pod(&mut self, ordinal: u8) {
        self.pods.remove(&ordinal);
        self.known_credentials.remove(&ordinal);
        self.stores.stop(ordinal);
    }

    pub(crate) fn lose_volume(&mut self, ordinal: u8) {
        self.end_pod(ordinal);
        self.stores.lose(ordinal);
    }

    /// Deletes the node that a worker's volume is bound to.
    pub(crate) fn lose_node(&mut self, ordinal: u8) {
        self.end_pod(ordinal);
        self.claims.get_mut(&ordinal).unwrap().lost_node = Some(format!("node{ordinal}"));
    }

    /// Returns all deleted nodes. Their unschedulable pods are created again.
    pub(crate) fn restore_nodes(&mut self) {
        for (ordinal, claim) in &mut self.claims {
            if claim.lost_node.take().is_some() {
                self.pods.remove(ordinal);
            }
        }
    }

    /// Lets time pass for Kubernetes and the stores.
    pub(crate) fn advance(&mut self, cluster: &Cluster) {
        self.now += Duration::from_secs(2);
        // A gateway keeps what it has read if the Secret is deleted.
        self.gateway_tokens = self.tokens.clone().or(self.gateway_tokens.take());
        let wanted = self.set.as_ref().map_or(u8::MAX, |set| set.replicas);
        let gone: Vec<u8> = self.pods.keys().copied().filter(|ordinal| *ordinal >= wanted).collect();
        for ordinal in gone {
            let held = self.stores.store_on(ordinal).map_or(0, |store| self.stores.replica_count(store));
            assert!(
                held == 0 || wanted == 0,
                "worker {ordinal} was removed while it had {held} copies: {:?}",
                self.done
            );
            self.end_pod(ordinal);
        }
        // A deleted claim is removed once no pod uses it.
        let free = self.claims.iter().filter(|(ordinal, claim)| claim.deleting && !self.pods.contains_key(*ordinal));
        for ordinal in free.map(|(ordinal, _)| *ordinal).collect::<Vec<_>>() {
            self.claims.remove(&ordinal);
            self.stores.lose(ordinal);
        }
        for ordinal in 0..self.set.as_ref().map_or(0, |set| set.replicas) {
            self.make_pod(ordinal);
        }
        for (ordinal, pod) in &mut self.pods {
            // A pod does not start without a node, or without the Secret that it mounts.
            let (Some(_), Some(secret)) = (&pod.node, &self.secret) else { continue };
            self.known_credentials.entry(*ordinal).or_insert_with(|| secret.clone());
            match pod.ip {
                Some(_) => self.stores.join(*ordinal, &cluster.worker_address(*ordinal)),
                None => self.stores.start(*ordinal),
            }
            pod.ip = Some([127, 0, 0, *ordinal].into());
            pod.ready = self.stores.identity(*ordinal).is_some_and(|identity| identity.cluster.is_some());
        }
        let texts: BTreeSet<&String> = self.known_credentials.values().collect();
        assert!(texts.len() <= 1, "workers have different credentials: {:?}", self.done);
        self.stores.work(2);
        self.gateways.work(self.wall_time());
    }

    fn make_pod(&mut self, ordinal: u8) {
        let set = self.set.clone().unwrap();
        if !self.claims.contains_key(&ordinal) {
            let cluster = self.identity.as_ref().map(|identity| identity.cluster);
            let claim = Claim { uid: self.uid(), cluster, requested: self.size, ..Claim::default() };
            self.claims.insert(ordinal, claim);
            self.stores.lose(ordinal);
        }
        if !self.pods.contains_key(&ordinal) {
            let node = self.claims[&ordinal].lost_node.is_none().then(|| "n".to_owned());
            let pod = Pod { uid: self.uid(), revision: set.revision, node, ..Pod::default() };
            self.pods.insert(ordinal, pod);
        }
    }

    /// Reconciles once, lets another operator take over if this one ends, and lets time pass.
    pub(crate) fn reconcile_and_advance(&mut self, cluster: &Cluster) {
        if self.reconcile(cluster).is_err() {
            self.ends_after = None;
        }
        self.advance(cluster);
    }

    pub(crate) fn settle(&mut self, cluster: &Cluster) {
        for _ in 0..400 {
            self.reconcile_and_advance(cluster);
            if self.is_settled(cluster) {
                return;
            }
        }
        panic!("the cluster did not settle: {:?}", self.done);
    }

    /// Runs until the cluster is as specified, and checks that all copies exist.
    #[track_caller]
    pub(crate) fn settle_and_check(&mut self, cluster: &Cluster) {
        self.settle(cluster);
        self.assert_replicated(cluster);
    }

    /// Whether the last reconcile had nothing to do, and nothing has changed since.
    fn is_settled(&self, cluster: &Cluster) -> bool {
        let Some(Report { decision, outcome, observed, .. }) = &self.report else { return false };
        let wanted = cluster.workers.replicas;
        let size = self.set.as_ref().is_some_and(|set| set.replicas == wanted);
        let meta = &self.stores.meta;
        let moving = meta.groups().any(|group| {
            let (voters, change) = meta.group(group).unwrap();
            change.is_some() || voters.iter().any(|voter| !meta.stores.contains_key(&voter.store))
        });
        outcome.changed.is_empty()
            && outcome.undone.is_empty()
            && decision.waits.is_empty()
            && decision.manual_actions.is_empty()
            && observed.pods.len() == usize::from(wanted)
            && observed.pods.values().all(|pod| pod.ready)
            && size
            && !moving
            && self.pods.len() == usize::from(wanted)
            && self.pods.values().all(|pod| pod.ready)
    }

    /// Asserts that every partition has all its copies, on workers that will remain.
    #[track_caller]
    pub(crate) fn assert_replicated(&self, cluster: &Cluster) {
        let meta = &self.stores.meta;
        assert_eq!(meta.stores.len(), usize::from(cluster.workers.replicas), "{:?}", self.done);
        let there: BTreeSet<_> =
            (0..cluster.workers.replicas).filter_map(|ordinal| self.stores.store_on(ordinal)).collect();
        for partition in &meta.partitions {
            assert_eq!(partition.replicas.len(), usize::from(cluster.replication_factor));
            assert!(partition.replicas.iter().all(|replica| there.contains(&replica.store)));
        }
        assert!(meta.draining.is_empty() && meta.restart.is_none());
    }
}
