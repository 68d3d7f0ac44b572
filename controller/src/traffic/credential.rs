//! Keeps a proxy from reporting as another host's proxy, or taking over its virtual IPs as its successor.

use berth_proto::traffic::v1::Report;

use crate::keyring::HostCredential;

/// Separates a joined host's id from the id that its proxy chose.
const SEPARATOR: char = '/';

/// Returns whether `id` is a valid id for a proxy to choose.
pub(super) fn is_valid_id(id: &str) -> bool {
    (1..=64).contains(&id.len()) && !id.contains(SEPARATOR)
}

/// Rewrites a report to use the session's host name, and prefixes its proxy ids with the credential's host id, if there
/// is one.
pub(super) fn own(mut report: Report, credential: &HostCredential, host_name: &str) -> Report {
    for id in [&mut report.proxy_id, &mut report.predecessor] {
        if !is_valid_id(id) {
            id.clear();
        } else if let Some(host) = credential.host() {
            *id = format!("{host}{SEPARATOR}{id}");
        }
    }
    Report { host_name: host_name.to_owned(), ..report }
}
