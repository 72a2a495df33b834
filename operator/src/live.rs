//! The effects of a reconcile on Kubernetes and on the cluster's stores.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::core::ApiResource;
use kube::runtime::events::EventType;
use raftduck_model::ClusterId;
use raftduck_model::meta::Meta;
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::admin::AdminError;
use raftduck_wire::client::Client;
use raftduck_wire::credential::Credential;
use raftduck_wire::http::SqlRequest;
use raftduck_wire::tls::{ClusterTls, FILES};
use serde_json::Value;

use crate::apply::{Applied, Expected};
use crate::backup::{BackupError, BackupStep, GatewayView};
use crate::context::Context;
use crate::dataplane::{DataPlane, http};
use crate::decide::Step;
use crate::gateway;
use crate::kubernetes::Kubernetes;
use crate::observe::read::stores;
use crate::observe::{Observed, Pod, StoresView};
use crate::publish::Publisher;
use crate::reconcile::{Effects, StepError};
use crate::validate::Cluster;

/// Reads and changes one cluster's Kubernetes objects and stores.
pub(crate) struct Live<'a> {
    context: &'a Context,
    publisher: &'a Publisher<'a>,
    kubernetes: Kubernetes<'a>,
    plane: DataPlane,
    /// The cluster's TLS, and the HTTP client that uses it.
    tls: Option<(ClusterTls, reqwest::Client)>,
    gateway: Option<Client>,
}

impl<'a> Live<'a> {
    pub(crate) fn new(
        context: &'a Context,
        publisher: &'a Publisher<'a>,
        cluster: &'a Cluster,
        owner: &'a OwnerReference,
    ) -> Self {
        let plane = DataPlane::new(context.http.clone(), Credential::new(""), context.store_port);
        let kubernetes = Kubernetes { client: &context.client, cluster, owner };
        Self { context, publisher, kubernetes, plane, tls: None, gateway: None }
    }

    async fn step_done(&self, reason: &str, step: &str) {
        tracing::info!(cluster = %self.kubernetes.cluster.name, %step, "step done");
        self.context.metrics.step(reason);
        self.publisher.event(EventType::Normal, reason, step).await;
    }

    fn written(&self, kind: &ApiResource, applied: &Applied) {
        if *applied == Applied::Written {
            self.context.metrics.written(&kind.kind);
            tracing::info!(cluster = %self.kubernetes.cluster.name, kind = kind.kind, "an object was written");
        }
    }
}

impl Effects for Live<'_> {
    async fn objects(&mut self) -> kube::Result<Observed> {
        self.kubernetes.objects().await
    }

    async fn credential(&mut self) -> kube::Result<Option<String>> {
        self.kubernetes.credential().await
    }

    async fn certificate(&mut self, lacks_tls: bool) -> kube::Result<Option<String>> {
        let Some(tls) = &self.kubernetes.cluster.tls else { return Ok(None) };
        let Some(secret) = self.kubernetes.api::<Secret>().get_opt(&tls.secret.to_string()).await? else {
            return Ok(Some(format!("spec.tls: there is no Secret {} yet", tls.secret)));
        };
        let data = secret.data.unwrap_or_default();
        let text =
            |file: &str| data.get(file).map(|text| String::from_utf8_lossy(&text.0).into_owned()).unwrap_or_default();
        let usable = ClusterTls::new(&FILES.map(text), tls.optional || lacks_tls).and_then(|tls| {
            let http = http(&Credential::new("").with_tls(Some(tls.clone())))?;
            Ok((tls, http))
        });
        match usable {
            Ok(usable) => self.tls = Some(usable),
            Err(error) => return Ok(Some(format!("spec.tls: the Secret {} cannot be used: {error:#}", tls.secret))),
        }
        Ok(None)
    }

    async fn stores(&mut self, credential: &str, pods: &BTreeMap<u8, Pod>, ours: ClusterId) -> StoresView {
        let (tls, http) = self.tls.clone().unzip();
        let http = http.unwrap_or_else(|| self.context.http.clone());
        self.plane = DataPlane::new(http, Credential::new(credential).with_tls(tls), self.context.store_port);
        stores(&mut self.plane, pods, ours).await
    }

    async fn committed(&mut self) -> Result<Meta, AdminError> {
        self.plane.committed().await
    }

    async fn find(&mut self, kind: &ApiResource, name: &str) -> kube::Result<Option<Applied>> {
        self.kubernetes.find(kind, name).await
    }

    async fn create(&mut self, kind: &ApiResource, object: Value) -> kube::Result<Applied> {
        self.kubernetes.create(kind, object).await.inspect(|applied| self.written(kind, applied))
    }

    async fn apply(&mut self, kind: &ApiResource, object: Value, expected: Expected) -> kube::Result<Applied> {
        self.kubernetes.apply(kind, object, expected).await.inspect(|applied| self.written(kind, applied))
    }

    async fn dry_run(&mut self, kind: &ApiResource, object: Value) -> kube::Result<()> {
        self.kubernetes.dry_run(kind, object).await
    }

    async fn remove(&mut self, kind: &ApiResource, name: &str) -> kube::Result<Applied> {
        self.kubernetes.remove(kind, name).await.inspect(|applied| self.written(kind, applied))
    }

    async fn act(&mut self, step: &Step) -> Result<(), StepError> {
        let name = &self.kubernetes.cluster.name;
        let done = self.kubernetes.act(&self.plane, step).await;
        done.inspect_err(|error| tracing::info!(cluster = %name, %step, %error, "step not done"))?;
        self.step_done(step.reason(), &step.to_string()).await;
        Ok(())
    }

    async fn backups(&mut self) -> kube::Result<Vec<AnalyticsBackup>> {
        self.kubernetes.backups().await
    }

    async fn gateway(&mut self, ip: IpAddr) -> Result<GatewayView, String> {
        let explain = |error: anyhow::Error| format!("the gateways cannot be asked about backups: {error:#}");
        let client = self.kubernetes.gateway(ip).await.map_err(explain)?;
        gateway::view(self.gateway.insert(client)).await.map_err(explain)
    }

    async fn password(&mut self, secret: &str) -> Result<String, String> {
        self.kubernetes.secret_text(secret, "password").await.map_err(|error| format!("{error:#}"))
    }

    async fn sql(&mut self, ip: IpAddr, sql: &str) -> Result<Value, String> {
        let client = match &self.gateway {
            Some(client) => client,
            None => self.gateway.insert(self.kubernetes.gateway(ip).await.map_err(|error| format!("{error:#}"))?),
        };
        client.statement(&SqlRequest::new(sql), None).await.map_err(gateway::detail)
    }

    async fn act_on_backups(&mut self, step: &BackupStep) -> Result<(), BackupError> {
        let name = &self.kubernetes.cluster.name;
        let done = Box::pin(self.kubernetes.act_on_backups(self.gateway.as_ref(), step)).await;
        done.inspect_err(|error| tracing::info!(cluster = %name, %step, %error, "step not done"))?;
        if let Some(reason) = step.reason() {
            self.step_done(reason, &step.to_string()).await;
        }
        Ok(())
    }
}
