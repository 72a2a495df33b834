//! How a cluster's processes authenticate each other, and encrypt what they send.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use raftduck_wire::credential::Credential;
use raftduck_wire::tls::ClusterTls;

/// The token that processes started with `--insecure` send each other.
const INSECURE_TOKEN: &str = "insecure";

/// The secret that a cluster's stores and gateways share, and their TLS.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ClusterToken {
    /// The secret that the cluster's stores and gateways share; visible to others in the process list.
    #[arg(long, env = "RAFTDUCK_CLUSTER_TOKEN", hide_env_values = true, help_heading = "Security")]
    pub cluster_token: Option<String>,
    /// A file with that secret.
    #[arg(
        long,
        env = "RAFTDUCK_CLUSTER_TOKEN_FILE",
        value_name = "FILE",
        conflicts_with = "cluster_token",
        help_heading = "Security"
    )]
    pub cluster_token_file: Option<PathBuf>,
    /// A directory with ca.crt, tls.crt and tls.key: connections to workers are then encrypted.
    #[arg(long, env = "RAFTDUCK_CLUSTER_TLS", value_name = "DIR", help_heading = "Security")]
    pub cluster_tls: Option<PathBuf>,
    /// Also allows connections without TLS, while a running cluster begins to use it.
    #[arg(long, env = "RAFTDUCK_CLUSTER_TLS_OPTIONAL", help_heading = "Security")]
    pub cluster_tls_optional: bool,
}

impl ClusterToken {
    /// The token, or with `insecure` a token that everybody knows.
    pub(crate) fn credential(&self, insecure: bool) -> anyhow::Result<Credential> {
        let token =
            secret("cluster-token", self.cluster_token.as_deref(), self.cluster_token_file.as_deref(), insecure)?;
        Ok(Credential::new(token.as_deref().unwrap_or(INSECURE_TOKEN)).with_tls(self.tls()?))
    }

    fn tls(&self) -> anyhow::Result<Option<ClusterTls>> {
        let Some(folder) = &self.cluster_tls else {
            ensure!(!self.cluster_tls_optional, "--cluster-tls-optional needs --cluster-tls DIR, too");
            return Ok(None);
        };
        let tls = ClusterTls::load(folder, self.cluster_tls_optional);
        tls.map(Some).with_context(|| format!("--cluster-tls {} cannot be used", folder.display()))
    }

    /// The flags with files, for a command that is shown to people.
    pub(crate) fn flag(&self) -> String {
        let flags = [("cluster-token-file", &self.cluster_token_file), ("cluster-tls", &self.cluster_tls)];
        let given =
            flags.into_iter().filter_map(|(flag, path)| Some(format!(" --{flag} {}", path.as_ref()?.display())));
        given.collect()
    }

    /// Updates the credential and the certificate when their files change, for long-running processes.
    pub(crate) fn follow(&self, credential: &Credential) {
        if let Some(file) = &self.cluster_token_file {
            tokio::spawn(credential.clone().follow(file.clone()));
        }
        if let Some(tls) = credential.tls() {
            tokio::spawn(tls.clone().follow());
        }
    }
}

/// Reads a secret that is given as text or as a file.
pub(crate) fn secret(
    flag: &str,
    text: Option<&str>,
    file: Option<&Path>,
    insecure: bool,
) -> anyhow::Result<Option<String>> {
    let found = match (text, file) {
        (Some(text), _) => Some(text.to_owned()),
        (None, Some(file)) => Some(
            std::fs::read_to_string(file).with_context(|| format!("cannot read --{flag}-file {}", file.display()))?,
        ),
        (None, None) => None,
    };
    match found.as_deref().map(str::trim) {
        Some("") => bail!("the {flag} is empty: put a long random text there"),
        Some(token) => Ok(Some(token.to_owned())),
        None if insecure => Ok(None),
        None => bail!("no {flag}: give --{flag}-file FILE, or --insecure if nobody else can reach this machine"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_token_is_an_error_that_names_both_ways_out() {
        let error = secret("token", None, None, false).unwrap_err().to_string();
        assert!(error.contains("--token-file") && error.contains("--insecure"), "{error}");
        assert_eq!(secret("token", None, None, true).unwrap(), None);
    }

    #[test]
    fn a_tokens_file_ends_in_a_newline_and_an_empty_one_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "abc\n").unwrap();
        assert_eq!(secret("token", None, Some(file.path()), false).unwrap().as_deref(), Some("abc"));
        std::fs::write(file.path(), " \n").unwrap();
        assert!(secret("token", None, Some(file.path()), true).is_err());
    }

    #[test]
    fn optional_tls_without_certificates_is_refused_rather_than_none() {
        let token = ClusterToken { cluster_tls_optional: true, ..ClusterToken::default() };
        assert!(token.credential(true).unwrap_err().to_string().contains("--cluster-tls DIR"));
    }
}
