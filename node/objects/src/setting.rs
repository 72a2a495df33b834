//! Parses `NAME=URL?OPTION=VALUE&…`. A setting never holds a secret, but errors quote no values in case one does.

use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use reqwest::Url;

use crate::credentials::Credentials;
use crate::error::{Error, Result};
use crate::path;

/// A location as an administrator has named it.
#[derive(Clone, Debug)]
pub struct NamedLocation {
    pub(crate) name: String,
    /// Without options and a final `/`. A directory's is its path.
    pub(crate) url: String,
    pub(crate) access: Access,
    /// None for a directory.
    pub(crate) bucket: Option<BucketSetting>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// Not for `COPY`, with which a user could read tables of others, or damage a backup.
    Backup,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cloud {
    #[default]
    S3,
    Google,
    Azure,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BucketSetting {
    pub cloud: Cloud,
    pub bucket: String,
    /// Such as `s3://bucket`.
    pub root_url: String,
    pub prefix: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub account: Option<String>,
    pub ca: Option<PathBuf>,
    pub credentials: Credentials,
}

impl FromStr for NamedLocation {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let fits = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
        match text.split_once('=') {
            Some((name, url)) if !name.is_empty() && name.bytes().all(fits) => {
                Self::parse(name, url).map_err(|error| error.about(&format!("location {name}")))
            }
            _ => invalid("a location is NAME=URL, such as lake=s3://bucket/folder, with a name of a-z, 0-9, _ and -"),
        }
    }
}

impl NamedLocation {
    fn parse(name: &str, text: &str) -> Result<Self> {
        let (url, options) = text.split_once('?').unwrap_or((text, ""));
        let url = decode(url.strip_prefix("file://").unwrap_or(url).trim_end_matches('/'))?;
        let bucket = match url.strip_prefix('/') {
            Some(directory) => path::object(directory).map(|_| None)?,
            None => Some(BucketSetting::parse(&url)?),
        };
        let mut named = Self { name: name.to_owned(), url, access: Access::Write, bucket };
        for option in options.split('&').filter(|option| !option.is_empty()) {
            let Some((key, value)) = option.split_once('=') else { return invalid("an option is KEY=VALUE") };
            match (key, value, &mut named.bucket) {
                ("access", "read", _) => named.access = Access::Read,
                ("access", "write", _) => named.access = Access::Write,
                ("access", "backup", _) => named.access = Access::Backup,
                ("access", ..) => return invalid("access is read, write or backup"),
                (.., Some(bucket)) => bucket.set(key, decode(value)?)?,
                (.., None) => return invalid("a directory's only option is access"),
            }
        }
        match &named.bucket {
            Some(BucketSetting { cloud: Cloud::Azure, account: None, .. }) => invalid("Azure needs account=NAME"),
            _ => Ok(named),
        }
    }

    /// Whether all objects of `other` are also in this location.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|named| named.bucket.as_ref().map(|at| (&at.endpoint, &at.account)));
        ours == theirs && path::below(&self.url, &other.url).is_some()
    }
}

impl BucketSetting {
    fn parse(url: &str) -> Result<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let cloud = match scheme {
            "s3" => Cloud::S3,
            "gs" => Cloud::Google,
            "az" => Cloud::Azure,
            _ => return invalid("the URL begins with s3://, gs:// or az://, or is a directory below /"),
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        Ok(Self {
            cloud,
            bucket: word("the bucket's name", bucket)?,
            root_url: format!("{scheme}://{bucket}"),
            prefix: path::folder(prefix)?.to_owned(),
            ..Self::default()
        })
    }

    fn set(&mut self, key: &str, value: String) -> Result<()> {
        match (key, value.as_str()) {
            ("endpoint", _) => self.endpoint = Some(endpoint(&value)?),
            ("region", _) if self.cloud == Cloud::S3 => self.region = Some(word(key, &value)?),
            ("account", _) if self.cloud == Cloud::Azure => self.account = Some(word(key, &value)?),
            ("ca", _) => self.ca = Some(value.into()),
            ("credentials", "env") => self.credentials = Credentials::Environment,
            ("credentials", "machine") => self.credentials = Credentials::Machine,
            ("credentials", "none") => self.credentials = Credentials::Anonymous,
            ("credentials", _) if value.starts_with('/') => self.credentials = Credentials::Folder(value.into()),
            ("credentials", _) => return invalid("credentials is env, machine, none or a directory's absolute path"),
            _ => {
                let known = "access, credentials, endpoint, ca, region (S3) and account (Azure)";
                return invalid(&format!("there is no option {key:?}, only {known}"));
            }
        }
        Ok(())
    }
}

fn endpoint(text: &str) -> Result<String> {
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") && !text.contains(['@', '?', '#']) => {
            Ok(url.as_str().trim_end_matches('/').to_owned())
        }
        _ => invalid("endpoint is such as https://host:9000, without a password"),
    }
}

/// Checks what becomes part of a host name.
fn word(what: &str, text: &str) -> Result<String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if text.starts_with(char::is_alphanumeric) && text.bytes().all(fits) {
        return Ok(text.to_owned());
    }
    invalid(&format!("{what} consists of letters, digits, `.`, `_` and `-`"))
}

fn decode(text: &str) -> Result<String> {
    percent_decode_str(text).decode_utf8().map(String::from).or_else(|_| invalid("the URL is not UTF-8"))
}

fn invalid<T>(message: &str) -> Result<T> {
    Err(Error::Invalid(message.to_owned()))
}
