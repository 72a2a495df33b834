//! Calls a cluster's gateway as an admin, for backups, restores and declared roles.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Secret;
use raftduck_wire::client::{Client, ClientConfig, ClientError, direct};

use crate::backup::{BackupError, GatewayView};
use crate::build::HTTP_PORT;
use crate::kubernetes::Kubernetes;

mod pinned;

/// For one call. The next reconcile retries it.
const TIMEOUT: Duration = Duration::from_secs(20);

impl Kubernetes<'_> {
    /// A client of the gateway at `ip`. The Service would not do: it has no endpoints during a restore.
    pub(crate) async fn gateway(&self, ip: IpAddr) -> anyhow::Result<Client> {
        let (secret, key) = self.cluster.token_secret();
        let tokens = self.secret_text(&secret, key).await?;
        let token =
            admin_token(&tokens).with_context(|| format!("the Secret {secret} has no admin token without a scope"))?;
        let (scheme, http) = match &self.cluster.control.tls {
            Some(secret) => ("https", pinned::client(&self.secret_text(secret, "tls.crt").await?)?),
            None => ("http", direct()),
        };
        let config =
            ClientConfig { token: Some(token.to_owned()), attempt_timeout: TIMEOUT, retries: 0, request_id: None };
        Ok(Client::with_builder(format!("{scheme}://{}", SocketAddr::new(ip, HTTP_PORT)).parse()?, http, config)?)
    }

    pub(crate) async fn secret_text(&self, name: &(impl Display + Sync + ?Sized), key: &str) -> anyhow::Result<String> {
        let secret = self.api::<Secret>().get_opt(&name.to_string()).await?;
        let bytes = secret.and_then(|secret| secret.data?.remove(key));
        let bytes = bytes.with_context(|| format!("there is no Secret {name} with the key {key}"))?;
        Ok(String::from_utf8_lossy(&bytes.0).into_owned())
    }
}

pub(crate) async fn view(gateway: &Client) -> anyhow::Result<GatewayView> {
    let operations = match gateway.operations().await {
        Err(ClientError::Problem(problem)) if problem.status == 404 => anyhow::bail!("spec.image is too old"),
        answer => answer?.operations,
    };
    Ok(GatewayView { archive: gateway.cluster().await?.archive, operations })
}

/// The first token in a tokens file that may do everything.
fn admin_token(file: &str) -> Option<&str> {
    let is_scope = |word: &str| ["tables=", "read=", "keys=", "queues="].iter().any(|scope| word.starts_with(scope));
    file.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        let token = words.next().filter(|token| !token.starts_with('#'))?;
        (words.next().is_none_or(|role| role == "admin") && !words.any(is_scope)).then_some(token)
    })
}

/// With a request's id, the status would change at every attempt.
pub(crate) fn detail(error: ClientError) -> String {
    if let ClientError::Problem(problem) = error { problem.detail } else { error.to_string() }
}

impl From<ClientError> for BackupError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Problem(problem) if problem.code == "no_such_backup" => Self::NoSuchBackup(problem.detail),
            other => Self::Other(detail(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_that_of_an_admin_of_everything() {
        let others = "# admin\n\na read\nb admin tables=orders\n";
        assert_eq!(admin_token(others), None);
        assert_eq!(admin_token(&format!("{others}c admin name=ops\n")), Some("c"));
        assert_eq!(admin_token("d\n"), Some("d"));
    }
}
