//! Creates the cluster's Secrets, if that is safe.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::core::ApiResource;

use super::{Effects, ReconcileError, Reconciler, failed_write, is_refusal};
use crate::apply::Applied;
use crate::build::{self, BuildContext, secrets};
use crate::credential;
use crate::decide::ManualAction;
use crate::observe::Observed;
use crate::validate::{Cluster, Tokens};

impl<E: Effects> Reconciler<'_, E> {
    /// Creates the clients' tokens. If a gateway still uses those of a deleted Secret, only the user can restore them:
    /// it would take over new ones, and refuse every client.
    pub(super) async fn tokens(
        &mut self,
        cluster: &Cluster,
        context: &BuildContext,
        observed: &Observed,
    ) -> Result<Option<ManualAction>, ReconcileError> {
        if cluster.paused || cluster.tokens != Tokens::Generated {
            return Ok(None);
        }
        let (kind, name) = (ApiResource::erase::<Secret>(&()), cluster.name.tokens().to_string());
        match (self.effects.find(&kind, &name).await?, &observed.gateway_with_tokens) {
            (Some(found), _) => self.note(&kind.kind, &name, &found),
            (None, Some(gateway)) => {
                return Ok(Some(("TokensMissing", credential::restore_tokens_hint(cluster, gateway))));
            }
            (None, None) => {
                self.secret(&secrets::tokens(cluster, context, credential::random)).await?;
            }
        }
        Ok(None)
    }

    /// Returns the cluster's credential, and creates it if that is safe. None if only the user can restore it.
    pub(super) async fn credential(
        &mut self,
        cluster: &Cluster,
        context: &BuildContext,
        observed: &Observed,
    ) -> Result<Option<String>, ReconcileError> {
        let found = self.effects.credential().await?.filter(|text| !text.trim().is_empty());
        let text = match (found, self.state.credential.clone()) {
            (Some(text), _) => text,
            // Running processes know the credential, and the operator does not.
            (None, None) if observed.pods.values().any(credential::has_read_it) => return Ok(None),
            (None, remembered) => {
                let text = remembered.unwrap_or_else(credential::random);
                if cluster.paused {
                    return Ok(Some(text));
                }
                let secret = secrets::credential(cluster, context, text.clone());
                let made = self.secret(&secret).await?;
                if made == Some(Applied::Unchanged) {
                    let name = secret.name_any();
                    self.outcome.undone.push(format!("the Secret {name} is empty: delete it to have it made"));
                }
                if made != Some(Applied::Written) {
                    // No process knows this text, so it is not worth remembering.
                    return Ok(Some(text));
                }
                text
            }
        };
        self.state.credential = Some(text.clone());
        Ok(Some(text))
    }

    /// Creates a Secret if it does not exist. None if Kubernetes refuses it; the pods then wait for it.
    pub(super) async fn secret(&mut self, secret: &Secret) -> Result<Option<Applied>, ReconcileError> {
        let (kind, object) = build::to_api_object(secret)?;
        let name = secret.name_any();
        match self.effects.create(&kind, object).await {
            Ok(applied) => {
                self.note(&kind.kind, &name, &applied);
                Ok(Some(applied))
            }
            Err(error) if is_refusal(&error) => {
                self.outcome.refused.push(failed_write(&kind.kind, &name, &error));
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}
