//! Makes the client of a bucket. Nothing is sent yet.
//!
//! Without credentials, `object_store` asks the cloud's metadata address. So every case but `Machine` either gives it
//! some, or turns signing off.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig};

use crate::bucket::{Bucket, Store};
use crate::credentials::{AWS_KEY_ID, AWS_SECRET, AWS_TOKEN, AZURE_KEY, Credentials, GOOGLE_KEY, Secrets};
use crate::error::{Error, Result};
use crate::setting::{BucketSetting, Cloud};
use crate::transport::TransportConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For the answer to a request, and for each piece of its body. A whole download may take any time.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// For every request that fails transiently. The time ends the attempts: it is over long before there are so many.
pub(crate) const RETRY: RetryConfig = RetryConfig {
    retry_timeout: Duration::from_secs(20),
    max_retries: 1_000,
    backoff: BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(2), base: 3.0 },
};

pub(crate) fn connect(setting: &BucketSetting, secrets: Arc<Secrets>, retry: RetryConfig) -> Result<Bucket> {
    // Fails if another call has done this already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let connector = Connector { setting, secrets: &secrets, options: options(setting)?, retry };
    let (store, with_checksums) = match setting.cloud {
        // The request's signature needs that hash anyway.
        Cloud::S3 => (connector.s3(None)?, Some(connector.s3(Some(Checksum::SHA256))?)),
        Cloud::Google => (connector.google()?, None),
        Cloud::Azure => (connector.azure()?, None),
    };
    Ok(Bucket::new(store, with_checksums, secrets))
}

fn options(setting: &BucketSetting) -> Result<ClientOptions> {
    let is_plain = setting.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http:"));
    let options = ClientOptions::new()
        .with_allow_http(is_plain)
        // Many containers have none, and reqwest would then refuse to make a client.
        .with_no_system_certificates(is_plain && setting.credentials != Credentials::Machine)
        .with_timeout_disabled()
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_read_timeout(READ_TIMEOUT);
    let Some(file) = &setting.ca else { return Ok(options) };
    let pem = std::fs::read(file).map_err(|error| Error::Invalid(format!("{}: {error}", file.display())))?;
    let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
    if certificates.is_empty() {
        return Err(Error::Invalid(format!("{} has no certificate in PEM format", file.display())));
    }
    Ok(certificates.into_iter().fold(options, ClientOptions::with_root_certificate))
}

struct Connector<'a> {
    setting: &'a BucketSetting,
    secrets: &'a Secrets,
    options: ClientOptions,
    retry: RetryConfig,
}

impl Connector<'_> {
    fn s3(&self, checksum: Option<Checksum>) -> Result<Store> {
        let mut builder = match self.setting.credentials {
            Credentials::Machine => AmazonS3Builder::from_env(),
            Credentials::Anonymous => AmazonS3Builder::new().with_skip_signature(true),
            Credentials::Environment | Credentials::Folder(_) => AmazonS3Builder::new()
                .with_access_key_id(self.secret(AWS_KEY_ID)?)
                .with_secret_access_key(self.secret(AWS_SECRET)?),
        };
        if let Some(token) = self.secrets.get(AWS_TOKEN) {
            builder = builder.with_token(token);
        }
        if let Some(region) = &self.setting.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = &self.setting.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(checksum) = checksum {
            builder = builder.with_checksum_algorithm(checksum);
        }
        // Not every compatible server deletes in bulk.
        let builder = builder.with_bucket_name(&self.setting.bucket).with_disable_bulk_delete(true);
        let builder = builder.with_client_options(self.options.clone()).with_retry(self.retry.clone());
        self.built(builder.with_http_connector(TransportConnector).build())
    }

    fn google(&self) -> Result<Store> {
        let mut builder = match self.setting.credentials {
            Credentials::Machine => GoogleCloudStorageBuilder::from_env(),
            Credentials::Anonymous => GoogleCloudStorageBuilder::new().with_bearer_token("").with_skip_signature(true),
            Credentials::Environment | Credentials::Folder(_) => {
                // The parser's error would quote a key that is a JSON string.
                let key = Some(self.secret(GOOGLE_KEY)?).filter(|key| key.starts_with('{'));
                let key = key.ok_or_else(|| Error::Invalid(format!("{GOOGLE_KEY} is not a JSON object")))?;
                GoogleCloudStorageBuilder::new().with_service_account_key(key)
            }
        };
        if let Some(endpoint) = &self.setting.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        let builder = builder.with_bucket_name(&self.setting.bucket).with_disable_bulk_delete(true);
        let builder = builder.with_client_options(self.options.clone()).with_retry(self.retry.clone());
        self.built(builder.with_http_connector(TransportConnector).build())
    }

    fn azure(&self) -> Result<Store> {
        let mut builder = match self.setting.credentials {
            Credentials::Machine => MicrosoftAzureBuilder::from_env(),
            Credentials::Anonymous => MicrosoftAzureBuilder::new().with_skip_signature(true),
            Credentials::Environment | Credentials::Folder(_) => {
                MicrosoftAzureBuilder::new().with_access_key(self.secret(AZURE_KEY)?)
            }
        };
        if let Some(account) = &self.setting.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &self.setting.endpoint {
            builder = builder.with_endpoint(endpoint.clone());
        }
        let builder = builder.with_container_name(&self.setting.bucket);
        let builder = builder.with_client_options(self.options.clone()).with_retry(self.retry.clone());
        self.built(builder.with_http_connector(TransportConnector).build())
    }

    fn secret(&self, name: &str) -> Result<&str> {
        self.secrets.get(name).ok_or_else(|| self.setting.credentials.missing(name))
    }

    fn built(&self, store: object_store::Result<impl ObjectStore>) -> Result<Store> {
        Ok(Arc::new(store.map_err(|error| Error::Invalid(self.secrets.redact(error.to_string())))?))
    }
}
