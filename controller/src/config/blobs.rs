//! The settings of the blob store: the `--blob-*` flags, and the table `[blob]` of the configuration file.

use std::path::PathBuf;

use berth_process::config::NonZeroDuration;
use berth_types::core::http_url;
use http::Uri;
use serde::{Deserialize, Serialize};

use crate::store::blobs::{BucketSettings, Settings};

const DISKS: &str = "disks";

// The flags of the blob store. This is not a doc comment, because clap would use that as the binary's description.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "blob")]
pub(super) struct Args {
    /// Where images and S3 objects are stored: `disks` or s3://BUCKET[/PREFIX]. Must be the same on all controllers
    /// [default: disks].
    #[arg(long, env = "BERTH_BLOB_STORE", value_name = "STORE")]
    blob_store: Option<String>,
    /// URL of the S3-compatible store [default: Amazon S3].
    #[arg(long, env = "BERTH_BLOB_STORE_ENDPOINT", value_name = "URL")]
    blob_store_endpoint: Option<String>,
    /// Region of the S3-compatible store [default: us-east-1].
    #[arg(long, env = "BERTH_BLOB_STORE_REGION", value_name = "REGION")]
    blob_store_region: Option<String>,
    /// JSON file with "accessKeyId" and "secretAccessKey" for the S3-compatible store.
    #[arg(long, env = "BERTH_BLOB_STORE_CREDENTIALS", value_name = "FILE")]
    blob_store_credentials: Option<PathBuf>,
    /// Additional CA certificates (PEM) to trust for the S3-compatible store.
    #[arg(long, value_name = "FILE")]
    blob_store_ca: Option<PathBuf>,
    /// Maximum disk space for images, S3 objects and uploads on this controller [default: what the disk budget allows].
    #[arg(long, value_name = "MIB")]
    blob_mib: Option<u64>,
    /// How long uploaded content is retained even if nothing references it. A push must finish within it [default: 6h].
    #[arg(long, value_name = "DURATION")]
    blob_grace: Option<NonZeroDuration>,
    /// Interval between sweeps for unreferenced content [default: 10m].
    #[arg(long, value_name = "DURATION")]
    blob_sweep_every: Option<NonZeroDuration>,
    /// Interval between verifications of all images and S3 objects on the disk [default: 7d].
    #[arg(long, value_name = "DURATION")]
    blob_scrub_every: Option<NonZeroDuration>,
}

/// The settings of the blob store, with defaults filled in. Each field corresponds to the `--blob-*` flag of the same
/// name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    store: String,
    store_endpoint: Option<String>,
    store_region: String,
    store_credentials: Option<PathBuf>,
    pub(crate) store_ca: Option<PathBuf>,
    mib: Option<u64>,
    grace: NonZeroDuration,
    sweep_every: NonZeroDuration,
    scrub_every: NonZeroDuration,
}

// === impl Args ===

impl Args {
    /// Overrides the settings from the file with these flags.
    pub(super) fn apply_to(self, file: Config) -> Config {
        Config {
            store: self.blob_store.unwrap_or(file.store),
            store_endpoint: self.blob_store_endpoint.or(file.store_endpoint),
            store_region: self.blob_store_region.unwrap_or(file.store_region),
            store_credentials: self.blob_store_credentials.or(file.store_credentials),
            store_ca: self.blob_store_ca.or(file.store_ca),
            mib: self.blob_mib.or(file.mib),
            grace: self.blob_grace.unwrap_or(file.grace),
            sweep_every: self.blob_sweep_every.unwrap_or(file.sweep_every),
            scrub_every: self.blob_scrub_every.unwrap_or(file.scrub_every),
        }
    }
}

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        let defaults = Settings::default();
        let positive = |duration| NonZeroDuration::new(duration).expect("the defaults are not zero");
        Self {
            store: DISKS.to_owned(),
            store_endpoint: None,
            store_region: "us-east-1".to_owned(),
            store_credentials: None,
            store_ca: None,
            mib: None,
            grace: positive(defaults.grace),
            sweep_every: positive(defaults.sweep_every),
            scrub_every: positive(defaults.scrub_every),
        }
    }
}

