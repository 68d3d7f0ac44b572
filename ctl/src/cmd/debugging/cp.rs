//! `berth cp`: copies files to or from a container of a task.

use std::path::{Path, PathBuf};

use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ReadFiles, StatFile, WriteFiles};
use clap::Args;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use crate::context::{Context, Session};
use crate::exec_stream::{CHUNK_BYTES, ContainerArgs, InputSender, OutputReceiver};
use crate::failure::{Exit, Failure, OrUsage as _};

mod pack;
mod unpack;

/// The capacity, in archive chunks, of the channel between file I/O and the connection.
const CHANNEL_CAPACITY: usize = 16;

/// The path argument that means a tar archive on standard input or standard output.
const STREAM: &str = "-";

/// Copy files to or from a container of a task
#[derive(Debug, Args)]
#[command(after_help = "\
Directories are copied recursively. If the destination is an existing directory, the source is copied into
it. Use `-` to read a tar archive from standard input or write one to standard output.

Examples:
  berth cp app.conf 3f2a91c0b7e4:/etc/app.conf
  berth cp 3f2a91c0b7e4:/var/log ./logs
  tar c . | berth cp - 3f2a91c0b7e4:/srv")]
pub(crate) struct Cp {
    /// Source: a local path or TASK:PATH
    pub(crate) from: String,
    /// Destination: a local path or TASK:PATH
    pub(crate) to: String,
    #[command(flatten)]
    pub(crate) of: ContainerArgs,
}

/// The source or the destination of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Local(PathBuf),
    Stream,
    Remote { task: String, path: String },
}

// === impl Location ===

impl Location {
    fn parse(text: &str) -> Self {
        if text == STREAM {
            return Self::Stream;
        }
        match text.split_once(':') {
            // An ARN contains colons, so the path starts after the last colon.
            Some(("arn", _)) => match text.rsplit_once(':') {
                Some((task, path)) => Self::Remote { task: task.to_owned(), path: path.to_owned() },
                None => Self::Local(text.into()),
            },
            // As in scp, an argument with a slash before its first colon is a local path.
            Some((task, path)) if !task.is_empty() && !task.contains('/') => {
                Self::Remote { task: task.to_owned(), path: path.to_owned() }
            }
            _ => Self::Local(text.into()),
        }
    }
}

// === impl Cp ===

impl Cp {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match (Location::parse(&self.from), Location::parse(&self.to)) {
            (Location::Remote { task, path }, to @ (Location::Local(_) | Location::Stream)) => {
                let task = ContainerArgs::resolve_task(context, &session, &task).await?;
                let read = Target::ReadFiles(ReadFiles { path: absolute_path(&path) });
                let (inlet, outlet) = self.of.open(&session, task, read).await?;
                download(context, (inlet, outlet), to).await
            }
            (from @ (Location::Local(_) | Location::Stream), Location::Remote { task, path }) => {
                let task = ContainerArgs::resolve_task(context, &session, &task).await?;
                self.upload(&session, from, task, &absolute_path(&path)).await
            }
            _ => Err(Failure::usage("one path must be local and the other TASK:PATH")),
        }
    }

    async fn upload(
        &self,
        session: &Session,
        from: Location,
        task: String,
        path: &str,
    ) -> Result<Exit, Failure> {
        let Location::Local(local) = from else {
            let write = Target::WriteFiles(WriteFiles { path: path.to_owned() });
            let exec_stream = self.of.open(session, task, write).await?;
            return upload_stdin(exec_stream).await;
        };
        let metadata =
            std::fs::symlink_metadata(&local).or_usage(|| format!("reading {}", local.display()))?;
        let into = if self.is_directory(session, &task, path).await? {
            (path.to_owned(), local_file_name(&local)?)
        } else if path.ends_with('/') && !metadata.is_dir() {
            return Err(Failure::rejected(format!("there is no directory {path} in the container")));
        } else {
            split(path)
        };
        let write = Target::WriteFiles(WriteFiles { path: into.0 });
        let (inlet, mut outlet) = self.of.open(session, task, write).await?;
        let (sender, mut chunks) = mpsc::channel(CHANNEL_CAPACITY);
        let packed = tokio::task::spawn_blocking(move || pack::pack(&local, &into.1, sender));
        let sent = async {
            while let Some(chunk) = chunks.recv().await {
                if !inlet.send(Input::Bytes(chunk)).await {
                    break;
                }
            }
            // If packing failed, abort the copy, so that a partial archive is not taken for a complete one.
            packed.await.or_usage(|| "packing".to_owned())??;
            inlet.send(Input::End(true)).await;
            Ok(())
        };
        exchange(sent, wait_for_exit_code(&mut outlet)).await
    }

    async fn is_directory(&self, session: &Session, task: &str, path: &str) -> Result<bool, Failure> {
        let look = Target::StatFile(StatFile { path: path.to_owned() });
        let (_inlet, mut outlet) = self.of.open(session, task.to_owned(), look).await?;
        Ok(wait_for_exit_code(&mut outlet).await? == 0)
    }
}

