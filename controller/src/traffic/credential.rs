//! Prevents a proxy from impersonating the proxy of another host, or from claiming to be that proxy's successor to take
//! over its virtual IPs.

use berth_proto::traffic::v1::Report;
use berth_raft::keyring::HostCredential;

/// The separator in a full proxy id, between the id of the joined host and the id that the proxy chose.
const SEPARATOR: char = '/';

/// Returns whether `id` is a valid id for a proxy to choose.
pub(super) fn is_valid_id(id: &str) -> bool {
    (1..=64).contains(&id.len()) && !id.contains(SEPARATOR)
}

/// Rewrites a report to use the session's host name, and prefixes its proxy ids with the credential's host id, if there
/// is one.
pub(super) fn scope_to_host(mut report: Report, credential: &HostCredential, host_name: &str) -> Report {
    for id in [&mut report.proxy_id, &mut report.predecessor] {
        if !is_valid_id(id) {
            id.clear();
        } else if let Some(host) = credential.host() {
            *id = format!("{host}{SEPARATOR}{id}");
        }
    }
    Report { host_name: host_name.to_owned(), ..report }
}
