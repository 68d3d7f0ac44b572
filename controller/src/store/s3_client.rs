//! Builds clients for S3-compatible stores. They take no credentials from the environment or from instance metadata.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};

/// The longest wait for the next bytes of a response. For an upload, it includes sending the part.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// For how long failed requests are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Patience {
    /// For a request that a client waits for.
    Brief,
    /// For background work, which a store's routine errors must not end.
    Minutes,
}

pub(super) struct S3Client<'a> {
    /// `None` means Amazon S3.
    pub(super) endpoint: Option<&'a str>,
    pub(super) bucket: &'a str,
    pub(super) region: &'a str,
    /// The ID of the access key, and its secret.
    pub(super) key: (&'a str, &'a str),
    pub(super) certificates: Vec<Certificate>,
    pub(super) patience: Patience,
    /// Whether uploads carry a checksum header, which buckets with Object Lock require.
    pub(super) sends_checksums: bool,
}

// === impl Patience ===

impl Patience {
    /// A retry reuses the request's signature, so this must stay well below the 15 minutes for which that is valid.
    pub(super) const fn limit(self) -> Duration {
        Duration::from_secs(match self {
            Self::Brief => 30,
            Self::Minutes => 300,
        })
    }

    fn retries(self) -> RetryConfig {
        let max_retries = if self == Self::Brief { 3 } else { 100 };
        RetryConfig { max_retries, retry_timeout: self.limit(), ..RetryConfig::default() }
    }
}

// === impl S3Client ===

impl S3Client<'_> {
    pub(super) fn build(self) -> object_store::Result<Arc<dyn ObjectStore>> {
        // reqwest uses the process's default TLS crypto provider. Installing it fails only if one is already installed.
        let _ = berth_process::crypto::provider().install_default();
        let is_plain = self.endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
        let options = ClientOptions::new()
            .with_allow_http(is_plain)
            .with_no_system_certificates(is_plain)
            // No overall timeout, because a download lasts as long as its client needs.
            .with_timeout_disabled()
            .with_read_timeout(READ_TIMEOUT);
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(self.bucket)
            .with_region(self.region)
            .with_access_key_id(self.key.0)
            .with_secret_access_key(self.key.1)
            .with_disable_bulk_delete(true)
            .with_client_options(
                self.certificates.into_iter().fold(options, ClientOptions::with_root_certificate),
            )
            .with_retry(self.patience.retries());
        if self.sends_checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if let Some(endpoint) = self.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        Ok(Arc::new(builder.build()?))
    }
}