/// Sends an archive while waiting for the response, so that a rejection is reported even before the upload has
/// finished.
async fn exchange(
    sent: impl Future<Output = Result<(), Failure>>,
    response: impl Future<Output = Result<i32, Failure>>,
) -> Result<Exit, Failure> {
    let mut response = std::pin::pin!(response);
    tokio::select! {
        biased;
        // Cancel-safe: the future is pinned, and is awaited again below.
        response = &mut response => return response.map(|_| Exit::Success),
        // Not cancel-safe, but the upload is only dropped once the response has arrived.
        sent = sent => sent?,
    }
    response.await.map(|_| Exit::Success)
}

/// Sends a tar archive from standard input to the container.
async fn upload_stdin((inlet, mut outlet): (InputSender, OutputReceiver)) -> Result<Exit, Failure> {
    let sent = async {
        let mut stdin = tokio::io::stdin();
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            match stdin.read(&mut buffer).await.or_usage(|| "reading standard input".to_owned())? {
                0 => break,
                length => {
                    if !inlet.send(Input::Bytes(buffer[..length].to_vec())).await {
                        break;
                    }
                }
            }
        }
        inlet.send(Input::End(true)).await;
        Ok(())
    };
    exchange(sent, wait_for_exit_code(&mut outlet)).await
}

/// Waits until the operation in the container has finished, and returns its exit code.
async fn wait_for_exit_code(output_receiver: &mut OutputReceiver) -> Result<i32, Failure> {
    loop {
        if let Some(code) = output_receiver.next().await?.exit_code {
            return Ok(code);
        }
    }
}

/// Receives a tar archive from the container, and unpacks it locally or writes it to standard output.
async fn download(
    context: &Context,
    (_inlet, mut outlet): (InputSender, OutputReceiver),
    to: Location,
) -> Result<Exit, Failure> {
    let Location::Local(local) = to else {
        let mut stdout = tokio::io::stdout();
        loop {
            let output = outlet.next().await?;
            let written = stdout.write_all(&output.bytes).await;
            written.map_err(|_| Failure::closed_pipe())?;
            if output.exit_code.is_some() {
                stdout.flush().await.map_err(|_| Failure::closed_pipe())?;
                return Ok(Exit::Success);
            }
        }
    };
    let (sender, chunks) = mpsc::channel(CHANNEL_CAPACITY);
    let unpacking = tokio::task::spawn_blocking(move || unpack::unpack(chunks, &local));
    let received = async {
        loop {
            let output = outlet.next().await?;
            if output.exit_code.is_some() {
                return Ok(());
            }
            // The thread that unpacks the archive has stopped; its error is reported below.
            if sender.send(Ok(output.bytes)).await.is_err() {
                return Ok(());
            }
        }
    };
    let received = received.await;
    if received.is_err() {
        let _ = sender.send(Err(std::io::ErrorKind::UnexpectedEof.into())).await;
    }
    drop(sender);
    let unpacked = unpacking.await.or_usage(|| "unpacking".to_owned())?;
    received?;
    for path in unpacked? {
        context.output.note(&format!(
            "skipped {}: it is not a regular file, or points outside the destination",
            path.display()
        ));
    }
    Ok(Exit::Success)
}

/// Makes a container path absolute. A copy has no working directory, so relative paths start at the root.
fn absolute_path(path: &str) -> String {
    if path.starts_with('/') { path.to_owned() } else { format!("/{path}") }
}

/// Splits a container path into its parent directory and its file name.
fn split(path: &str) -> (String, PathBuf) {
    let path = path.trim_end_matches('/');
    match path.rsplit_once('/') {
        Some(("", name)) => ("/".to_owned(), name.into()),
        Some((directory, name)) => (directory.to_owned(), name.into()),
        None => ("/".to_owned(), path.into()),
    }
}

/// Returns the file name of a local path, resolving paths such as `.` first.
fn local_file_name(local: &Path) -> Result<PathBuf, Failure> {
    let named = match local.file_name() {
        Some(name) => return Ok(name.into()),
        None => local.canonicalize().or_usage(|| format!("reading {}", local.display()))?,
    };
    let name = named.file_name().map(PathBuf::from);
    name.ok_or_else(|| Failure::usage("cannot copy the root directory: name a path inside it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_local_paths_and_task_paths() {
        let there = |task: &str, path: &str| Location::Remote { task: task.into(), path: path.into() };
        let arn = "arn:aws:ecs:us-east-1:000000000000:task/default/3f2a";
        let rows = [
            ("a.txt", Location::Local("a.txt".into())),
            ("./a:b", Location::Local("./a:b".into())),
            ("-", Location::Stream),
            ("3f2a:/srv", there("3f2a", "/srv")),
            ("3f2a:srv", there("3f2a", "srv")),
            (&format!("{arn}:/srv"), there(arn, "/srv")),
        ];
        for (text, expected) in rows {
            assert_eq!(Location::parse(text), expected, "{text}");
        }
    }

    #[test]
    fn splits_a_path_into_directory_and_name() {
        assert_eq!(split("/a/b"), ("/a".to_owned(), "b".into()));
        assert_eq!(split("/a/b/"), ("/a".to_owned(), "b".into()));
        assert_eq!(split("/b"), ("/".to_owned(), "b".into()));
    }
}
