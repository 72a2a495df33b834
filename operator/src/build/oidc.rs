//! The gateways' settings for single sign-on.

use k8s_openapi::api::core::v1::{EnvVar, EnvVarSource, SecretKeySelector};
use raftduck_operator_api::Oidc;

use super::pod::env_var;

pub(super) fn env(oidc: &Oidc) -> impl Iterator<Item = EnvVar> {
    let settings = [
        ("RAFTDUCK_OIDC_ISSUER", oidc.issuer.clone()),
        ("RAFTDUCK_OIDC_CLIENT_ID", oidc.client_id.clone()),
        ("RAFTDUCK_OIDC_AUDIENCE", oidc.audiences.join(",")),
        ("RAFTDUCK_OIDC_USER_CLAIM", oidc.user_claim.clone().unwrap_or_default()),
        ("RAFTDUCK_OIDC_GROUPS_CLAIM", oidc.groups_claim.clone().unwrap_or_default()),
        ("RAFTDUCK_OIDC_SCOPES", oidc.scopes.join(" ")),
    ];
    let secret = oidc.secret_name.clone().map(|name| {
        let secret_key_ref = Some(SecretKeySelector { name, key: "clientSecret".to_owned(), optional: None });
        let value_from = Some(EnvVarSource { secret_key_ref, ..EnvVarSource::default() });
        EnvVar { name: "RAFTDUCK_OIDC_CLIENT_SECRET".to_owned(), value: None, value_from }
    });
    let given = settings.into_iter().filter(|(_, value)| !value.is_empty());
    given.map(|(name, value)| env_var(name, value.replace('$', "$$"))).chain(secret)
}
