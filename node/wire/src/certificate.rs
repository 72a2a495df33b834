//! TLS certificates in files, which are read again when they change, since most are renewed every few weeks.

use std::array::from_fn;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error};
use futures::future::join;
use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tracing::info;

use crate::follow::{self, follow_with};

/// The first byte of every TLS connection: the type of the record that begins the handshake. No HTTP request begins
/// with it.
pub const HANDSHAKE: u8 = 0x16;
/// How often files that could not be used are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The settings for TLS that `make` gets from the texts of `N` files.
#[derive(Clone)]
pub struct Certificate<T, const N: usize> {
    files: Arc<[PathBuf; N]>,
    make: fn(&[String; N]) -> anyhow::Result<T>,
    settings: Arc<RwLock<T>>,
    /// The files' newest texts, while they cannot be used.
    refused: Arc<Mutex<Option<[String; N]>>>,
}

impl<T: Clone + Send + Sync, const N: usize> Certificate<T, N> {
    /// Reads the files.
    pub fn load(files: [PathBuf; N], make: fn(&[String; N]) -> anyhow::Result<T>) -> anyhow::Result<Self> {
        let loaded = Self::new(&read(&files)?, make)?;
        Ok(Self { files: Arc::new(files), ..loaded })
    }

    /// Takes the files' texts, for a process that does not follow them.
    pub fn new(texts: &[String; N], make: fn(&[String; N]) -> anyhow::Result<T>) -> anyhow::Result<Self> {
        let files = Arc::new(from_fn(|_| PathBuf::new()));
        Ok(Self { files, make, settings: Arc::new(RwLock::new(make(texts)?)), refused: Arc::default() })
    }

    /// The settings that are in use now.
    pub fn settings(&self) -> T {
        self.settings.read().clone()
    }

    /// Reads the files again whenever one of them changes. If the new ones cannot be used, the old settings stay.
    pub async fn follow(self) {
        let files = self.files.clone();
        let read_again = move || read(&files);
        let mut first = true;
        let following = follow_with(read_again, |texts| {
            self.take(texts, first);
            first = false;
        });
        join(following, self.retry_again_and_again()).await;
    }

    async fn retry_again_and_again(&self) {
        loop {
            sleep(RETRY_INTERVAL).await;
            self.retry();
        }
    }

    /// Uses refused texts if that is possible by now: a certificate may be written before it is valid.
    fn retry(&self) {
        let refused = self.refused.lock().clone();
        if let Some(texts) = refused
            && (self.make)(&texts).is_ok()
        {
            self.take(Ok(&texts), false);
        }
    }

    fn take(&self, texts: Result<&[String; N], &str>, first: bool) {
        let made = texts.map_err(|error| Error::msg(error.to_owned())).and_then(self.make);
        *self.refused.lock() = texts.ok().filter(|_| made.is_err()).cloned();
        let outcome = made.map(|settings| {
            if !first {
                info!(files = ?self.files, "the TLS certificate changed");
            }
            *self.settings.write() = settings;
        });
        let files = self.files.each_ref().map(|file| file.display().to_string()).join(", ");
        follow::report(files, outcome.map_err(|error| format!("the old certificate stays in use: {error:#}")));
    }
}

fn read<const N: usize>(files: &[PathBuf; N]) -> io::Result<[String; N]> {
    let mut texts: [String; N] = from_fn(|_| String::new());
    for (text, file) in texts.iter_mut().zip(files) {
        *text = follow::read(file)
            .map_err(|error| io::Error::other(format!("{} cannot be read: {error}", file.display())))?;
    }
    Ok(texts)
}

/// The certificates in a text.
pub fn certificates(pem: &str) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    found.ok().filter(|found| !found.is_empty()).context("the certificate has to be a file in PEM format")
}

/// The settings of a server with this certificate. Checks that the key belongs to it. No error contains the key.
pub fn server_config(certificate: &str, key: &str) -> anyhow::Result<ServerConfig> {
    let chain = certificates(certificate)?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok();
    let key = key.context("the certificate's key has to be a file in PEM format, without a password")?;
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
    builder.with_single_cert(chain, key).context("the certificate and its key cannot be used")
}

/// Whether a client begins its connection with TLS. Waits for its first byte, which can still be read afterwards.
pub async fn begins_with_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok(first == [HANDSHAKE])
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    use anyhow::ensure;

    use super::*;

    const FIRST: &str = include_str!("certificate/first.pem");
    const SECOND: &str = include_str!("certificate/second.pem");

    #[test]
    fn a_broken_certificate_changes_nothing_and_its_error_does_not_contain_the_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), FIRST).unwrap();
        let files = [file.path().to_owned(), file.path().to_owned()];
        let certificate = Certificate::load(files, |[chain, key]| server_config(chain, key).map(Arc::new)).unwrap();
        let before = certificate.settings();
        let key = SECOND.split_once("PRIVATE KEY-----\n").unwrap().1;
        let half = &SECOND[..SECOND.len() / 2];
        for broken in [[SECOND, FIRST], [SECOND, half], [half, SECOND], ["", SECOND], [SECOND, ""], [key, key]] {
            let broken = broken.map(str::to_owned);
            let error = format!("{:#}", server_config(&broken[0], &broken[1]).unwrap_err());
            assert!(!key.lines().any(|line| error.contains(line)), "{error}");
            certificate.take(Ok(&broken), false);
        }
        certificate.take(Err("gone"), false);
        assert!(Arc::ptr_eq(&before, &certificate.settings()));
        let is_reported = || follow::errors().keys().any(|files| files.starts_with(file.path().to_str().unwrap()));
        assert!(is_reported());
        certificate.take(Ok(&[SECOND, SECOND].map(str::to_owned)), false);
        assert!(!Arc::ptr_eq(&before, &certificate.settings()) && !is_reported());
    }

    #[test]
    fn a_certificate_that_was_written_before_it_is_valid_is_used_later() {
        static IS_VALID: AtomicBool = AtomicBool::new(false);
        let certificate = Certificate::new(&["old".to_owned()], |[text]| {
            ensure!(text == "old" || IS_VALID.load(Relaxed), "it is not valid yet");
            Ok(text.clone())
        })
        .unwrap();
        certificate.take(Ok(&["new".to_owned()]), false);
        certificate.retry();
        assert_eq!(certificate.settings(), "old");
        IS_VALID.store(true, Relaxed);
        certificate.retry();
        assert_eq!(certificate.settings(), "new");
    }
}
