//! The settings and volumes for locations and the archive. Workers get only the locations for moved rows.

use k8s_openapi::api::core::v1::{EnvVar, Volume, VolumeMount};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftduck_operator_api::{Location, LocationAccess, LocationIdentity};

use super::Builder;
use super::pod::{self, env_var};

const CLAIMS_DIR: &str = "/var/lib/raftduck-locations";
const KEYS_DIR: &str = "/etc/raftduck/location-keys";
const CA_DIR: &str = "/etc/raftduck/location-ca";
/// What separates locations and their options, and `$`, which Kubernetes expands.
const RESERVED: &AsciiSet = &CONTROLS.add(b',').add(b'?').add(b'&').add(b'%').add(b'$').add(b' ');

pub(super) fn env(builder: &Builder) -> Vec<EnvVar> {
    let mut env = Vec::from_iter(variable(&builder.cluster.locations));
    // Or the empty cluster would become the newest restore point.
    let archives = !builder.context.is_restoring;
    if let Some(backup) = builder.cluster.backup.as_ref().filter(|backup| backup.is_continuous && archives) {
        env.push(env_var("RAFTDUCK_ARCHIVE", backup.location.replace('$', "$$")));
        env.push(env_var("RAFTDUCK_ARCHIVE_RETENTION", format!("{}h", backup.retention_hours)));
        env.extend(backup.interval_s.map(|seconds| env_var("RAFTDUCK_ARCHIVE_INTERVAL", format!("{seconds}s"))));
    }
    env
}

pub(super) fn of_workers<'a>(builder: &'a Builder) -> impl Iterator<Item = &'a Location> {
    builder.cluster.locations.iter().filter(|location| location.moved_rows)
}

pub(super) fn variable<'a>(locations: impl IntoIterator<Item = &'a Location>) -> Option<EnvVar> {
    let settings = Vec::from_iter(locations.into_iter().map(setting));
    (!settings.is_empty()).then(|| env_var("RAFTDUCK_LOCATIONS", settings.join(",")))
}

fn setting(location: &Location) -> String {
    let name = &location.name;
    let access = match location.access {
        LocationAccess::Backup => "backup",
        LocationAccess::Read => "read",
        LocationAccess::Write => "write",
    };
    let credentials = match location.identity {
        Some(LocationIdentity::Machine) => Some("machine".to_owned()),
        Some(LocationIdentity::Anonymous) => Some("none".to_owned()),
        None => location.secret_name.as_ref().map(|_| format!("{KEYS_DIR}/{name}")),
    };
    let options = [
        ("credentials", credentials),
        ("endpoint", location.endpoint.clone()),
        ("region", location.region.clone()),
        ("account", location.account.clone()),
        ("ca", location.ca_secret_name.as_ref().map(|_| format!("{CA_DIR}/{name}/{}", ca_volume(name)))),
    ];
    let option = |(key, value): (_, Option<String>)| Some(format!("&{key}={}", utf8_percent_encode(&value?, RESERVED)));
    let options: String = options.into_iter().filter_map(option).collect();
    let url = location.url.clone().unwrap_or_else(|| format!("{CLAIMS_DIR}/{name}"));
    format!("{name}={}?access={access}{options}", utf8_percent_encode(&url, RESERVED))
}

pub(super) fn volumes(location: &Location) -> Vec<(Volume, VolumeMount)> {
    let (name, mut volumes) = (&location.name, Vec::new());
    if let Some(claim) = &location.claim_name {
        volumes.push(pod::claim(&format!("location-data-{name}"), claim, &format!("{CLAIMS_DIR}/{name}")));
    }
    if let Some(secret) = &location.secret_name {
        volumes.push(pod::whole_secret(&format!("location-keys-{name}"), secret, &format!("{KEYS_DIR}/{name}")));
    }
    if let Some(secret) = &location.ca_secret_name {
        // Only this key, since the Secret may also have the server's private one.
        let volume = pod::secret_volume(&ca_volume(name), secret, "ca.crt");
        volumes.push((volume, pod::secret_mount(&ca_volume(name), &format!("{CA_DIR}/{name}"))));
    }
    volumes
}

fn ca_volume(location: &str) -> String {
    format!("location-ca-{location}")
}
