//! Ensures that only one agent per host manages the task network. A second agent would delete what the first one
//! created.
//!
//! The lock is an abstract Unix socket. Like everything that it protects, it is scoped to the network namespace. It is
//! released when the process exits.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

const NAME: &[u8] = b"berth-task-network";

/// The lock on the host's task network, released when dropped.
#[derive(Debug)]
pub(super) struct Lock(#[expect(dead_code, reason = "the socket only has to stay open")] UnixListener);

// === impl Lock ===

impl Lock {
    pub(super) fn take() -> Result<Self, String> {
        let name = SocketAddr::from_abstract_name(NAME).map_err(|error| error.to_string())?;
        let taken = UnixListener::bind_addr(&name);
        taken
            .map(Self)
            .map_err(|error| format!("another agent manages the task network on this host: {error}"))
    }
}
