//! The credential that every call to a store includes.
//!
//! A process sends one secret and accepts several, and reads its file again when that changes. So a secret can be
//! replaced while no two processes refuse each other: first accept both secrets everywhere, then send the new one
//! everywhere, and then remove the old one.
//!
//! Calls also name their cluster. Two clusters may have the same secret, and the address of a removed store may be
//! reused by a store of another cluster. A store that believed another cluster's state would delete its data.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use raftduck_model::ClusterId;
use ring::hmac;
use subtle::ConstantTimeEq;
use tokio::sync::watch;
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::follow::follow;
use crate::tls::ClusterTls;

const HEADER: &str = "authorization";
const SCHEME: &str = "Bearer ";
/// The header with the id of the cluster for which a call is meant.
const CLUSTER: &str = "raftduck-cluster";
/// Browsers send this header with every call that may change something.
const ORIGIN: &str = "origin";

/// The secrets with which the stores and gateways of a cluster authenticate each other. The first one is sent, and all
/// are accepted. Clones share them. They never appear in logs.
#[derive(Clone)]
pub struct Credential {
    secrets: Arc<RwLock<Vec<String>>>,
    /// Notifies streams that the secrets have changed.
    changes: Arc<watch::Sender<()>>,
    /// The id of this process's cluster, once it has one.
    cluster: Arc<OnceLock<String>>,
    /// How calls with this credential are encrypted.
    tls: Option<ClusterTls>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credential(…)")
    }
}

impl Credential {
    /// Reads the secrets from `text`, one per line. Blank lines and surrounding white space are ignored.
    pub fn new(text: &str) -> Self {
        let (secrets, changes) = (Arc::new(RwLock::new(parse_secrets(text))), Arc::new(watch::Sender::new(())));
        Self { secrets, changes, cluster: Arc::default(), tls: None }
    }

    /// The same credential in a cluster whose processes use TLS, if any is given.
    pub fn with_tls(self, tls: Option<ClusterTls>) -> Self {
        Self { tls, ..self }
    }

    /// How calls with this credential are encrypted, if they are.
    pub fn tls(&self) -> Option<&ClusterTls> {
        self.tls.as_ref()
    }

    /// Sets the cluster of this process. From now on, calls name this cluster, and calls for another cluster are
    /// refused.
    pub fn set_cluster(&self, cluster: ClusterId) {
        self.cluster.get_or_init(|| cluster.to_string());
    }

    /// The secret that calls are sent with.
    pub(crate) fn outgoing_secret(&self) -> String {
        self.secrets.read().first().cloned().unwrap_or_default()
    }

    /// A secret that is the same in all processes of the cluster, and tells nothing about their own.
    pub fn derive(&self, purpose: &str) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.outgoing_secret().as_bytes()), purpose.as_bytes());
        tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Whether the secret `text` is accepted. The time this takes does not depend on where it differs from a valid one.
    pub fn accepts(&self, text: &str) -> bool {
        let is_it = |secret: &String| bool::from(secret.as_bytes().ct_eq(text.as_bytes()));
        // Compares all secrets, without stopping at a match.
        self.secrets.read().iter().fold(false, |found, secret| found | is_it(secret))
    }

    /// Reads the secrets from a file again whenever it changes. A file that is empty or cannot be read changes nothing.
    pub async fn follow(self, file: PathBuf) {
        follow(file, |text| self.take(text)).await;
    }

    /// Uses the lines that are valid, so that a mistake in one does not keep a removed secret alive.
    fn take(&self, text: &str) -> Result<(), String> {
        let (mut new, mut error) = (parse_secrets(text), None);
        // No call could carry such a secret.
        if new.extract_if(.., |secret| !secret.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))).count() > 0 {
            error = Some("a line is ignored, since a cluster token has only printable ASCII characters");
        }
        // The first letters of a secret would be easy to guess, and other processes would refuse them.
        if let Some(last) = new.last_mut().filter(|last| text.ends_with(last.as_str()) && !self.accepts(last))
            && let Some(whole) = self.secrets.read().iter().find(|known| known.starts_with(last.as_str()))
        {
            last.clone_from(whole);
            error = Some("its last line seems half written: complete it, and end it with a line break");
        }
        if new.is_empty() {
            return Err("it has no valid token, so the cluster token stays as it was".to_owned());
        }
        self.replace(new);
        error.map_or(Ok(()), |error| Err(error.to_owned()))
    }

    fn replace(&self, new: Vec<String>) {
        let mut known = self.secrets.write();
        if *known != new {
            tracing::info!(accepted = new.len(), "the cluster token file changed");
            *known = new;
            self.changes.send_replace(());
        }
    }

    pub fn add_to(&self, metadata: &mut MetadataMap) -> Result<(), Status> {
        let value = format!("{SCHEME}{}", self.outgoing_secret());
        let value = value.parse().map_err(|_| Status::internal("the cluster token holds bytes that no header may"))?;
        metadata.insert(HEADER, value);
        if let Some(cluster) = self.cluster.get() {
            let value = cluster.parse().map_err(|_| Status::internal("a cluster's id that no header may hold"))?;
            metadata.insert(CLUSTER, value);
        }
        Ok(())
    }

    /// Refuses a call that has no valid secret, is meant for another cluster, or comes from a web page. With
    /// `--insecure`, the secret is public, and a web page could point its own host name to this address (DNS
    /// rebinding).
    pub fn check(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if metadata.contains_key(ORIGIN) {
            return Err(Status::permission_denied("web pages may not call stores"));
        }
        let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        match text(HEADER).and_then(|text| text.strip_prefix(SCHEME)) {
            Some(sent) if self.accepts(sent) => self.check_cluster(text(CLUSTER)),
            Some(_) => Err(Status::unauthenticated("wrong cluster token")),
            None => Err(Status::unauthenticated("no cluster token: give every worker and gateway the same one")),
        }
    }

    /// Waits until a call with this metadata would be refused. This ends streams that would otherwise never end.
    pub async fn until_refused(self, metadata: MetadataMap) {
        let mut changes = self.changes.subscribe();
        while self.check(&metadata).is_ok() {
            // Cannot fail: `self` holds the sender.
            let _ = changes.changed().await;
        }
    }

    /// Calls without a cluster are accepted: they come from processes that have no cluster yet, or from earlier
    /// releases.
    fn check_cluster(&self, named: Option<&str>) -> Result<(), Status> {
        match (self.cluster.get(), named) {
            (Some(own), Some(named)) if own != named => {
                Err(Status::failed_precondition(format!("this is cluster {own}, not {named}")))
            }
            _ => Ok(()),
        }
    }
}