impl Config {
    /// Returns the settings with which the blob store is started.
    pub fn settings(&self) -> Settings {
        let bucket = self.location().map(|(bucket, prefix)| BucketSettings {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: self.store_endpoint.clone(),
            region: self.store_region.clone(),
            credentials: self.store_credentials.clone().unwrap_or_default(),
            ca: self.store_ca.clone(),
        });
        Settings {
            bucket,
            max_bytes: self.mib.map(|mib| mib.saturating_mul(1 << 20)),
            grace: self.grace.get(),
            sweep_every: self.sweep_every.get(),
            scrub_every: self.scrub_every.get(),
        }
    }

    /// Validates the blob store settings, and returns a message for each error.
    pub(super) fn validation_errors(&self) -> Vec<String> {
        let mut mistakes = Vec::new();
        if self.store == DISKS {
            if self.store_endpoint.is_some() || self.store_credentials.is_some() || self.store_ca.is_some() {
                mistakes.push("the --blob-store-* flags need --blob-store s3://BUCKET[/PREFIX]".into());
            }
            return mistakes;
        }
        if self.location().is_none() {
            mistakes.push(format!(
                "--blob-store is {:?}: it must be `disks` or s3://BUCKET[/PREFIX], with letters, digits, `.`, `_` and `-`",
                self.store
            ));
        }
        if self.store_credentials.is_none() {
            mistakes.push("--blob-store needs --blob-store-credentials".into());
        }
        if self.store_endpoint.as_deref().is_some_and(|endpoint| !is_endpoint(endpoint)) {
            mistakes.push("--blob-store-endpoint must be http://HOST[:PORT] or https://HOST[:PORT]".into());
        }
        if !is_name(&self.store_region) {
            mistakes.push(format!("--blob-store-region is {:?}, which is not a region", self.store_region));
        }
        mistakes
    }

    /// Parses `store` into the bucket and the prefix. Returns `None` unless it is a valid `s3://` URL.
    fn location(&self) -> Option<(&str, &str)> {
        let path = self.store.strip_prefix("s3://")?.trim_end_matches('/');
        path.split('/').all(is_name).then(|| path.split_once('/').unwrap_or((path, "")))
    }
}

fn is_name(name: &str) -> bool {
    !name.trim_matches('.').is_empty()
        && name.chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char))
}

/// Returns whether `url` is a valid S3 endpoint. The S3 client panics on a URL that it cannot parse, so this check is
/// stricter than its parser.
fn is_endpoint(url: &str) -> bool {
    http_url::parse(url).is_some() && !url.contains(['@', '?', '#']) && url.parse::<Uri>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_needs_a_valid_location_endpoint_and_credentials() {
        let config = |store: &str, endpoint: &str, has_credentials: bool| Config {
            store: store.to_owned(),
            store_endpoint: Some(endpoint.to_owned()).filter(|endpoint| !endpoint.is_empty()),
            store_credentials: has_credentials.then(|| "keys.json".into()),
            ..Config::default()
        };
        let valid = config("s3://images/berth/prod/", "https://s3.example.com:8333", true);
        assert_eq!(valid.validation_errors(), Vec::<String>::new());
        let bucket = valid.settings().bucket.unwrap();
        assert_eq!((bucket.bucket.as_str(), bucket.prefix.as_str()), ("images", "berth/prod"));
        assert!(
            Config::default().validation_errors().is_empty() && Config::default().settings().bucket.is_none()
        );
        let invalid = [
            config("s3://", "", true),
            config("images", "", true),
            config("s3://images/../other", "", true),
            config("s3://images", "", false),
            config("s3://images", "s3.example.com", true),
            config("s3://images", "http://example.com:99999", true),
            config("disks", "https://s3.example.com", false),
        ];
        for config in invalid {
            assert_eq!(config.validation_errors().len(), 1, "{config:?}");
        }
    }
}
