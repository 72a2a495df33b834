//! The names of a cluster's Kubernetes objects.
//!
//! Each consists of the cluster's name and a suffix. No suffix is the end of another one, so two clusters in a
//! namespace never have the same name for an object: `a-workers` is the StatefulSet of `a`, and never belongs to a
//! cluster called `a-workers`.

use std::fmt;

/// A text that is not a valid name of its kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a valid name of a {kind}: {rule}")]
pub struct InvalidName {
    name: String,
    kind: &'static str,
    rule: &'static str,
}

/// The maximum length of a cluster's name. With `-workers-` and an ordinal, it fits into the 63 characters of a host
/// name. With `-workers-` and a revision's hash, it fits into the 63 characters of a label.
const MAX_CLUSTER_NAME: usize = 40;

/// The suffixes of the derived names.
const WORKERS: &str = "workers";
const CONTROL: &str = "control";
const CLIENT: &str = "client";
const TOKENS: &str = "tokens";
const CREDENTIAL: &str = "credential";
const IDENTITY: &str = "identity";
const METRICS: &str = "metrics";

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    )*};
}

kinds! {
    /// A cluster's name: a lower-case letter, then lower-case letters, digits and inner hyphens, at most 40 characters.
    ClusterName;
    SecretName;
    /// The name of a PersistentVolumeClaim.
    ClaimName;
    Namespace;
}

impl ClusterName {
    pub fn new(name: &str) -> Result<Self, InvalidName> {
        let fits =
            is_label(name) && name.starts_with(|c: char| c.is_ascii_lowercase()) && name.len() <= MAX_CLUSTER_NAME;
        let rule = "begin with a lower-case letter, use only lower-case letters, digits and hyphens, do not end in a \
                    hyphen, and take at most 40 characters";
        fits.then(|| Self(name.to_owned())).ok_or(InvalidName { name: name.to_owned(), kind: "cluster", rule })
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn with(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.0)
    }

    /// The name of the objects that all workers share: the StatefulSet, the headless Service that gives each worker a
    /// host name, the service account, the disruption budget and the network policy.
    pub fn workers(&self) -> String {
        self.with(WORKERS)
    }

    /// The name of the objects that all gateways share: the Deployment, the service account, the disruption budget and
    /// the network policy.
    pub fn control(&self) -> String {
        self.with(CONTROL)
    }

    /// The Service that clients use, and the Ingress in front of it.
    pub fn client(&self) -> String {
        self.with(CLIENT)
    }

    /// The worker pod with this ordinal.
    pub fn worker(&self, ordinal: u8) -> String {
        format!("{}-{ordinal}", self.workers())
    }

    /// The ordinal of the worker pod called `pod`. None if it is not a worker of this cluster.
    pub fn ordinal(&self, pod: &str) -> Option<u8> {
        let ordinal = pod.rsplit('-').next()?.parse().ok()?;
        (self.worker(ordinal) == pod).then_some(ordinal)
    }

    /// The claim of the worker with this ordinal, as the StatefulSet names it.
    pub fn claim(&self, ordinal: u8) -> ClaimName {
        ClaimName(format!("{DATA_VOLUME}-{}", self.worker(ordinal)))
    }

    /// The Secret with the clients' tokens, if the operator creates it.
    pub fn tokens(&self) -> SecretName {
        SecretName(self.with(TOKENS))
    }

    /// The Secret with the credential that the cluster's processes share.
    pub fn credential(&self) -> SecretName {
        SecretName(self.with(CREDENTIAL))
    }

    /// The ConfigMap with the cluster's UUID, which outlives the resource.
    pub fn identity(&self) -> String {
        self.with(IDENTITY)
    }

    /// The PodMonitor for Prometheus Operator.
    pub fn pod_monitor(&self) -> String {
        self.with(METRICS)
    }
}

/// The name of the workers' volume, from which Kubernetes derives the claims' names.
pub(crate) const DATA_VOLUME: &str = "data";

impl SecretName {
    pub fn new(name: &str) -> Result<Self, InvalidName> {
        subdomain("Secret", name).map(Self)
    }
}

impl ClaimName {
    pub fn new(name: &str) -> Result<Self, InvalidName> {
        subdomain("PersistentVolumeClaim", name).map(Self)
    }
}

impl Namespace {
    pub fn new(name: &str) -> Result<Self, InvalidName> {
        let rule = "take lower-case letters, digits and hyphens, begin and end with a letter or digit, and use at most \
                    63 characters";
        let fits = name.len() <= 63 && is_label(name);
        fits.then(|| Self(name.to_owned())).ok_or(InvalidName { name: name.to_owned(), kind: "namespace", rule })
    }
}

/// Checks a name by the rule that applies to most kinds of objects.
fn subdomain(kind: &'static str, name: &str) -> Result<String, InvalidName> {
    let rule = "take lower-case letters, digits, hyphens and dots, begin and end each part with a letter or digit, \
                and use at most 253 characters";
    let fits = name.len() <= 253 && name.split('.').all(is_label);
    fits.then(|| name.to_owned()).ok_or(InvalidName { name: name.to_owned(), kind, rule })
}

fn is_label(part: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !part.is_empty() && part.chars().all(inner) && !part.starts_with('-') && !part.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUFFIXES: [&str; 7] = [WORKERS, CONTROL, CLIENT, TOKENS, CREDENTIAL, IDENTITY, METRICS];

    #[test]
    fn the_longest_name_still_makes_host_names_and_labels() {
        let name = ClusterName::new(&"a".repeat(MAX_CLUSTER_NAME)).unwrap();
        assert!(name.worker(63).len() <= 63);
        // A StatefulSet labels its pods with its name and a hash of ten characters.
        assert!(name.workers().len() + 1 + 10 <= 63);
        for suffix in SUFFIXES {
            assert!(name.with(suffix).len() <= 63, "{suffix}");
        }
    }

    #[test]
    fn no_suffix_is_the_end_of_another() {
        for (at, one) in SUFFIXES.iter().enumerate() {
            assert!(!one.contains('-'), "{one}: a cluster's name may end in its first word");
            assert!(!SUFFIXES[at + 1..].contains(one), "{one}");
        }
    }

    #[test]
    fn names_are_checked_by_the_rule_of_the_definition() {
        for good in ["a", "a1", "a-b", "a--b"] {
            assert_eq!(ClusterName::new(good).unwrap().as_str(), good);
        }
        for bad in ["", "1a", "-a", "a-", "A", "a.b", "a_b", "ä", &"a".repeat(41)] {
            assert!(ClusterName::new(bad).unwrap_err().to_string().contains("at most 40"), "{bad}");
        }
    }

    #[test]
    fn secrets_and_namespaces_have_kubernetes_names() {
        assert!(SecretName::new("my.tokens-2").is_ok() && Namespace::new("team-1").is_ok());
        for bad in ["", ".a", "a..b", "A", "a-", &"a".repeat(254)] {
            assert!(SecretName::new(bad).is_err(), "{bad}");
            assert!(Namespace::new(bad).is_err(), "{bad}");
        }
        assert!(Namespace::new("a.b").is_err());
    }
}
