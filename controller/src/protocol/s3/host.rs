//! Finds the bucket in the host name of a virtual-hosted request.

use std::sync::Arc;

use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};

/// The host name that the controller advertises.
#[derive(Clone)]
pub(super) struct Domain(Arc<str>);

fn without_port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

// === impl Domain ===

impl Domain {
    pub(super) fn of(address: &str) -> Self {
        Self(without_port(address).to_ascii_lowercase().into())
    }

    /// Extracts the bucket from `BUCKET.s3.DOMAIN`, `BUCKET.ADVERTISED` or `BUCKET.localhost`. Any other host name is
    /// the endpoint itself, and gives `None`.
    fn bucket<'a>(&self, host: &'a str) -> Option<&'a str> {
        let host = without_port(host);
        if host == &*self.0 || host.starts_with("s3.") {
            return None;
        }
        let below = |domain: &str| host.strip_suffix(domain)?.strip_suffix('.');
        host.rsplit_once(".s3.")
            .map(|(bucket, _)| bucket)
            .or_else(|| below(&self.0))
            .or_else(|| below("localhost"))
    }
}

impl S3Host for Domain {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.bucket(host).into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_domains_have_buckets() {
        let rows = [
            ("berth.example.com:7402", None),
            ("other.example.com", None),
            ("localhost:7402", None),
            ("s3.localhost:7402", None),
            ("my.assets.berth.example.com:7402", Some("my.assets")),
            ("assets.s3.example.org", Some("assets")),
            ("assets.s3.localhost", Some("assets")),
            ("assets.localhost:7402", Some("assets")),
        ];
        for (host, bucket) in rows {
            assert_eq!(Domain::of("berth.example.com:7402").bucket(host), bucket, "{host}");
        }
    }
}
