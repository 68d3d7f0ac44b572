//! Opens TCP connections from inside the network namespace of another process.

use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpStream as Blocking};
use std::os::fd::AsFd as _;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::limits;

/// Connects to `address` from the network namespace of process `pid`. Uses a throwaway thread, because the thread that
/// enters the namespace stays in it, as does the socket.
pub(super) async fn connect(pid: u32, address: SocketAddr) -> io::Result<TcpStream> {
    let (tell, reported) = oneshot::channel();
    std::thread::Builder::new().name("dial".to_owned()).spawn(move || {
        // Sending only fails if the caller has stopped waiting.
        let _ = tell.send(connect_blocking(pid, address));
    })?;
    let stream = reported.await.map_err(|_| io::Error::other("the connection thread exited"))??;
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}

fn connect_blocking(pid: u32, address: SocketAddr) -> io::Result<Blocking> {
    let network = File::open(format!("/proc/{pid}/ns/net"))?;
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
    Blocking::connect_timeout(&address, limits::DIAL_TIMEOUT)
}
