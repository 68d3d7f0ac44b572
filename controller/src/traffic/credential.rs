//! Prevents a proxy from impersonating the proxy of another host, or from claiming to be that proxy's successor to take
//! over its virtual IPs.

use berth_proto::traffic::v1::Report;
use berth_raft::keyring::HostCredential;
use berth_state::state::Installation;
use berth_types::ecs::identity::Identity;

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

/// Returns the identity of the proxy's host, if the host's agent runs in another boot than the proxy.
pub(super) fn other_boot<'a>(
    boot_id: &str,
    credential: &HostCredential,
    view: &'a Installation,
) -> Option<&'a Identity> {
    let host = view.instance_anywhere(view.hosts().host(credential.host()?)?.instance?)?;
    (!boot_id.is_empty() && host.identity.excludes(boot_id)).then_some(&host.identity)
}

/// Returns whether the agent on the proxy's machine was refused as a copy.
pub(super) fn is_copy(boot_id: &str, credential: &HostCredential, view: &Installation) -> bool {
    other_boot(boot_id, credential, view).is_some_and(|identity| identity.copies.contains_key(boot_id))
}
