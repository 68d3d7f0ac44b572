//! The client for an S3-compatible store. Its credentials come from one file, never from the environment or instance metadata.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use serde::Deserialize;

use crate::store::blobs::StartError;

/// The longest wait for the next bytes of a response. For an upload, it includes sending the part.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// How many times a failed S3 request is retried, within `RETRY_TIMEOUT`. After that, the error is passed on to the
/// client that called Berth.
const RETRIES: usize = 3;
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The location and credentials of the S3-compatible store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketSettings {
    /// The bucket, which must exist.
    pub bucket: String,
    /// The prefix of all object keys. May be empty.
    pub prefix: String,
    /// The URL of the store. The default is Amazon S3 in `region`.
    pub endpoint: Option<String>,
    /// The region that requests are signed for.
    pub region: String,
    /// A JSON file with `accessKeyId` and `secretAccessKey`.
    pub credentials: PathBuf,
    /// Additional CA certificates, as PEM.
    pub ca: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credentials {
    #[serde(alias = "AccessKeyId")]
    access_key_id: String,
    #[serde(alias = "SecretAccessKey")]
    secret_access_key: String,
}

// === impl BucketSettings ===

impl BucketSettings {
    /// Builds the S3 client. It sends no request, so a controller can start while the store is down.
    pub(in crate::store::blobs) fn client(&self) -> Result<Arc<dyn ObjectStore>, StartError> {
        // reqwest uses the process's default TLS crypto provider. Installing it fails only if one is already installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let credentials: Credentials = load("--blob-store-credentials", &self.credentials, |bytes| {
            // Replace the JSON parser's error message, which could quote the secret.
            let expected = r#"expected JSON with "accessKeyId" and "secretAccessKey""#;
            serde_json::from_slice(bytes).map_err(|_| io::Error::other(expected))
        })?;
        let is_plain = self.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
        let mut options = ClientOptions::new()
            .with_allow_http(is_plain)
            .with_no_system_certificates(is_plain)
            // No overall timeout, because a download lasts as long as its client needs.
            .with_timeout_disabled()
            .with_read_timeout(READ_TIMEOUT);
        if let Some(ca) = &self.ca {
            let parse = |pem: &[u8]| Certificate::from_pem_bundle(pem).map_err(io::Error::other);
            let certificates = load("--blob-store-ca", ca, parse)?;
            options = certificates.into_iter().fold(options, ClientOptions::with_root_certificate);
        }
        let retry = RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT, ..Default::default() };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket)
            .with_region(&self.region)
            .with_access_key_id(credentials.access_key_id)
            .with_secret_access_key(credentials.secret_access_key)
            .with_disable_bulk_delete(true)
            .with_client_options(options)
            .with_retry(retry);
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        Ok(Arc::new(builder.build().map_err(|error| StartError::Bucket(Box::new(error)))?))
    }
}

fn load<T>(
    flag: &'static str,
    path: &Path,
    parse: impl FnOnce(&[u8]) -> io::Result<T>,
) -> Result<T, StartError> {
    let parsed = std::fs::read(path).and_then(|bytes| parse(&bytes));
    parsed.map_err(|source| StartError::File { flag, path: path.to_owned(), source })
}
