//! The control protocol between the agent and the resolver process, over a Unix socket in a private directory.
//!
//! A request is a one-letter verb, a length and a payload. The response is the resolver's process id. A resolver that
//! takes over also receives the listening sockets with the response.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// The verb of a request that replaces the whole DNS table.
pub(super) const TABLE: u8 = b't';
/// The verb of a request that carries an incremental update.
pub(super) const UPDATE: u8 = b'u';
/// The verb of a request that only queries the resolver's process id.
const PING: u8 = b'q';
/// The verb with which a new resolver process requests the listening sockets.
pub(super) const TAKE_OVER: u8 = b's';

/// The timeout for a request on the control socket.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum payload size, which exceeds the DNS table of the largest region.
const MAX_PAYLOAD_BYTES: usize = 64 << 20;

const NAME: &str = "names.sock";

/// A path to the resolver's control socket, valid while this value exists. Socket paths are limited to 108 bytes, and
/// the directory's path may exceed that. So this path goes through an open descriptor of the directory.
pub(super) struct SocketPath {
    _dir: File,
    pub(super) path: PathBuf,
}

pub(super) fn socket_path(dir: &Path) -> io::Result<SocketPath> {
    let dir = File::open(dir)?;
    let path = format!("/proc/self/fd/{}/{NAME}", dir.as_raw_fd()).into();
    Ok(SocketPath { _dir: dir, path })
}

/// Returns whether the control socket still exists. The agent's directory may have been deleted.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

/// Sends the whole DNS table to the resolver process.
pub(super) async fn send_table(dir: &Path, table: &[u8]) -> io::Result<()> {
    send_request(dir, TABLE, table).await.map(drop)
}

/// Sends table updates to the resolver process, in order.
pub(super) async fn update(dir: &Path, updates: &[Vec<u8>]) -> io::Result<()> {
    for update in updates {
        send_request(dir, UPDATE, update).await?;
    }
    Ok(())
}

/// Returns the process id of the running resolver, or `None` if no resolver responds.
pub(super) async fn resolver_pid(dir: &Path) -> Option<u32> {
    send_request(dir, PING, &[]).await.ok()
}

async fn send_request(dir: &Path, verb: u8, content: &[u8]) -> io::Result<u32> {
    let talk = async {
        let place = socket_path(dir)?;
        let mut stream = tokio::net::UnixStream::connect(&place.path).await?;
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        stream.write_u8(verb).await?;
        stream.write_u32(length).await?;
        stream.write_all(content).await?;
        stream.read_u32().await
    };
    timeout(REQUEST_TIMEOUT, talk).await?
}

/// Reads a request from a connection, and returns its verb and payload.
pub(super) async fn read_request(stream: &mut tokio::net::UnixStream) -> io::Result<(u8, Vec<u8>)> {
    let talk = async {
        let verb = stream.read_u8().await?;
        let length = usize::try_from(stream.read_u32().await?).unwrap_or(MAX_PAYLOAD_BYTES);
        let mut content = vec![0; length.min(MAX_PAYLOAD_BYTES)];
        stream.read_exact(&mut content).await?;
        Ok((verb, content))
    };
    timeout(REQUEST_TIMEOUT, talk).await?
}

/// Responds with the id of this process.
pub(super) async fn respond(stream: &mut tokio::net::UnixStream) -> io::Result<()> {
    stream.write_u32(std::process::id()).await
}

/// Passes the listening sockets to the resolver process that is taking over.
pub(super) fn hand_over(
    stream: tokio::net::UnixStream,
    datagrams: &tokio::net::UdpSocket,
    connections: &tokio::net::TcpListener,
) -> io::Result<()> {
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    let sockets = [datagrams.as_fd(), connections.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&sockets));
    let own = std::process::id().to_be_bytes();
    sendmsg(&stream, &[IoSlice::new(&own)], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Takes over the listening sockets of the running resolver, which then exits. Returns an error if no resolver is
/// running.
pub(super) fn take_over(dir: &Path) -> io::Result<(UdpSocket, TcpListener)> {
    let mut stream = UnixStream::connect(&socket_path(dir)?.path)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(&[TAKE_OVER, 0, 0, 0, 0])?;
    let (mut response, mut space) = ([0; 4], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))]);
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(&mut response)];
    recvmsg(&stream, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let rights = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(sockets) => Some(sockets),
        _ => None,
    });
    let mut sockets = rights.flatten();
    let mut next = || sockets.next().ok_or_else(|| io::Error::other("no sockets were received"));
    let (datagrams, connections): (OwnedFd, OwnedFd) = (next()?, next()?);
    // Wait until the old resolver closes the connection.
    let _ = stream.read(&mut [0]);
    Ok((datagrams.into(), connections.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_control_socket_works_in_a_directory_with_a_long_path() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a".repeat(100)).join("b".repeat(100));
        std::fs::create_dir_all(&deep).unwrap();
        let listener = tokio::net::UnixListener::bind(&socket_path(&deep).unwrap().path).unwrap();
        let responses = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let heard = read_request(&mut stream).await.unwrap();
            respond(&mut stream).await.unwrap();
            heard
        };
        let (reported, heard) = tokio::join!(send_table(&deep, b"names"), responses);
        assert!(reported.is_ok());
        assert_eq!(heard, (TABLE, b"names".to_vec()));
    }
}
