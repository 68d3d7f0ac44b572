//! The DNS resolver process, which runs separately from the agent.

use std::ffi::OsString;
use std::io;
use std::net::{SocketAddrV4, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as wire;
use berth_proto::rpc::Portable as _;
use tokio::net::UnixListener;

use super::serve::{Resolver, Sockets};
use super::{control_socket, redirect, relay};
use crate::endpoint::{ADDRESS, DNS_PORT, standby};

/// The first argument that makes the agent binary run as the resolver.
pub const COMMAND: &str = "names";
/// Interval between checks that the resolver's address and control socket still exist.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the path of the file that stores the DNS table.
pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join("names")
}

/// Loads the stored DNS table. Returns an empty table if the file is missing or invalid.
pub(super) fn load_table(dir: &Path) -> wire::Names {
    let kept = crate::stored_file::read_bytes(&path(dir));
    kept.and_then(|bytes| wire::Names::read(&bytes).ok()).unwrap_or_default()
}

/// Returns the abstract socket address for an installation. A resolver binds it to tell the host's agents which
/// installation it serves. Like the resolver's IP address, it is scoped to the network namespace.
fn marker_address(deployment: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("berth-names/{deployment}"))
}

/// Returns whether a resolver on this host serves the installation.
pub(super) fn is_served(deployment: &str) -> bool {
    let requested = || UnixDatagram::unbound()?.connect_addr(&marker_address(deployment)?);
    requested().is_ok()
}

/// Runs the resolver. The arguments are the directory of the DNS table and the installation's id. Exits when another
/// resolver takes over, or when its IP address or its directory is removed.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> io::Result<()> {
    let mut arguments = arguments.into_iter();
    let missing = || io::Error::other("names FOLDER DEPLOYMENT");
    let dir = PathBuf::from(arguments.next().ok_or_else(missing)?);
    let deployment = arguments.next().ok_or_else(missing)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_resolver(&dir, &deployment.to_string_lossy()))
}

async fn run_resolver(dir: &Path, deployment: &str) -> io::Result<()> {
    let (datagrams, connections) = match control_socket::take_over(dir) {
        Ok(sockets) => sockets,
        Err(_) => bind_sockets()?,
    };
    let sockets = Arc::new(Sockets::new(datagrams, connections)?);
    let place = control_socket::socket_path(dir)?;
    // Remove the previous resolver's socket file, which is no longer served.
    let _ = std::fs::remove_file(&place.path);
    let door = UnixListener::bind(&place.path)?;
    let _sign = marker_address(deployment).and_then(|sign| UnixDatagram::bind_addr(&sign));
    let resolver = Resolver::new(&load_table(dir), Entropy::system());
    tokio::select! {
        // All branches are cancel-safe: clients retry unanswered queries, with this resolver or the next one.
        never = Arc::clone(&resolver).serve(Arc::clone(&sockets)) => match never {},
        never = redirect::maintain(DNS_PORT) => match never {},
        () = address_removed() => {
            redirect::remove().await;
            remove_diversions().await;
            Ok(())
        }
        // Leave the port 53 redirect in place for the next resolver.
        () = directory_removed(dir) => {
            remove_diversions().await;
            Ok(())
        }
        never = relay::watch_proxy(&resolver, deployment) => match never {},
        never = relay::serve(&resolver) => match never {},
        never = standby::run(dir) => match never {},
        successor = serve_control_socket(&door, &resolver) => {
            control_socket::hand_over(successor, &sockets.udp, &sockets.tcp)?;
            resolver.finish().await;
            Ok(())
        }
    }
}

/// Removes the rules that redirect TCP connections to this process.
async fn remove_diversions() {
    relay::remove().await;
    standby::set_diverted(false).await;
}

fn bind_sockets() -> io::Result<(UdpSocket, TcpListener)> {
    let place = SocketAddrV4::new(ADDRESS, DNS_PORT);
    Ok((UdpSocket::bind(place)?, TcpListener::bind(place)?))
}

/// Applies the DNS tables and updates that the agent sends, until a new resolver process asks to take over. Returns the
/// connection to that process.
async fn serve_control_socket(door: &UnixListener, resolver: &Resolver) -> tokio::net::UnixStream {
    loop {
        let Ok((mut stream, _)) = door.accept().await else { continue };
        let Ok((verb, content)) = control_socket::read_request(&mut stream).await else { continue };
        if verb == control_socket::TAKE_OVER {
            return stream;
        }
        match (verb, wire::Names::read(&content)) {
            (control_socket::TABLE, Ok(reported)) => resolver.replace_table(&reported),
            (control_socket::UPDATE, Ok(news)) => resolver.update(&news),
            _ => {}
        }
        let _ = control_socket::respond(&mut stream).await;
    }
}

/// Completes when the resolver's IP address is removed from the host, which is the signal to exit.
async fn address_removed() {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_there = UdpSocket::bind(SocketAddrV4::new(ADDRESS, 0));
        if is_there.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable) {
            return;
        }
    }
}

/// Completes when the agent's directory is deleted. That agent will not return, and another agent on this host may need
/// the port.
async fn directory_removed(dir: &Path) {
    while control_socket::exists(dir) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
