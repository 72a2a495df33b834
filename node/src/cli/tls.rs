//! Options for TLS on a gateway's port.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use raftduck_control::TlsFiles;

#[derive(Args, Clone, Debug)]
pub(crate) struct TlsOptions {
    /// A certificate with those of its issuers (PEM), read again when it changes; clients then have to use https://.
    #[arg(long, env = "RAFTDUCK_TLS_CERT", value_name = "FILE", help_heading = "Security")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key (PEM).
    #[arg(long, env = "RAFTDUCK_TLS_KEY", value_name = "FILE", help_heading = "Security")]
    pub tls_key: Option<PathBuf>,
}

impl TlsOptions {
    /// Both files, if they are given. Clap's `requires` would not see what the configuration file has.
    pub(crate) fn files(&self) -> anyhow::Result<Option<TlsFiles>> {
        match (self.tls_cert.clone(), self.tls_key.clone()) {
            (Some(certificate), Some(key)) => Ok(Some(TlsFiles { certificate, key })),
            (None, None) => Ok(None),
            _ => bail!("--tls-cert and --tls-key belong together: give both"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_pair_is_refused_rather_than_served_without_tls() {
        let files = |tls_cert: Option<&str>, tls_key: Option<&str>| {
            TlsOptions { tls_cert: tls_cert.map(PathBuf::from), tls_key: tls_key.map(PathBuf::from) }.files()
        };
        assert!(files(Some("a"), None).is_err() && files(None, Some("b")).is_err());
        assert!(files(Some("a"), Some("b")).unwrap().is_some() && files(None, None).unwrap().is_none());
    }
}
