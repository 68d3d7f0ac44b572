//! The logs that a load balancer can write. Berth stores them in log groups that are named like AWS's buckets.

use super::LoadBalancer;
use super::attribute::{ACCESS_LOG_GROUP, ACCESS_LOG_PREFIX, ACCESS_LOGS};

/// The attributes of one kind of log.
#[derive(Clone, Copy, Debug)]
pub struct Log {
    pub enabled: &'static str,
    pub group: &'static str,
    pub prefix: &'static str,
    /// Precedes the load balancer in the names of streams, and in the source that proxies name.
    pub marker: &'static str,
}

/// The log of requests, or of the TLS connections of a Network Load Balancer.
pub const ACCESS: Log =
    Log { enabled: ACCESS_LOGS, group: ACCESS_LOG_GROUP, prefix: ACCESS_LOG_PREFIX, marker: "" };

/// The log of an Application Load Balancer's connections.
pub const CONNECTIONS: Log = Log {
    enabled: "connection_logs.s3.enabled",
    group: "connection_logs.s3.bucket",
    prefix: "connection_logs.s3.prefix",
    marker: "conn_log.",
};

// === impl Log ===

impl Log {
    /// Returns the name of the log group, if the load balancer writes this log.
    pub fn group_of(self, balancer: &LoadBalancer) -> Option<&str> {
        let attributes = balancer.attributes();
        attributes.flag(self.enabled).then(|| attributes.text(self.group))
    }
}
