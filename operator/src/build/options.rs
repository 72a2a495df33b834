//! Merges the user's additions into a pod. Without any, the pod stays exactly as it is.

use k8s_openapi::api::core::v1::{Affinity, Container, PodSpec};

use super::Builder;
use super::labels::Component;
use crate::validate::PodOptions;

impl Builder<'_> {
    pub(super) fn pod_options(&self, component: Component) -> &PodOptions {
        match component {
            Component::Worker => &self.cluster.workers.pod,
            Component::Control => &self.cluster.control.pod,
        }
    }

    pub(super) fn with_options(&self, component: Component, mut pod: PodSpec) -> PodSpec {
        let options = self.pod_options(component);
        pod.containers.iter_mut().for_each(|container| merge_container(container, options));
        append(&mut pod.volumes, options.volumes.clone());
        append(&mut pod.topology_spread_constraints, options.spread.clone());
        for constraint in pod.topology_spread_constraints.iter_mut().flatten() {
            constraint.label_selector.get_or_insert_with(|| self.pod_selector(Some(component)));
        }
        if let Some(affinity) = &options.affinity {
            merge_affinity(pod.affinity.get_or_insert_default(), affinity.clone());
        }
        PodSpec { security_context: options.security_context.clone().or(pod.security_context), ..pod }
    }
}

fn merge_container(container: &mut Container, options: &PodOptions) {
    if let Some(env) = &mut container.env {
        env.retain(|ours| options.env.iter().all(|theirs| theirs.name != ours.name));
    }
    append(&mut container.env, options.env.clone());
    append(&mut container.env_from, options.env_from.clone());
    append(&mut container.volume_mounts, options.mounts.clone());
    container.security_context = options.container_security_context.clone().or(container.security_context.take());
}

fn merge_affinity(ours: &mut Affinity, theirs: Affinity) {
    (ours.node_affinity, ours.pod_affinity) = (theirs.node_affinity, theirs.pod_affinity);
    let (ours, theirs) = (ours.pod_anti_affinity.get_or_insert_default(), theirs.pod_anti_affinity.unwrap_or_default());
    let required = theirs.required_during_scheduling_ignored_during_execution.unwrap_or_default();
    let preferred = theirs.preferred_during_scheduling_ignored_during_execution.unwrap_or_default();
    append(&mut ours.required_during_scheduling_ignored_during_execution, required);
    append(&mut ours.preferred_during_scheduling_ignored_during_execution, preferred);
}

fn append<T>(list: &mut Option<Vec<T>>, more: Vec<T>) {
    if !more.is_empty() {
        list.get_or_insert_default().extend(more);
    }
}
