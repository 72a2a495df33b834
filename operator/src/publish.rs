//! Publishes a resource's status, and Events for changed conditions.

use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Resource, ResourceExt};
use raftduck_operator_api::{AnalyticsCluster, AnalyticsClusterStatus};
use serde_json::json;

use crate::kubernetes::{FIELD_MANAGER, ignore_gone_or_changed};
use crate::reconcile::ReconcileError;
use crate::status::{self, Refused};

/// Kubernetes' limits for an Event's action and note, in bytes.
const MAX_ACTION_BYTES: usize = 128;
const MAX_NOTE_BYTES: usize = 1024;

pub(crate) struct Publisher<'a> {
    pub resources: &'a Api<AnalyticsCluster>,
    pub resource: &'a AnalyticsCluster,
    pub recorder: &'a Recorder,
}

impl Publisher<'_> {
    pub(crate) async fn refused(&self, refused: Refused) -> Result<(), ReconcileError> {
        self.status(&status::refused(refused, self.resource)).await
    }

    /// Writes the status if it has changed, with an Event for each condition that changed.
    pub(crate) async fn status(&self, status: &AnalyticsClusterStatus) -> Result<(), ReconcileError> {
        if self.resource.status.as_ref() == Some(status) {
            return Ok(());
        }
        for (event, reason, note) in status::condition_events(self.resource.status.as_ref(), status) {
            self.event(event, &reason, &note).await;
        }
        let mut patch = json!({
            "apiVersion": AnalyticsCluster::api_version(&()),
            "kind": AnalyticsCluster::kind(&()),
            // A new resource with the same name must not get this status.
            "metadata": {"uid": self.resource.uid()},
        });
        patch["status"] = serde_json::to_value(status)?;
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let name = self.resource.name_any();
        Ok(ignore_gone_or_changed(self.resources.patch_status(&name, &parameters, &Patch::Apply(&patch)).await)?)
    }

    /// Writes an Event. A failure is only logged.
    pub(crate) async fn event(&self, type_: EventType, reason: &str, note: &str) {
        if let Err(error) = self.recorder.publish(&new_event(type_, reason, note), &self.resource.object_ref(&())).await
        {
            tracing::debug!(%error, "an Event was not written");
        }
    }
}

fn new_event(type_: EventType, reason: &str, note: &str) -> Event {
    let cut = |most: usize| note[..note.floor_char_boundary(most)].to_owned();
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(cut(MAX_NOTE_BYTES)),
        action: cut(MAX_ACTION_BYTES),
        secondary: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_no_longer_than_kubernetes_takes_it_in_any_language() {
        let event = new_event(EventType::Warning, "DegradedTrue", &"€".repeat(1000));
        assert_eq!((event.action.len(), event.note.map(|note| note.len())), (126, Some(1023)));
        assert_eq!(new_event(EventType::Normal, "VolumeGrowing", "grow").note.as_deref(), Some("grow"));
    }
}
