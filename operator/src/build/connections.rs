//! The gateways' setting and volumes for the connections of sources.

use k8s_openapi::api::core::v1::{EnvVar, Volume, VolumeMount};
use raftduck_operator_api::Connection;

use super::pod::{self, env_var};

const DIR: &str = "/etc/raftduck/connections";

/// A key of a Secret that a connection reads.
struct SecretFile<'a> {
    /// The URL's option for its path. None if it has the URL itself.
    option: Option<&'static str>,
    secret: &'a str,
    key: &'static str,
    volume: String,
}

pub(super) fn env(connections: &[Connection]) -> Option<EnvVar> {
    // Kubernetes expands `$`.
    let settings = Vec::from_iter(connections.iter().map(setting)).join(" ").replace('$', "$$");
    (!connections.is_empty()).then(|| env_var("RAFTDUCK_CONNECTIONS", settings))
}

pub(super) fn volumes(connection: &Connection) -> impl Iterator<Item = (Volume, VolumeMount)> {
    files(connection).map(|SecretFile { secret, key, volume, .. }| {
        (pod::secret_volume(&volume, &secret, key), pod::secret_mount(&volume, &format!("{DIR}/{volume}")))
    })
}

fn setting(connection: &Connection) -> String {
    let mut setting = format!("{}={}", connection.name, connection.url.as_deref().unwrap_or_default());
    for SecretFile { option, volume, .. } in files(connection) {
        let separator = if setting.contains('?') { '&' } else { '?' };
        setting.extend(option.map(|option| format!("{separator}{option}=")));
        setting += &format!("{DIR}/{volume}/{volume}");
    }
    setting
}

fn files(connection: &Connection) -> impl Iterator<Item = SecretFile<'_>> {
    let Connection { name, url, secret_name, ca_secret_name, certificate_secret_name } = connection;
    let all = [
        if url.is_some() { (Some("password_file"), secret_name, "password") } else { (None, secret_name, "uri") },
        (Some("sslrootcert"), ca_secret_name, "ca.crt"),
        (Some("sslcert"), certificate_secret_name, "tls.crt"),
        (Some("sslkey"), certificate_secret_name, "tls.key"),
    ];
    all.into_iter().filter_map(move |(option, secret, key)| {
        let volume = format!("connection-{}-{name}", key.replace('.', "-"));
        Some(SecretFile { option, secret: secret.as_deref()?, key, volume })
    })
}
