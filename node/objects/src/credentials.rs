//! Where a bucket's secrets come from. They have the names of each cloud's usual environment variables.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use crate::error::{Error, Result};

pub(crate) const AWS_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(crate) const AWS_SECRET: &str = "AWS_SECRET_ACCESS_KEY";
pub(crate) const AWS_TOKEN: &str = "AWS_SESSION_TOKEN";
pub(crate) const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
pub(crate) const AZURE_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";

/// Shorter values are no secrets, and replacing them would garble words.
const MIN_SECRET_BYTES: usize = 6;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Credentials {
    #[default]
    Environment,
    /// A file for each secret, as Kubernetes mounts a Secret.
    Folder(PathBuf),
    /// Workload identity, or the cloud's metadata address.
    Machine,
    /// For public buckets.
    Anonymous,
}

impl Credentials {
    pub(crate) fn read(&self) -> Result<Secrets> {
        let mut secrets = Secrets::default();
        for name in [AWS_KEY_ID, AWS_SECRET, AWS_TOKEN, GOOGLE_KEY, AZURE_KEY] {
            let value = match self {
                Self::Environment => std::env::var(name).unwrap_or_default(),
                Self::Folder(folder) => match std::fs::read_to_string(folder.join(name)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    read => read.map_err(|error| Error::from(error).about(name))?,
                },
                Self::Machine | Self::Anonymous => break,
            };
            let value = value.trim();
            // They go into headers, for which `object_store` does not check them.
            if matches!(name, AWS_KEY_ID | AWS_TOKEN) && !value.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(Error::Invalid(format!("{name} has a space, a line break or a character outside ASCII")));
            }
            if !value.is_empty() {
                secrets.0.insert(name, value.to_owned());
            }
        }
        Ok(secrets)
    }

    pub(crate) fn missing(&self, name: &str) -> Error {
        Error::Invalid(match self {
            Self::Folder(folder) => format!("the file {} is missing or empty", folder.join(name).display()),
            _ => format!("the gateway has no variable {name}: set it, or add credentials=FOLDER, machine or none"),
        })
    }
}

/// Deliberately without `Debug`.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Secrets(BTreeMap<&'static str, String>);

impl Secrets {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn redact(&self, text: String) -> String {
        let secrets = self.0.iter().filter(|(_, secret)| secret.len() >= MIN_SECRET_BYTES);
        secrets.fold(text, |text, (name, secret)| text.replace(secret, &format!("[{name}]")))
    }
}
