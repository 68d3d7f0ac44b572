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
use super::{door, redirect, relay};
use crate::endpoint::{ADDRESS, NAMES_PORT, standby};

/// The first argument that makes the agent binary run as the resolver.
pub const COMMAND: &str = "names";
/// Interval between checks that the resolver's address and control socket still exist.
const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Returns the path of the file that stores the DNS table.
pub(super) fn path(folder: &Path) -> PathBuf {
    folder.join("names")
}

/// Loads the stored DNS table. Returns an empty table if the file is missing or invalid.
pub(super) fn recall(folder: &Path) -> wire::Names {
    let kept = std::fs::read(path(folder)).ok();
    kept.and_then(|bytes| wire::Names::read(&bytes).ok()).unwrap_or_default()
}

/// Returns the abstract socket address for an installation. A resolver binds it to tell the host's agents which
/// installation it serves. Like the resolver's IP address, it is scoped to the network namespace.
fn sign(deployment: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("berth-names/{deployment}"))
}

/// Returns whether a resolver on this host serves the installation.
pub(super) fn is_served(deployment: &str) -> bool {
    let asked = || UnixDatagram::unbound()?.connect_addr(&sign(deployment)?);
    asked().is_ok()
}

/// Runs the resolver. The arguments are the directory of the DNS table and the installation's id. Exits when another
/// resolver takes over, or when its IP address or its directory is removed.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> io::Result<()> {
    let mut arguments = arguments.into_iter();
    let missing = || io::Error::other("names FOLDER DEPLOYMENT");
    let folder = PathBuf::from(arguments.next().ok_or_else(missing)?);
    let deployment = arguments.next().ok_or_else(missing)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(answer(&folder, &deployment.to_string_lossy()))
}

async fn answer(folder: &Path, deployment: &str) -> io::Result<()> {
    let (datagrams, connections) = match door::succeed(folder) {
        Ok(sockets) => sockets,
        Err(_) => take()?,
    };
    let sockets = Arc::new(Sockets::new(datagrams, connections)?);
    let place = door::place(folder)?;
    // Remove the previous resolver's socket file, which is no longer served.
    let _ = std::fs::remove_file(&place.path);
    let door = UnixListener::bind(&place.path)?;
    let _sign = sign(deployment).and_then(|sign| UnixDatagram::bind_addr(&sign));
    let resolver = Resolver::new(&recall(folder), Entropy::system());
    tokio::select! {
        // All branches are cancel-safe: clients retry unanswered queries, with this resolver or the next one.
        never = Arc::clone(&resolver).serve(Arc::clone(&sockets)) => match never {},
        never = redirect::keep(NAMES_PORT) => match never {},
        () = end_of_address() => {
            redirect::remove().await;
            remove_detours().await;
            Ok(())
        }
        // Leave the port 53 redirect in place for the next resolver.
        () = end_of_folder(folder) => {
            remove_detours().await;
            Ok(())
        }
        never = relay::watch_proxy(&resolver, deployment) => match never {},
        never = relay::serve(&resolver) => match never {},
        never = standby::run(folder) => match never {},
        successor = follow(&door, &resolver) => {
            door::hand_over(successor, &sockets.datagrams, &sockets.connections)?;
            resolver.finish().await;
            Ok(())
        }
    }
}

/// Removes the rules that redirect TCP connections to this process.
async fn remove_detours() {
    relay::remove().await;
    standby::switch(false).await;
}

fn take() -> io::Result<(UdpSocket, TcpListener)> {
    let place = SocketAddrV4::new(ADDRESS, NAMES_PORT);
    Ok((UdpSocket::bind(place)?, TcpListener::bind(place)?))
}

/// Applies the DNS tables and updates that the agent sends, until a new resolver process asks to take over. Returns the
/// connection to that process.
async fn follow(door: &UnixListener, resolver: &Resolver) -> tokio::net::UnixStream {
    loop {
        let Ok((mut stream, _)) = door.accept().await else { continue };
        let Ok((verb, content)) = door::hear(&mut stream).await else { continue };
        if verb == door::SUCCESSION {
            return stream;
        }
        match (verb, wire::Names::read(&content)) {
            (door::TABLE, Ok(told)) => resolver.learn(&told),
            (door::UPDATE, Ok(news)) => resolver.update(&news),
            _ => {}
        }
        let _ = door::answer(&mut stream).await;
    }
}

/// Completes when the resolver's IP address is removed from the host, which is the signal to exit.
async fn end_of_address() {
    loop {
        tokio::time::sleep(LOOK_PERIOD).await;
        let is_there = UdpSocket::bind(SocketAddrV4::new(ADDRESS, 0));
        if is_there.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable) {
            return;
        }
    }
}

/// Completes when the agent's directory is deleted. That agent will not return, and another agent on this host may need
/// the port.
async fn end_of_folder(folder: &Path) {
    while door::is_there(folder) {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
}
