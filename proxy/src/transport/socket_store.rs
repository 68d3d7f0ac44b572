//! Stores listening sockets in systemd, so that they stay open while the proxy restarts and clients wait instead of
//! being rejected.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{self as unix, UnixDatagram};

use listenfd::ListenFd;
use parking_lot::Mutex;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tracing::warn;

/// The listening sockets that systemd's file descriptor store holds across restarts.
#[derive(Debug, Default)]
pub struct Sockets {
    /// The listeners inherited from the previous process, by address.
    inherited: Mutex<BTreeMap<SocketAddr, TcpListener>>,
    /// The connection to systemd's notification socket. `None` if systemd is not available.
    systemd: Option<UnixDatagram>,
}

// === impl Sockets ===

impl Sockets {
    /// Takes the listeners that systemd passed to this process, and connects to its notification socket. Source:
    /// sd_listen_fds(3) and sd_notify(3).
    pub fn from_environment() -> Self {
        let mut passed = ListenFd::from_env();
        let all = (0..passed.len()).filter_map(|place| passed.take_tcp_listener(place).ok().flatten());
        let placed = all.filter_map(|listener| Some((listener.local_addr().ok()?, listener)));
        let inherited = Mutex::new(placed.collect());
        let systemd = std::env::var_os("NOTIFY_SOCKET").and_then(|name| {
            let connected = connect(&name);
            connected
                .inspect_err(
                    |error| warn!(%error, "cannot connect to systemd; listeners will close during restarts"),
                )
                .ok()
        });
        Self { inherited, systemd }
    }

    /// Whether systemd holds the listeners open while the proxy restarts.
    pub(crate) fn are_stored(&self) -> bool {
        self.systemd.is_some()
    }

    /// Takes the inherited listener for this address, if there is one.
    pub(crate) fn take(&self, at: SocketAddr) -> Option<TcpListener> {
        self.inherited.lock().remove(&at)
    }

    /// Closes the inherited listeners that are not wanted, so that clients do not wait on a socket that is never
    /// served.
    pub(crate) fn retain(&self, wanted: impl Fn(SocketAddr) -> bool) {
        for (at, _) in self.inherited.lock().extract_if(.., |at, _| !wanted(*at)) {
            self.remove(at);
        }
    }

    /// Adds a listener to systemd's file descriptor store.
    pub(crate) fn store(&self, at: SocketAddr, listener: &impl AsFd) {
        self.notify(&format!("FDSTORE=1\nFDNAME={}", name(at)), &[listener.as_fd()]);
    }

    /// Removes the listener for this address from systemd's file descriptor store.
    pub(crate) fn remove(&self, at: SocketAddr) {
        self.notify(&format!("FDSTOREREMOVE=1\nFDNAME={}", name(at)), &[]);
    }

    fn notify(&self, text: &str, sockets: &[BorrowedFd<'_>]) {
        let Some(keeper) = &self.systemd else { return };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !sockets.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(sockets));
        }
        let sent = sendmsg(keeper, &[IoSlice::new(text.as_bytes())], &mut control, SendFlags::empty());
        if let Err(error) = sent {
            warn!(%error, "cannot pass a listener to systemd; it will close during restarts");
        }
    }
}

/// Returns a listener's name in systemd's file descriptor store, which does not allow colons.
fn name(at: SocketAddr) -> String {
    let port = at.port();
    if at.is_ipv4() && at.ip().is_unspecified() {
        format!("port-{port}")
    } else {
        format!("port-{port}-{}", at.ip()).replace(':', "_")
    }
}

/// Connects to systemd's notification socket. A name that starts with `@` is an abstract socket address, not a path.
fn connect(name: &OsStr) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => unix::SocketAddr::from_abstract_name(name)?,
        None => unix::SocketAddr::from_pathname(name)?,
    };
    socket.connect_addr(&address)?;
    Ok(socket)
}
