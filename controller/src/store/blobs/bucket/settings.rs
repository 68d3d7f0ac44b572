//! The client for an S3-compatible store. Its credentials come from one file, never from the environment or instance metadata.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::{Certificate, ObjectStore};
use serde::Deserialize;

use crate::store::blobs::StartError;
use crate::store::s3_client::{Patience, S3Client};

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
        let credentials: Credentials = load("--blob-store-credentials", &self.credentials, |bytes| {
            // Replace the JSON parser's error message, which could quote the secret.
            let expected = r#"expected JSON with "accessKeyId" and "secretAccessKey""#;
            serde_json::from_slice(bytes).map_err(|_| io::Error::other(expected))
        })?;
        let parse = |pem: &[u8]| Certificate::from_pem_bundle(pem).map_err(io::Error::other);
        let certificates = self.ca.as_ref().map(|ca| load("--blob-store-ca", ca, parse)).transpose()?;
        let client = S3Client {
            endpoint: self.endpoint.as_deref(),
            bucket: &self.bucket,
            region: &self.region,
            key: (&credentials.access_key_id, &credentials.secret_access_key),
            certificates: certificates.unwrap_or_default(),
            patience: Patience::Brief,
            sends_checksums: false,
        };
        client.build().map_err(|error| StartError::Bucket(Box::new(error)))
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
