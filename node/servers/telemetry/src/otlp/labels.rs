//! The labels that tell the series of different resources and scopes apart.
//!
//! A `service.instance.id` is unique by OpenTelemetry's conventions, so `job` and `instance` are enough for a resource
//! that has one. Without it, or if a request shows that it is not unique, the other attributes become labels too.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use raftduck_model::hash::body_digest;

use super::attributes::to_json;
use super::proto::{KeyValue, Resource, Scope};
use crate::series::{LABELS_BYTES, MAX_LABELS, NAME_LABEL};

/// The attributes of a resource that become `job` and `instance`.
const IDENTITY: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];
const TEMPORALITY_LABEL: &str = "__temporality__";
/// Labels that a series gets from its kind of point.
const RESERVED: [&str; 5] = ["", NAME_LABEL, TEMPORALITY_LABEL, "le", "quantile"];

pub(super) type Labels<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// The labels that a resource or a scope can give its series.
pub(super) struct Promoted {
    labels: BTreeMap<String, String>,
    digest: u64,
}

impl Promoted {
    /// Labels that would leave too little for a point's own are replaced by one with their digest.
    fn new(mut labels: BTreeMap<String, String>, digest_label: &str) -> Self {
        labels.retain(|_, value| !value.is_empty());
        let text = to_json(&labels);
        let digest = body_digest(text.as_bytes()).0;
        if labels.len() > MAX_LABELS / 4 || text.len() > LABELS_BYTES / 4 {
            labels = [(digest_label.to_owned(), format!("{digest:016x}"))].into();
        }
        Self { labels, digest }
    }

    /// The names are those of OpenTelemetry's rules for Prometheus.
    pub(super) fn of_scope(scope: Scope) -> Self {
        let mut labels = BTreeMap::new();
        for (key, value) in texts(&scope.attributes) {
            let prefix = if matches!(key.trim_start_matches('_'), "name" | "version") { "_" } else { "" };
            labels.insert(format!("otel_scope_{prefix}{key}"), value);
        }
        labels.extend([("otel_scope_name".to_owned(), scope.name), ("otel_scope_version".to_owned(), scope.version)]);
        Self::new(labels, "otel_scope_digest")
    }
}

/// A resource.
pub(super) struct Target {
    job: String,
    instance: String,
    /// The digest of both.
    id: u64,
    /// Its attributes other than those of `job` and `instance`.
    pub info: Vec<KeyValue>,
    promoted: Promoted,
}

impl Target {
    pub(super) fn new(mut resource: Resource) -> Self {
        let [namespace, service, instance] = IDENTITY.map(|key| resource.attribute(key).into_owned());
        resource.attributes.retain(|pair| !IDENTITY.contains(&pair.key.as_str()));
        let mut labels: BTreeMap<_, _> = texts(&resource.attributes).collect();
        // `job` does not show where the namespace ends then.
        if service.contains('/') {
            labels.insert("service.name".to_owned(), service.clone());
        }
        let job = if namespace.is_empty() { service } else { format!("{namespace}/{service}") };
        let id = body_digest(to_json(&(&job, &instance)).as_bytes()).0;
        Self { job, instance, id, info: resource.attributes, promoted: Promoted::new(labels, "otel_resource_digest") }
    }

    /// The labels of a point, with those that are `promoted` from its resource and scope.
    pub(super) fn labels<'a>(
        &'a self,
        attributes: &'a [KeyValue],
        is_delta: bool,
        promoted: &[&'a Promoted],
    ) -> Labels<'a> {
        let temporality = if is_delta { "delta" } else { "" };
        let own = [("job", &*self.job), ("instance", &*self.instance), (TEMPORALITY_LABEL, temporality)];
        let own: Vec<_> = own.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let mut labels: Labels<'a> = own.iter().map(|&(label, value)| (label.into(), value.into())).collect();
        // One more than a series may have is enough to reject it.
        let attributes = attributes.get(..=MAX_LABELS).unwrap_or(attributes);
        for KeyValue { key, value } in attributes {
            // As Prometheus renames the labels of a scrape that collide with its target's.
            let label = if own.iter().any(|(label, _)| label == key) {
                free_name(key, "exported_", |name| name == key || attributes.iter().any(|pair| pair.key == name))
            } else {
                key.into()
            };
            labels.push((label, value.text().unwrap_or_default()));
        }
        for (key, value) in promoted.iter().flat_map(|promoted| &promoted.labels) {
            let is_taken = |name: &str| RESERVED.contains(&name) || labels.iter().any(|(label, _)| label == name);
            let label = free_name(key, "resource_", is_taken);
            labels.push((label, value.into()));
        }
        labels
    }
}

/// Finds the metrics that several resources or scopes of a request send under the same `job` and `instance`.
#[derive(Default)]
pub(super) struct Collisions<'a> {
    /// By the target's id and the metric's name: the digest of the only resource, or none if there are several.
    resources: HashMap<(u64, &'a str), Option<u64>>,
    /// The same for the scopes of one resource.
    scopes: HashMap<(u64, u64, &'a str), Option<u64>>,
}

impl<'a> Collisions<'a> {
    /// The memory for one metric.
    pub(super) const METRIC_BYTES: usize = 256;

    pub(super) fn add(&mut self, target: &Target, scope: &Promoted, name: &'a str) {
        let resource = target.promoted.digest;
        self.resources.entry((target.id, name)).or_insert(Some(resource)).take_if(|first| *first != resource);
        self.scopes
            .entry((target.id, resource, name))
            .or_insert(Some(scope.digest))
            .take_if(|first| *first != scope.digest);
    }

    /// What the series of a metric need besides `job` and `instance`.
    pub(super) fn promoted<'p>(&self, target: &'p Target, scope: &'p Promoted, name: &'a str) -> Vec<&'p Promoted> {
        let needs = |only: Option<&Option<u64>>| target.instance.is_empty() || only == Some(&None);
        let resource = needs(self.resources.get(&(target.id, name))).then_some(&target.promoted);
        let scope = needs(self.scopes.get(&(target.id, target.promoted.digest, name))).then_some(scope);
        scope.into_iter().chain(resource).collect()
    }
}

fn texts(attributes: &[KeyValue]) -> impl Iterator<Item = (String, String)> {
    attributes.iter().map(|KeyValue { key, value }| (key.clone(), value.text().unwrap_or_default().into_owned()))
}

fn free_name<'a>(name: &'a str, prefix: &str, is_taken: impl Fn(&str) -> bool) -> Cow<'a, str> {
    let mut name = Cow::Borrowed(name);
    while is_taken(&name) {
        name = format!("{prefix}{name}").into();
    }
    name
}
