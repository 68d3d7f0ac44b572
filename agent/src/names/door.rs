//! How an agent speaks with the process that answers for names: over a socket in a folder that nobody else can enter.
//!
//! A message is a letter, a length and what it is about; the answer is the process's number. Who takes its place gets its sockets with that.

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

/// Here is the whole table.
pub(super) const TABLE: u8 = b't';
/// Here is what changed.
pub(super) const UPDATE: u8 = b'u';
/// Who is there?
const QUESTION: u8 = b'q';
/// Another takes over.
pub(super) const SUCCESSION: u8 = b's';

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// More than the names of the largest region.
const BYTES: usize = 64 << 20;

const NAME: &str = "names.sock";

/// Where it is, as long as this is kept. The path of a socket has at most 108 bytes, and that of a folder may have more: it begins at the open one.
pub(super) struct Place {
    _folder: File,
    pub(super) path: PathBuf,
}

pub(super) fn place(folder: &Path) -> io::Result<Place> {
    let folder = File::open(folder)?;
    let path = format!("/proc/self/fd/{}/{NAME}", folder.as_raw_fd()).into();
    Ok(Place { _folder: folder, path })
}

/// Whether agents still find a way in: their folder may be gone.
pub(super) fn is_there(folder: &Path) -> bool {
    folder.join(NAME).exists()
}

/// Gives the process the table.
pub(super) async fn tell(folder: &Path, table: &[u8]) -> io::Result<()> {
    ask(folder, TABLE, table).await.map(drop)
}

/// Gives the process updates of the table, in order.
pub(super) async fn update(folder: &Path, updates: &[Vec<u8>]) -> io::Result<()> {
    for update in updates {
        ask(folder, UPDATE, update).await?;
    }
    Ok(())
}

/// The number of the process that is there.
pub(super) async fn process(folder: &Path) -> Option<u32> {
    ask(folder, QUESTION, &[]).await.ok()
}

async fn ask(folder: &Path, verb: u8, content: &[u8]) -> io::Result<u32> {
    let talk = async {
        let place = place(folder)?;
        let mut stream = tokio::net::UnixStream::connect(&place.path).await?;
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        stream.write_u8(verb).await?;
        stream.write_u32(length).await?;
        stream.write_all(content).await?;
        stream.read_u32().await
    };
    timeout(PATIENCE, talk).await?
}

/// The next message of somebody who came.
pub(super) async fn hear(stream: &mut tokio::net::UnixStream) -> io::Result<(u8, Vec<u8>)> {
    let talk = async {
        let verb = stream.read_u8().await?;
        let length = usize::try_from(stream.read_u32().await?).unwrap_or(BYTES);
        let mut content = vec![0; length.min(BYTES)];
        stream.read_exact(&mut content).await?;
        Ok((verb, content))
    };
    timeout(PATIENCE, talk).await?
}

/// Answers with the number of this process.
pub(super) async fn answer(stream: &mut tokio::net::UnixStream) -> io::Result<()> {
    stream.write_u32(std::process::id()).await
}

/// Answers a successor, with the sockets.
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

/// The sockets of the process that is there, which ends with that; an error where there is none.
pub(super) fn succeed(folder: &Path) -> io::Result<(UdpSocket, TcpListener)> {
    let mut stream = UnixStream::connect(&place(folder)?.path)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(&[SUCCESSION, 0, 0, 0, 0])?;
    let (mut answer, mut space) = ([0; 4], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))]);
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(&mut answer)];
    recvmsg(&stream, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let rights = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(sockets) => Some(sockets),
        _ => None,
    });
    let mut sockets = rights.flatten();
    let mut next = || sockets.next().ok_or_else(|| io::Error::other("no sockets were received"));
    let (datagrams, connections): (OwnedFd, OwnedFd) = (next()?, next()?);
    // It closes this when it is gone.
    let _ = stream.read(&mut [0]);
    Ok((datagrams.into(), connections.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_folder_with_a_long_path_has_a_door_as_well() {
        let folder = tempfile::tempdir().unwrap();
        let deep = folder.path().join("a".repeat(100)).join("b".repeat(100));
        std::fs::create_dir_all(&deep).unwrap();
        let listener = tokio::net::UnixListener::bind(&place(&deep).unwrap().path).unwrap();
        let answers = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let heard = hear(&mut stream).await.unwrap();
            answer(&mut stream).await.unwrap();
            heard
        };
        let (told, heard) = tokio::join!(tell(&deep, b"names"), answers);
        assert!(told.is_ok());
        assert_eq!(heard, (TABLE, b"names".to_vec()));
    }
}