fn parse_secrets(text: &str) -> Vec<String> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// Adds the credential to every call of a client.
#[derive(Clone, Debug)]
pub struct AddCredential(pub Credential);

impl Interceptor for AddCredential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        self.0.add_to(request.metadata_mut())?;
        Ok(request)
    }
}

/// Refuses calls to a service that lack the credential.
#[derive(Clone, Debug)]
pub struct RequireCredential(pub Credential);

impl Interceptor for RequireCredential {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.0.check(request.metadata())?;
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a process with the secrets `here` accepts a call from a process with the secrets `there`.
    fn accepts_call(here: &str, there: &str) -> bool {
        let mut metadata = MetadataMap::new();
        Credential::new(there).add_to(&mut metadata).unwrap();
        Credential::new(here).check(&metadata).is_ok()
    }

    #[test]
    fn the_first_secret_is_sent_and_all_are_accepted() {
        let both = Credential::new(" old \n\nnew\n");
        assert_eq!(both.outgoing_secret(), "old");
        assert!(both.accepts("old") && both.accepts("new"));
        for wrong in ["", "old\nnew", "ol", "older"] {
            assert!(!both.accepts(wrong), "{wrong:?}");
        }
        assert!(!Credential::new(" \n").accepts(""), "nothing is accepted where there is none");
    }

    #[test]
    fn while_a_secret_is_replaced_no_two_processes_refuse_each_other() {
        let stages = ["old", "old\nnew", "new\nold", "new"];
        // Some processes have already read the file of the next stage, and others have not.
        for stage in stages.windows(2) {
            assert!(accepts_call(stage[0], stage[1]) && accepts_call(stage[1], stage[0]), "{stage:?}");
        }
        assert!(!accepts_call("old", "new"), "without the stages between they would");
    }

    #[test]
    fn a_call_for_another_cluster_with_the_same_secret_is_refused() {
        let of = |cluster: Option<u128>| {
            let credential = Credential::new("secret");
            cluster.into_iter().for_each(|id| credential.set_cluster(ClusterId(uuid::Uuid::from_u128(id))));
            credential
        };
        for (caller, called, taken) in
            [(Some(1), Some(1), true), (Some(1), Some(2), false), (None, Some(2), true), (Some(1), None, true)]
        {
            let mut metadata = MetadataMap::new();
            of(caller).add_to(&mut metadata).unwrap();
            assert_eq!(of(called).check(&metadata).is_ok(), taken, "{caller:?} {called:?}");
        }
    }

    #[test]
    fn a_web_page_is_refused_even_with_the_secret() {
        let (credential, mut metadata) = (Credential::new("insecure"), MetadataMap::new());
        credential.add_to(&mut metadata).unwrap();
        assert!(credential.check(&metadata).is_ok());
        metadata.insert(ORIGIN, "http://evil.example:8081".parse().unwrap());
        assert!(credential.check(&metadata).is_err());
    }

    #[tokio::test]
    async fn a_stream_ends_when_its_secret_is_removed() {
        let (credential, mut metadata) = (Credential::new("old\nnew"), MetadataMap::new());
        credential.add_to(&mut metadata).unwrap();
        let mut refused = std::pin::pin!(credential.clone().until_refused(metadata));
        assert!(futures::poll!(refused.as_mut()).is_pending());
        credential.replace(parse_secrets("new\nold"));
        assert!(futures::poll!(refused.as_mut()).is_pending());
        credential.replace(parse_secrets("new"));
        refused.await;
    }

    #[test]
    fn a_mistake_in_the_file_neither_keeps_a_removed_secret_nor_makes_a_new_one() {
        for text in ["sec", "\u{201c}typo\u{201d}\nsecond\n"] {
            let credential = Credential::new("first\nsecond\n");
            assert!(credential.take(text).is_err(), "{text:?}");
            assert_eq!(*credential.secrets.read(), ["second"], "{text:?}");
        }
    }

    #[tokio::test]
    async fn a_changed_file_is_read_unless_it_has_no_secret() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        std::fs::write(&file, "one\n").unwrap();
        let credential = Credential::new("one");
        let following = tokio::spawn(credential.clone().follow(file.clone()));
        for (text, sent) in [("two\none\n", "two"), ("\n", "two"), ("three", "three")] {
            // The file is replaced atomically, as in a Secret.
            std::fs::write(folder.path().join("next"), text).unwrap();
            std::fs::rename(folder.path().join("next"), &file).unwrap();
            while credential.outgoing_secret() != sent {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        }
        std::fs::remove_file(&file).unwrap();
        assert!(credential.accepts("three") && !credential.accepts("two"));
        following.abort();
    }
}
