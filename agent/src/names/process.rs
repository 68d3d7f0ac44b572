//! The process that answers for names.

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

/// The first argument of the agent's program, when it is to be this.
pub const COMMAND: &str = "names";
/// How often it is looked whether somebody still needs this.
const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Where the table is kept.
pub(super) fn path(folder: &Path) -> PathBuf {
    folder.join("names")
}

/// The table that is kept.
pub(super) fn recall(folder: &Path) -> wire::Names {
    let kept = std::fs::read(path(folder)).ok();
    kept.and_then(|bytes| wire::Names::read(&bytes).ok()).unwrap_or_default()
}

/// By which agents of one host know that somebody answers for their deployment. It belongs to the network, as the address does.
fn sign(deployment: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("berth-names/{deployment}"))
}

/// Whether somebody does.
pub(super) fn is_served(deployment: &str) -> bool {
    let asked = || UnixDatagram::unbound()?.connect_addr(&sign(deployment)?);
    asked().is_ok()
}

/// Answers for names, with a table that is in the folder of the first argument, for the deployment of the second. Ends when another takes its
/// place, or its address or its folder is gone.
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
    // Nobody is behind it any more.
    let _ = std::fs::remove_file(&place.path);
    let door = UnixListener::bind(&place.path)?;
    let _sign = sign(deployment).and_then(|sign| UnixDatagram::bind_addr(&sign));
    let resolver = Resolver::new(&recall(folder), Entropy::system());
    tokio::select! {
        // Cancel-safe, all of them: what is not answered is asked again, or of the successor.
        never = Arc::clone(&resolver).serve(Arc::clone(&sockets)) => match never {},
        never = redirect::keep(NAMES_PORT) => match never {},
        () = end_of_address() => {
            redirect::remove().await;
            remove_detours().await;
            Ok(())
        }
        // The rules are those of whoever comes next.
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

/// Removes the rules that lead TCP connections to this process.
async fn remove_detours() {
    relay::remove().await;
    standby::switch(false).await;
}

fn take() -> io::Result<(UdpSocket, TcpListener)> {
    let place = SocketAddrV4::new(ADDRESS, NAMES_PORT);
    Ok((UdpSocket::bind(place)?, TcpListener::bind(place)?))
}

/// Takes what agents say, until somebody comes to take over.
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

/// Whoever takes the address away wants no answers.
async fn end_of_address() {
    loop {
        tokio::time::sleep(LOOK_PERIOD).await;
        let is_there = UdpSocket::bind(SocketAddrV4::new(ADDRESS, 0));
        if is_there.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable) {
            return;
        }
    }
}

/// The agent will not come back to a folder that is gone, and another of this host may want the port.
async fn end_of_folder(folder: &Path) {
    while door::is_there(folder) {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
}
